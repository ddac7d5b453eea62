//! `round_time(value, digits)`, which rounds the result of a cast to TIME(n), TIMESTAMP(n) or TIMESTAMPTZ(n).

use crate::errors::to_datafusion_error;
use crate::functions::{Function, nullable, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Time64MicrosecondArray, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::{DataType, Int64Type, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::Value;
use model::precision::{DIGITS_MAX, round, round_timestamp};
use std::sync::Arc;

pub const NAME: &str = "round_time";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let coerce = |types: &[DataType]| match types {
        [ty @ (DataType::Time64(TimeUnit::Microsecond) | DataType::Timestamp(TimeUnit::Microsecond, _)), digits]
            if digits.is_integer() =>
        {
            Ok(vec![ty.clone(), DataType::Int64])
        }
        _ => wrong_types_error(NAME),
    };
    let returns = |args: &ReturnFieldArgs<'_>| match args.arg_fields.first() {
        Some(field) => Ok(nullable(field.data_type().clone())),
        None => wrong_types_error(NAME),
    };
    vec![Function::new(NAME, coerce, returns, run).passing_times().udf()]
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let Some(digits) = args[1].as_primitive_opt::<Int64Type>() else { return wrong_types_error(NAME) };
    // The precision is a constant, so that of the first row holds for all.
    let digits = digits.values().first().and_then(|digits| u8::try_from(*digits).ok()).unwrap_or(DIGITS_MAX);
    if let Some(timestamps) = args[0].as_primitive_opt::<TimestampMicrosecondType>() {
        let rounded: TimestampMicrosecondArray = timestamps.unary(|micros| round_timestamp(micros, digits));
        return Ok(Arc::new(rounded.with_data_type(args[0].data_type().clone())));
    }
    let times = args[0].as_primitive::<Time64MicrosecondType>();
    let rounded: Time64MicrosecondArray =
        times.try_unary(|micros| match round(Value::Time(micros), digits).map_err(to_datafusion_error)? {
            Value::Time(rounded) => Ok(rounded),
            _ => wrong_types_error(NAME),
        })?;
    Ok(Arc::new(rounded))
}

//! The functions that carry values of a client's session in a plan (`rewrite::session`), and `clock_timestamp`.
//!
//! None is immutable, so the light executor neither evaluates nor folds them, and no cached plan has such a value.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, is_text, nullable, text, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::arrow_type;
use datafusion::arrow::array::{ArrayRef, AsArray, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Volatility};
use model::ColumnType;
use postgres::session::now_us;
use postgres::variables;
use std::sync::Arc;

/// The name of an identity function that keeps a value of the session from being folded into a cached plan.
pub const SESSION_VALUE: &str = "session_value";
/// `find_setting(name, missing_ok, settings)` is `current_setting` over a list of names and values.
pub const FIND_SETTING: &str = "find_setting";
/// Ends each name and each value of that list. Neither can contain it.
pub const TERMINATOR: char = '\0';
const CLOCK: &str = "clock_timestamp";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let one = |types: &[DataType]| if types.len() == 1 { Ok(types.to_vec()) } else { wrong_types_error(SESSION_VALUE) };
    let same = |args: &ReturnFieldArgs<'_>| match args.arg_fields {
        [field] => Ok(nullable(field.data_type().clone())),
        _ => wrong_types_error(SESSION_VALUE),
    };
    let lookup = |types: &[DataType]| match types {
        [name, missing_ok, _] if is_text(name) && (is_text(missing_ok) || *missing_ok == DataType::Boolean) => {
            Ok(vec![DataType::Utf8View, DataType::Boolean, DataType::Utf8View])
        }
        _ => wrong_types_error("current_setting"),
    };
    let none = |types: &[DataType]| if types.is_empty() { Ok(Vec::new()) } else { wrong_types_error(CLOCK) };
    let instant = |_: &ReturnFieldArgs<'_>| Ok(nullable(arrow_type(ColumnType::TimestampTz)));
    vec![
        Function::new(SESSION_VALUE, one, same, |args, _| Ok(args[0].clone()))
            .passing_times()
            .with(Volatility::Stable)
            .udf(),
        Function::new(FIND_SETTING, lookup, text, find_setting).with(Volatility::Stable).udf(),
        Function::new(CLOCK, none, instant, clock).with(Volatility::Volatile).udf(),
    ]
}

fn find_setting(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let mut values = LimitedStringBuilder::new(args[0].len());
    for ((name, missing_ok), list) in
        args[0].as_string_view().iter().zip(args[1].as_boolean()).zip(args[2].as_string_view())
    {
        let (Some(name), Some(missing_ok)) = (name, missing_ok) else {
            values.builder.append_null();
            continue;
        };
        let mut items = list.unwrap_or_default().split(TERMINATOR);
        let mut settings = std::iter::from_fn(|| items.next().zip(items.next()));
        let value = settings.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value);
        if value.is_none() && !missing_ok {
            return Err(to_datafusion_error(variables::unknown_name_error(name)));
        }
        values.reserve(value.map_or(0, str::len))?;
        values.builder.append_option(value);
    }
    Ok(values.finish())
}

fn clock(_: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let times = TimestampMicrosecondArray::from_iter_values((0..call.number_rows).map(|_| now_us()));
    Ok(Arc::new(times.with_data_type(call.return_type().clone())))
}

//! The functions that `plan::semantics::time_zones` puts in place of conversions and arithmetic in UTC.
//!
//! Each takes the name of the zone as a constant, so that a plan means the same on every instance.

use crate::errors::to_datafusion_error;
use crate::functions::ages::add_interval;
use crate::functions::arrays::{array_of, build_list_array, dimensions_and_element_type};
use crate::functions::{Function, out_of_range, wrong_types_error, wrong_value};
use crate::types::{arrow_type, parse_type};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringViewArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use datafusion::scalar::ScalarValue;
use model::{ColumnType, text};
use postgres::local_time::{format_instant, read_instant, to_instant, to_local};
use sql_syntax::time_zone::CONVERT_IN_ZONE;
use std::sync::{Arc, LazyLock};
use zones::TimeZone;

const ADD_IN_ZONE: &str = "add_in_zone";

static CONVERT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [_, ty, zone] if ty.is_string() && zone.is_string() => Ok(types.to_vec()),
        _ => wrong_types_error(CONVERT_IN_ZONE),
    };
    Function::new(CONVERT_IN_ZONE, coerce, converted_field, convert).udf()
});

static ADD: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [_, _, DataType::Boolean, zone] if zone.is_string() => {
            let interval = DataType::Interval(IntervalUnit::MonthDayNano);
            Ok(vec![arrow_type(ColumnType::TimestampTz), interval, DataType::Boolean, zone.clone()])
        }
        _ => wrong_types_error(ADD_IN_ZONE),
    };
    let returns = |args: &ReturnFieldArgs<'_>| {
        let is_nullable = args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Field::new("", arrow_type(ColumnType::TimestampTz), is_nullable))
    };
    Function::new(ADD_IN_ZONE, coerce, returns, add).udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![CONVERT.clone(), ADD.clone()]
}

/// Builds the part of a conversion of values, or of arrays of them, that depends on the zone. JSON as the type `to`
/// asks for the strings that instants have within JSON.
pub fn convert_in_zone(value: Expr, to: ColumnType, zone: TimeZone) -> Expr {
    CONVERT.call(vec![value, lit(to.to_string()), lit(zone.to_string())])
}

/// Builds `instant + interval`, or `instant - interval`.
pub fn add_in_zone(instant: Expr, interval: Expr, subtracts: bool, zone: TimeZone) -> Expr {
    ADD.call(vec![instant, interval, lit(subtracts), lit(zone.to_string())])
}

/// Whether the type is TIMESTAMPTZ.
pub fn is_instant(ty: &DataType) -> bool {
    matches!(ty, DataType::Timestamp(_, Some(_)))
}

/// Returns the type of the result of `convert_in_zone`; None if the conversion does not depend on the zone.
pub fn zone_conversion_type(from: &DataType, to: ColumnType) -> Option<DataType> {
    use ColumnType as T;
    let (depth, element) = dimensions_and_element_type(from);
    let is_local = matches!(element, DataType::Timestamp(_, None) | DataType::Date32 | DataType::Date64);
    let ty = match to {
        T::TimestampTz if is_local || element.is_string() => T::TimestampTz,
        T::Date | T::Time | T::Timestamp if is_instant(element) => T::Timestamp,
        to if is_instant(element) && (text::is_text(to) || to == T::Json) => T::Text,
        _ => return None,
    };
    Some(array_of(arrow_type(ty), depth))
}

/// Returns the zone that a call has as its argument at this position; UTC if it has fewer arguments.
pub fn zone_argument(call: &ScalarFunctionArgs, at: usize) -> DfResult<TimeZone> {
    let Some(argument) = call.args.get(at) else { return Ok(TimeZone::UTC) };
    let Some(name) = constant(argument).and_then(|name| name.try_as_str()?) else {
        return Err(wrong_value("the time zone must be a constant string"));
    };
    TimeZone::parse(name).ok_or_else(|| wrong_value(format!("time zone \"{name}\" is not known")))
}

fn constant(argument: &ColumnarValue) -> Option<&ScalarValue> {
    if let ColumnarValue::Scalar(value) = argument { Some(value) } else { None }
}

fn type_named(name: Option<&ScalarValue>) -> DfResult<ColumnType> {
    name.and_then(|name| parse_type(name.try_as_str()??)).map_or_else(|| wrong_types_error(CONVERT_IN_ZONE), Ok)
}

fn converted_field(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let to = type_named(args.scalar_arguments.get(1).copied().flatten())?;
    let Some(from) = args.arg_fields.first() else { return wrong_types_error(CONVERT_IN_ZONE) };
    let ty = zone_conversion_type(from.data_type(), to);
    Ok(ty.map_or_else(|| from.as_ref().clone(), |ty| Field::new("", ty, from.is_nullable())))
}

fn convert(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    convert_elements(&args[0], type_named(constant(&call.args[1]))?, zone_argument(call, 2)?)
}

fn convert_elements(array: &ArrayRef, to: ColumnType, zone: TimeZone) -> DfResult<ArrayRef> {
    let Some(ty) = zone_conversion_type(array.data_type(), to) else { return Ok(array.clone()) };
    if let Some(list) = array.as_list_opt::<i32>() {
        let values = convert_elements(list.values(), to, zone)?;
        return Ok(Arc::new(build_list_array(values, list.offsets().clone(), list.nulls().cloned())?));
    }
    let times: model::Result<TimestampMicrosecondArray> = if array.data_type().is_string() {
        let texts = cast(array, &DataType::Utf8View)?;
        texts.as_string_view().iter().map(|text| text.map(|text| read_instant(text, zone)).transpose()).collect()
    } else {
        // Get the raw microseconds: this cast drops the zone without shifting the values.
        let micros = cast(array, &DataType::Timestamp(TimeUnit::Microsecond, None))?;
        let micros = micros.as_primitive::<TimestampMicrosecondType>().iter();
        if ty.is_string() {
            let texts = micros.map(|at| at.map(|at| format_instant(at, zone, to == ColumnType::Json)).transpose());
            return Ok(Arc::new(texts.collect::<model::Result<StringViewArray>>().map_err(to_datafusion_error)?));
        }
        let moved = if is_instant(&ty) { to_instant } else { to_local };
        micros.map(|at| at.map(|at| moved(at, zone)).transpose()).collect()
    };
    Ok(Arc::new(times.map_err(to_datafusion_error)?.with_data_type(ty)))
}

/// Adds an interval as PostgreSQL does: first the months and then the days to the local time, which keeps the time of
/// day across a clock change, and then the rest to the instant.
pub fn add_to_instant(mut instant: i64, by: IntervalMonthDayNano, zone: TimeZone) -> Option<i64> {
    if zone.is_utc() {
        return add_interval(instant, by);
    }
    for (months, days) in [(by.months, 0), (0, by.days)].into_iter().filter(|part| *part != (0, 0)) {
        instant =
            zone.to_instant(add_interval(zone.to_local(instant)?, IntervalMonthDayNano::new(months, days, 0))?)?;
    }
    instant.checked_add(by.nanoseconds / 1_000)
}

fn add(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (zone, subtracts) = (zone_argument(call, 3)?, constant(&call.args[2]) == Some(&ScalarValue::from(true)));
    let intervals = args[1].as_primitive::<IntervalMonthDayNanoType>();
    let sums = args[0].as_primitive::<TimestampMicrosecondType>().iter().zip(intervals).map(|pair| {
        let (Some(instant), Some(by)) = pair else { return Ok(None) };
        let by = if subtracts { by.checked_neg() } else { Some(by) };
        by.and_then(|by| add_to_instant(instant, by, zone)).map(Some).ok_or_else(out_of_range)
    });
    Ok(Arc::new(sums.collect::<DfResult<TimestampMicrosecondArray>>()?.with_data_type(call.return_type().clone())))
}

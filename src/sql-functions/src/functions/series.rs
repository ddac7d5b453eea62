//! `generate_series` of integers and timestamps. With constant arguments in FROM it is a table
//! (`sql_engine::run::series`); elsewhere it unnests an array that is built here.

use crate::errors::to_datafusion_error;
use crate::functions::intervals::{IntervalUnitName, parse};
use crate::functions::local_time::{add_to_instant, zone_argument};
use crate::functions::{Function, nullable, wrong_types_error};
use crate::limits::value_size::check_allocation;
use crate::types::column_type_of;
use datafusion::arrow::array::{Array, ArrayRef, Int64Array, ListArray};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, IntervalMonthDayNano, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use datafusion::scalar::ScalarValue;
use model::{Code, Error, Value};
use sql_syntax::set_functions::SERIES_ARRAY;
use std::sync::Arc;
use zones::TimeZone;

pub const NAME: &str = "generate_series";

/// A series of instants may have the name of a time zone after its step.
const ZONE_POSITION: usize = 3;
const DAYS_PER_MONTH: i64 = 30;
const NANOS_PER_DAY: i64 = 86_400_000_000_000;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new(SERIES_ARRAY, arguments, list_type, lists).udf()]
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Number(i64),
    Interval(IntervalMonthDayNano, TimeZone),
}

/// A non-empty series from `first` up to and including `last`. Timestamps are in microseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SeriesRange {
    first: i64,
    last: i64,
    step: Step,
}

impl SeriesRange {
    fn new(first: i64, last: i64, step: Step) -> DfResult<Option<Self>> {
        let range = Self { first, last, step };
        if range.direction() == 0 {
            return Err(to_datafusion_error(Error::new(Code::Argument, format!("the step of {NAME} cannot be 0"))));
        }
        Ok(Some(range).filter(|range| range.is_inside(first)))
    }

    fn direction(&self) -> i64 {
        match self.step {
            Step::Number(step) => step.signum(),
            Step::Interval(by, _) => {
                let days = i64::from(by.months) * DAYS_PER_MONTH + i64::from(by.days);
                (i128::from(days) * i128::from(NANOS_PER_DAY) + i128::from(by.nanoseconds)).signum() as i64
            }
        }
    }

    fn is_inside(&self, number: i64) -> bool {
        if self.direction() > 0 { number <= self.last } else { number >= self.last }
    }

    fn after(&self, number: i64) -> Option<i64> {
        let next = match self.step {
            Step::Number(step) => number.checked_add(step),
            Step::Interval(by, zone) => add_to_instant(number, by, zone),
        };
        next.filter(|next| self.is_inside(*next))
    }

    pub fn numbers(self) -> impl Iterator<Item = i64> + Send {
        std::iter::successors(Some(self.first), move |number| self.after(*number))
    }
}

fn is_time(ty: &DataType) -> bool {
    matches!(ty, DataType::Timestamp(..) | DataType::Date32)
}

/// Returns the element type of a series with these argument types; None if they are invalid.
pub fn series_type(types: &[&DataType]) -> Option<DataType> {
    let [first, last, step @ ..] = types else { return None };
    // A string is parsed as a value of the other bound's type.
    let (first, last) = (if first.is_string() { last } else { first }, if last.is_string() { first } else { last });
    let is_number = |ty: &DataType| ty.is_integer() || ty.is_null();
    match step {
        [] if is_number(first) && is_number(last) => Some(DataType::Int64),
        [step] if is_number(first) && is_number(last) => {
            (is_number(step) || step.is_string()).then_some(DataType::Int64)
        }
        [step] if is_time(first) && is_time(last) => {
            let is_step = matches!(step, DataType::Interval(_) | DataType::Null) || step.is_string();
            // A series of dates gives timestamps, as in PostgreSQL.
            let zone = match (first, last) {
                (DataType::Timestamp(_, None), DataType::Timestamp(_, None) | DataType::Date32)
                | (DataType::Date32, DataType::Timestamp(_, None)) => None,
                _ => Some("+00:00".into()),
            };
            is_step.then_some(DataType::Timestamp(TimeUnit::Microsecond, zone))
        }
        _ => None,
    }
}

pub fn invalid_series_arguments() -> datafusion::error::DataFusionError {
    let message = format!("{NAME} takes two or three constant integers");
    to_datafusion_error(Error::new(Code::WrongType, message).with_hint("or two timestamps and an INTERVAL"))
}

/// Returns the series for these arguments; None if one is NULL, or if the series is empty.
///
/// Errors: `WrongType`, `Argument` for a step of 0.
pub fn series_range(values: &[ScalarValue], zone: TimeZone) -> DfResult<Option<SeriesRange>> {
    let types: Vec<DataType> = values.iter().map(ScalarValue::data_type).collect();
    let ty = series_type(&types.iter().collect::<Vec<_>>()).ok_or_else(invalid_series_arguments)?;
    if values.iter().any(ScalarValue::is_null) {
        return Ok(None);
    }
    let number = |value: &ScalarValue| number_of(value, &ty);
    let step = match values.get(2) {
        None => Step::Number(1),
        Some(step) if ty == DataType::Int64 => Step::Number(number(step)?),
        Some(ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text))) => {
            Step::Interval(parse(text, IntervalUnitName::Second).map_err(to_datafusion_error)?, zone)
        }
        Some(step) => match step.cast_to(&DataType::Interval(IntervalUnit::MonthDayNano))? {
            ScalarValue::IntervalMonthDayNano(Some(by)) => Step::Interval(by, zone),
            _ => return Err(invalid_series_arguments()),
        },
    };
    SeriesRange::new(number(&values[0])?, number(&values[1])?, step)
}

/// Converts an argument to the integer representation of a series of type `ty`.
fn number_of(value: &ScalarValue, ty: &DataType) -> DfResult<i64> {
    if let Some((text, ty)) = value.try_as_str().flatten().zip(column_type_of(ty)) {
        return match model::text::read(text, ty).map_err(to_datafusion_error)? {
            Value::Integer(number) | Value::Timestamp(number) | Value::TimestampTz(number) => Ok(number),
            _ => Err(invalid_series_arguments()),
        };
    }
    match value.cast_to(ty)? {
        ScalarValue::Int64(Some(number)) | ScalarValue::TimestampMicrosecond(Some(number), _) => Ok(number),
        _ => Err(invalid_series_arguments()),
    }
}

/// Converts integers to values of the series' type.
pub fn to_series_type(numbers: Int64Array, ty: &DataType) -> ArrayRef {
    match ty {
        DataType::Timestamp(..) => {
            let times = numbers.reinterpret_cast::<TimestampMicrosecondType>();
            Arc::new(times.with_data_type(ty.clone()))
        }
        _ => Arc::new(numbers),
    }
}

fn arguments(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let is_zone = |rest: &[DataType]| rest.iter().all(DataType::is_string);
    let (own, rest) = types.split_at(types.len().min(ZONE_POSITION));
    match series_type(&own.iter().collect::<Vec<_>>()).filter(|ty| rest.is_empty() || ty.is_temporal() && is_zone(rest))
    {
        Some(_) => Ok(types.to_vec()),
        None => wrong_types_error(NAME),
    }
}

fn list_type(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let types: Vec<&DataType> = args.arg_fields.iter().take(ZONE_POSITION).map(|field| field.data_type()).collect();
    match series_type(&types) {
        Some(ty) => Ok(nullable(DataType::new_list(ty, true))),
        None => wrong_types_error(NAME),
    }
}

fn lists(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let DataType::List(item) = call.return_type() else { return wrong_types_error(NAME) };
    let (zone, args) = (zone_argument(call, ZONE_POSITION)?, &args[..args.len().min(ZONE_POSITION)]);
    let (mut numbers, mut lengths, mut valid) = (Vec::new(), Vec::new(), Vec::new());
    for row in 0..args[0].len() {
        let values = args.iter().map(|arg| ScalarValue::try_from_array(arg, row)).collect::<DfResult<Vec<_>>>()?;
        valid.push(!values.iter().any(ScalarValue::is_null));
        let before = numbers.len();
        for number in series_range(&values, zone)?.into_iter().flat_map(SeriesRange::numbers) {
            if numbers.len().is_power_of_two() {
                // Check the memory limit each time the length doubles, for the values up to the next check.
                check_allocation(numbers.len() * size_of::<i64>())?;
            }
            numbers.push(number);
        }
        lengths.push(numbers.len() - before);
    }
    let values = cast(&to_series_type(Int64Array::from(numbers), item.data_type()), item.data_type())?;
    let (offsets, nulls) = (OffsetBuffer::from_lengths(lengths), NullBuffer::from(valid));
    Ok(Arc::new(ListArray::try_new(item.clone(), offsets, values, Some(nulls))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(first: i64, last: i64, step: i64) -> Vec<i64> {
        SeriesRange::new(first, last, Step::Number(step)).unwrap().into_iter().flat_map(SeriesRange::numbers).collect()
    }

    #[test]
    fn a_series_stops_at_its_bound_without_overflow() {
        assert_eq!(numbers(1, 3, 1), [1, 2, 3]);
        assert_eq!(numbers(1, 6, 2), [1, 3, 5]);
        assert_eq!(numbers(3, 1, -1), [3, 2, 1]);
        assert!(numbers(3, 1, 1).is_empty());
        assert_eq!(numbers(1, 1, -5), [1]);
        assert_eq!(numbers(i64::MAX - 1, i64::MAX, 1), [i64::MAX - 1, i64::MAX]);
        assert_eq!(numbers(i64::MIN + 1, i64::MIN, -1), [i64::MIN + 1, i64::MIN]);
        assert_eq!(numbers(0, i64::MAX, i64::MAX), [0, i64::MAX]);
    }
}

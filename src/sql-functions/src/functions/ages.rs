//! Functions that build intervals and timestamps: `age`, `make_interval`, `justify_days` and the like, and
//! `make_timestamp`.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, nullable, out_of_range, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::{
    DataType, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
    TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use model::{Code, Error};
use std::sync::Arc;

const NANOS_PER_MICRO: i64 = 1_000;
const DAYS_PER_MONTH: i64 = 30;
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// The number of arguments of `make_interval`: years, months, weeks, days, hours, minutes, seconds.
const PARTS: usize = 7;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let interval = |_: &ReturnFieldArgs<'_>| Ok(nullable(INTERVAL));
    let timestamp = |_: &ReturnFieldArgs<'_>| Ok(nullable(TIMESTAMP));
    vec![
        Function::new("age", two_timestamps, interval, age).udf(),
        Function::new("justify_hours", one_interval, interval, |args, _| justify(args, hours_as_days)).udf(),
        Function::new("justify_days", one_interval, interval, |args, _| justify(args, days_as_months)).udf(),
        Function::new("justify_interval", one_interval, interval, |args, _| justify(args, justify_all)).udf(),
        Function::new("make_interval", |types| numbers(types, "make_interval", 0..=PARTS), interval, make_interval)
            .udf(),
        Function::new("make_timestamp", |types| numbers(types, "make_timestamp", 6..=6), timestamp, make_timestamp)
            .udf(),
    ]
}

fn two_timestamps(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let is_moment =
        |ty: &DataType| matches!(ty, DataType::Timestamp(..) | DataType::Date32 | DataType::Null) || ty.is_string();
    match types {
        [_, _] if types.iter().all(is_moment) => Ok(vec![TIMESTAMP; 2]),
        _ => wrong_types_error("age"),
    }
}

fn one_interval(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [DataType::Interval(_) | DataType::Duration(_) | DataType::Null] => Ok(vec![INTERVAL]),
        _ => wrong_types_error("of an interval"),
    }
}

/// Coerces the arguments to integers, except the last, the seconds, which is a double.
fn numbers(types: &[DataType], name: &str, count: std::ops::RangeInclusive<usize>) -> DfResult<Vec<DataType>> {
    let seconds = count.end() - 1;
    let is_taken = |(at, ty): (usize, &DataType)| ty.is_null() || ty.is_integer() || (at == seconds && ty.is_numeric());
    if !count.contains(&types.len()) || !types.iter().enumerate().all(is_taken) {
        return wrong_types_error(name);
    }
    let wanted = |at| if at == seconds { DataType::Float64 } else { DataType::Int64 };
    Ok((0..types.len()).map(wanted).collect())
}

fn interval(months: i64, days: i64, micros: i64) -> Option<IntervalMonthDayNano> {
    let nanos = micros.checked_mul(NANOS_PER_MICRO)?;
    Some(IntervalMonthDayNano::new(i32::try_from(months).ok()?, i32::try_from(days).ok()?, nanos))
}

/// Returns the calendar difference of two timestamps: from 15 January to 1 March is one month and 17 days.
fn between(later: i64, earlier: i64) -> Option<IntervalMonthDayNano> {
    if later < earlier {
        let back = between(earlier, later)?;
        return Some(IntervalMonthDayNano::new(-back.months, -back.days, -back.nanoseconds));
    }
    let parts = |at: i64| (civil_from_days(at.div_euclid(MICROS_PER_DAY)), at.rem_euclid(MICROS_PER_DAY));
    let ((year, month, day), time) = parts(later);
    let ((first_year, first_month, first_day), first_time) = parts(earlier);
    let (mut days, mut micros) = (day - first_day, time - first_time);
    if micros < 0 {
        micros += MICROS_PER_DAY;
        days -= 1;
    }
    let mut months = (year - first_year) * 12 + month - first_month;
    if days < 0 {
        // Borrow the length of the month of the earlier timestamp.
        days += days_from_civil(first_year, first_month + 1, 1) - days_from_civil(first_year, first_month, 1);
        months -= 1;
    }
    interval(months, days, micros)
}

fn age(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let pairs = args[0]
        .as_primitive::<TimestampMicrosecondType>()
        .iter()
        .zip(args[1].as_primitive::<TimestampMicrosecondType>());
    let ages = pairs.map(|pair| match pair {
        (Some(later), Some(earlier)) => between(later, earlier).map(Some).ok_or_else(out_of_range),
        _ => Ok(None),
    });
    Ok(Arc::new(ages.collect::<DfResult<IntervalMonthDayNanoArray>>()?))
}

/// Adds an interval to a timestamp. Months are added first, clamping to the last day of a shorter month.
pub fn add_interval(micros: i64, by: IntervalMonthDayNano) -> Option<i64> {
    let (days, time) = (micros.div_euclid(MICROS_PER_DAY), micros.rem_euclid(MICROS_PER_DAY));
    let (year, month, day) = civil_from_days(days);
    let months = year * 12 + month - 1 + i64::from(by.months);
    let (year, month) = (months.div_euclid(12), months.rem_euclid(12) + 1);
    let first = days_from_civil(year, month, 1);
    let days = first + (day - 1).min(days_from_civil(year, month + 1, 1) - first - 1) + i64::from(by.days);
    days.checked_mul(MICROS_PER_DAY)?.checked_add(time + by.nanoseconds / NANOS_PER_MICRO)
}

/// Months, days and microseconds.
type IntervalParts = [i64; 3];

/// Carries whole units from `small` into `large`, and borrows one if their signs differ.
fn carry(small: i64, large: i64, unit: i64) -> (i64, i64) {
    let (rest, large) = (small % unit, large + small / unit);
    match (large.signum(), rest.signum()) {
        (1, -1) => (rest + unit, large - 1),
        (-1, 1) => (rest - unit, large + 1),
        _ => (rest, large),
    }
}

fn hours_as_days([months, days, micros]: IntervalParts) -> IntervalParts {
    let (micros, days) = carry(micros, days, MICROS_PER_DAY);
    [months, days, micros]
}

fn days_as_months([months, days, micros]: IntervalParts) -> IntervalParts {
    let (days, months) = carry(days, months, DAYS_PER_MONTH);
    [months, days, micros]
}

fn justify_all([months, days, micros]: IntervalParts) -> IntervalParts {
    let (days, micros) = (days + micros / MICROS_PER_DAY, micros % MICROS_PER_DAY);
    let (months, days) = (months + days / DAYS_PER_MONTH, days % DAYS_PER_MONTH);
    // Combine days and time in microseconds, so that all parts get the same sign.
    let remainder = days * MICROS_PER_DAY + micros;
    let (remainder, months) = carry(remainder, months, DAYS_PER_MONTH * MICROS_PER_DAY);
    [months, remainder / MICROS_PER_DAY, remainder % MICROS_PER_DAY]
}

fn justify(args: &[ArrayRef], change: fn(IntervalParts) -> IntervalParts) -> DfResult<ArrayRef> {
    let change = |by: IntervalMonthDayNano| {
        let [months, days, micros] = change([by.months.into(), by.days.into(), by.nanoseconds / NANOS_PER_MICRO]);
        interval(months, days, micros).ok_or_else(out_of_range)
    };
    let changed = args[0].as_primitive::<IntervalMonthDayNanoType>().iter().map(|by| by.map(change).transpose());
    Ok(Arc::new(changed.collect::<DfResult<IntervalMonthDayNanoArray>>()?))
}

/// Converts seconds to microseconds.
fn micros_of(seconds: f64) -> Option<i64> {
    let micros = (seconds * MICROS_PER_SECOND as f64).round_ties_even();
    (micros.abs() < i64::MAX as f64 / 2.0).then_some(micros as i64)
}

/// Calls `make` for each row with its integer arguments (0 for omitted ones) and its seconds.
fn map_rows<T>(
    args: &[ArrayRef],
    rows: usize,
    count: usize,
    make: impl Fn(&[i64], f64) -> DfResult<T>,
) -> DfResult<Vec<Option<T>>> {
    let row = |row: usize| {
        if args.iter().any(|arg| arg.is_null(row)) {
            return Ok(None);
        }
        let number = |at: usize| args.get(at).map_or(0, |arg| arg.as_primitive::<Int64Type>().value(row));
        let whole: Vec<i64> = (0..count - 1).map(number).collect();
        let seconds = args.get(count - 1).map_or(0.0, |arg| arg.as_primitive::<Float64Type>().value(row));
        make(&whole, seconds).map(Some)
    };
    (0..rows).map(row).collect()
}

fn make_interval(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = args.first().map_or(call.number_rows, |arg| arg.len());
    let made = map_rows(args, rows, PARTS, |whole, seconds| {
        let made = || {
            let months = whole[0].checked_mul(12)?.checked_add(whole[1])?;
            let days = whole[2].checked_mul(7)?.checked_add(whole[3])?;
            let minutes = whole[4].checked_mul(60)?.checked_add(whole[5])?;
            let micros = minutes.checked_mul(60 * MICROS_PER_SECOND)?.checked_add(micros_of(seconds)?)?;
            interval(months, days, micros)
        };
        made().ok_or_else(out_of_range)
    })?;
    Ok(Arc::new(IntervalMonthDayNanoArray::from(made)))
}

fn make_timestamp(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let made = map_rows(args, args[0].len(), 6, |whole, seconds| {
        let [year, month, day, hour, minute] = whole[..] else { return Err(out_of_range()) };
        let is_known = (1..=9999).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
        let is_time = (0..24).contains(&hour) && (0..60).contains(&minute) && (0.0..60.0).contains(&seconds);
        let days = if is_known { days_from_civil(year, month, day) } else { 0 };
        if !is_known || !is_time || civil_from_days(days) != (year, month, day) {
            let message = format!("{year}-{month}-{day} {hour}:{minute}:{seconds} is not a valid timestamp");
            return Err(to_datafusion_error(Error::precise(
                Code::ValueOutOfRange,
                model::sqlstate::DATETIME_FIELD_OVERFLOW,
                message,
            )));
        }
        let micros = micros_of(seconds).ok_or_else(out_of_range)?;
        Ok(days * MICROS_PER_DAY + (hour * 60 + minute) * 60 * MICROS_PER_SECOND + micros)
    })?;
    Ok(Arc::new(TimestampMicrosecondArray::from(made)))
}

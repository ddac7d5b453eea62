//! Arithmetic on dates, times and intervals, as in the standard and PostgreSQL, and EXTRACT.
//!
//! | operands                 | result    |
//! |--------------------------|-----------|
//! | date ± integer           | date, by days |
//! | date - date              | integer, days |
//! | date ± interval          | timestamp |
//! | date + time              | timestamp |
//! | timestamp - timestamp    | interval of days and time |
//! | time ± interval, time - time | time modulo 24 hours; interval |
//! | interval * or / number   | interval, fractions carried down |

use crate::functions::{Function, call, nullable, out_of_range, wrong_types_error, wrong_value};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Int64Array, PrimitiveArray};
use datafusion::arrow::compute::{DatePart, date_part as arrow_date_part};
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Field, Float64Type, Int32Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::{PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, cast as cast_expr, lit};
use datafusion::scalar::ScalarValue;
use sqlparser::ast::BinaryOperator;
use std::sync::{Arc, LazyLock};

pub const TIMESTAMP_BETWEEN: &str = "timestamp_between";

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;
const NANOS_PER_MICRO: i64 = 1_000;
const DAYS_PER_MONTH: i64 = 30;
const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
const TIME: DataType = DataType::Time64(TimeUnit::Microsecond);
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

macro_rules! function {
    ($constant:ident, $name:expr, [$($ty:expr),*], $returns:expr, $run:expr) => {
        static $constant: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
            Function::new($name, |_| Ok(vec![$($ty),*]), |_| Ok(nullable($returns)), $run).udf()
        });
    };
}

function!(ADD_DAYS, "date_add_days", [DataType::Date32, DataType::Int64], DataType::Date32, add_days);
function!(DAYS_BETWEEN, "date_days_between", [DataType::Date32, DataType::Date32], DataType::Int32, days_between);
function!(TIME_BETWEEN, TIMESTAMP_BETWEEN, [TIMESTAMP, TIMESTAMP], INTERVAL, time_between);
function!(CLOCK_BETWEEN, "time_between", [TIME, TIME], INTERVAL, clock_between);
function!(CLOCK_ADD, "time_add_interval", [TIME, INTERVAL], TIME, clock_add);
function!(AT_TIME, "date_at_time", [DataType::Date32, TIME], TIMESTAMP, at_time);
function!(SCALED, "interval_multiply", [INTERVAL, DataType::Float64], INTERVAL, scaled);
function!(DIVIDED, "interval_divide", [INTERVAL, DataType::Float64], INTERVAL, divided);
function!(LENGTH, "interval_length", [INTERVAL], DataType::Int64, length);

static PART: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new("date_part", coerce_part, part_field, run_part).udf());

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [&ADD_DAYS, &DAYS_BETWEEN, &TIME_BETWEEN, &CLOCK_BETWEEN, &CLOCK_ADD, &AT_TIME, &SCALED, &DIVIDED, &LENGTH, &PART]
        .into_iter()
        .map(|function| Arc::clone(function))
        .collect()
}

/// Builds an expression for the length of an interval, by which intervals are compared.
pub fn interval_length(interval: Expr) -> Expr {
    call(LENGTH.clone(), vec![interval])
}

/// Builds `EXTRACT(part FROM value)`.
pub fn date_part(args: Vec<Expr>) -> Expr {
    call(PART.clone(), args)
}

/// Plans a binary operator on dates, times and intervals.
pub fn plan_binary_operator(
    mut expr: RawBinaryExpr,
    left: &DataType,
    right: &DataType,
) -> DfResult<PlannerResult<RawBinaryExpr>> {
    use BinaryOperator as B;
    let is_timestamp = |ty: &DataType| matches!(ty, DataType::Timestamp(..));
    let is_date = |ty: &DataType| matches!(ty, DataType::Date32 | DataType::Date64);
    let is_time = |ty: &DataType| matches!(ty, DataType::Time32(_) | DataType::Time64(_));
    let is_interval = |ty: &DataType| matches!(ty, DataType::Interval(_) | DataType::Duration(_));
    let function =
        |function: &Arc<ScalarUDF>, left, right| Ok(PlannerResult::Planned(function.call(vec![left, right])));
    let negative = |expr| Expr::Negative(Box::new(expr));
    match expr.op {
        B::Plus if is_date(left) && right.is_integer() => function(&ADD_DAYS, expr.left, expr.right),
        B::Plus if left.is_integer() && is_date(right) => function(&ADD_DAYS, expr.right, expr.left),
        B::Minus if is_date(left) && right.is_integer() => function(&ADD_DAYS, expr.left, negative(expr.right)),
        B::Minus if is_date(left) && is_date(right) => function(&DAYS_BETWEEN, expr.left, expr.right),
        B::Minus if is_timestamp(left) && (is_timestamp(right) || is_date(right)) => {
            function(&TIME_BETWEEN, expr.left, expr.right)
        }
        B::Minus if is_date(left) && is_timestamp(right) => function(&TIME_BETWEEN, expr.left, expr.right),
        B::Minus if is_time(left) && is_time(right) => function(&CLOCK_BETWEEN, expr.left, expr.right),
        B::Plus if is_time(left) && is_interval(right) => function(&CLOCK_ADD, expr.left, expr.right),
        B::Plus if is_interval(left) && is_time(right) => function(&CLOCK_ADD, expr.right, expr.left),
        B::Minus if is_time(left) && is_interval(right) => {
            let backwards = SCALED.call(vec![expr.right, lit(-1.0_f64)]);
            function(&CLOCK_ADD, expr.left, backwards)
        }
        B::Plus if is_date(left) && is_time(right) => function(&AT_TIME, expr.left, expr.right),
        B::Plus if is_time(left) && is_date(right) => function(&AT_TIME, expr.right, expr.left),
        B::Plus | B::Minus if is_date(left) && is_interval(right) => {
            expr.left = cast_expr(expr.left, TIMESTAMP);
            Ok(PlannerResult::Original(expr))
        }
        B::Plus if is_interval(left) && (is_date(right) || is_timestamp(right)) => {
            let at = if is_date(right) { cast_expr(expr.right, TIMESTAMP) } else { expr.right };
            Ok(PlannerResult::Original(RawBinaryExpr { left: at, right: expr.left, ..expr }))
        }
        B::Multiply if is_interval(left) && right.is_numeric() => function(&SCALED, expr.left, expr.right),
        B::Multiply if left.is_numeric() && is_interval(right) => function(&SCALED, expr.right, expr.left),
        B::Divide if is_interval(left) && right.is_numeric() => function(&DIVIDED, expr.left, expr.right),
        B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq if is_interval(left) && is_interval(right) => {
            expr.left = LENGTH.call(vec![expr.left]);
            expr.right = LENGTH.call(vec![expr.right]);
            Ok(PlannerResult::Original(expr))
        }
        _ => Ok(PlannerResult::Original(expr)),
    }
}

/// Computes a result for each row of two columns; NULL if either is.
fn zip_columns<L: ArrowPrimitiveType, R: ArrowPrimitiveType, O: ArrowPrimitiveType>(
    args: &[ArrayRef],
    compute: impl Fn(L::Native, R::Native) -> Option<O::Native>,
) -> DfResult<ArrayRef> {
    let (left, right) = (args[0].as_primitive::<L>(), args[1].as_primitive::<R>());
    let values = left.iter().zip(right.iter()).map(|pair| match pair {
        (Some(left), Some(right)) => compute(left, right).map(Some).ok_or_else(out_of_range),
        _ => Ok(None),
    });
    Ok(Arc::new(values.collect::<DfResult<PrimitiveArray<O>>>()?))
}

fn add_days(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<Date32Type, Int64Type, Date32Type>(args, |day, days| {
        i32::try_from(i64::from(day).checked_add(days)?).ok()
    })
}

fn days_between(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<Date32Type, Date32Type, Int32Type>(args, i32::checked_sub)
}

fn interval(months: i32, days: i64, micros: i64) -> Option<IntervalMonthDayNano> {
    Some(IntervalMonthDayNano::new(months, i32::try_from(days).ok()?, micros.checked_mul(NANOS_PER_MICRO)?))
}

/// Subtracts timestamps, giving whole days and the remaining time, both with the same sign.
fn time_between(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<TimestampMicrosecondType, TimestampMicrosecondType, IntervalMonthDayNanoType>(args, |left, right| {
        let micros = left.checked_sub(right)?;
        interval(0, micros / MICROS_PER_DAY, micros % MICROS_PER_DAY)
    })
}

fn clock_between(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<Time64MicrosecondType, Time64MicrosecondType, IntervalMonthDayNanoType>(args, |left, right| {
        interval(0, 0, left.checked_sub(right)?)
    })
}

/// Adds an interval to a time, modulo 24 hours. Its days and months are ignored.
fn clock_add(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<Time64MicrosecondType, IntervalMonthDayNanoType, Time64MicrosecondType>(args, |time, by| {
        Some(time.checked_add(by.nanoseconds / NANOS_PER_MICRO)?.rem_euclid(MICROS_PER_DAY))
    })
}

fn at_time(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<Date32Type, Time64MicrosecondType, TimestampMicrosecondType>(args, |day, time| {
        i64::from(day).checked_mul(MICROS_PER_DAY)?.checked_add(time)
    })
}

fn scaled(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    zip_columns::<IntervalMonthDayNanoType, Float64Type, IntervalMonthDayNanoType>(args, |by, factor| {
        scale_interval(by, |part| part * factor)
    })
}

fn divided(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (intervals, divisors) = (&args[0], args[1].as_primitive::<Float64Type>());
    if (0..divisors.len()).any(|row| intervals.is_valid(row) && divisors.is_valid(row) && divisors.value(row) == 0.0) {
        return Err(crate::functions::arithmetic::division_by_zero());
    }
    zip_columns::<IntervalMonthDayNanoType, Float64Type, IntervalMonthDayNanoType>(args, |by, divisor| {
        scale_interval(by, |part| part / divisor)
    })
}

/// Applies `compute` to each part of an interval. Fractions of months become days, fractions of days become time, and
/// whole days in that time are added to the days.
pub fn scale_interval(by: IntervalMonthDayNano, compute: impl Fn(f64) -> f64) -> Option<IntervalMonthDayNano> {
    let in_range = |value: f64, max: f64| (value.is_finite() && value.abs() <= max).then_some(value);
    // Round away floating-point error, so that a nearly whole number is whole.
    let settled = |value: f64| (value * 1e6).round_ties_even() / 1e6;
    let months = in_range(compute(by.months.into()), i32::MAX.into())?;
    let days = in_range(compute(by.days.into()), i32::MAX.into())?;
    let days_of_months = settled(months.fract() * DAYS_PER_MONTH as f64);
    let seconds_per_day = (MICROS_PER_DAY / MICROS_PER_SECOND) as f64;
    let seconds = settled((days.fract() + days_of_months.fract()) * seconds_per_day);
    let days_of_seconds = (seconds / seconds_per_day).trunc();
    let seconds = seconds - days_of_seconds * seconds_per_day;
    let micros = compute(by.nanoseconds as f64 / NANOS_PER_MICRO as f64) + seconds * MICROS_PER_SECOND as f64;
    let micros = in_range(micros.round_ties_even(), i64::MAX as f64 / 1e3)?;
    interval(months.trunc() as i32, (days.trunc() + days_of_months.trunc() + days_of_seconds) as i64, micros as i64)
}

/// Returns the length of each interval in microseconds, counting a month as 30 days.
fn length(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let lengths = args[0].as_primitive::<IntervalMonthDayNanoType>().iter().map(|by| {
        let Some(by) = by else { return Ok(None) };
        let days = i64::from(by.months) * DAYS_PER_MONTH + i64::from(by.days);
        let micros = days.checked_mul(MICROS_PER_DAY).and_then(|m| m.checked_add(by.nanoseconds / NANOS_PER_MICRO));
        micros.map(Some).ok_or_else(out_of_range)
    });
    Ok(Arc::new(lengths.collect::<DfResult<Int64Array>>()?))
}

fn coerce_part(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [_, value] = types else { return wrong_types_error("date_part") };
    let value = match value {
        DataType::Date32 | DataType::Date64 => DataType::Date32,
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        DataType::Time32(_) | DataType::Time64(_) => TIME,
        DataType::Interval(_) | DataType::Duration(_) => INTERVAL,
        DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 | DataType::Null => TIMESTAMP,
        _ => return wrong_types_error("date_part"),
    };
    Ok(vec![DataType::Utf8, value])
}

/// A field of EXTRACT.
#[derive(Clone, Copy)]
enum ExtractField {
    /// A field that Arrow extracts, and an offset to add to it.
    Arrow(DatePart, i32),
    /// The seconds field with its fraction, scaled by a power of ten, as for `EXTRACT(MILLISECONDS ...)`.
    Seconds(u32),
    Epoch,
    /// A decade, century or millennium, with its length in years.
    Years(i32),
}

fn part_of(scalar: Option<&ScalarValue>) -> DfResult<ExtractField> {
    let name = match scalar {
        Some(ScalarValue::Utf8(Some(name)) | ScalarValue::Utf8View(Some(name))) => name.to_ascii_lowercase(),
        _ => return wrong_types_error("date_part"),
    };
    Ok(match name.trim_matches(['\'', '"']) {
        "year" | "years" => ExtractField::Arrow(DatePart::Year, 0),
        "isoyear" => ExtractField::Arrow(DatePart::YearISO, 0),
        "quarter" => ExtractField::Arrow(DatePart::Quarter, 0),
        "month" | "months" => ExtractField::Arrow(DatePart::Month, 0),
        "week" => ExtractField::Arrow(DatePart::Week, 0),
        "day" | "days" => ExtractField::Arrow(DatePart::Day, 0),
        "doy" => ExtractField::Arrow(DatePart::DayOfYear, 0),
        "dow" => ExtractField::Arrow(DatePart::DayOfWeekSunday0, 0),
        "isodow" => ExtractField::Arrow(DatePart::DayOfWeekMonday0, 1),
        "hour" | "hours" => ExtractField::Arrow(DatePart::Hour, 0),
        "minute" | "minutes" => ExtractField::Arrow(DatePart::Minute, 0),
        "second" | "seconds" => ExtractField::Seconds(0),
        "millisecond" | "milliseconds" => ExtractField::Seconds(3),
        "microsecond" | "microseconds" => ExtractField::Seconds(6),
        "epoch" => ExtractField::Epoch,
        "decade" => ExtractField::Years(10),
        "century" => ExtractField::Years(100),
        "millennium" => ExtractField::Years(1000),
        other => return Err(wrong_value(format!("EXTRACT has no field \"{other}\""))),
    })
}

/// Whether a field of EXTRACT is the number of seconds since 1970, which depends on no time zone.
pub fn is_epoch(field: &str) -> bool {
    matches!(part_of(Some(&field.into())), Ok(ExtractField::Epoch))
}

fn part_field(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(match part_of(args.scalar_arguments.first().copied().flatten())? {
        ExtractField::Arrow(..) | ExtractField::Years(_) => DataType::Int32,
        ExtractField::Seconds(_) | ExtractField::Epoch => DataType::Decimal128(38, 6),
    }))
}

fn run_part(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let datafusion::logical_expr::ColumnarValue::Scalar(name) = &call.args[0] else {
        return wrong_types_error("date_part");
    };
    let value = &args[1];
    match part_of(Some(name))? {
        ExtractField::Arrow(part, add) => {
            let found = arrow_date_part(value, part)?;
            let found = found.as_primitive::<Int32Type>();
            Ok(Arc::new(found.unary::<_, Int32Type>(|n| n + add)))
        }
        ExtractField::Years(by) => {
            let years = arrow_date_part(value, DatePart::Year)?;
            let years = years.as_primitive::<Int32Type>();
            let is_interval = matches!(value.data_type(), DataType::Interval(_));
            let counted = |year: i32| match by {
                by if is_interval => year / by,
                10 => year.div_euclid(10),
                by if year > 0 => (year + by - 1) / by,
                by => year / by - 1,
            };
            Ok(Arc::new(years.unary::<_, Int32Type>(counted)) as ArrayRef)
        }
        ExtractField::Seconds(power) => {
            let by = i128::from(10_i64.pow(power));
            decimals(value, &|micros, _, _| i128::from(micros % (60 * MICROS_PER_SECOND)) * by, true)
        }
        ExtractField::Epoch => decimals(
            value,
            &|micros, days, months| {
                // A year of an interval is 365.25 days, a month 30.
                let years = i128::from(months / 12) * 31_557_600 * i128::from(MICROS_PER_SECOND);
                let rest = i128::from(months % 12) * i128::from(DAYS_PER_MONTH * MICROS_PER_DAY);
                years + rest + i128::from(days) * i128::from(MICROS_PER_DAY) + i128::from(micros)
            },
            false,
        ),
    }
}

/// Builds decimals of scale 6 from microseconds, days and months. With `within_day`, only the time of day of a
/// timestamp is used.
fn decimals(value: &ArrayRef, compute: &dyn Fn(i64, i64, i64) -> i128, within_day: bool) -> DfResult<ArrayRef> {
    let whole = |micros: i64| compute(if within_day { micros.rem_euclid(MICROS_PER_DAY) } else { micros }, 0, 0);
    let values: Decimal128Array = match value.data_type() {
        DataType::Date32 => {
            value.as_primitive::<Date32Type>().iter().map(|d| d.map(|d| compute(0, d.into(), 0))).collect()
        }
        DataType::Time64(_) => value.as_primitive::<Time64MicrosecondType>().iter().map(|t| t.map(whole)).collect(),
        DataType::Timestamp(..) => {
            value.as_primitive::<TimestampMicrosecondType>().iter().map(|t| t.map(whole)).collect()
        }
        _ => {
            let intervals = value.as_primitive::<IntervalMonthDayNanoType>();
            let one =
                |by: IntervalMonthDayNano| compute(by.nanoseconds / NANOS_PER_MICRO, by.days.into(), by.months.into());
            intervals.iter().map(|by| by.map(one)).collect()
        }
    };
    Ok(Arc::new(values.with_precision_and_scale(38, 6)?))
}

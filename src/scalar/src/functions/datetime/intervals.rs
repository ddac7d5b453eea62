//! Arithmetic on intervals alone, `justify_interval` and its relatives, and the modifiers of the type.

use super::truncation::truncate_interval;
use super::values::{join_day, overflow};
use crate::Modifier;
use crate::call::{Call, body};
use crate::errors::division_by_zero;
use crate::table::Table;
use model::Result;
use model::interval::{Interval, IntervalUnitName, MICROS_MAX};
use model::precision::DIGITS_MAX;
use model::temporal::MICROS_PER_DAY;

const DAYS_PER_MONTH: i64 = 30;
const SECONDS_PER_DAY: f64 = 86_400.0;

pub(super) fn register(table: &mut Table) {
    table.operator("-(interval) -> interval", body!(|span| negate(span)?));
    table.operator("+(interval, interval) -> interval", body!(|left, right| add(left, right, 1)?));
    table.operator("-(interval, interval) -> interval", body!(|left, right| add(left, right, -1)?));
    table.operator("*(interval, float8) -> interval", body!(|span, by: f64| scale(span, |part| part * by)?));
    table.operator("*(float8, interval) -> interval", body!(|by: f64, span| scale(span, |part| part * by)?));
    table.operator("/(interval, float8) -> interval", body!(|span, by| divide(span, by)?));
    table.function("justify_hours(interval) -> interval", body!(|span| justify_hours(span)?));
    table.function("justify_days(interval) -> interval", body!(|span| justify_days(span)?));
    table.function("justify_interval(interval) -> interval", body!(|span| justify_interval(span)?));
    table.modifier("interval", body!(|span, call: &Call| fit(span, call.result_type().modifier())?));
}

/// Makes an interval of parts that may be out of range.
pub fn interval(months: impl TryInto<i32>, days: impl TryInto<i32>, micros: impl TryInto<i64>) -> Result<Interval> {
    match (months.try_into(), days.try_into(), micros.try_into()) {
        (Ok(months), Ok(days), Ok(micros)) if micros.unsigned_abs() <= MICROS_MAX => {
            Ok(Interval { months, days, micros })
        }
        _ => Err(overflow("interval")),
    }
}

pub fn negate(span: Interval) -> Result<Interval> {
    interval(-i64::from(span.months), -i64::from(span.days), -span.micros)
}

fn add(left: Interval, right: Interval, sign: i64) -> Result<Interval> {
    let sum = |left: i32, right: i32| i64::from(left) + sign * i64::from(right);
    interval(sum(left.months, right.months), sum(left.days, right.days), left.micros + sign * right.micros)
}

fn divide(span: Interval, divisor: f64) -> Result<Interval> {
    if divisor == 0.0 { Err(division_by_zero()) } else { scale(span, |part| part / divisor) }
}

/// Scales each part. A fraction of a month is carried into the days, and one of a day into the time.
fn scale(span: Interval, apply: impl Fn(f64) -> f64) -> Result<Interval> {
    // Without this, the error of a float could turn a whole day into 23:59:59.999999.
    let to_six_digits = |number: f64| (number * 1e6).round_ties_even() / 1e6;
    let [months, days, micros] = [span.months.into(), span.days.into(), span.micros as f64].map(apply);
    let carried_days = to_six_digits(months.fract() * DAYS_PER_MONTH as f64);
    let carried_seconds = to_six_digits((days.fract() + carried_days - carried_days.trunc()) * SECONDS_PER_DAY);
    let days = days.trunc() + carried_days.trunc() + (carried_seconds / SECONDS_PER_DAY).trunc();
    let micros = (micros + carried_seconds % SECONDS_PER_DAY * 1e6).round_ties_even();
    // The carries bring a NaN of any part here.
    if micros.is_nan() {
        return Err(overflow("interval"));
    }
    interval(months as i64, days as i64, micros as i64)
}

pub fn justify_hours(span: Interval) -> Result<Interval> {
    let (micros, day) = (join_day(span.days.into(), span.micros), i128::from(MICROS_PER_DAY));
    interval(span.months, micros / day, micros % day)
}

fn justify_days(span: Interval) -> Result<Interval> {
    let days = i64::from(span.months) * DAYS_PER_MONTH + i64::from(span.days);
    interval(days / DAYS_PER_MONTH, days % DAYS_PER_MONTH, span.micros)
}

fn justify_interval(span: Interval) -> Result<Interval> {
    let (micros, day, month) = (span.length_us(), join_day(1, 0), join_day(DAYS_PER_MONTH, 0));
    interval(micros / month, micros % month / day, micros % day)
}

fn fit(span: Interval, modifier: Modifier) -> Result<Interval> {
    match modifier {
        Modifier::Precision(digits) => interval(span.months, span.days, round_micros(span.micros, digits)),
        Modifier::LastUnit(unit) if unit != IntervalUnitName::Second => {
            Ok(truncate_interval(span, unit.into()).unwrap_or(span))
        }
        _ => Ok(span),
    }
}

/// Rounds a time, or that of an interval, to a number of digits after the seconds. Halves go away from zero.
pub fn round_micros(micros: i64, digits: u8) -> i64 {
    let step = 10_i64.pow(DIGITS_MAX.saturating_sub(digits).into());
    (micros + micros.signum() * (step / 2)) / step * step
}

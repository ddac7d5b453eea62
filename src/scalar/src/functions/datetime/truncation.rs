//! `date_trunc` and `date_bin`, which find the start of the unit or the stride that has a value.

use super::conversions::zone_named;
use super::units::{Unit, unsupported_unit};
use super::values::{
    Timestamp, TimestampTz, instant_of, is_infinite, local_time, map_finite, monday_of, overflow, split_day,
};
use crate::Base;
use crate::call::{Body, body};
use crate::errors::{data_error, unsupported};
use crate::table::Table;
use model::interval::Interval;
use model::temporal::{MICROS_PER_DAY, civil_from_days, days_from_civil};
use model::{Result, sqlstate};
use zones::TimeZone;

pub(super) fn register(table: &mut Table) {
    let of_instant: Body = body!(|unit, at, zone, session_zone| truncate_instant(unit, at, zone, session_zone)?);
    table.function("date_trunc(text, timestamptz) -> timestamptz", of_instant).stable();
    table.function("date_trunc(text, timestamptz, text) -> timestamptz", of_instant).stable();
    table.function("date_trunc(text, timestamp) -> timestamp", body!(|unit, at| truncate_local(unit, at)?));
    table.function(
        "date_trunc(text, interval) -> interval",
        body!(|unit, span| with_unit(unit, Base::INTERVAL, |unit| truncate_interval(span, unit))?),
    );
    table.function(
        "date_bin(interval, timestamp, timestamp) -> timestamp",
        body!(|stride, at: Timestamp, origin: Timestamp| Timestamp(bin(stride, at.0, origin.0)?)),
    );
    table.function(
        "date_bin(interval, timestamptz, timestamptz) -> timestamptz",
        body!(|stride, at: TimestampTz, origin: TimestampTz| TimestampTz(bin(stride, at.0, origin.0)?)),
    );
}

/// `apply` returns None for a unit that the type does not have.
fn with_unit<T>(name: &str, ty: Base, apply: impl FnOnce(Unit) -> Option<T>) -> Result<T> {
    apply(Unit::for_truncation(name, ty)?).ok_or_else(|| unsupported_unit(name, ty))
}

fn truncate_local(unit: &str, at: Timestamp) -> Result<Timestamp> {
    let start = |local| with_unit(unit, Base::TIMESTAMP, |unit| start_of(unit, local, TimeZone::UTC));
    map_finite(at.0, start).map(Timestamp)
}

fn truncate_instant(unit: &str, at: TimestampTz, zone: Option<&str>, session_zone: TimeZone) -> Result<TimestampTz> {
    let start = |instant| {
        let zone = zone.map_or(Ok(session_zone), zone_named)?;
        with_unit(unit, Base::TIMESTAMPTZ, |unit| start_of(unit, instant, zone))
    };
    map_finite(at.0, start).map(TimestampTz)
}

fn start_of(unit: Unit, instant: i64, zone: TimeZone) -> Option<i64> {
    let (days, time_us) = split_day(local_time(instant, zone));
    Some(match unit.micros() {
        // The offset stays, so that the two passes of a repeated hour remain apart.
        Some(length) => instant.saturating_sub(time_us % length),
        None => instant_of(first_day_of(unit, days)?.saturating_mul(MICROS_PER_DAY), zone),
    })
}

fn first_day_of(unit: Unit, days: i64) -> Option<i64> {
    let first_year = match unit {
        Unit::Day => return Some(days),
        Unit::Week => return Some(monday_of(days)),
        Unit::Century | Unit::Millennium => 1,
        _ => 0,
    };
    let (year, month, _) = civil_from_days(days);
    let months = (year - first_year) * 12 + month - 1;
    let start = months - months.rem_euclid(unit.months()?.into());
    Some(days_from_civil(first_year + start.div_euclid(12), start.rem_euclid(12) + 1, 1))
}

/// Truncates towards zero. None for a unit that intervals do not have.
pub fn truncate_interval(span: Interval, unit: Unit) -> Option<Interval> {
    Some(match unit.micros() {
        Some(length) => Interval { micros: span.micros - span.micros % length, ..span },
        None if unit == Unit::Day => Interval { micros: 0, ..span },
        None => Interval { months: span.months - span.months % unit.months()?, days: 0, micros: 0 },
    })
}

fn bin(stride: Interval, micros: i64, origin: i64) -> Result<i64> {
    map_finite(micros, |micros| {
        if is_infinite(origin) {
            return Err(overflow("origin"));
        }
        if stride.months != 0 {
            return Err(unsupported("a stride with months or years"));
        }
        match (i64::try_from(stride.length_us()), micros.checked_sub(origin)) {
            (Ok(..=0), _) => Err(data_error(sqlstate::DATETIME_FIELD_OVERFLOW, "stride must be greater than zero")),
            (Ok(length), Some(distance)) => Ok(micros.saturating_sub(distance.rem_euclid(length))),
            _ => Err(overflow("interval")),
        }
    })
}

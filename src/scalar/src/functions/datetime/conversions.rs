//! Casts and comparisons between the date and time types, their precisions, and AT TIME ZONE.

use super::intervals::{interval, round_micros};
use super::values::{Date, INFINITY, Time, Timestamp, TimestampTz, instant_of, local_time, map_finite, split_day};
use crate::Modifier;
use crate::call::{Argument, Body, Call, body};
use crate::errors::{invalid_parameter, type_mismatch};
use crate::functions::comparisons::{Order, add_comparisons};
use crate::table::CastContext::{self, Assignment, Implicit};
use crate::table::{Table, Volatility};
use model::interval::Interval;
use model::precision::{DIGITS_MAX, round_timestamp};
use model::temporal::MICROS_PER_SECOND;
use model::text::quoted;
use model::{Result, Value};
use std::cmp::Ordering;
use zones::TimeZone;

pub(super) fn register(table: &mut Table) {
    add_casts(table);
    for (first, second) in [("date", "timestamp"), ("date", "timestamptz"), ("timestamp", "timestamptz")] {
        add_comparisons::<Chronological>(table, first, second, volatility([first, second]));
        add_comparisons::<Chronological>(table, second, first, volatility([first, second]));
    }

    table.modifier("time", body!(|time: Time, call| Time(round_micros(time.0, precision(call)))));
    table.modifier("timestamp", body!(|at: Timestamp, call| Timestamp(round(at.0, precision(call))?)));
    table.modifier("timestamptz", body!(|at: TimestampTz, call| TimestampTz(round(at.0, precision(call))?)));

    table.function(
        "timezone(text, timestamp) -> timestamptz",
        body!(|name, at: Timestamp| TimestampTz(convert(at.0, name, instant_of)?)),
    );
    table.function(
        "timezone(text, timestamptz) -> timestamp",
        body!(|name, at: TimestampTz| Timestamp(convert(at.0, name, local_time)?)),
    );
    table.function(
        "timezone(interval, timestamp) -> timestamptz",
        body!(|offset, at: Timestamp| TimestampTz(shift(at.0, offset, -1)?)),
    );
    table.function(
        "timezone(interval, timestamptz) -> timestamp",
        body!(|offset, at: TimestampTz| Timestamp(shift(at.0, offset, 1)?)),
    );
}

/// Each cast is also a function with the name of its target, as in `date(created_at)`.
fn add_casts(table: &mut Table) {
    let casts: [(CastContext, &str, &str, Body); 10] = [
        (Implicit, "date", "timestamp", body!(|date: Date| date.midnight()?)),
        (Implicit, "date", "timestamptz", body!(|date: Date, zone| date.midnight()?.to_instant(zone)?)),
        (Implicit, "time", "interval", body!(|time: Time| interval(0, 0, time.0)?)),
        (Implicit, "timestamp", "timestamptz", body!(|at: Timestamp, zone| at.to_instant(zone)?)),
        (Assignment, "timestamp", "date", body!(|at: Timestamp| at.date())),
        (Assignment, "timestamp", "time", body!(|at: Timestamp| at.time())),
        (Assignment, "timestamptz", "date", body!(|at: TimestampTz, zone| at.to_local(zone)?.date())),
        (Assignment, "timestamptz", "time", body!(|at: TimestampTz, zone| at.to_local(zone)?.time())),
        (Assignment, "timestamptz", "timestamp", body!(|at: TimestampTz, zone| at.to_local(zone)?)),
        (Assignment, "interval", "time", body!(|span: Interval| Time(split_day(span.micros).1))),
    ];
    for (context, source, target, body) in casts {
        table.cast(context, source, target, body).volatility = volatility([source, target]);
        table.function(&format!("{target}({source}) -> {target}"), body).volatility = volatility([source, target]);
    }
}

/// A conversion from or to an instant uses the session's zone.
fn volatility(types: [&str; 2]) -> Volatility {
    if types.contains(&"timestamptz") { Volatility::Stable } else { Volatility::Immutable }
}

/// Unlike a cast, it does not fail for a value that the other type cannot hold.
struct Chronological;

impl Order for Chronological {
    fn of(call: &Call<'_>) -> Result<Ordering> {
        let has_instant = call.values.iter().any(|value| matches!(**value, Value::TimestampTz(_)));
        let zone = if has_instant { call.style.time_zone } else { TimeZone::UTC };
        let instant = |mut position| match *<&Value>::take(call, &mut position)? {
            Value::Date(days) => Ok(Date(days).midnight().map_or(INFINITY - 1, |local| instant_of(local.0, zone))),
            Value::Timestamp(local) => Ok(instant_of(local, zone)),
            Value::TimestampTz(instant) => Ok(instant),
            _ => Err(type_mismatch()),
        };
        Ok(instant(0)?.cmp(&instant(1)?))
    }
}

fn precision(call: &Call<'_>) -> u8 {
    if let Modifier::Precision(digits) = call.result_type().modifier() { digits } else { DIGITS_MAX }
}

fn round(micros: i64, digits: u8) -> Result<i64> {
    map_finite(micros, |micros| Ok(round_timestamp(micros, digits)))
}

pub fn zone_named(name: &str) -> Result<TimeZone> {
    TimeZone::parse_with_abbreviations(name)
        .ok_or_else(|| invalid_parameter(format!("time zone {} not recognized", quoted(name))))
}

fn convert(micros: i64, zone: &str, conversion: fn(i64, TimeZone) -> i64) -> Result<i64> {
    map_finite(micros, |micros| Ok(conversion(micros, zone_named(zone)?)))
}

/// Only the whole seconds of the offset count.
fn shift(micros: i64, offset: Interval, sign: i64) -> Result<i64> {
    map_finite(micros, |micros| {
        if offset.months != 0 || offset.days != 0 {
            return Err(invalid_parameter(format!("interval time zone \"{offset}\" must not include months or days")));
        }
        Ok(micros.saturating_add(sign * (offset.micros - offset.micros % MICROS_PER_SECOND)))
    })
}

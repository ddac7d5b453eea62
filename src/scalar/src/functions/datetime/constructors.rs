//! Functions that make dates, times and intervals of numbers, and those that tell the current time.

use super::conversions::zone_named;
use super::intervals::interval;
use super::values::{
    Date, INFINITY, MICROS_PER_HOUR, MICROS_PER_MINUTE, NEGATIVE_INFINITY, Time, Timestamp, TimestampTz,
    check_timestamp, days_in_month, overflow,
};
use crate::call::{Argument, Body, Call, body};
use crate::errors::{invalid_parameter, unsupported};
use crate::table::{Kind, Table};
use model::Result;
use model::interval::Interval;
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, days_from_civil};
use model::text::quoted;
use postgres::local_time::read_instant;
use zones::TimeZone;

/// 2000-01-01, from which PostgreSQL counts timestamps.
const POSTGRES_EPOCH_S: i64 = 946_684_800;

pub(super) fn register(table: &mut Table) {
    table.function("make_date(year int4, month int4, day int4) -> date", body!(|y, m, d| make_date(y, m, d)?));
    table.function("make_time(hour int4, min int4, sec float8) -> time", body!(|h, m, s| make_time(h, m, s)?));
    table.function(
        "make_interval(years int4 = 0, months int4 = 0, weeks int4 = 0, days int4 = 0, hours int4 = 0, \
         mins int4 = 0, secs float8 = 0) -> interval",
        body!(|years: i64, months: i64, weeks: i64, days: i64, hours: i64, minutes: i64, seconds| {
            make_interval(years * 12 + months, weeks * 7 + days, hours * 60 + minutes, seconds)?
        }),
    );

    let fields = "year int4, month int4, mday int4, hour int4, min int4, sec float8";
    let in_zone: Body =
        body!(|local: Fields, name: Option<&str>, zone| local.0.to_instant(name.map_or(Ok(zone), offset_or_zone)?)?);
    table.function(&format!("make_timestamp({fields}) -> timestamp"), body!(|local: Fields| local.0));
    table.function(&format!("make_timestamptz({fields}) -> timestamptz"), in_zone).stable();
    table.function(&format!("make_timestamptz({fields}, timezone text) -> timestamptz"), in_zone).stable();

    let at_time: Body = body!(|date: Date, time, zone| date.at(time)?.to_instant(zone)?);
    table.function("timestamptz(date, time) -> timestamptz", at_time).stable();
    table.function("timestamp(date, time) -> timestamp", body!(|date: Date, time| date.at(time)?));
    table.function("to_timestamp(float8) -> timestamptz", body!(|seconds| from_epoch(seconds)?));

    table.function("now() -> timestamptz", body!(|call| now(call)?)).stable();
    table.function("transaction_timestamp() -> timestamptz", body!(|call| now(call)?)).stable();
    table.declare(Kind::Function, "statement_timestamp() -> timestamptz").stable();
    table.declare(Kind::Function, "clock_timestamp() -> timestamptz").volatile();
    table.declare(Kind::Function, "timeofday() -> text").volatile();
    for sleep in ["pg_sleep(float8)", "pg_sleep_for(interval)", "pg_sleep_until(timestamptz)"] {
        table.declare(Kind::Function, &format!("{sleep} -> void")).volatile();
    }
}

/// The start of the transaction.
pub fn now(call: &Call<'_>) -> Result<TimestampTz> {
    call.style.now_us.map(TimestampTz).ok_or_else(|| unsupported("the current time outside a transaction"))
}

/// The timestamp that six arguments give, from the year to the seconds.
struct Fields(Timestamp);

impl<'a> Argument<'a> for Fields {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        let mut next = || i64::take(call, position);
        let date = make_date(next()?, next()?, next()?)?;
        date.at(make_time(next()?, next()?, f64::take(call, position)?)?).map(Self)
    }
}

/// A negative year is BC.
fn make_date(year: i64, month: i64, day: i64) -> Result<Date> {
    let astronomical = year + i64::from(year < 0);
    if year == 0 || !(1..=12).contains(&month) || !(1..=days_in_month(astronomical, month)).contains(&day) {
        return Err(overflow(&format!("date field value in {year}-{month:02}-{day:02}")));
    }
    Date::checked(days_from_civil(astronomical, month, day))
}

/// Accepts 24:00 and a leap second.
fn make_time(hour: i64, minute: i64, seconds: f64) -> Result<Time> {
    let micros = to_micros(seconds);
    let are_valid =
        (0..=24).contains(&hour) && (0..60).contains(&minute) && (0..=MICROS_PER_MINUTE.into()).contains(&micros);
    are_valid
        .then(|| Time(hour * MICROS_PER_HOUR + minute * MICROS_PER_MINUTE + micros as i64))
        .filter(|time| time.0 <= MICROS_PER_DAY)
        .ok_or_else(|| overflow(&format!("time field value in {hour}:{minute:02}:{seconds:02}")))
}

fn make_interval(months: i64, days: i64, minutes: i64, seconds: f64) -> Result<Interval> {
    interval(months, days, to_micros(seconds).saturating_add(i128::from(minutes) * i128::from(MICROS_PER_MINUTE)))
}

/// NaN gives a number that is outside every range.
fn to_micros(seconds: f64) -> i128 {
    if seconds.is_nan() { i128::MAX } else { (seconds * 1e6).round_ties_even() as i128 }
}

fn from_epoch(seconds: f64) -> Result<TimestampTz> {
    if seconds.is_infinite() {
        return Ok(TimestampTz(if seconds > 0.0 { INFINITY } else { NEGATIVE_INFINITY }));
    }
    // The origin decides how the float is rounded.
    let micros = to_micros(seconds - POSTGRES_EPOCH_S as f64);
    check_timestamp(micros.saturating_add((POSTGRES_EPOCH_S * MICROS_PER_SECOND).into())).map(TimestampTz)
}

/// A bare offset needs a sign and counts eastwards, as in a literal and unlike in AT TIME ZONE.
fn offset_or_zone(name: &str) -> Result<TimeZone> {
    let invalid = || invalid_parameter(format!("invalid numeric time zone: {}", quoted(name)));
    match name.as_bytes() {
        [b'0'..=b'9', ..] => Err(invalid()),
        [b'+' | b'-', clock @ ..] if clock.iter().all(|byte| matches!(byte, b'0'..=b'9' | b':')) => {
            let instant = read_instant(&format!("1970-01-01 00:00{name}"), TimeZone::UTC).map_err(|_| invalid())?;
            Ok(TimeZone::Fixed(-instant))
        }
        _ => zone_named(name),
    }
}

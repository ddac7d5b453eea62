//! `to_char` of timestamps and intervals, `to_date` and `to_timestamp`.

use super::time_template;
use crate::errors::{data_error, type_mismatch};
use crate::functions::datetime::values::{DATES, TIMESTAMPS};
use crate::templates::parsed_time::ParsedTime;
use crate::templates::write_time::TimeParts;
use crate::templates::{Rules, read_time};
use model::interval::Interval;
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND};
use model::{Code, Error, Result, Value, sqlstate};
use zones::TimeZone;

/// The start of the year 2000, from which PostgreSQL counts.
const POSTGRES_EPOCH_US: i64 = 10_957 * MICROS_PER_DAY;

/// An infinite timestamp gives NULL.
pub(super) fn write_timestamp(value: &Value, template: &str, zone: TimeZone) -> Result<Option<String>> {
    match *value {
        Value::Timestamp(i64::MIN | i64::MAX) | Value::TimestampTz(i64::MIN | i64::MAX) => Ok(None),
        Value::Timestamp(local) => write(TimeParts::timestamp(local, None), template),
        Value::TimestampTz(instant) => write(TimeParts::timestamp(instant, Some(zone)), template),
        _ => Err(type_mismatch()),
    }
}

pub(super) fn write_interval(interval: Interval, template: &str) -> Result<Option<String>> {
    write(TimeParts::interval(interval.months.into(), interval.days.into(), interval.micros), template)
}

/// An empty template gives NULL.
fn write(parts: TimeParts, template: &str) -> Result<Option<String>> {
    let text = parts.with_rules(Rules::Postgres).format(&time_template(template)?).map_err(invalid_format)?;
    Ok((!template.is_empty()).then_some(text))
}

pub(super) fn read_date(text: &str, template: &str) -> Result<Value> {
    let parsed = read(text, template)?;
    // The time and the offset must be valid, although they are not used.
    let (_, days, _) = (parsed.time()?, parsed.date()?, parsed.offset_us()?);
    if DATES.contains(&days) { Ok(Value::Date(days)) } else { Err(out_of_range("date", text)) }
}

pub(super) fn read_instant(text: &str, template: &str, zone: TimeZone) -> Result<Value> {
    let parsed = read(text, template)?;
    let (time, days, offset_us) = (parsed.time()?, parsed.date()?, parsed.offset_us()?);
    let local = days.checked_mul(MICROS_PER_DAY).and_then(|midnight| midnight.checked_add(time));
    let instant = local.and_then(|local| offset_us.map_or_else(|| zone.to_instant(local), |it| local.checked_sub(it)));
    let instant = instant.filter(|it| TIMESTAMPS.contains(it)).ok_or_else(|| out_of_range("timestamp", text))?;
    Ok(Value::TimestampTz(parsed.precision.map_or(instant, |digits| round(instant, digits))))
}

fn read(text: &str, template: &str) -> Result<ParsedTime> {
    read_time::read_with(Rules::Postgres, text, &time_template(template)?).map_err(invalid_format)
}

/// A half goes away from PostgreSQL's epoch.
fn round(instant: i64, digits: u32) -> i64 {
    let (since_epoch, step) = (instant - POSTGRES_EPOCH_US, MICROS_PER_SECOND / 10i64.pow(digits));
    (since_epoch + step / 2 * since_epoch.signum()) / step * step + POSTGRES_EPOCH_US
}

fn invalid_format(error: Error) -> Error {
    if error.code == Code::Unsupported {
        error
    } else {
        Rules::Postgres.refine(error, sqlstate::INVALID_DATETIME_FORMAT)
    }
}

fn out_of_range(ty: &str, text: &str) -> Error {
    data_error(sqlstate::DATETIME_FIELD_OVERFLOW, format!("{ty} out of range: {}", model::text::quoted(text)))
}

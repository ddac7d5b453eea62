//! Conversions between instants and other values in a session's time zone. Times are microseconds since 1970.

use crate::types::{Format, Type};
use crate::values::{Style, read_value};
use model::temporal::{format_timestamp, infinity_name, is_infinite, midnight};
use model::{Code, ColumnType, Error, Result, Value, sqlstate, text};
use zones::TimeZone;

const ERA_SUFFIX: &str = " BC";

fn out_of_range() -> Error {
    Error::precise(Code::ValueOutOfRange, sqlstate::DATETIME_FIELD_OVERFLOW, "the timestamp is out of range")
}

/// Converts an instant to the local time of a zone.
///
/// Errors: `ValueOutOfRange`.
pub fn to_local(instant: i64, zone: TimeZone) -> Result<i64> {
    if is_infinite(instant) { Ok(instant) } else { zone.to_local(instant).ok_or_else(out_of_range) }
}

/// Converts a local time of a zone to an instant.
///
/// Errors: `ValueOutOfRange`.
pub fn to_instant(local: i64, zone: TimeZone) -> Result<i64> {
    if is_infinite(local) { Ok(local) } else { zone.to_instant(local).ok_or_else(out_of_range) }
}

/// Reads a `timestamptz`. Without an offset of its own, the text is a local time of the zone.
///
/// Errors: `WrongType`, `ValueOutOfRange`.
pub fn read_instant(text: &str, zone: TimeZone) -> Result<i64> {
    let style = Style { time_zone: zone, ..Style::default() };
    match read_value(text.as_bytes(), Type::TIMESTAMPTZ, Format::Text, &style)? {
        Value::TimestampTz(instant) => Ok(instant),
        other => Err(Error::internal(format!("a timestamptz was read as {}", other.kind()))),
    }
}

/// Formats an instant as `2024-07-01 14:00:00+02`, or for JSON as `2024-07-01T14:00:00+02:00`.
///
/// Errors: `ValueOutOfRange`.
pub fn format_instant(instant: i64, zone: TimeZone, is_for_json: bool) -> Result<String> {
    if let Some(name) = infinity_name(instant) {
        return Ok(name.into());
    }
    let (local, offset_s) = (format_timestamp(to_local(instant, zone)?, false), zone.offset_s(instant));
    let (local, era) = local.strip_suffix(ERA_SUFFIX).map_or((local.as_str(), ""), |local| (local, ERA_SUFFIX));
    let offset = TimeZone::format_offset(offset_s);
    Ok(match is_for_json {
        true => {
            format!("{}{offset}{}{era}", local.replacen(' ', "T", 1), if offset_s % 3_600 == 0 { ":00" } else { "" })
        }
        false => format!("{local}{offset}{era}"),
    })
}

/// Does the part of an assignment to the type `ty` that depends on the zone. `text::assignment_cast` does the rest.
///
/// Errors: those of `read_instant`.
pub fn convert_for_assignment(value: Value, ty: ColumnType, zone: TimeZone) -> Result<Value> {
    use ColumnType as T;
    Ok(match (value, ty) {
        (value, _) if zone.is_utc() => value,
        (Value::Text(literal), T::Array(_)) => {
            convert_for_assignment(Value::Array(model::array::parse_strings(&literal)?), ty, zone)?
        }
        (Value::Array(items), T::Array(_)) => Value::Array(
            items.into_iter().map(|item| convert_for_assignment(item, ty.scalar(), zone)).collect::<Result<_>>()?,
        ),
        (Value::Text(text), T::TimestampTz) => Value::TimestampTz(read_instant(&text, zone)?),
        (Value::Timestamp(local), T::TimestampTz) => Value::TimestampTz(to_instant(local, zone)?),
        (Value::Date(days), T::TimestampTz) => {
            Value::TimestampTz(to_instant(midnight(days).ok_or_else(out_of_range)?, zone)?)
        }
        (Value::TimestampTz(instant), T::Date | T::Time | T::Timestamp) => Value::Timestamp(to_local(instant, zone)?),
        (Value::TimestampTz(instant), ty) if text::is_text(ty) => Value::Text(format_instant(instant, zone, false)?),
        (value, _) => value,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instants_are_read_and_written_in_the_zone() {
        for (zone, written, plain, json) in [
            ("Europe/Berlin", "2024-07-01 14:00", "2024-07-01 14:00:00+02", "2024-07-01T14:00:00+02:00"),
            ("Asia/Kolkata", "2024-07-01 12:00Z", "2024-07-01 17:30:00+05:30", "2024-07-01T17:30:00+05:30"),
            ("America/New_York", "2024-03-10 02:30", "2024-03-10 03:30:00-04", "2024-03-10T03:30:00-04:00"),
        ] {
            let zone = TimeZone::parse(zone).unwrap();
            let instant = read_instant(written, zone).unwrap();
            assert_eq!([false, true].map(|is_json| format_instant(instant, zone, is_json).unwrap()), [plain, json]);
        }
    }
}

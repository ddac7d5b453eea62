//! The precision of TIME(n), TIMESTAMP(n) and TIMESTAMPTZ(n): the number of digits after the seconds.
//!
//! Such a column has the plain type, and its precision is a `TypeSpelling`. Values are rounded when they are written,
//! so reads and comparisons do not depend on it.

use crate::error::{Code, Error, Result};
use crate::sqlstate;
use crate::temporal::{MICROS_PER_DAY, is_infinite};
use crate::types::TypeSpelling;
use crate::value::Value;

/// The precision of the plain types: microseconds.
pub const DIGITS_MAX: u8 = 6;
/// 2000-01-01, from which PostgreSQL counts timestamps. It rounds halves away from that moment.
const POSTGRES_EPOCH_US: i64 = 10_957 * MICROS_PER_DAY;

/// The precision of a declared type, if it is less than that of the plain type.
pub fn rounded_digits(spelling: Option<TypeSpelling>) -> Option<u8> {
    match spelling {
        Some(TypeSpelling::Precision(digits)) if digits < DIGITS_MAX => Some(digits),
        _ => None,
    }
}

/// Rounds a value, which has the plain type already, for a declared type.
///
/// Errors: as `round`.
#[inline]
pub fn fit(value: Value, spelling: Option<TypeSpelling>) -> Result<Value> {
    match rounded_digits(spelling) {
        Some(digits) => round(value, digits),
        None => Ok(value),
    }
}

/// Rounds a time or a timestamp. Other values pass.
///
/// Errors: `ValueOutOfRange` if it is rounded up to 24:00, or to the year 10000.
pub fn round(value: Value, digits: u8) -> Result<Value> {
    let rounded = match value {
        Value::Time(micros) => Value::Time(round_from(0, micros, digits)),
        Value::Timestamp(micros) => Value::Timestamp(round_timestamp(micros, digits)),
        Value::TimestampTz(micros) => Value::TimestampTz(round_timestamp(micros, digits)),
        other => return Ok(other),
    };
    if rounded.is_in_calendar_range() {
        return Ok(rounded);
    }
    let message = format!("{value} is out of range when it is rounded to {digits} digits after the seconds");
    Err(Error::precise(Code::ValueOutOfRange, sqlstate::DATETIME_FIELD_OVERFLOW, message))
}

/// Rounds microseconds since 1970-01-01.
pub fn round_timestamp(micros: i64, digits: u8) -> i64 {
    if is_infinite(micros) { micros } else { round_from(POSTGRES_EPOCH_US, micros, digits) }
}

/// Rounds halves away from `origin`, which is a whole second.
fn round_from(origin: i64, micros: i64, digits: u8) -> i64 {
    let unit = 10_i64.pow(DIGITS_MAX.saturating_sub(digits).into());
    let rest = micros.rem_euclid(unit);
    let is_up = 2 * rest > unit || 2 * rest == unit && micros >= origin;
    micros.saturating_add(if is_up { unit - rest } else { -rest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ColumnType;

    fn rounded(text: &str, ty: ColumnType, digits: u8) -> Result<String, Code> {
        let value = Value::Text(text.into()).coerce(ty).unwrap();
        round(value, digits).map(|value| value.to_string()).map_err(|error| error.code)
    }

    #[test]
    fn halves_are_rounded_away_from_the_year_2000() {
        for (text, digits, wanted) in [
            ("2024-01-01 10:00:00.1235", 3, "2024-01-01 10:00:00.124"),
            ("2024-12-31 23:59:59.5", 0, "2025-01-01 00:00:00"),
            ("1999-01-01 10:00:00.1235", 3, "1999-01-01 10:00:00.123"),
            ("1960-01-01 10:00:00.123501", 3, "1960-01-01 10:00:00.124"),
            ("2024-01-01 10:00:00.123456", 6, "2024-01-01 10:00:00.123456"),
        ] {
            assert_eq!(rounded(text, ColumnType::Timestamp, digits).as_deref(), Ok(wanted));
        }
        assert_eq!(rounded("10:00:00.25", ColumnType::Time, 1).as_deref(), Ok("10:00:00.3"));
    }

    #[test]
    fn a_value_is_not_rounded_out_of_its_range() {
        assert_eq!(rounded("23:59:59.5", ColumnType::Time, 0), Err(Code::ValueOutOfRange));
        assert_eq!(rounded("9999-12-31 23:59:59.9999", ColumnType::Timestamp, 3), Err(Code::ValueOutOfRange));
    }
}

//! A single SQL value and its two MessagePack forms: as stored in box, and as shown to users.
//!
//! They differ for dates and times only, which Tarantool stores as integers and users read as ISO 8601 text.

use crate::array;
use crate::canonical_text;
use crate::decimal::{self, Decimal};
use crate::error::{Code, Error, Result};
use crate::interval::Interval;
use crate::msgpack::{self, Reader};
use crate::numeric;
use crate::sqlstate;
use crate::temporal;
use crate::text;
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A value. Integers of all widths share a variant; the column's type says which range holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Value {
    Null,
    Boolean(bool),
    Integer(i64),
    Double(f64),
    Decimal(Decimal),
    Text(String),
    Bytes(Vec<u8>),
    Uuid([u8; 16]),
    /// Days since 1970-01-01.
    Date(i64),
    /// Microseconds since midnight.
    Time(i64),
    /// Microseconds since 1970-01-01.
    Timestamp(i64),
    /// Microseconds since 1970-01-01 UTC.
    TimestampTz(i64),

    Array(Vec<Value>),
}

impl Value {
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// Returns the name of the value's type, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Boolean(_) => "boolean",
            Value::Integer(_) => "integer",
            Value::Double(_) => "double",
            Value::Decimal(_) => "decimal",
            Value::Text(_) => "text",
            Value::Bytes(_) => "varbinary",
            Value::Uuid(_) => "uuid",
            Value::Date(_) => "date",
            Value::Time(_) => "time",
            Value::Timestamp(_) => "timestamp",
            Value::TimestampTz(_) => "timestamptz",
            Value::Array(_) => "array",
        }
    }

    /// Converts the value for a column of type `ty`: checks range and length, parses strings for types that have a
    /// string form, rounds decimals and pads CHAR. NULL passes; the table checks nullability.
    ///
    /// Errors: `WrongType` when no implicit conversion exists, `ValueOutOfRange` when it does not fit.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn coerce(self, ty: ColumnType) -> Result<Value> {
        use ColumnType as T;
        let out_of_range = |v: &dyn fmt::Display| Error::new(Code::ValueOutOfRange, format!("{v} does not fit {ty}"));
        let kept = match (ty, self) {
            (_, Value::Null) => Value::Null,
            (T::Boolean, Value::Boolean(b)) => Value::Boolean(b),
            (T::SmallInt | T::Integer | T::BigInt | T::Unsigned, v) => {
                let i = v.to_integer(ty)?;
                if ty.integer_value_range().contains(&i) { Value::Integer(i) } else { return Err(out_of_range(&i)) }
            }
            (T::Real, v) => match v.to_double(ty)? {
                d if d.is_finite() && (d as f32).is_infinite() => return Err(out_of_range(&d)),
                // Adding 0.0 turns -0.0 into 0.0.
                d => Value::Double(f64::from(d as f32) + 0.0),
            },
            (T::Double, v) => Value::Double(v.to_double(ty)? + 0.0),
            (T::Decimal { precision, scale }, v) => {
                let d = v.to_decimal(ty)?;
                Value::Decimal(d.fit(precision, scale).ok_or_else(|| out_of_range(&d))?)
            }
            (T::Numeric { digits }, v) => numeric::column::coerce(v, digits)?,
            (T::Text, Value::Text(s)) => Value::Text(s),
            (T::Varchar { length }, Value::Text(s)) => Value::Text(fit_text(s, length, ty)?),
            (T::Char { length }, Value::Text(s)) => {
                let mut s = fit_text(s, length, ty)?;
                let missing = (length as usize).saturating_sub(s.chars().count());
                s.extend(std::iter::repeat_n(' ', missing));
                Value::Text(s)
            }
            (T::Json, Value::Text(s)) if crate::json::is_json(&s) => Value::Text(s),
            (T::Json, Value::Text(s)) => {
                let what = format!("{} is not JSON", Value::Text(s));
                return Err(Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, what));
            }
            (T::Jsonb, Value::Text(s)) => Value::Text(crate::jsonb::normalize(&s)?),
            (T::Interval, Value::Text(s)) => Value::Text(s.parse::<Interval>()?.to_string()),
            (crate::canonical_text_types!(), Value::Text(s)) => Value::Text(canonical_text::normalize(s, ty)?),
            (T::Array(_), Value::Array(items)) => array::convert(items, ty, &Value::coerce)?,
            (T::Array(_), Value::Text(s)) => array::read(&s, ty)?,
            (T::Varbinary, Value::Bytes(b)) => Value::Bytes(b),
            (T::Varbinary, Value::Text(s)) => Value::Bytes(text::bytes(&s)?),
            (T::Uuid, Value::Uuid(u)) => Value::Uuid(u),
            (T::Uuid, Value::Text(s)) => Value::Uuid(parse_uuid(&s)?),
            (T::Date, Value::Date(d)) => Value::Date(d),
            (T::Date, Value::Text(s)) => Value::Date(temporal::parse_date(&s)?),
            (T::Date, Value::Timestamp(t) | Value::TimestampTz(t)) => Value::Date(temporal::day_of(t)),
            (T::Time, Value::Time(t)) => Value::Time(t),
            (T::Time, Value::Text(s)) => Value::Time(temporal::parse_time(&s)?),
            (T::Timestamp, Value::Timestamp(t) | Value::TimestampTz(t)) => Value::Timestamp(t),
            (T::Timestamp, Value::Date(d)) => {
                Value::Timestamp(temporal::midnight(d).ok_or_else(|| out_of_range(&Value::Date(d)))?)
            }
            (T::Timestamp, Value::Text(s)) => Value::Timestamp(temporal::parse_local_timestamp(&s)?),
            (T::TimestampTz, Value::Timestamp(t) | Value::TimestampTz(t)) => Value::TimestampTz(t),
            (T::TimestampTz, Value::Date(d)) => {
                Value::TimestampTz(temporal::midnight(d).ok_or_else(|| out_of_range(&Value::Date(d)))?)
            }
            (T::TimestampTz, Value::Text(s)) => Value::TimestampTz(temporal::parse_timestamp(&s)?),
            (T::Boolean | T::Text | T::Varchar { .. } | T::Char { .. } | T::Json | T::Jsonb, v)
            | (T::Interval | crate::canonical_text_types!() | T::Array(_), v)
            | (T::Varbinary | T::Uuid | T::Date | T::Time | T::Timestamp | T::TimestampTz, v) => {
                return Err(v.wrong_type(ty));
            }
        };
        match kept.is_in_calendar_range() {
            true => Ok(kept),
            false => Err(out_of_range(&kept).with_sqlstate(sqlstate::DATETIME_FIELD_OVERFLOW)),
        }
    }

    /// Whether this is an infinite date or timestamp, or an array that has one.
    pub fn has_infinite_time(&self) -> bool {
        match self {
            Value::Date(it) | Value::Timestamp(it) | Value::TimestampTz(it) => temporal::is_infinite(*it),
            Value::Array(items) => items.iter().any(Value::has_infinite_time),
            _ => false,
        }
    }

    /// Whether a date or a timestamp is infinite or in the years 1 to 9999, and a time is within a day. True for other
    /// values.
    pub fn is_in_calendar_range(&self) -> bool {
        match self {
            Value::Date(it) | Value::Timestamp(it) | Value::TimestampTz(it) if temporal::is_infinite(*it) => true,
            Value::Date(days) => temporal::DATE_RANGE_DAYS.contains(days),
            Value::Time(micros) => (0..temporal::MICROS_PER_DAY).contains(micros),
            Value::Timestamp(micros) | Value::TimestampTz(micros) => {
                temporal::DATE_RANGE_DAYS.contains(&micros.div_euclid(temporal::MICROS_PER_DAY))
            }
            _ => true,
        }
    }

    pub(crate) fn wrong_type(&self, ty: ColumnType) -> Error {
        Error::new(Code::WrongType, format!("{} is {}, but the column's type is {ty}", self, self.kind()))
    }

    fn to_integer(&self, ty: ColumnType) -> Result<i64> {
        let out_of_range = || Error::new(Code::ValueOutOfRange, format!("{self} does not fit {ty}"));
        match self {
            Value::Integer(i) => Ok(*i),
            Value::Decimal(d) => d.rescaled(0).and_then(Decimal::to_i64).ok_or_else(out_of_range),
            Value::Double(d) => {
                let rounded = d.round_ties_even();
                // 2^63 as a double is one past the largest i64.
                let fits = (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&rounded);
                if fits { Ok(rounded as i64) } else { Err(out_of_range()) }
            }
            _ => Err(self.wrong_type(ty)),
        }
    }

    pub(crate) fn to_double(&self, ty: ColumnType) -> Result<f64> {
        match self {
            Value::Integer(i) => Ok(*i as f64),
            Value::Decimal(d) => Ok(d.to_f64()),
            Value::Double(d) => Ok(*d),
            _ => Err(self.wrong_type(ty)),
        }
    }

    pub(crate) fn to_decimal(&self, ty: ColumnType) -> Result<Decimal> {
        match self {
            Value::Integer(i) => Ok(Decimal::from(*i)),
            Value::Decimal(d) => Ok(*d),
            // Interpret the double as its shortest round-trip string, which is what the user wrote.
            Value::Double(d) => {
                d.to_string().parse().map_err(|_| Error::new(Code::ValueOutOfRange, format!("{d} does not fit {ty}")))
            }
            Value::Text(s) => text::decimal(s, ty),
            _ => Err(self.wrong_type(ty)),
        }
    }

    /// Appends the value as box stores it.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn write_stored(&self, out: &mut Vec<u8>) {
        match self {
            Value::Date(i) | Value::Time(i) | Value::Timestamp(i) | Value::TimestampTz(i) => {
                msgpack::write_int(out, *i)
            }
            // Normalise NaN: SQL would sort a negative one, such as Lua's 0/0, before all numbers.
            Value::Double(d) if d.is_nan() => msgpack::write_double(out, f64::NAN),
            Value::Array(items) => {
                msgpack::write_array_len(out, items.len());
                items.iter().for_each(|item| item.write_stored(out));
            }
            Value::Null
            | Value::Boolean(_)
            | Value::Integer(_)
            | Value::Double(_)
            | Value::Decimal(_)
            | Value::Text(_)
            | Value::Bytes(_)
            | Value::Uuid(_) => self.write_external(out),
        }
    }

    /// Appends bytes that are equal for the equal values of a key's column, such as 1.0 and 1.00.
    pub fn write_key(&self, out: &mut Vec<u8>) {
        match self {
            Value::Decimal(number) => Value::Decimal(number.normalized()).write_stored(out),
            other => other.write_stored(out),
        }
    }

    /// Whether the two are equal, and have the same scale if they are decimals.
    pub fn is_identical(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::Decimal(a), Value::Decimal(b)) => (a.unscaled, a.scale) == (b.unscaled, b.scale),
            _ => self == other,
        }
    }

    /// Appends the value as users read it.
    pub fn write_external(&self, out: &mut Vec<u8>) {
        match self {
            Value::Null => msgpack::write_nil(out),
            Value::Boolean(b) => msgpack::write_bool(out, *b),
            Value::Integer(i) => msgpack::write_int(out, *i),
            Value::Double(d) => msgpack::write_double(out, *d),
            Value::Decimal(d) => {
                let mut payload = Vec::with_capacity(24);
                d.write_payload(&mut payload);
                msgpack::write_ext(out, decimal::EXT_TYPE, &payload);
            }
            Value::Text(s) => msgpack::write_str(out, s),
            Value::Bytes(b) => msgpack::write_bin(out, b),
            Value::Uuid(u) => msgpack::write_ext(out, UUID_EXT_TYPE, u),
            Value::Date(d) => msgpack::write_str(out, &temporal::format_date(*d)),
            Value::Time(t) => msgpack::write_str(out, &temporal::format_time(*t)),
            Value::Timestamp(t) => msgpack::write_str(out, &temporal::format_timestamp(*t, false)),
            Value::TimestampTz(t) => msgpack::write_str(out, &temporal::format_timestamp(*t, true)),
            Value::Array(items) => {
                msgpack::write_array_len(out, items.len());
                items.iter().for_each(|item| item.write_external(out));
            }
        }
    }

    /// Appends the value as a part of a result for a client: as `write_external`, but see `Decimal::write_result`.
    pub fn write_result(&self, out: &mut Vec<u8>) {
        match self {
            Value::Decimal(decimal) => decimal.write_result(out),
            Value::Array(items) => {
                msgpack::write_array_len(out, items.len());
                items.iter().for_each(|item| item.write_result(out));
            }
            other => other.write_external(out),
        }
    }

    /// Reads a value of unknown type, such as a parameter.
    ///
    /// Errors: `Argument` for maps, foreign extensions and broken bytes.
    pub fn read(reader: &mut Reader<'_>) -> Result<Value> {
        reader.value()
    }

    /// Reads a value that box stored for a column of type `ty`.
    pub fn read_stored(reader: &mut Reader<'_>, ty: ColumnType) -> Result<Value> {
        Ok(reader.value()?.with_stored_type(ty))
    }

    #[inline]
    #[deny(clippy::wildcard_enum_match_arm)]
    fn with_stored_type(self, ty: ColumnType) -> Value {
        use ColumnType as T;
        match (ty, self) {
            (T::Date, Value::Integer(i)) => Value::Date(i),
            (T::Time, Value::Integer(i)) => Value::Time(i),
            (T::Timestamp, Value::Integer(i)) => Value::Timestamp(i),
            (T::TimestampTz, Value::Integer(i)) => Value::TimestampTz(i),
            (T::Array(element), Value::Array(items)) => {
                Value::Array(items.into_iter().map(|item| item.with_stored_type(element.into())).collect())
            }
            (T::Date | T::Time | T::Timestamp | T::TimestampTz | T::Array(_), value)
            | (T::Boolean | T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double, value)
            | (T::Decimal { .. } | T::Char { .. } | T::Varchar { .. } | T::Text | T::Varbinary | T::Uuid, value)
            | (T::Numeric { .. } | T::Json | T::Jsonb | T::Interval | crate::canonical_text_types!(), value) => value,
        }
    }
}

/// MessagePack's extension type for UUIDs in Tarantool.
pub const UUID_EXT_TYPE: i8 = 2;

fn fit_text(mut text: String, length: u32, ty: ColumnType) -> Result<String> {
    let Some((cut, _)) = text.char_indices().nth(length as usize) else { return Ok(text) };
    // The SQL standard allows dropping excess trailing spaces.
    if text[cut..].bytes().all(|b| b == b' ') {
        text.truncate(cut);
        return Ok(text);
    }
    let chars = text.chars().count();
    let message = format!("a value of {chars} characters is too long for {ty}");
    Err(Error::precise(Code::ValueOutOfRange, sqlstate::STRING_DATA_RIGHT_TRUNCATION, message))
}

/// Reads `64d22e4d-ac92-4a23-899a-e59f34af5479`, hyphens optional.
pub fn parse_uuid(text: &str) -> Result<[u8; 16]> {
    let bad =
        || Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, format!("\"{text}\" is not a UUID"));
    let mut uuid = [0u8; 16];
    let bare = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(text);
    let digits: Vec<u8> = bare.bytes().filter(|b| *b != b'-').collect();
    if digits.len() != 32 {
        return Err(bad());
    }
    for (byte, &[high, low]) in uuid.iter_mut().zip(digits.as_chunks().0) {
        let digit = |b: u8| char::from(b).to_digit(16).ok_or_else(bad);
        *byte = (digit(high)? << 4 | digit(low)?) as u8;
    }
    Ok(uuid)
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("NULL"),
            Value::Boolean(b) => write!(f, "{b}"),
            Value::Integer(i) => write!(f, "{i}"),
            Value::Double(d) => write!(f, "{d}"),
            Value::Decimal(d) => write!(f, "{d}"),
            Value::Text(s) => write_quoted(f, s),
            Value::Bytes(b) => {
                f.write_str("x'")?;
                b.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
                f.write_str("'")
            }
            Value::Uuid(u) => {
                for (i, byte) in u.iter().enumerate() {
                    let hyphen = if [4, 6, 8, 10].contains(&i) { "-" } else { "" };
                    write!(f, "{hyphen}{byte:02x}")?;
                }
                Ok(())
            }
            Value::Date(d) => f.write_str(&temporal::format_date(*d)),
            Value::Time(t) => f.write_str(&temporal::format_time(*t)),
            Value::Timestamp(t) => f.write_str(&temporal::format_timestamp(*t, false)),
            Value::TimestampTz(t) => f.write_str(&temporal::format_timestamp(*t, true)),
            Value::Array(items) => {
                f.write_str("[")?;
                for (i, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if i > 0 { ", " } else { "" })?;
                }
                f.write_str("]")
            }
        }
    }
}

/// Writes a string in SQL quotes, truncated so that it does not swamp a message.
fn write_quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    const CHARS_MAX: usize = 60;
    let cut = text.char_indices().nth(CHARS_MAX).map_or(text.len(), |(at, _)| at);
    let more = if cut < text.len() { "..." } else { "" };
    write!(f, "'{}{more}'", text[..cut].replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_value() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Boolean),
            any::<i64>().prop_map(Value::Integer),
            any::<f64>().prop_filter("equal to itself", |d| !d.is_nan()).prop_map(Value::Double),
            (any::<i64>(), 0u8..=38).prop_map(|(u, s)| Value::Decimal(Decimal::new(u.into(), s))),
            ".{0,40}".prop_map(Value::Text),
            proptest::collection::vec(any::<u8>(), 0..300).prop_map(Value::Bytes),
            any::<[u8; 16]>().prop_map(Value::Uuid),
        ]
    }

    proptest! {
        #[test]
        fn values_round_trip_through_messagepack(values in proptest::collection::vec(any_value(), 0..8)) {
            let mut bytes = Vec::new();
            Value::Array(values.clone()).write_stored(&mut bytes);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(Value::read(&mut reader).unwrap(), Value::Array(values));
            prop_assert!(reader.is_empty());
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = Value::read(&mut Reader::new(&bytes));
        }
    }

    #[test]
    fn coercion_checks_range_and_length() {
        let coerce = |v: Value, ty| v.coerce(ty).map_err(|e| e.code);
        let varchar = ColumnType::Varchar { length: 3 };
        assert_eq!(coerce(Value::Integer(32_768), ColumnType::SmallInt), Err(Code::ValueOutOfRange));
        assert_eq!(coerce(Value::Integer(1 << 31), ColumnType::Integer), Err(Code::ValueOutOfRange));
        assert_eq!(coerce(Value::Integer(-1), ColumnType::Unsigned), Err(Code::ValueOutOfRange));
        assert_eq!(coerce(Value::Text("1".into()), ColumnType::Integer), Err(Code::WrongType));
        assert_eq!(coerce(Value::Double(1e30), ColumnType::BigInt), Err(Code::ValueOutOfRange));
        assert_eq!(coerce(Value::Text("héé".into()), varchar), Ok(Value::Text("héé".into())));
        assert_eq!(coerce(Value::Text("abc  ".into()), varchar), Ok(Value::Text("abc".into())));
        assert_eq!(coerce(Value::Text("abcd".into()), varchar), Err(Code::ValueOutOfRange));
        assert_eq!(coerce(Value::Text("a".into()), ColumnType::Char { length: 3 }), Ok(Value::Text("a  ".into())));
        let money = ColumnType::Decimal { precision: 5, scale: 2 };
        assert_eq!(coerce(Value::Double(0.125), money), Ok(Value::Decimal(Decimal::new(13, 2))));
        assert_eq!(coerce(Value::Integer(1000), money), Err(Code::ValueOutOfRange));
        assert_eq!(coerce(Value::Text("19.999".into()), money), Ok(Value::Decimal(Decimal::new(2000, 2))));
        assert_eq!(coerce(Value::Text("much".into()), money), Err(Code::WrongType));
        assert_eq!(coerce(Value::Text("\\x00ff".into()), ColumnType::Varbinary), Ok(Value::Bytes(vec![0, 255])));
        assert_eq!(coerce(Value::Null, money), Ok(Value::Null));
        // After rounding or conversion to UTC these are outside the years 1 to 9999.
        for text in ["9999-12-31 23:59:59.9999999", "9999-12-31 23:00-05", "0001-01-01 00:00+01"] {
            assert_eq!(coerce(Value::Text(text.into()), ColumnType::TimestampTz), Err(Code::ValueOutOfRange), "{text}");
        }
        assert_eq!(coerce(Value::Date(i64::MAX - 1), ColumnType::Timestamp), Err(Code::ValueOutOfRange));
    }
}

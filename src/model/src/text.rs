//! Converts between strings and typed values: for literals and parameters used with a typed value, for CAST, and for
//! assignment to columns.

use crate::decimal::Decimal;
use crate::error::{Code, Error, Result};
use crate::sqlstate;
use crate::temporal::{MICROS_PER_DAY, is_infinite};
use crate::types::ColumnType;
use crate::value::Value;

/// The maximum number of characters that an error message quotes.
const SHOWN_MAX: usize = 60;

/// Formats each byte as two hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() * 2);
    for part in bytes.chunks(4 << 10) {
        crate::budget::checkpoint();
        let digits = part.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        out.extend(digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    }
    out
}

/// Parses a string as a value of type `ty`, as PostgreSQL parses a quoted literal of that type.
///
/// Errors: `WrongType` if the string is not such a value, `ValueOutOfRange` if the value does not fit the type.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn read(text: &str, ty: ColumnType) -> Result<Value> {
    use ColumnType as T;
    let trimmed = text.trim();
    match ty {
        T::Boolean => boolean(trimmed).map(Value::Boolean).ok_or_else(|| invalid_input(text, ty)),
        T::SmallInt | T::Integer | T::BigInt | T::Unsigned => integer(text, ty),
        T::Real | T::Double => double(text, ty),
        T::Decimal { .. } => Value::Decimal(decimal(text, ty)?).coerce(ty),
        T::Varbinary => bytes(text).map(Value::Bytes),
        T::Uuid | T::Date | T::Time | T::Timestamp | T::TimestampTz => Value::Text(trimmed.to_owned()).coerce(ty),
        T::Char { .. }
        | T::Varchar { .. }
        | T::Text
        | T::Json
        | T::Jsonb
        | T::Interval
        | T::Numeric { .. }
        | crate::canonical_text_types!()
        | T::Array(_) => Value::Text(text.to_owned()).coerce(ty),
    }
}

/// Applies SQL's assignment cast to a column of type `ty`: a string is parsed as a number or a boolean, a string
/// column accepts other values as strings, and a TIME column takes the time of a timestamp. Writes that do not go
/// through SQL refuse all three.
///
/// Errors: those of `read` and of `Value::coerce`.
pub fn assignment_cast(value: Value, ty: ColumnType) -> Result<Value> {
    match value {
        Value::Text(text) if is_parsed_only_in_sql(ty) => read(&text, ty),
        value if is_text(ty) && has_canonical_string(&value) => Value::Text(value.to_string()).coerce(ty),
        Value::Timestamp(at) | Value::TimestampTz(at) if ty == ColumnType::Time => {
            Ok(if is_infinite(at) { Value::Null } else { Value::Time(at.rem_euclid(MICROS_PER_DAY)) })
        }
        Value::Array(items) if ty.element().is_some() => crate::array::convert(items, ty, &assignment_cast),
        value => value.coerce(ty),
    }
}

/// Whether the type is TEXT, VARCHAR or CHAR.
pub fn is_text(ty: ColumnType) -> bool {
    matches!(ty, ColumnType::Text | ColumnType::Varchar { .. } | ColumnType::Char { .. })
}

/// Whether the value has a single canonical string form. A double does not.
fn has_canonical_string(value: &Value) -> bool {
    use Value as V;
    matches!(
        value,
        V::Boolean(_)
            | V::Integer(_)
            | V::Decimal(_)
            | V::Uuid(_)
            | V::Date(_)
            | V::Time(_)
            | V::Timestamp(_)
            | V::TimestampTz(_)
    )
}

/// Whether strings are parsed as this type only in SQL statements, and not by `Value::coerce`.
pub fn is_parsed_only_in_sql(ty: ColumnType) -> bool {
    ty.is_integer() || matches!(ty, ColumnType::Real | ColumnType::Double | ColumnType::Boolean)
}

/// Returns the error for a string that is not a valid value of the type.
pub fn invalid_input(text: &str, ty: ColumnType) -> Error {
    let shown: String = text.chars().take(SHOWN_MAX).collect();
    let state =
        if ty.is_temporal() { sqlstate::INVALID_DATETIME_FORMAT } else { sqlstate::INVALID_TEXT_REPRESENTATION };
    Error::precise(Code::WrongType, state, format!("\"{shown}\" is not a value of type {ty}"))
}

/// Reads a decimal with all the digits that matter, to be rounded by the caller.
pub(crate) fn decimal(text: &str, ty: ColumnType) -> Result<Decimal> {
    let trimmed = text.trim();
    trimmed.parse().or_else(|_| {
        let (whole, fraction) = trimmed.split_once('.').unwrap_or((trimmed, ""));
        let digits = whole.strip_prefix('-').unwrap_or(whole);
        let is_plain = !digits.is_empty() && digits.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit());
        let (ColumnType::Decimal { scale, .. }, true) = (ty, is_plain) else { return Err(invalid_input(text, ty)) };
        // No decimal holds all its digits. One more than the type has decides the rounding.
        let shortened = format!("{whole}.{}", &fraction[..fraction.len().min(usize::from(scale) + 1)]);
        let too_large =
            || Error::new(Code::ValueOutOfRange, format!("a number of {} digits does not fit {ty}", digits.len()));
        shortened.trim_end_matches('.').parse().map_err(|_| too_large())
    })
}

fn integer(text: &str, ty: ColumnType) -> Result<Value> {
    let digits: i128 = text.trim().parse().map_err(|_| invalid_input(text, ty))?;
    match i64::try_from(digits) {
        Ok(integer) => Value::Integer(integer).coerce(ty),
        Err(_) => Err(Error::new(Code::ValueOutOfRange, format!("{digits} does not fit {ty}"))),
    }
}

fn double(text: &str, ty: ColumnType) -> Result<Value> {
    let trimmed = text.trim();
    let value: f64 = trimmed.parse().map_err(|_| invalid_input(text, ty))?;
    let says_infinity = trimmed.trim_start_matches(['+', '-']).to_ascii_lowercase().starts_with("inf");
    if value.is_infinite() && !says_infinity {
        return Err(Error::new(Code::ValueOutOfRange, format!("{trimmed} does not fit {ty}")));
    }
    // Adding 0.0 turns -0.0 into 0.0.
    Value::Double(value + 0.0).coerce(ty)
}

/// Parses PostgreSQL's boolean words, which may be abbreviated.
fn boolean(text: &str) -> Option<bool> {
    let word = text.to_ascii_lowercase();
    let is = |whole: &str, least: usize| word.len() >= least && whole.starts_with(&word);
    match () {
        () if is("true", 1) || is("yes", 1) || word == "on" || word == "1" => Some(true),
        () if is("false", 1) || is("no", 1) || is("off", 2) || word == "0" => Some(false),
        () => None,
    }
}

/// Decodes a string with `escaped_bytes`, or takes it literally if its backslashes are not escapes (`C:\temp`).
///
/// Errors: `WrongType` for `\x` with an odd number of hexadecimal digits, which is more likely truncated than literal.
pub(crate) fn bytes(text: &str) -> Result<Vec<u8>> {
    let is_hexadecimal =
        || text.strip_prefix("\\x").is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    escaped_bytes(text).or_else(|error| if is_hexadecimal() { Err(error) } else { Ok(text.into()) })
}

/// Decodes PostgreSQL's bytea formats: `\x` followed by pairs of hexadecimal digits, or a string in which `\000` is an
/// octal byte and `\\` a backslash.
///
/// Errors: `WrongType` for any other backslash sequence.
pub fn escaped_bytes(text: &str) -> Result<Vec<u8>> {
    let Some(digits) = text.strip_prefix("\\x") else {
        return escaped(text.as_bytes()).ok_or_else(|| invalid_input(text, ColumnType::Varbinary));
    };
    // PostgreSQL allows white space between the pairs.
    let nibbles: Option<Vec<u8>> =
        digits.chars().filter(|c| !c.is_ascii_whitespace()).map(|c| c.to_digit(16).map(|n| n as u8)).collect();
    match nibbles.filter(|nibbles| nibbles.len() % 2 == 0) {
        Some(nibbles) => Ok(nibbles.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect()),
        None => Err(invalid_input(text, ColumnType::Varbinary)),
    }
}

fn escaped(text: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, behind)) = rest.split_first() {
        rest = behind;
        let byte = match (*first, behind) {
            (b'\\', [b'\\', ..]) => {
                rest = &behind[1..];
                b'\\'
            }
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..]) => {
                rest = &behind[3..];
                (a - b'0') << 6 | (b - b'0') << 3 | (c - b'0')
            }
            (b'\\', _) => return None,
            (byte, _) => byte,
        };
        out.push(byte);
    }
    Some(out)
}

/// Quotes the start of a text for an error message.
pub fn quoted(text: &str) -> String {
    let end = text.char_indices().nth(SHOWN_MAX).map_or(text.len(), |(at, _)| at);
    format!("\"{}{}\"", &text[..end], if end < text.len() { "..." } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_as(text: &str, ty: ColumnType) -> Result<Value, Code> {
        read(text, ty).map_err(|error| error.code)
    }

    #[test]
    fn numbers_are_parsed_and_coerced_to_their_type() {
        let money = ColumnType::Decimal { precision: 6, scale: 2 };
        let decimal = |text: &str| Ok(Value::Decimal(text.parse().unwrap()));
        assert_eq!(read_as(" 19.999 ", money), decimal("20.00"));
        assert_eq!(read_as("+1e2", money), decimal("100.00"));
        assert_eq!(read_as("19999.9", money), Err(Code::ValueOutOfRange));
        assert_eq!(read_as("19,99", money), Err(Code::WrongType));
        assert_eq!(read_as("+7", ColumnType::SmallInt), Ok(Value::Integer(7)));
        assert_eq!(read_as("70000", ColumnType::SmallInt), Err(Code::ValueOutOfRange));
        assert_eq!(read_as("9223372036854775808", ColumnType::BigInt), Err(Code::ValueOutOfRange));
        assert_eq!(read_as("1.5", ColumnType::BigInt), Err(Code::WrongType));
        assert_eq!(read_as("-1.5e3", ColumnType::Double), Ok(Value::Double(-1500.0)));
        assert_eq!(read_as("1e400", ColumnType::Double), Err(Code::ValueOutOfRange));
        assert_eq!(read_as("-Infinity", ColumnType::Double), Ok(Value::Double(f64::NEG_INFINITY)));
        assert_eq!(read_as("", ColumnType::Real), Err(Code::WrongType));
    }

    #[test]
    fn booleans_are_parsed_as_in_postgresql() {
        for (word, value) in [("t", true), ("YES", true), (" on ", true), ("1", true), ("f", false), ("of", false)] {
            assert_eq!(read_as(word, ColumnType::Boolean), Ok(Value::Boolean(value)), "{word}");
        }
        for word in ["o", "yess", ""] {
            assert_eq!(read_as(word, ColumnType::Boolean), Err(Code::WrongType), "{word}");
        }
    }

    #[test]
    fn bytes_are_hexadecimal_digits_or_the_text_itself() {
        let bytes = |text: &str| read_as(text, ColumnType::Varbinary);
        assert_eq!(bytes("\\x00Ff"), Ok(Value::Bytes(vec![0, 255])));
        assert_eq!(bytes("\\x00 ff"), Ok(Value::Bytes(vec![0, 255])));
        assert_eq!(bytes("\\x"), Ok(Value::Bytes(Vec::new())));
        assert_eq!(bytes("ü"), Ok(Value::Bytes(vec![0xc3, 0xbc])));
        assert_eq!(bytes("a\\000\\377b\\\\"), Ok(Value::Bytes(vec![b'a', 0, 255, b'b', b'\\'])));
        for text in ["\\", "a\\b", "\\400", "\\08", "\\xyz", "\\\\host\\share"] {
            assert_eq!(escaped_bytes(text).map_err(|error| error.code), Err(Code::WrongType), "{text}");
            assert_eq!(bytes(text), Ok(Value::Bytes(text.into())), "{text}");
        }
        assert_eq!(bytes("\\x0"), Err(Code::WrongType));
    }
}

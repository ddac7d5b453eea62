//! Values as expressions see them: their order, their conversion from stored tuples and to index keys, and their
//! encoding in messages.
//!
//! As in DataFusion, a UUID is its canonical text, and a decimal has the scale of its type. An integer has no width:
//! the operations that can overflow carry their range.

use crate::{Abort, Outcome};
use model::msgpack::Reader;
use model::numeric::column::is_wide;
use model::temporal::MICROS_PER_DAY;
use model::value::parse_uuid;
use model::{Code, ColumnType, Comparand, Decimal, Error, Result, Value};
use std::cmp::Ordering;

/// Compares values of comparable types. NULL is greater than all values, and NaN than all other numbers.
#[inline]
pub fn compare(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::Integer(a), Value::Integer(b)) => a.cmp(b),
        (Value::Text(a), Value::Text(b)) => a.cmp(b),
        _ => compare_others(a, b),
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn compare_others(a: &Value, b: &Value) -> Ordering {
    use Value::*;
    match (a, b) {
        (Boolean(a), Boolean(b)) => a.cmp(b),
        (Double(a), Double(b)) => a.partial_cmp(b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan())),
        (Decimal(a), Decimal(b)) if a.scale == b.scale => a.unscaled.cmp(&b.unscaled),
        (Decimal(a), Decimal(b)) => a.cmp(b),
        (Integer(a), Decimal(b)) => model::Decimal::from(*a).cmp(b),
        (Decimal(a), Integer(b)) => a.cmp(&model::Decimal::from(*b)),
        (Bytes(a), Bytes(b)) => a.cmp(b),
        (Uuid(a), Uuid(b)) => a.cmp(b),
        (Array(a), Array(b)) => {
            a.iter().zip(b).map(|(a, b)| compare(a, b)).find(|order| order.is_ne()).unwrap_or(a.len().cmp(&b.len()))
        }
        (Date(a), Date(b)) | (Time(a), Time(b)) => a.cmp(b),
        (Timestamp(a) | TimestampTz(a), Timestamp(b) | TimestampTz(b)) => a.cmp(b),
        (Date(a), Timestamp(b) | TimestampTz(b)) => a.saturating_mul(MICROS_PER_DAY).cmp(b),
        (Timestamp(a) | TimestampTz(a), Date(b)) => a.cmp(&b.saturating_mul(MICROS_PER_DAY)),
        (Null, Null) => Ordering::Equal,
        (Null, _) => Ordering::Greater,
        (_, Null) => Ordering::Less,
        // The planner casts operands to one type. Ordering other pairs by type keeps the order total.
        (Boolean(_) | Integer(_) | Double(_) | Decimal(_) | Text(_) | Bytes(_) | Uuid(_) | Array(_), _)
        | (Date(_) | Time(_) | Timestamp(_) | TimestampTz(_), _) => a.kind().cmp(b.kind()),
    }
}

/// The size of the memory that a value owns.
#[inline]
pub fn heap_bytes(value: &Value) -> usize {
    match value {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(|item| size_of::<Value>() + heap_bytes(item)).sum(),
        _ => 0,
    }
}

/// Converts a value of a parameter or of a row to the form that expressions see.
pub fn to_expression_value(value: Value) -> Value {
    match value {
        Value::Uuid(uuid) => Value::Text(uuid_text(&uuid)),
        // Adding 0.0 turns -0.0 into 0.0.
        Value::Double(double) => Value::Double(double + 0.0),
        Value::Array(items) => Value::Array(items.into_iter().map(to_expression_value).collect()),
        other => other,
    }
}

fn uuid_text(uuid: &[u8; 16]) -> String {
    let mut text = String::with_capacity(36);
    for (at, byte) in uuid.iter().enumerate() {
        if matches!(at, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        text.extend([byte >> 4, byte & 0x0f].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    }
    text
}

/// Stores a string in a slot, reusing the slot's buffer.
#[inline]
fn set_text(slot: &mut Value, text: &str) {
    match slot {
        Value::Text(buffer) => {
            buffer.clear();
            buffer.push_str(text);
        }
        _ => *slot = Value::Text(text.to_owned()),
    }
}

/// Like `read_stored`, for a value that expressions compare and compute with.
#[inline]
pub(crate) fn read_operand(field: &[u8], ty: ColumnType, slot: &mut Value) -> Outcome<()> {
    read_stored(field, ty, slot)?;
    if ty.has_wide_numbers() && is_wide(slot) { Err(wide_number()) } else { Ok(()) }
}

#[cold]
pub fn wide_number() -> Abort {
    Abort::unsupported("a NUMERIC that no decimal holds")
}

/// Decodes a field of a stored tuple into a slot.
#[inline]
pub(crate) fn read_stored(field: &[u8], ty: ColumnType, slot: &mut Value) -> Result<()> {
    let mut reader = Reader::new(field);
    if let Some(0xa0..=0xbf | 0xd9..=0xdb) = field.first() {
        set_text(slot, reader.str()?);
        return Ok(());
    }
    *slot = match (ty, Value::read_stored(&mut reader, ty)?) {
        (ColumnType::Decimal { scale, .. }, Value::Decimal(decimal)) if decimal.scale == scale => {
            Value::Decimal(decimal)
        }
        (ColumnType::Decimal { .. } | ColumnType::Real | ColumnType::Double, number) => number.coerce(ty)?,
        (_, Value::Uuid(uuid)) => Value::Text(uuid_text(&uuid)),
        (_, value) => value,
    };
    Ok(())
}

/// Converts a search value for an index on a column of this type. Returns None for NULL, which no key equals or bounds.
pub(crate) fn search_key(value: &Value, ty: ColumnType) -> Outcome<Option<Comparand>> {
    let exact = |value: Value| Ok(Some(Comparand { value, side: Ordering::Equal }));
    match value {
        Value::Null => Ok(None),
        Value::Integer(integer) if ty.is_integer() && ty.integer_value_range().contains(integer) => {
            exact(value.clone())
        }
        Value::Text(text) if ty == ColumnType::Uuid => match parse_uuid(text) {
            Ok(uuid) if uuid_text(&uuid) == *text => exact(Value::Uuid(uuid)),
            _ => Err(Abort::unsupported("searching a UUID column for other text")),
        },
        // Box compares strings by their bytes too, whatever their length.
        Value::Text(_) => exact(value.clone()),
        Value::Double(double) if double.is_nan() => Err(Abort::unsupported("searching an index for NaN")),
        _ => Comparand::new(value.clone(), ty).map(Some).map_err(Abort::evaluation),
    }
}

/// Returns the range of the strings that can match a LIKE pattern, judging by the characters before its first wildcard:
/// the least of them, and a string that is greater than all, if incrementing the last character gives one.
pub(crate) fn prefix_range(pattern: &str) -> (Value, Option<Value>) {
    let mut chars = pattern.chars();
    let literal = || match chars.next()? {
        '%' | '_' => None,
        '\\' => chars.next(),
        other => Some(other),
    };
    let start: String = std::iter::from_fn(literal).collect();
    let mut rest = start.chars();
    let next = rest.next_back().and_then(|last| char::from_u32(u32::from(last) + 1));
    let end = next.map(|next| Value::Text(format!("{}{next}", rest.as_str())));
    (Value::Text(start), end)
}

const NULL: u8 = 0;
const BOOLEAN: u8 = 1;
const INTEGER: u8 = 2;
const DOUBLE: u8 = 3;
const DECIMAL: u8 = 4;
const TEXT: u8 = 5;
const BYTES: u8 = 6;
const UUID: u8 = 7;
const DATE: u8 = 8;
const TIME: u8 = 9;
const TIMESTAMP: u8 = 10;
const TIMESTAMP_TZ: u8 = 11;
const LIST: u8 = 12;

/// Appends a value with its type. Equal values of one type have equal bytes, so the bytes also serve as a hash key.
#[inline]
pub(crate) fn encode(value: &Value, out: &mut Vec<u8>) {
    let mut fixed = |tag: u8, bytes: &[u8]| {
        out.push(tag);
        out.extend_from_slice(bytes);
    };
    // The budget keeps lengths far below 32 bits.
    let length = |len: usize| (len as u32).to_le_bytes();
    match value {
        Value::Null => fixed(NULL, &[]),
        Value::Boolean(boolean) => fixed(BOOLEAN, &[u8::from(*boolean)]),
        Value::Integer(integer) => fixed(INTEGER, &integer.to_le_bytes()),
        Value::Double(double) if double.is_nan() => fixed(DOUBLE, &f64::NAN.to_le_bytes()),
        Value::Double(double) => fixed(DOUBLE, &(double + 0.0).to_le_bytes()),
        Value::Uuid(uuid) => fixed(UUID, uuid),
        Value::Date(day) => fixed(DATE, &day.to_le_bytes()),
        Value::Time(time) => fixed(TIME, &time.to_le_bytes()),
        Value::Timestamp(time) => fixed(TIMESTAMP, &time.to_le_bytes()),
        Value::TimestampTz(time) => fixed(TIMESTAMP_TZ, &time.to_le_bytes()),
        Value::Decimal(decimal) => {
            fixed(DECIMAL, &decimal.unscaled.to_le_bytes());
            out.push(decimal.scale);
        }
        Value::Text(text) => {
            fixed(TEXT, &length(text.len()));
            out.extend_from_slice(text.as_bytes());
        }
        Value::Bytes(bytes) => {
            fixed(BYTES, &length(bytes.len()));
            out.extend_from_slice(bytes);
        }
        Value::Array(items) => {
            fixed(LIST, &length(items.len()));
            items.iter().for_each(|item| encode(item, out));
        }
    }
}

/// Consumes one encoded value, and stores it in a slot.
///
/// Errors: `Argument` for malformed bytes.
#[inline]
pub(crate) fn decode(bytes: &mut &[u8], slot: &mut Value) -> Result<()> {
    let integer = |bytes: &mut &[u8]| take(bytes).map(i64::from_le_bytes);
    *slot = match take::<1>(bytes)?[0] {
        NULL => Value::Null,
        BOOLEAN => Value::Boolean(take::<1>(bytes)? != [0]),
        INTEGER => Value::Integer(integer(bytes)?),
        DOUBLE => Value::Double(f64::from_le_bytes(take(bytes)?)),
        UUID => Value::Uuid(take(bytes)?),
        DATE => Value::Date(integer(bytes)?),
        TIME => Value::Time(integer(bytes)?),
        TIMESTAMP => Value::Timestamp(integer(bytes)?),
        TIMESTAMP_TZ => Value::TimestampTz(integer(bytes)?),
        DECIMAL => match (i128::from_le_bytes(take(bytes)?), take::<1>(bytes)?[0]) {
            (unscaled, scale @ ..=38) => Value::Decimal(Decimal { unscaled, scale }),
            _ => return Err(malformed_error()),
        },
        TEXT => {
            set_text(slot, std::str::from_utf8(take_length_prefixed(bytes)?).map_err(|_| malformed_error())?);
            return Ok(());
        }
        BYTES => Value::Bytes(take_length_prefixed(bytes)?.to_vec()),
        LIST => decode_list(bytes)?,
        _ => return Err(malformed_error()),
    };
    Ok(())
}

fn decode_list(bytes: &mut &[u8]) -> Result<Value> {
    let mut items = Vec::new();
    for _ in 0..take_length(bytes)? {
        // Lists do not nest, which bounds the recursion.
        if bytes.first() == Some(&LIST) {
            return Err(malformed_error());
        }
        let mut item = Value::Null;
        decode(bytes, &mut item)?;
        items.push(item);
    }
    Ok(Value::Array(items))
}

#[inline]
fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk().ok_or_else(malformed_error)?;
    *bytes = rest;
    Ok(*taken)
}

#[inline]
pub(crate) fn take_length(bytes: &mut &[u8]) -> Result<usize> {
    take(bytes).map(|length| u32::from_le_bytes(length) as usize)
}

/// Consumes a length and that many bytes.
#[inline]
pub(crate) fn take_length_prefixed<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = take_length(bytes)?;
    bytes.split_off(..length).ok_or_else(malformed_error)
}

#[cold]
pub(crate) fn malformed_error() -> Error {
    Error::new(Code::Argument, "a message of the light executor is malformed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn scalar() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Boolean),
            any::<i64>().prop_map(Value::Integer),
            any::<f64>().prop_map(Value::Double),
            (any::<i64>(), 0..39_u8).prop_map(|(digits, scale)| Value::Decimal(Decimal::new(digits.into(), scale))),
            any::<String>().prop_map(Value::Text),
            any::<Vec<u8>>().prop_map(Value::Bytes),
            any::<i32>().prop_map(|day| Value::Date(day.into())),
            any::<i64>().prop_map(Value::TimestampTz),
        ]
    }

    proptest! {
        #[test]
        fn encoded_values_round_trip(items in proptest::collection::vec(scalar(), 0..5)) {
            for value in items.iter().cloned().chain([Value::Array(items.clone())]) {
                let (mut bytes, mut decoded) = (Vec::new(), Value::Text("reused".into()));
                encode(&value, &mut bytes);
                let mut rest = &bytes[..];
                decode(&mut rest, &mut decoded).unwrap();
                prop_assert_eq!((decoded, rest.len()), (value, 0));
            }
        }

        #[test]
        fn truncated_values_are_refused(value in scalar()) {
            let mut bytes = Vec::new();
            encode(&value, &mut bytes);
            bytes.pop();
            prop_assert_eq!(decode(&mut &bytes[..], &mut Value::Null), Err(malformed_error()));
        }

        #[test]
        fn uuids_are_ordered_like_their_text(a in any::<[u8; 16]>(), b in any::<[u8; 16]>()) {
            prop_assert_eq!(uuid_text(&a), Value::Uuid(a).to_string());
            prop_assert_eq!(uuid_text(&a).cmp(&uuid_text(&b)), a.cmp(&b));
        }
    }

    #[test]
    fn nan_sorts_after_numbers_and_before_null() {
        let sorted = [f64::NEG_INFINITY, 0.0, f64::INFINITY, f64::NAN].map(Value::Double);
        assert!(sorted.windows(2).all(|pair| compare(&pair[0], &pair[1]).is_lt()));
        assert!(compare(&Value::Double(-f64::NAN), &Value::Double(f64::NAN)).is_eq());
        assert!(compare(&Value::Double(f64::NAN), &Value::Null).is_lt());
    }
}

//! Converts the bytes that a client sends to values, and to the MessagePack of parameters.

use super::budget::check_size;
use super::{
    JSONB_VERSION, Style, array, bits, exactly, float, inet, invalid_binary, invalid_text, numeric, out_of_range,
    temporal,
};
use crate::encoding::Encoding;
use crate::types::{Format, Type};
use model::interval::{self, IntervalUnitName};
use model::{Code, ColumnType, Error, Result, Value, msgpack, sqlstate, text};
use std::num::IntErrorKind;

/// Checks that bytes are text as PostgreSQL defines it.
///
/// Errors: `WrongType` for invalid UTF-8 and for NUL.
pub fn checked_utf8(bytes: &[u8]) -> Result<&str> {
    let invalid = match std::str::from_utf8(bytes) {
        Ok(text) if !bytes.contains(&0) => return Ok(text),
        Ok(_) => 0,
        Err(error) => bytes[error.valid_up_to()],
    };
    let message = format!("invalid byte sequence for encoding \"UTF8\": 0x{invalid:02x}");
    Err(Error::precise(Code::WrongType, sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message))
}

/// Appends a parameter of a Bind message as one MessagePack value. None is NULL.
///
/// Errors: those of `read_value`; `LimitExceeded` if `out` has become too long.
pub fn write_parameter(bytes: Option<&[u8]>, ty: Type, format: Format, style: &Style, out: &mut Vec<u8>) -> Result<()> {
    match bytes {
        None => msgpack::write_nil(out),
        Some(bytes) if ty.is_string() && style.encoding.is_utf8() => msgpack::write_str(out, checked_utf8(bytes)?),
        Some(bytes) => match read_value(bytes, ty, format, style)? {
            Value::TimestampTz(instant) => write_local_instant(instant, style, out),
            value => value.write_external(out),
        },
    }
    check_size(out.len())
}

/// Appends an instant in the session's zone, so that a TIMESTAMP or DATE column, which ignores the offset, gets the
/// local time. SQL's literals have no seconds in their offsets and no years beyond the calendar; those remain in UTC.
fn write_local_instant(instant_us: i64, style: &Style, out: &mut Vec<u8>) {
    let offset_s = style.time_zone.offset_s(instant_us);
    let local = style.time_zone.to_local(instant_us).map(Value::Timestamp);
    let is_readable = offset_s % 60 == 0 && local.is_some_and(|local| local.is_in_calendar_range());
    let mut text = Vec::with_capacity(32);
    temporal::write_instant(instant_us, if is_readable { offset_s } else { 0 }, &mut text);
    msgpack::write_str(out, &String::from_utf8_lossy(&text));
}

/// Reads a value for a column, and fits it to the column's length or precision.
///
/// Errors: those of `read_value` and of `Value::coerce`.
pub fn read_column(bytes: &[u8], ty: ColumnType, format: Format, style: &Style) -> Result<Value> {
    let sent = match (ty, format, bytes) {
        // A JSON column may be described as `jsonb`: see `TypeSpelling`. No JSON text begins with the version byte.
        (ColumnType::Json, Format::Binary, [JSONB_VERSION, ..]) => Type::JSONB,
        // A column of VARCHAR[] has the type TEXT[], and the header names the type of the elements.
        (ColumnType::Array(_), Format::Binary, _) if bytes.get(8..12) == Some(&Type::VARCHAR.0.to_be_bytes()[..]) => {
            Type::VARCHAR_ARRAY
        }
        _ => Type::of_column(ty).0,
    };
    read_value(bytes, sent, format, style)?.coerce(ty)
}

/// Reads a value that is not NULL. Intervals and JSON become strings, and OIDs become integers. The name of an object
/// in place of its OID stays a string.
///
/// Errors: `WrongType` for bytes that are no value of the type; `ValueOutOfRange`; `LimitExceeded` for a very large
/// array; `Unsupported` for a type without an input format.
pub fn read_value(bytes: &[u8], ty: Type, format: Format, style: &Style) -> Result<Value> {
    match format {
        _ if style.converts(ty, format) => {
            read_value(&style.encoding.decode(bytes)?, ty, format, &style.with_encoding(Encoding::UTF8))
        }
        Format::Text => read_text(checked_utf8(bytes)?, ty, style),
        Format::Binary => read_binary(bytes, ty, style),
    }
}

pub(super) fn read_text(text: &str, ty: Type, style: &Style) -> Result<Value> {
    let invalid = |_| invalid_text(text, ty);
    Ok(match ty {
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID | Type::XID => Value::Integer(read_integer(text, ty)?),
        _ if ty.is_string() || ty.is_enum() => Value::Text(text.to_owned()),
        Type::BOOL => text::read(text, ColumnType::Boolean).map_err(invalid)?,
        Type::FLOAT4 | Type::FLOAT8 => Value::Double(float::read_text(text, ty)?),
        Type::NUMERIC => numeric::read_text(text)?,
        Type::BYTEA => Value::Bytes(text::escaped_bytes(text).map_err(invalid)?),
        Type::UUID => {
            let digits = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(text);
            Value::Uuid(model::value::parse_uuid(digits).map_err(invalid)?)
        }
        Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => temporal::read_text(text, ty, style)?,
        Type::INTERVAL => Value::Text(interval::parse(text, IntervalUnitName::Second).map_err(invalid)?.to_string()),
        Type::JSONB => Value::Text(model::jsonb::normalize(text)?),
        Type::JSON if model::json::is_json(text) => Value::Text(text.to_owned()),
        Type::JSON => return Err(invalid_text(text, ty)),
        Type::CHAR => Value::Text(text.chars().take(1).collect()),
        Type::INET => text::read(text, ColumnType::Inet).map_err(invalid)?,
        Type::BIT | Type::VARBIT => Value::Text(model::bits::parse(text).map_err(invalid)?),
        Type::ACLITEM | Type::JSONPATH => Value::Text(text.to_owned()),
        _ if ty.is_oid_alias() => {
            read_integer(text, Type::OID).map_or_else(|_| Value::Text(text.into()), Value::Integer)
        }
        _ => array::read_text(text, ty, element_of(ty)?, style)?,
    })
}

fn read_binary(bytes: &[u8], ty: Type, style: &Style) -> Result<Value> {
    Ok(match ty {
        Type::INT2 => Value::Integer(i16::from_be_bytes(exactly(bytes, ty)?).into()),
        Type::INT4 => Value::Integer(i32::from_be_bytes(exactly(bytes, ty)?).into()),
        Type::INT8 => Value::Integer(i64::from_be_bytes(exactly(bytes, ty)?)),
        _ if ty.is_string() || ty.is_enum() || ty == Type::JSON => read_text(checked_utf8(bytes)?, ty, style)?,
        Type::BOOL => Value::Boolean(exactly(bytes, ty)? != [0]),
        Type::FLOAT4 => Value::Double(f32::from_be_bytes(exactly(bytes, ty)?).into()),
        Type::FLOAT8 => Value::Double(f64::from_be_bytes(exactly(bytes, ty)?)),
        Type::NUMERIC => numeric::read_binary(bytes)?,
        Type::BYTEA => Value::Bytes(bytes.to_vec()),
        Type::UUID => Value::Uuid(exactly(bytes, ty)?),
        Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => temporal::read_binary(bytes, ty)?,
        Type::INTERVAL => Value::Text(temporal::read_binary_interval(bytes)?.to_string()),
        Type::INET => Value::Text(inet::read_binary(bytes)?.to_string()),
        Type::BIT | Type::VARBIT => Value::Text(bits::read_binary(bytes, ty)?),
        Type::JSONB | Type::JSONPATH => match bytes {
            [JSONB_VERSION, text @ ..] => read_text(checked_utf8(text)?, ty, style)?,
            _ => return Err(invalid_binary(ty)),
        },
        Type::CHAR => match exactly(bytes, ty)? {
            [0] => Value::Text(String::new()),
            byte => Value::Text(checked_utf8(&byte)?.to_owned()),
        },
        _ if matches!(ty, Type::OID | Type::XID) || ty.is_oid_alias() => {
            Value::Integer(u32::from_be_bytes(exactly(bytes, ty)?).into())
        }
        _ => array::read_binary(bytes, ty, element_of(ty)?, style)?,
    })
}

/// Returns the element type of an array. Any other type that gets here has no input format.
fn element_of(ty: Type) -> Result<Type> {
    ty.element().ok_or_else(|| {
        let name = ty.info().map_or_else(|| format!("with OID {}", ty.0), |info| info.sql_name.to_owned());
        Error::new(Code::Unsupported, format!("values of the type {name} cannot be sent in this format"))
    })
}

/// Whether an integer is in the range of a type. OIDs have 32 bits and no sign.
pub(super) fn integer_fits_type(integer: i64, ty: Type) -> bool {
    match ty {
        Type::INT2 => i16::try_from(integer).is_ok(),
        Type::INT4 => i32::try_from(integer).is_ok(),
        Type::INT8 => true,
        _ => u32::try_from(integer).is_ok(),
    }
}

fn read_integer(text: &str, ty: Type) -> Result<i64> {
    match text.trim_ascii().parse::<i64>().map_err(|error| *error.kind()) {
        Ok(integer) if integer_fits_type(integer, ty) => Ok(integer),
        Ok(_) | Err(IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => Err(out_of_range(text, ty)),
        Err(_) => Err(invalid_text(text, ty)),
    }
}

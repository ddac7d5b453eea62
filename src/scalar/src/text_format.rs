//! Reads and prints the values of every type: for quoted literals, for casts from and to strings, and for `concat`.
//! The formats are those of the wire, so `postgres::values` does most of the work.

use crate::call::{IntoValue, from_value};
use crate::errors::{check_allocation, unsupported};
use crate::functions::datetime;
use crate::{Base, Field, Modifier, Numeric, Type, array, single_byte};
use model::msgpack::Reader;
use model::{Code, Error, Result, Value, sqlstate};
use postgres::encoding::Encoding;
use postgres::types::Format;
use postgres::values::{Style, read_value, write_value};
use std::borrow::Cow;

/// The maximum length of a value of the type `name`.
const NAME_BYTES_MAX: usize = 63;

pub(crate) fn truncate_name(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}

/// Whether PostgreSQL takes the text of this type to depend on the session, so that an index cannot use it.
pub fn uses_session(ty: &Type) -> bool {
    match ty {
        Type::Base(base, _) => {
            matches!(*base, Base::DATE | Base::TIME | Base::TIMESTAMP | Base::TIMESTAMPTZ | Base::INTERVAL)
        }
        Type::Enum(_) | Type::Array(_) | Type::Record(_) => true,
    }
}

/// Reads a value, and does not apply the type's modifier.
///
/// Errors: `WrongType`, `ValueOutOfRange`, `LimitExceeded`; `Unsupported` for a record with unknown fields or with
/// modifiers.
pub fn read(text: &str, ty: &Type, style: &Style) -> Result<Value> {
    match ty {
        Type::Base(Base::NUMERIC, _) => Ok(text.parse::<Numeric>()?.into_value()),
        Type::Base(base @ (Base::DATE | Base::TIME | Base::TIMESTAMP | Base::TIMESTAMPTZ), _) => {
            datetime::text::read(text, *base, style)
        }
        Type::Base(Base::INTERVAL, _) => datetime::text::read_interval(text),
        Type::Base(Base::NAME, _) => Ok(truncate_name(text).into_value()),
        Type::Base(Base::CHAR, _) => Ok(single_byte::write(single_byte::read(text)).into_value()),
        Type::Base(Base::PG_NODE_TREE, _) => Ok(text.into_value()),
        Type::Base(Base::JSONPATH, _) => crate::jsonpath::normalize(text).map(Value::Text),
        Type::Enum(definition) => definition.position(text).map(|_| text.into_value()),
        Type::Array(element) => model::array::parse(text, &|item| read(item, element, style)).map(Value::Array),
        Type::Record(fields) if fields.iter().all(|field| field.ty.modifier() == Modifier::None) => {
            let field = |(value, field): (Value, &Field)| match value {
                Value::Text(text) => read(&text, &field.ty, style),
                null => Ok(null),
            };
            split_row(text, fields.len())?
                .into_iter()
                .zip(&**fields)
                .map(field)
                .collect::<Result<_>>()
                .map(Value::Array)
        }
        Type::Record(_) | Type::Base(Base::RECORD, _) => Err(unsupported("a record that is written as a string")),
        Type::Base(base, _) => read_value(text.as_bytes(), *base, Format::Text, &style.with_encoding(Encoding::UTF8))
            .map_err(|error| if *base == Base::JSON { model::json::with_depth_hint(error, text) } else { error }),
    }
}

/// Splits the text of a row into its `count` fields, which are strings or NULL.
///
/// Errors: `WrongType`.
pub fn split_row(row: &str, count: usize) -> Result<Vec<Value>> {
    let malformed = || {
        let message = format!("malformed record literal: a row of {count} fields is needed");
        Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, message)
            .with_hint("pass the name of a table, a record or ROW(...)")
    };
    let mut chars = row.trim().strip_prefix('(').ok_or_else(malformed)?.chars().peekable();
    let (mut fields, mut field, mut is_quoted) = (Vec::new(), None::<String>, false);
    while fields.len() < count {
        match chars.next().ok_or_else(malformed)? {
            '\\' => field.get_or_insert_default().push(chars.next().ok_or_else(malformed)?),
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => field.get_or_insert_default().push('"'),
            '"' => (is_quoted, field) = (!is_quoted, field.or(Some(String::new()))),
            end @ (',' | ')') if !is_quoted => {
                fields.push(field.take().map_or(Value::Null, Value::Text));
                if (end == ')') != (fields.len() == count) {
                    return Err(malformed());
                }
            }
            other => field.get_or_insert_default().push(other),
        }
    }
    if chars.next().is_some() { Err(malformed()) } else { Ok(fields) }
}

/// Prints a value that is not NULL.
///
/// Errors: `LimitExceeded`.
pub fn write<'a>(value: &'a Value, ty: &Type, style: &Style) -> Result<Cow<'a, str>> {
    let mut out = Vec::new();
    match (value, ty) {
        (Value::Text(text), _) if !matches!(ty, Type::Base(Base::INTERVAL, _)) => return Ok(text.into()),
        (Value::Integer(_) | Value::Decimal(_), _) => return Ok(value.to_string().into()),
        (Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::TimestampTz(_), _) => {
            return Ok(datetime::text::write(value, style.time_zone).into());
        }
        (_, Type::Array(element)) => write_array(from_value(value)?, ty, element, style, &mut out)?,
        (_, Type::Record(fields)) => write_record(from_value(value)?, fields, style, &mut out)?,
        _ => {
            let mut packed = Vec::new();
            value.write_external(&mut packed);
            let style = style.with_encoding(Encoding::UTF8);
            write_value(&mut Reader::new(&packed), ty.base(), Format::Text, &style, &mut out)?;
        }
    }
    String::from_utf8(out).map(Cow::Owned).map_err(|_| crate::errors::type_mismatch())
}

fn write_array(items: &[Value], ty: &Type, element: &Type, style: &Style, out: &mut Vec<u8>) -> Result<()> {
    out.push(b'{');
    for (position, item) in items.iter().enumerate() {
        out.extend((position > 0).then_some(b','));
        let start = out.len();
        match array::subarray(item, ty) {
            Some(items) => write_array(items, ty, element, style, out)?,
            None if item.is_null() => out.extend(b"NULL"),
            None => {
                out.extend(write(item, element, style)?.as_bytes());
                model::array::quote_if_needed(start, out);
            }
        }
        check_allocation(out.len())?;
    }
    out.push(b'}');
    Ok(())
}

fn write_record(values: &[Value], fields: &[Field], style: &Style, out: &mut Vec<u8>) -> Result<()> {
    out.push(b'(');
    for (position, (value, field)) in values.iter().zip(fields).enumerate() {
        out.extend((position > 0).then_some(b','));
        if value.is_null() {
            continue;
        }
        let text = write(value, &field.ty, style)?;
        // Each level of nesting doubles the quotes.
        check_allocation(out.len() + 2 * text.len())?;
        let is_special = |byte: u8| b"\"\\(), \t\n\r\x0b\x0c".contains(&byte);
        let quote = (text.is_empty() || text.bytes().any(is_special)).then_some(b'"');
        let escaped =
            text.bytes().flat_map(|byte| std::iter::repeat_n(byte, 1 + usize::from(matches!(byte, b'"' | b'\\'))));
        out.extend(quote.into_iter().chain(escaped).chain(quote));
    }
    out.push(b')');
    Ok(())
}

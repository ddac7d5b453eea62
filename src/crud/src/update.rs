//! Translates update operations on columns, such as `{{'+', 'price', 1}, ...}`, into Tarantool's operations on fields.
//!
//! Arguments are coerced to the column's type here, so that Tarantool never turns a decimal into a double. Operations
//! whose result may not fit, such as a SMALLINT overflow, are flagged for a check on the storage.

use crate::column_codec::ColumnCodec;
use crate::layout::Layout;
use crate::row::{check_nan, null_violation, write_column};
use model::msgpack::{self, Reader};
use model::{Code, ColumnType, Decimal, Error, Result, Value, text};

/// The number of the first field in the operations that this module writes for Tarantool.
pub const FIRST_FIELD_NUMBER: i32 = 1;
/// Maximum number of operations in one update, which is Tarantool's limit.
pub const OPERATIONS_MAX: usize = 4000;

/// Consumes the user's operations and appends Tarantool's, as one array. Returns whether the storage has to check the
/// resulting row.
///
/// Errors: `Argument`, `NoSuchColumn`, `NullViolation`, `WrongType`, `ValueOutOfRange`.
pub fn to_tarantool_operations(layout: &Layout, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<bool> {
    let count = reader.array_len().map_err(|_| malformed())?;
    if count > OPERATIONS_MAX {
        return Err(Error::new(
            Code::LimitExceeded,
            format!("{count} operations in an update, at most {OPERATIONS_MAX} are allowed"),
        ));
    }
    msgpack::write_array_len(out, count);
    let mut check = false;
    for _ in 0..count {
        check |= translate_one(layout, reader, out)?;
    }
    Ok(check)
}

fn translate_one(layout: &Layout, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<bool> {
    let len = reader.array_len().map_err(|_| malformed())?;
    if len == 0 {
        return Err(malformed());
    }
    let operator = reader.str().map_err(|_| malformed())?;
    let len_wanted = match operator {
        "=" | "+" | "-" | "&" | "|" | "^" => 3,
        ":" => 5,
        "!" | "#" => {
            let message = format!("the update operator '{operator}' would change the number of columns");
            return Err(Error::new(Code::Unsupported, message).with_hint("set the column to null with '='"));
        }
        other => {
            let hint = "the operators are = + - & | ^ :";
            return Err(Error::new(Code::Argument, format!("'{other}' is not an update operator")).with_hint(hint));
        }
    };
    if len != len_wanted {
        let message = format!("the update operator '{operator}' takes {len_wanted} elements, {len} are given");
        return Err(Error::new(Code::Argument, message));
    }
    let position = column(layout, reader)?;
    if layout.table.primary_key.contains(&position) {
        let message = format!("column \"{}\" is part of the primary key and cannot be updated", name(layout, position));
        return Err(Error::new(Code::Argument, message).with_hint("delete the row and insert it again"));
    }
    if layout.table.columns[position].expression.is_some() {
        return Err(layout.table.generated_column_error(position));
    }
    write_head(layout, position, operator, len, out);
    argument(layout, position, operator, reader, out)?;
    Ok(operator != "=" && layout.codecs[position].is_stricter_than_tarantool())
}

/// Begins an operation of `len` elements on a column's field.
fn write_head(layout: &Layout, position: usize, operator: &str, len: usize, out: &mut Vec<u8>) {
    msgpack::write_array_len(out, len);
    msgpack::write_str(out, operator);
    let field = position + layout.table.first_column_field() + FIRST_FIELD_NUMBER as usize;
    msgpack::write_uint(out, field as u64);
}

/// Consumes a column reference: a name, a number from 1, or a negative number that counts from the end.
fn column(layout: &Layout, reader: &mut Reader<'_>) -> Result<usize> {
    if let Ok(name) = { *reader }.str() {
        reader.skip()?;
        return layout.require_column(name);
    }
    let number = reader.int().map_err(|_| malformed())?;
    let width = layout.visible.len() as i64;
    let index = if number < 0 { width + number } else { number - 1 };
    let position = usize::try_from(index).ok().and_then(|index| layout.visible.get(index));
    position.copied().ok_or_else(|| {
        let message = format!("table \"{}\" has {width} columns and no column {number}", layout.table.name);
        Error::new(Code::NoSuchColumn, message)
    })
}

fn argument(
    layout: &Layout,
    position: usize,
    operator: &str,
    reader: &mut Reader<'_>,
    out: &mut Vec<u8>,
) -> Result<()> {
    let cell = layout.codecs[position];
    match operator {
        "=" if reader.take_nil() => {
            if !layout.table.columns[position].nullable {
                return Err(null_violation(layout, position));
            }
            msgpack::write_nil(out);
            Ok(())
        }
        "=" => write_column(layout, position, reader, out),
        "+" | "-" => operand(layout, position, cell, reader.value()?, out),
        ":" => splice(layout, position, cell, reader, out),
        _ => {
            if !cell.ty.is_integer() {
                return Err(does_not_apply(layout, position, operator));
            }
            let mask = match { *reader }.str() {
                Ok(digits) => reader.skip().ok().and(digits.trim().parse().ok()),
                Err(_) => reader.uint().ok(),
            };
            let mask = mask.ok_or_else(|| {
                Error::new(Code::WrongType, format!("'{operator}' takes a whole number that is not negative"))
            })?;
            msgpack::write_uint(out, mask);
            Ok(())
        }
    }
}

/// Appends the operand of '+' or '-', in a form that keeps Tarantool's result in the column's type.
fn operand(layout: &Layout, position: usize, cell: ColumnCodec, value: Value, out: &mut Vec<u8>) -> Result<()> {
    use ColumnType as T;
    let value = match (cell.ty, value) {
        (ty, Value::Text(digits)) if ty.is_integer() => text::read(&digits, T::BigInt)?,
        (T::Real | T::Double, Value::Text(digits)) => text::read(&digits, T::Double)?,
        (T::Decimal { .. } | T::Numeric { .. }, Value::Text(digits)) => {
            Value::Decimal(digits.trim().parse().map_err(|_| text::invalid_input(&digits, cell.ty))?)
        }
        (ty, value @ Value::Integer(_)) if ty.is_integer() => value,
        (T::Real | T::Double, value) => value.coerce(T::Double)?,
        (T::Decimal { .. } | T::Numeric { .. }, value @ (Value::Integer(_) | Value::Decimal(_))) => value,
        (T::Decimal { .. } | T::Numeric { .. }, Value::Double(d)) => Value::Decimal(d.to_string().parse::<Decimal>()?),
        (ty, value) if ty.is_integer() => value.coerce(T::BigInt)?,
        _ => return Err(does_not_apply(layout, position, "+ and -")),
    };
    if value.is_null() {
        return Err(Error::new(
            Code::WrongType,
            format!("column \"{}\": cannot add or subtract null", name(layout, position)),
        ));
    }
    value.write_stored(out);
    Ok(())
}

fn splice(
    layout: &Layout,
    position: usize,
    cell: ColumnCodec,
    reader: &mut Reader<'_>,
    out: &mut Vec<u8>,
) -> Result<()> {
    use ColumnType::*;
    if !matches!(cell.ty, Text | Varchar { .. } | Char { .. } | Json | Jsonb) {
        return Err(does_not_apply(layout, position, ":"));
    }
    let wrong = |_| Error::new(Code::Argument, "':' takes a position, a length and a string");
    msgpack::write_int(out, reader.int().map_err(wrong)?);
    msgpack::write_int(out, reader.int().map_err(wrong)?);
    msgpack::write_str(out, reader.str().map_err(wrong)?);
    Ok(())
}

fn name(layout: &Layout, position: usize) -> &str {
    &layout.table.columns[position].name
}

fn does_not_apply(layout: &Layout, position: usize, operator: &str) -> Error {
    let column = &layout.table.columns[position];
    Error::new(
        Code::WrongType,
        format!("'{operator}' does not apply to column \"{}\" of type {}", column.name, column.ty),
    )
}

fn malformed() -> Error {
    Error::new(Code::Argument, "update operations must be an array of {operator, column, argument}")
}

/// Merges `corrections` from `check_tuple` into Tarantool's operations, replacing those on the same fields: Tarantool
/// allows one operation per field.
///
/// Errors: `Argument` for broken bytes.
pub fn merge_type_corrections(operations: &[u8], corrections: &[u8]) -> Result<Vec<u8>> {
    let list = |bytes| -> Result<Vec<(u64, &[u8])>> {
        let mut reader = Reader::new(bytes);
        let count = reader.array_len()?;
        (0..count)
            .map(|_| {
                let operation = reader.raw()?;
                let mut elements = Reader::new(operation);
                elements.array_len()?;
                elements.skip()?;
                Ok((elements.uint()?, operation))
            })
            .collect()
    };
    let corrections = list(corrections)?;
    let mut all = list(operations)?;
    all.retain(|(field, _)| corrections.iter().all(|(other, _)| other != field));
    all.extend(corrections);
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, all.len());
    all.iter().for_each(|(_, operation)| out.extend_from_slice(operation));
    Ok(out)
}

/// Checks a tuple that Tarantool computed against the column types. Returns the update operations that bring its values
/// to their stored form; None when no value needs a correction.
///
/// Errors: `ValueOutOfRange` or `WrongType` with the column's name.
pub fn check_tuple(layout: &Layout, tuple: &[u8]) -> Result<Option<Vec<u8>>> {
    let mut corrections = Vec::new();
    let mut reader = Reader::new(tuple);
    reader.array_len()?;
    if layout.is_sharded() {
        reader.skip()?;
    }
    for (position, cell) in layout.codecs.iter().enumerate() {
        // The values of columns added after the tuple was written were checked when the columns were created.
        if reader.is_empty() {
            break;
        }
        let bytes = reader.raw()?;
        if bytes == [0xc0] || layout.table.primary_key.contains(&position) {
            continue;
        }
        check_nan(layout, position, bytes)?;
        let form = cell.check_stored(bytes).map_err(|mut error| {
            error.message = format!("column \"{}\": {}", name(layout, position), error.message);
            error
        })?;
        corrections.extend(form.map(|form| (position, form)));
    }
    if corrections.is_empty() {
        return Ok(None);
    }
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, corrections.len());
    for (position, form) in corrections {
        write_head(layout, position, "=", 3, &mut out);
        out.extend(form);
    }
    Ok(Some(out))
}

/// Returns the operations that turn one tuple into another, which is at least as long.
///
/// Errors: `Argument` for broken bytes, or a shorter tuple.
pub fn assignments_between(old: &[u8], new: &[u8]) -> Result<Vec<u8>> {
    let (mut old, mut new, mut changed) = (Reader::new(old), Reader::new(new), Vec::new());
    let old_len = old.array_len()?;
    for at in 0..new.array_len()?.max(old_len) {
        let value = new.raw()?;
        if at >= old_len || old.raw()? != value {
            changed.push((at, value));
        }
    }
    let mut operations = Vec::new();
    msgpack::write_array_len(&mut operations, changed.len());
    for (at, value) in changed {
        msgpack::write_array_len(&mut operations, 3);
        msgpack::write_str(&mut operations, "=");
        msgpack::write_uint(&mut operations, at as u64 + FIRST_FIELD_NUMBER as u64);
        operations.extend_from_slice(value);
    }
    Ok(operations)
}

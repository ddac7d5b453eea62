//! The functions of `bit` and `varbit`. A value is the string of its digits, so `substring` and `overlay` are those of
//! `strings::positions`.

use super::bytes::{checked_bit, checked_index};
use super::strings::output::concatenate;
use super::strings::positions::position;
use crate::call::{Call, body};
use crate::errors::check_allocation;
use crate::table::CastContext::{Explicit, Implicit};
use crate::table::Table;
use crate::{Base, Modifier, Type};
use model::bits::{combine, shift_left, to_integer};
use model::{ColumnType, Result, Value};

pub(super) fn register(table: &mut Table) {
    for (ty, other) in [("bit", "varbit"), ("varbit", "bit")] {
        table.cast(Implicit, ty, other, body!(|bits: &str| bits));
        table.modifier(ty, body!(|call: &Call, bits, is_explicit| fit(bits, call.result_type(), is_explicit)?));
    }
    for ty in ["int4", "int8"] {
        table.cast(Explicit, ty, "bit", body!(|call: &Call, integer| of_integer(integer, call.result_type())?));
    }
    table.cast(Explicit, "bit", "int4", body!(|bits| to_integer(bits, ColumnType::Integer)?));
    table.cast(Explicit, "bit", "int8", body!(|bits| to_integer(bits, ColumnType::BigInt)?));

    table.operator("||(varbit, varbit) -> varbit", body!(|left, right| concatenate(&[left, right])?));
    table.operator("&(bit, bit) -> bit", body!(|left, right| combine(left, right, |a, b| a & b)?));
    table.operator("|(bit, bit) -> bit", body!(|left, right| combine(left, right, |a, b| a | b)?));
    table.operator("#(bit, bit) -> bit", body!(|left, right| combine(left, right, |a, b| a ^ b)?));
    table.operator("~(bit) -> bit", body!(|bits| combine(bits, bits, |bit, _| !bit)?));
    table.operator("<<(bit, int4) -> bit", body!(|bits, distance| shift_left(bits, distance)));
    table.operator(">>(bit, int4) -> bit", body!(|bits, distance: i32| shift_left(bits, -i64::from(distance))));

    table.function("length(bit) -> int4", body!(|bits: &str| bits.len()));
    table.function("bit_length(bit) -> int4", body!(|bits: &str| bits.len()));
    table.function("octet_length(bit) -> int4", body!(|bits: &str| bits.len().div_ceil(8)));
    table.function("bit_count(bit) -> int8", body!(|bits: &str| bits.matches('1').count()));
    // Unlike an empty text, an empty bit string does not contain itself.
    table.function("position(bit, bit) -> int4", body!(|bits: &str, wanted| position(bits, wanted).min(bits.len())));
    table.function("get_bit(bit, int4) -> int4", body!(|bits, index| get_bit(bits, index)?));
    table.function("set_bit(bit, int4, int4) -> bit", body!(|bits, index, new| set_bit(bits, index, new)?));
}

/// Only an explicit cast truncates or pads.
fn fit(bits: &str, ty: &Type, is_explicit: bool) -> Result<Value> {
    let Modifier::Length(length) = ty.modifier() else { return Ok(Value::Text(bits.into())) };
    let is_varying = ty.base() == Base::VARBIT;
    check_allocation(if is_varying { bits.len() } else { length as usize })?;
    let target = ColumnType::Bit { length: Some(length), is_varying };
    if is_explicit { model::bits::cast(bits, target).map(Value::Text) } else { model::text::read(bits, target) }
}

fn of_integer(integer: i64, ty: &Type) -> Result<String> {
    let length = if let Modifier::Length(length) = ty.modifier() { length as usize } else { 1 };
    check_allocation(length)?;
    Ok(model::bits::of_integer(integer, length))
}

fn get_bit(bits: &str, index: i64) -> Result<i32> {
    Ok((bits.as_bytes()[checked_index(index, bits.len())?] == b'1').into())
}

fn set_bit(bits: &str, index: i64, new: i32) -> Result<String> {
    let index = checked_index(index, bits.len())?;
    let new = if checked_bit(new)? { '1' } else { '0' };
    Ok(bits.char_indices().map(|(offset, old)| if offset == index { new } else { old }).collect())
}

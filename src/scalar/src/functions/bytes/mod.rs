//! The functions of `bytea`. This file has those that read and change its parts.

mod conversions;
mod digests;

use super::strings::positions::{RANGE_PARAMETERS, bit_length, overlay, substring};
use crate::call::body;
use crate::errors::{check_allocation, data_error, invalid_parameter};
use crate::table::Table;
use model::budget::Meter;
use model::{Result, sqlstate};

pub(super) fn register(table: &mut Table) {
    conversions::register(table);
    digests::register(table);

    table.operator("||(bytea, bytea) -> bytea", body!(|left, right| concatenate(&[left, right])?));
    table.function("length(bytea) -> int4", body!(|bytes: &[u8]| bytes.len()));
    table.function("octet_length(bytea) -> int4", body!(|bytes: &[u8]| bytes.len()));
    table.function("bit_length(bytea) -> int4", body!(|bytes| bit_length(bytes)?));
    table.function("bit_count(bytea) -> int8", body!(|bytes| bit_count(bytes)));
    table.function("position(bytea, bytea) -> int4", body!(|bytes, wanted| position(bytes, wanted)?));
    for range in RANGE_PARAMETERS {
        for name in ["substr", "substring"] {
            let signature = format!("{name}(bytea, {range}) -> bytea");
            table.function(&signature, body!(|bytes: &[u8], start, count| substring(bytes, start, count)?));
        }
        table.function(
            &format!("overlay(bytea, bytea, {range}) -> bytea"),
            body!(|bytes: &[u8], new, start, count| concatenate(&overlay(bytes, new, start, count)?)?),
        );
    }
    table.function("ltrim(bytea, bytea) -> bytea", body!(|bytes, set| trim_start(bytes, set)));
    table.function("rtrim(bytea, bytea) -> bytea", body!(|bytes, set| trim_end(bytes, set)));
    table.function("btrim(bytea, bytea) -> bytea", body!(|bytes, set| trim_end(trim_start(bytes, set), set)));
    table.function("get_byte(bytea, int4) -> int4", body!(|bytes, index| get_byte(bytes, index)?));
    table.function("set_byte(bytea, int4, int4) -> bytea", body!(|bytes, index, new| set_byte(bytes, index, new)?));
    table.function("get_bit(bytea, int8) -> int4", body!(|bytes, index| get_bit(bytes, index)?));
    table.function("set_bit(bytea, int8, int4) -> bytea", body!(|bytes, index, new| set_bit(bytes, index, new)?));
}

fn concatenate(parts: &[&[u8]]) -> Result<Vec<u8>> {
    check_allocation(parts.iter().map(|part| part.len()).sum())?;
    Ok(parts.concat())
}

fn bit_count(bytes: &[u8]) -> i64 {
    bytes.iter().map(|byte| i64::from(byte.count_ones())).sum()
}

fn position(bytes: &[u8], wanted: &[u8]) -> Result<usize> {
    let Some(first) = wanted.first() else { return Ok(1) };
    let mut meter = Meter::default();
    for (offset, candidate) in bytes.windows(wanted.len()).enumerate() {
        if candidate[0] == *first {
            meter.add(wanted.len())?;
            if candidate == wanted {
                return Ok(offset + 1);
            }
        }
    }
    Ok(0)
}

fn count_leading<'a>(bytes: impl Iterator<Item = &'a u8>, set: &[u8]) -> usize {
    let mut is_member = [false; 256];
    set.iter().for_each(|byte| is_member[usize::from(*byte)] = true);
    bytes.take_while(|byte| is_member[usize::from(**byte)]).count()
}

fn trim_start<'a>(bytes: &'a [u8], set: &[u8]) -> &'a [u8] {
    &bytes[count_leading(bytes.iter(), set)..]
}

fn trim_end<'a>(bytes: &'a [u8], set: &[u8]) -> &'a [u8] {
    &bytes[..bytes.len() - count_leading(bytes.iter().rev(), set)]
}

/// Unlike a position, an index counts from 0.
pub(super) fn checked_index(index: i64, length: usize) -> Result<usize> {
    usize::try_from(index).ok().filter(|index| *index < length).ok_or_else(|| {
        data_error(sqlstate::ARRAY_SUBSCRIPT_ERROR, format!("index {index} is out of range for a length of {length}"))
    })
}

pub(super) fn checked_bit(bit: i32) -> Result<bool> {
    if matches!(bit, 0 | 1) { Ok(bit == 1) } else { Err(invalid_parameter("a bit must be 0 or 1")) }
}

fn get_byte(bytes: &[u8], index: i64) -> Result<i32> {
    Ok(bytes[checked_index(index, bytes.len())?].into())
}

/// Only the lowest byte of `new` counts.
fn set_byte(bytes: &[u8], index: i64, new: i32) -> Result<Vec<u8>> {
    let mut out = bytes.to_vec();
    out[checked_index(index, bytes.len())?] = new as u8;
    Ok(out)
}

/// Returns the offset of a bit's byte, and its mask. The lowest bit of a byte is its first.
fn locate_bit(bytes: &[u8], index: i64) -> Result<(usize, u8)> {
    checked_index(index, bytes.len().saturating_mul(8)).map(|index| (index / 8, 1 << (index % 8)))
}

fn get_bit(bytes: &[u8], index: i64) -> Result<i32> {
    let (offset, mask) = locate_bit(bytes, index)?;
    Ok((bytes[offset] & mask != 0).into())
}

fn set_bit(bytes: &[u8], index: i64, new: i32) -> Result<Vec<u8>> {
    let (offset, mask) = locate_bit(bytes, index)?;
    let mut out = bytes.to_vec();
    out[offset] = if checked_bit(new)? { bytes[offset] | mask } else { bytes[offset] & !mask };
    Ok(out)
}

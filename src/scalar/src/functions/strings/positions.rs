//! Lengths, searches and substrings. Positions count from 1, by the same rules for characters, bytes and bits.

use super::casts::unpadded;
use super::output::concatenate;
use crate::Type;
use crate::call::body;
use crate::errors::{data_error, out_of_range};
use crate::table::Table;
use model::{Error, Result, sqlstate};

pub(super) fn register(table: &mut Table) {
    for name in ["length", "char_length", "character_length"] {
        table.function(&format!("{name}(text) -> int4"), body!(|text: &str| text.length()));
        table.function(&format!("{name}(bpchar) -> int4"), body!(|text| unpadded(text).length()));
    }
    table.function("octet_length(text) -> int4", body!(|text: &str| text.len()));
    table.function("octet_length(bpchar) -> int4", body!(|text: &str| text.len()));
    table.function("bit_length(text) -> int4", body!(|text: &str| bit_length(text.as_bytes())?));

    table.function("position(text, text) -> int4", body!(|text, wanted| position(text, wanted)));
    table.function("strpos(text, text) -> int4", body!(|text, wanted| position(text, wanted)));
    table.function("starts_with(text, text) -> bool", body!(|text: &str, prefix: &str| text.starts_with(prefix)));
    table.operator("^@(text, text) -> bool", body!(|text: &str, prefix: &str| text.starts_with(prefix)));

    table.function("left(text, int4) -> text", body!(|text: &str, count| text.split_after(kept(text, count)).0));
    table.function("right(text, int4) -> text", body!(|text, count| right(text, count)));
    for range in RANGE_PARAMETERS {
        for (name, ty) in [("substr", "text"), ("substring", "text"), ("substring", "bit")] {
            let signature = format!("{name}({ty}, {range}) -> {ty}");
            table.function(&signature, body!(|text: &str, start, count| substring(text, start, count)?));
        }
        for ty in ["text", "bit"] {
            table.function(
                &format!("overlay({ty}, {ty}, {range}) -> {ty}"),
                body!(|text: &str, new, start, count| concatenate(&overlay(text, new, start, count)?)?),
            );
        }
    }
}

/// A start, with or without a count.
pub const RANGE_PARAMETERS: [&str; 2] = ["int4", "int4, int4"];

/// A string of characters or of bytes.
pub trait Sequence {
    fn length(&self) -> usize;
    /// Splits after `count` items, or at the end if there are fewer.
    fn split_after(&self, count: usize) -> (&Self, &Self);
}

impl Sequence for str {
    fn length(&self) -> usize {
        self.chars().count()
    }

    fn split_after(&self, count: usize) -> (&Self, &Self) {
        self.split_at(match self.as_bytes().get(..count) {
            None => self.len(),
            Some(start) if start.is_ascii() => count,
            Some(_) => self.char_indices().nth(count).map_or(self.len(), |(offset, _)| offset),
        })
    }
}

impl Sequence for [u8] {
    fn length(&self) -> usize {
        self.len()
    }

    fn split_after(&self, count: usize) -> (&Self, &Self) {
        self.split_at(count.min(self.len()))
    }
}

pub fn bit_length(bytes: &[u8]) -> Result<i32> {
    bytes.len().saturating_mul(8).try_into().map_err(|_| out_of_range(&Type::INT4))
}

pub fn position(text: &str, wanted: &str) -> usize {
    text.find(wanted).map_or(0, |offset| text[..offset].length() + 1)
}

/// The length that `left` and `right` ask for. A negative count is that of the characters to leave out.
fn kept(text: &str, count: i32) -> usize {
    count.try_into().unwrap_or_else(|_| text.length().saturating_sub(count.unsigned_abs() as usize))
}

fn right(text: &str, count: i32) -> &str {
    // PostgreSQL 15 cannot negate this count, and then drops nothing.
    if count == i32::MIN {
        return text;
    }
    text.split_after(text.length().saturating_sub(kept(text, count))).1
}

fn items_before(position: i64) -> usize {
    (position - 1).try_into().unwrap_or(0)
}

/// Positions before the first one use up a part of `count`.
pub fn substring<S: Sequence + ?Sized>(whole: &S, start: i32, count: Option<i32>) -> Result<&S> {
    let skipped = items_before(start.into());
    let rest = whole.split_after(skipped).1;
    match count {
        None => Ok(rest),
        Some(..0) => Err(negative_length()),
        Some(count) => Ok(rest.split_after(items_before(i64::from(start) + i64::from(count)) - skipped).0),
    }
}

/// Returns the parts of the result.
pub fn overlay<'a, S: Sequence + ?Sized>(old: &'a S, new: &'a S, start: i32, count: Option<i32>) -> Result<[&'a S; 3]> {
    if start < 1 {
        return Err(negative_length());
    }
    let count = count.or_else(|| new.length().try_into().ok());
    let end = count.and_then(|count| start.checked_add(count)).ok_or_else(|| out_of_range(&Type::INT4))?;
    Ok([substring(old, 1, Some(start - 1))?, new, substring(old, end, None)?])
}

fn negative_length() -> Error {
    data_error(sqlstate::SUBSTRING_ERROR, "the length of a substring cannot be negative")
}

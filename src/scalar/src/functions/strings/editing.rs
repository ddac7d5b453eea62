//! Trims, pads and repeats strings, and replaces their parts.

use super::output::{append, concatenate};
use super::positions::Sequence;
use crate::call::body;
use crate::errors::check_allocation;
use crate::table::Table;
use foldhash::HashSet;
use model::Result;

/// A larger set of characters is put in a hash table, so that trimming stays linear.
const SCANNED_SET_BYTES_MAX: usize = 64;

pub(super) fn register(table: &mut Table) {
    for optional in ["", ", text"] {
        let trim = |name: &str| format!("{name}(text{optional}) -> text");
        table.function(&trim("btrim"), body!(|text: &str, set| text.trim_matches(member_of(set))));
        table.function(&trim("ltrim"), body!(|text: &str, set| text.trim_start_matches(member_of(set))));
        table.function(&trim("rtrim"), body!(|text: &str, set| text.trim_end_matches(member_of(set))));
        let padding = |name: &str| format!("{name}(text, int4{optional}) -> text");
        table.function(&padding("lpad"), body!(|text, length, fill| pad(text, length, fill, Side::Left)?));
        table.function(&padding("rpad"), body!(|text, length, fill| pad(text, length, fill, Side::Right)?));
    }
    table.function("repeat(text, int4) -> text", body!(|text, count: i32| repeat(text, count.max(0) as usize)?));
    table.function("reverse(text) -> text", body!(|text: &str| text.chars().rev().collect::<String>()));
    table.function("replace(text, text, text) -> text", body!(|text, old, new| replace(text, old, new)?));
    table.function("translate(text, text, text) -> text", body!(|text, old, new| translate(text, old, new)?));
}

fn member_of(set: Option<&str>) -> impl Fn(char) -> bool {
    let set = set.unwrap_or(" ");
    let hashed = (set.len() > SCANNED_SET_BYTES_MAX).then(|| {
        // `collect` would reserve room for the repeated characters too.
        set.chars().fold(HashSet::default(), |mut hashed, c| {
            hashed.insert(c);
            hashed
        })
    });
    move |c| hashed.as_ref().map_or_else(|| set.contains(c), |hashed| hashed.contains(&c))
}

pub fn repeat(text: &str, count: usize) -> Result<String> {
    check_allocation(text.len().saturating_mul(count))?;
    Ok(text.repeat(count))
}

enum Side {
    Left,
    Right,
}

/// A text that is too long loses its end, whichever side is padded.
fn pad(text: &str, length: i32, fill: Option<&str>, side: Side) -> Result<String> {
    let (length, fill) = (length.max(0) as usize, fill.unwrap_or(" "));
    let kept = text.split_after(length).0;
    if fill.is_empty() {
        return Ok(kept.into());
    }
    let (missing, fill_length) = (length - kept.length(), fill.length());
    let (whole, partial) = (repeat(fill, missing / fill_length)?, fill.split_after(missing % fill_length).0);
    match side {
        Side::Left => concatenate(&[&whole, partial, kept]),
        Side::Right => concatenate(&[kept, &whole, partial]),
    }
}

fn replace(text: &str, old: &str, new: &str) -> Result<String> {
    if old.is_empty() {
        return Ok(text.into());
    }
    if new.len() > old.len() {
        let added = text.matches(old).count().saturating_mul(new.len() - old.len());
        check_allocation(added.saturating_add(text.len()))?;
    }
    Ok(text.replace(old, new))
}

/// A character of `old` that has no counterpart in `new` is deleted. If it is repeated, its first place counts.
fn translate(text: &str, old: &str, new: &str) -> Result<String> {
    let (mut replacements, mut new) = (foldhash::HashMap::default(), new.chars());
    for c in old.chars() {
        replacements.entry(c).or_insert(new.next());
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars().filter_map(|c| replacements.get(&c).copied().unwrap_or(Some(c))) {
        append(&mut out, c.encode_utf8(&mut [0; 4]))?;
    }
    Ok(out)
}

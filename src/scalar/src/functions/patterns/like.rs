//! LIKE for strings and bytes. A pattern is matched as it is written, without compiling or allocating.

use super::{invalid_escape, only_escape};
use crate::call::body;
use crate::errors::check_allocation;
use crate::functions::strings::unicode::fold_case;
use crate::table::Table;
use model::Result;
use model::budget::Meter;

pub(super) fn register(table: &mut Table) {
    table.operator("~~(bytea, bytea) -> bool", body!(|bytes, pattern| matches::<Bytes>(bytes, pattern)?));
    table.operator("!~~(bytea, bytea) -> bool", body!(|bytes, pattern| !matches::<Bytes>(bytes, pattern)?));
    table.function(
        "like_escape(text, text) -> text",
        body!(|pattern: &str, escape: &str| {
            check_allocation(2 * pattern.len())?;
            with_backslashes(pattern.chars(), only_escape(escape.chars())?).collect::<String>()
        }),
    );
    table.function(
        "like_escape(bytea, bytea) -> bytea",
        body!(|pattern: &[u8], escape: &[u8]| {
            check_allocation(2 * pattern.len())?;
            with_backslashes(pattern.iter().copied(), only_escape(escape.iter().copied())?).collect::<Vec<u8>>()
        }),
    );
}

pub fn is_like(text: &str, pattern: &str) -> Result<bool> {
    matches::<Characters>(text.as_bytes(), pattern.as_bytes())
}

pub fn is_like_ignoring_case(text: &str, pattern: &str) -> Result<bool> {
    is_like(&fold_case(text), &fold_case(pattern))
}

/// What `_` matches.
trait Units {
    fn skip_one(text: &[u8]) -> Option<&[u8]>;
}

struct Bytes;
struct Characters;

impl Units for Bytes {
    fn skip_one(text: &[u8]) -> Option<&[u8]> {
        text.get(1..)
    }
}

impl Units for Characters {
    fn skip_one(text: &[u8]) -> Option<&[u8]> {
        text.get(text.first()?.leading_ones().max(1) as usize..)
    }
}

/// After a mismatch only the last `%` takes more of the text: what earlier ones could take, it can take as well.
///
/// As in PostgreSQL, a backslash at the end of the pattern is an error only if the match gets there.
fn matches<U: Units>(mut text: &[u8], mut pattern: &[u8]) -> Result<bool> {
    let (mut retry, mut meter) = (None, Meter::default());
    while let [next, after @ ..] = text {
        meter.add(1)?;
        let advanced = match pattern {
            [b'%', ..] => {
                let (wildcards, rest) = pattern.split_at(pattern.iter().take_while(|it| b"%_".contains(it)).count());
                let mut underscores = wildcards.iter().filter(|it| **it == b'_');
                let Some(after) = underscores.try_fold(text, |text, _| U::skip_one(text)) else { return Ok(false) };
                let Some((literal, _)) = first_literal(rest)? else { return Ok(true) };
                retry = Some((after, literal, rest));
                None
            }
            [b'_', rest @ ..] => U::skip_one(text).map(|after| (after, rest)),
            _ => first_literal(pattern)?.and_then(|(literal, rest)| (literal == *next).then_some((after, rest))),
        };
        (text, pattern) = match (advanced, &mut retry) {
            (Some(advanced), _) => advanced,
            (None, None) => return Ok(false),
            (None, Some((untried, literal, rest))) => {
                // The first byte of a character occurs inside no other.
                let Some(offset) = untried.iter().position(|byte| byte == literal) else { return Ok(false) };
                let candidate = &untried[offset..];
                *untried = &candidate[1..];
                (candidate, *rest)
            }
        };
    }
    Ok(pattern.iter().all(|byte| *byte == b'%'))
}

/// Splits a pattern that begins with no wildcard into the byte that it asks for, and the rest.
fn first_literal(pattern: &[u8]) -> Result<Option<(u8, &[u8])>> {
    match pattern {
        [] => Ok(None),
        [b'\\'] => Err(invalid_escape("a pattern of LIKE cannot end with its escape character")),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => Ok(Some((*literal, rest))),
    }
}

/// Rewrites a pattern so that its escape character is the backslash.
fn with_backslashes<T>(pattern: impl Iterator<Item = T>, escape: Option<T>) -> impl Iterator<Item = T>
where
    T: Copy + PartialEq + From<u8>,
{
    let (backslash, mut is_escaped) = (T::from(b'\\'), false);
    pattern.flat_map(move |item| {
        let is_escape = !is_escaped && Some(item) == escape;
        let is_doubled = !is_escaped && !is_escape && item == backslash;
        is_escaped = is_escape;
        std::iter::repeat_n(if is_escape { backslash } else { item }, 1 + usize::from(is_doubled))
    })
}

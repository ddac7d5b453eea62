//! The values of the type `jsonb`, as PostgreSQL reads, prints, orders and changes them.
//!
//! A value is stored and passed around as its *normal text*, which is what PostgreSQL prints: uniform spaces and
//! escapes, numbers without exponents, and each key once. Numbers keep their scale, so `1.0` and `1.00` are equal
//! values with different texts. Values are therefore compared by their `sort_key`.
//!
//! Every recursion is bounded by `DEPTH_MAX`.

mod assignment;
mod changes;
mod containment;
mod normal;
mod order;
mod parse;
mod print;
#[cfg(test)]
mod tests;

pub use changes::PathChange;
pub use normal::{concatenate, normalize};
use std::borrow::Cow;
use std::cmp::Ordering;

/// The maximum number of arrays and objects around a value.
pub const DEPTH_MAX: usize = 128;

/// The maximum size of the text of a `json` or `jsonb` value that SQL builds or computes with.
pub const BYTES_MAX: usize = 256 << 20;

/// The maximum number of values in a `jsonb` value, at all levels. Parsed, they fill the default memory of a query.
const PARTS_MAX: usize = 16_000_000;
pub const TOO_MANY_PARTS: Error = Error::Limit("a jsonb value has more than 16000000 elements and members");

/// Errors: `Limit` for a value whose text has this size.
pub fn check_size(bytes: usize) -> Result<()> {
    if bytes <= BYTES_MAX { Ok(()) } else { Err(Error::Limit("a JSON value takes more than 256 MiB")) }
}

/// A value. It borrows its strings and numbers from the parsed text where it can.
#[derive(Clone, Debug)]
pub enum Jsonb<'a> {
    Null,
    Boolean(bool),
    /// Digits with an optional minus and fraction. Zero has no minus.
    Number(Cow<'a, str>),
    /// A string, which never contains a NUL character.
    String(Cow<'a, str>),
    Array(Vec<Jsonb<'a>>),
    /// Each key occurs once, in the order of `compare_keys`.
    Object(Vec<Member<'a>>),
}

pub type Member<'a> = (Cow<'a, str>, Jsonb<'a>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    Syntax,
    /// A string has the escape `\u0000`.
    NulCharacter,
    NumberOutOfRange,
    TooDeep,
    /// The input is past another limit, which the message states.
    Limit(&'static str),
    /// An operation does not apply to this kind of value, as the message says.
    Operand(&'static str),
    /// The step of a path at this position, from 1, is NULL.
    NullStep(usize),
    /// The step of a path at this position, from 1, meets an array and is not an integer.
    NotAnIndex(usize),
}

pub type Result<T> = std::result::Result<T, Error>;

/// Compares two JSON texts by value.
///
/// Errors: those of `Jsonb::parse`.
pub fn compare(a: &str, b: &str) -> Result<Ordering> {
    Ok(Jsonb::parse(a)?.sort_key().cmp(&Jsonb::parse(b)?.sort_key()))
}

impl<'a> Jsonb<'a> {
    /// Builds an object. Of members with the same key, the last one stays.
    fn object(mut members: Vec<Member<'a>>) -> Self {
        if !members.is_sorted_by(|a, b| compare_keys(&a.0, &b.0).is_lt()) {
            members.reverse();
            members.sort_by(|a, b| compare_keys(&a.0, &b.0));
            members.dedup_by(|later, first| later.0 == first.0);
        }
        Self::Object(members)
    }

    fn is_scalar(&self) -> bool {
        !matches!(self, Self::Array(_) | Self::Object(_))
    }

    /// The result of `jsonb_typeof`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }
}

/// The order of an object's keys: by length, and then by bytes.
fn compare_keys(a: &str, b: &str) -> Ordering {
    (a.len(), a).cmp(&(b.len(), b))
}

/// Returns the position of a key, or else the position at which to insert it.
fn find_key(members: &[Member<'_>], key: &str) -> std::result::Result<usize, usize> {
    members.binary_search_by(|(known, _)| compare_keys(known, key))
}

/// Removes the zeros at the end of a number's fraction, so that equal numbers have equal texts.
fn without_trailing_zeros(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

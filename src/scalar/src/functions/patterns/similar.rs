//! Converts a pattern of SIMILAR TO to a regular expression: `a%#"_#"` with the escape `#` becomes
//! `^(?:a.*){1,1}?(.){1,1}(?:)$`. SUBSTRING returns the part between the two separators, which is the only group.

use super::only_escape;
use super::regexp::substring;
use crate::call::body;
use crate::errors::{check_allocation, data_error};
use crate::table::Table;
use model::Result;

const INVALID_USE_OF_ESCAPE_CHARACTER: &str = "2200C";
/// They make the first part match as little as it can, and the second as much.
const SEPARATORS: [&str; 2] = ["){1,1}?(", "){1,1}(?:"];

pub(super) fn register(table: &mut Table) {
    table.function("similar_to_escape(text) -> text", body!(|pattern| to_regex(pattern, None)?));
    table.function("similar_to_escape(text, text) -> text", body!(|pattern, escape| to_regex(pattern, escape)?));
    // Dumps of PostgreSQL 12 and earlier have this name.
    let old = table.function(
        "similar_escape(text, text) -> text",
        body!(|pattern: Option<&str>, escape| pattern.map(|pattern| to_regex(pattern, escape)).transpose()?),
    );
    old.called_on_null();
    table.function(
        "substring(text, text, text) -> text",
        body!(|text, pattern, escape| substring(text, &to_regex(pattern, escape)?)?),
    );
}

/// The bracket expressions around a character, in which wildcards stand for themselves.
#[derive(Default)]
struct Brackets {
    depth: usize,
    /// Where the members of the outermost one begin in the output.
    start: usize,
}

impl Brackets {
    fn push(&mut self, c: char, out: &mut String) {
        match c {
            '[' if self.depth == 0 => *self = Self { depth: 1, start: out.len() + 1 },
            '[' => self.depth += 1,
            // As the first member, it closes nothing.
            ']' if !matches!(&out[self.start..], "" | "^") => self.depth -= 1,
            _ => {}
        }
        out.push(c);
    }
}

fn to_regex(pattern: &str, escape: Option<&str>) -> Result<String> {
    let escape = only_escape(escape.unwrap_or("\\").chars())?;
    check_allocation(3 * pattern.len())?;
    let too_many = || data_error(INVALID_USE_OF_ESCAPE_CHARACTER, "the pattern has more than two separators");
    let (mut out, mut chars) = (String::from("^(?:"), pattern.chars());
    let (mut separators, mut brackets) = (SEPARATORS.into_iter(), Brackets::default());
    while let Some(c) = chars.next() {
        match c {
            _ if Some(c) == escape => match chars.next() {
                Some('"') if brackets.depth == 0 => out.push_str(separators.next().ok_or_else(too_many)?),
                Some(escaped) => out.extend(['\\', escaped]),
                None => {}
            },
            '\\' => out.push_str(r"\\"),
            _ if c == '[' || brackets.depth > 0 => brackets.push(c, &mut out),
            '%' => out.push_str(".*"),
            '_' => out.push('.'),
            '(' => out.push_str("(?:"),
            '.' | '^' | '$' => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Ok(out + ")$")
}

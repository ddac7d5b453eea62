//! LIKE, SIMILAR TO and regular expressions. This file has their operators.

mod like;
mod regexp;
mod search;
mod similar;

use crate::call::{Body, Typed, body};
use crate::errors::data_error;
use crate::order::compare;
use crate::table::{Kind, Table};
use like::{is_like, is_like_ignoring_case};
use model::{Error, Result};
use search::is_match;

const INVALID_ESCAPE_SEQUENCE: &str = "22025";

pub(super) fn register(table: &mut Table) {
    // Nothing implements full-text search. Without this entry, two literals would be taken for JSON and a path.
    table.declare(Kind::Operator, "@@(text, text) -> bool").stable();
    like::register(table);
    regexp::register(table);
    similar::register(table);

    let matches: [(&str, Body); 8] = [
        ("~~", body!(|text, pattern| is_like(text, pattern)?)),
        ("!~~", body!(|text, pattern| !is_like(text, pattern)?)),
        ("~~*", body!(|text, pattern| is_like_ignoring_case(text, pattern)?)),
        ("!~~*", body!(|text, pattern| !is_like_ignoring_case(text, pattern)?)),
        ("~", body!(|text, pattern| is_match(text, pattern, "")?)),
        ("!~", body!(|text, pattern| !is_match(text, pattern, "")?)),
        ("~*", body!(|text, pattern| is_match(text, pattern, "i")?)),
        ("!~*", body!(|text, pattern| !is_match(text, pattern, "i")?)),
    ];
    for (name, body) in matches {
        // The padding of a CHAR(n) takes part in a match.
        for ty in ["text", "bpchar", "name"] {
            table.operator(&format!("{name}({ty}, text) -> bool"), body);
        }
    }

    // The operators of `text_pattern_ops` compare bytes, as all our comparisons of strings do.
    let comparisons: [(&str, Body); 4] = [
        ("~<~", body!(|left: Typed, right| compare(left.value, right, left.ty)?.is_lt())),
        ("~<=~", body!(|left: Typed, right| compare(left.value, right, left.ty)?.is_le())),
        ("~>~", body!(|left: Typed, right| compare(left.value, right, left.ty)?.is_gt())),
        ("~>=~", body!(|left: Typed, right| compare(left.value, right, left.ty)?.is_ge())),
    ];
    for (name, body) in comparisons {
        for ty in ["text", "bpchar"] {
            table.operator(&format!("{name}({ty}, {ty}) -> bool"), body);
        }
    }
}

/// Returns the character or the byte of an ESCAPE clause. An empty string turns escapes off.
fn only_escape<T>(mut escape: impl Iterator<Item = T>) -> Result<Option<T>> {
    match (escape.next(), escape.next()) {
        (only, None) => Ok(only),
        _ => Err(invalid_escape("the escape of a pattern must be empty or one character")),
    }
}

fn invalid_escape(message: &str) -> Error {
    data_error(INVALID_ESCAPE_SEQUENCE, message)
}

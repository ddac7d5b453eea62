//! Reads the text of a document that is known to be valid.

use crate::errors::{check_allocation, invalid_parameter};
use model::jsonb::Jsonb;
use model::{Error, Result, Value, json};

/// The result of `json_typeof`.
pub fn type_name(document: &str) -> &'static str {
    match document.trim_ascii_start().as_bytes().first() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    }
}

#[cold]
pub fn wrong_kind(wanted: &str, document: &str) -> Error {
    invalid_parameter(format!("expected a JSON {wanted}, but got a JSON {}", type_name(document)))
}

/// Errors: `ValueOutOfRange` unless the document is an array; those of `check_allocation`.
pub fn elements(document: &str) -> Result<Vec<&str>> {
    let mut all = Vec::new();
    json::items(document, &mut |item| all.push(item)).ok_or_else(|| wrong_kind("array", document))?;
    // Each becomes a value, which can be much larger than its text.
    check_allocation(all.len() * size_of::<Value>()).map(|()| all)
}

/// Errors: `ValueOutOfRange` unless the document is an object; those of `check_allocation`.
pub fn members(document: &str) -> Result<Vec<(String, &str)>> {
    let mut all = Vec::new();
    json::members(document, &mut |key, value| all.push((key, value))).ok_or_else(|| wrong_kind("object", document))?;
    check_allocation(all.len() * size_of::<[Value; 2]>()).map(|()| all)
}

/// A `json` value may have escapes that no text can hold: `\u0000`, and half of a surrogate pair. As in PostgreSQL,
/// a function that decodes strings refuses such a document, whichever part it wants.
pub fn decodable(document: &str) -> Result<&str> {
    if document.contains("\\u") {
        for string in tokens(document).filter(|token| token.contains("\\u")) {
            Jsonb::parse(string)?;
        }
    }
    Ok(document.trim_ascii())
}

/// The scalars and the signs of a document.
fn tokens(document: &str) -> impl Iterator<Item = &str> + Clone {
    let ends_word = |byte: &u8| b"{}[],:".contains(byte) || byte.is_ascii_whitespace();
    let mut rest = document;
    std::iter::from_fn(move || {
        let text = rest.trim_ascii_start();
        let length = if text.starts_with('"') {
            string_length(text.as_bytes())?
        } else {
            text.bytes().take_while(|byte| !ends_word(byte)).count().max(1)
        };
        let (token, after) = text.split_at_checked(length)?;
        rest = after;
        Some(token)
    })
}

/// The length of the string with which a text begins, including its quotes.
fn string_length(text: &[u8]) -> Option<usize> {
    let mut position = 1;
    loop {
        match text.get(position)? {
            b'"' => return Some(position + 1),
            b'\\' => position += 2,
            _ => position += 1,
        }
    }
}

/// Implements `json_strip_nulls`, which also removes spaces and needless escapes.
pub fn strip_nulls(document: &str) -> Result<String> {
    let (mut tokens, mut out) = (tokens(document), String::with_capacity(document.len()));
    while let Some(token) = tokens.next() {
        match token {
            // These commas belong to members that were removed.
            "," if out.ends_with(['{', ',']) => {}
            "}" if out.ends_with(',') => out.replace_range(out.len() - 1.., "}"),
            string if string.starts_with('"') => {
                let string = Jsonb::parse(string)?;
                if tokens.clone().take(2).eq([":", "null"]) {
                    tokens.nth(1);
                } else {
                    out.push_str(&string.to_text()?);
                }
            }
            other => out.push_str(other),
        }
    }
    Ok(out)
}

//! PostgreSQL's keywords, and names and strings in SQL text.

use crate::relations::split_sections;
use model::{Code, Error, Result};
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(crate) struct Keyword {
    /// `U` for unreserved, `R` for reserved, `C` and `T` for words that only some kinds of names may be.
    pub category: char,
    /// Whether it can be a column's alias without AS.
    pub is_bare_label: bool,
}

pub(crate) static KEYWORDS: LazyLock<BTreeMap<&'static str, Keyword>> = LazyLock::new(|| {
    let mut keywords = BTreeMap::new();
    for (head, words) in split_sections(include_str!("keywords.txt")) {
        let (category, is_bare_label) = (head.chars().next().unwrap_or('U'), head.ends_with("bare"));
        keywords.extend(words.map(|word| (word, Keyword { category, is_bare_label })));
    }
    keywords
});

/// Whether a name needs double quotes in SQL text.
pub fn needs_quotes(name: &str) -> bool {
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    !is_plain || KEYWORDS.get(name).is_some_and(|keyword| keyword.category != 'U')
}

/// Returns a name as SQL text, in double quotes where it needs them.
pub fn identifier(name: &str) -> String {
    if needs_quotes(name) { format!("\"{}\"", name.replace('"', "\"\"")) } else { name.to_owned() }
}

/// Returns a string as SQL text.
pub fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Splits a name such as `public."Orders"` into its parts, and folds those without quotes to lower case.
///
/// Errors: `InvalidStatement`.
pub fn parse_qualified(text: &str) -> Result<Vec<String>> {
    let invalid = || Error::precise(Code::InvalidStatement, "42602", "invalid name syntax");
    let (mut parts, mut rest) = (Vec::new(), text.trim_start());
    loop {
        let mut part = String::new();
        if rest.starts_with('"') {
            while let Some(quoted) = rest.strip_prefix('"') {
                let (inner, after) = quoted.split_once('"').ok_or_else(invalid)?;
                part.push_str(inner);
                part.extend(after.starts_with('"').then_some('"'));
                rest = after;
            }
        } else {
            let (word, after) = rest.split_at(rest.find(|c: char| c == '.' || c.is_whitespace()).unwrap_or(rest.len()));
            (part, rest) = (word.to_lowercase(), after);
        }
        // A name has at most three parts: a database, a schema and an object.
        if part.is_empty() || parts.len() == 3 {
            return Err(invalid());
        }
        parts.push(part);
        match rest.trim_start() {
            "" => return Ok(parts),
            more => rest = more.strip_prefix('.').ok_or_else(invalid)?.trim_start(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_name_parses_back() {
        for name in ["orders", "Orders", "order", "a.b", "a\"b", "\"", "имя", "1st"] {
            assert_eq!(parse_qualified(&format!(" PUBLIC . {} ", identifier(name))).unwrap(), ["public", name]);
        }
        assert_eq!(identifier("name"), "name");
    }

    #[test]
    fn malformed_names_are_refused() {
        for text in ["", ".", "a.", "a b", "\"a", "\"\"", "\"a\"b", "a.b.c.d"] {
            assert!(parse_qualified(text).is_err(), "{text}");
        }
    }
}

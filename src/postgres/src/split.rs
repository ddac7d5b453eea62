//! Splits the text of a simple query into its statements, without parsing them.
//!
//! A semicolon ends a statement unless it is quoted, in a comment, in parentheses, or in the `BEGIN ATOMIC ... END` of a
//! routine. A quote or comment without an end extends to the end of the text, where the parser reports it.

use crate::words::{Words, comment_len, is_word_byte, skip_space};

/// The statements of a text, each with its offset in bytes. They have no semicolon at the end, and none is empty.
#[derive(Clone)]
pub struct Statements<'t> {
    text: &'t str,
    /// The offset of the next statement's first token, or the length of the text.
    at: usize,
}

impl<'t> Statements<'t> {
    pub fn new(text: &'t str) -> Self {
        let mut statements = Self { text, at: 0 };
        statements.skip_to_statement(0);
        statements
    }

    pub fn is_empty(&self) -> bool {
        self.at == self.text.len()
    }

    fn skip_to_statement(&mut self, from: usize) {
        let mut rest = skip_space(&self.text[from..]);
        while let Some(after) = rest.strip_prefix(';') {
            rest = skip_space(after);
        }
        self.at = self.text.len() - rest.len();
    }
}

impl<'t> Iterator for Statements<'t> {
    type Item = (usize, &'t str);

    fn next(&mut self) -> Option<Self::Item> {
        let (start, rest) = (self.at, &self.text[self.at..]);
        if rest.is_empty() {
            return None;
        }
        let length = if rest.contains(';') { statement_len(rest) } else { rest.len() };
        self.skip_to_statement(start + length);
        Some((start, &rest[..length]))
    }
}

fn statement_len(text: &str) -> usize {
    let is_routine = creates_routine(text);
    let (mut at, mut parentheses, mut blocks) = (0, 0_usize, 0_usize);
    while at < text.len() {
        let (token, rest) = text[at..].split_at(token_len(&text[at..]));
        let is = |keyword: &str| is_routine && token.eq_ignore_ascii_case(keyword);
        match token {
            ";" if parentheses == 0 && blocks == 0 => return at,
            "(" => parentheses += 1,
            ")" => parentheses = parentheses.saturating_sub(1),
            _ if is("begin") && Words::new(rest).take("atomic") || is("case") && blocks > 0 => blocks += 1,
            _ if is("end") => blocks = blocks.saturating_sub(1),
            _ => {}
        }
        at += token.len();
    }
    text.len()
}

/// The length of the word, quoted token, comment or other character that `text` begins with.
pub(crate) fn token_len(text: &str) -> usize {
    let bytes = text.as_bytes();
    let length = match bytes {
        [] => None,
        [b'-', b'-', ..] => text.find(['\n', '\r']),
        [b'/', b'*', ..] => comment_len(bytes),
        [b'e' | b'E', b'\'', ..] => quoted_len(&bytes[1..], true).map(|length| length + 1),
        [b'\'' | b'"', ..] => quoted_len(bytes, false),
        [b'$', ..] => dollar_quoted_len(text),
        _ => Some(bytes.iter().take_while(|byte| is_word_byte(**byte)).count().max(1)),
    };
    length.unwrap_or(text.len())
}

fn creates_routine(text: &str) -> bool {
    let mut words = Words::new(text);
    if !words.take("create") {
        return false;
    }
    words.take_all(&["or", "replace"]);
    words.take_any(&["function", "procedure"])
}

/// The length of the quoted token that `bytes` begin with; None if it has no end.
fn quoted_len(bytes: &[u8], has_escapes: bool) -> Option<usize> {
    let (quote, mut at) = (bytes[0], 1);
    loop {
        at += match *bytes.get(at)? {
            b'\\' if has_escapes => 2,
            byte if byte != quote => 1,
            _ if bytes.get(at + 1) == Some(&quote) => 2,
            _ => return Some(at + 1),
        };
    }
}

/// The length of the dollar-quoted string that `text` begins with, or 1 if its `$` opens none; None if it has no end.
fn dollar_quoted_len(text: &str) -> Option<usize> {
    let name_len = text.bytes().skip(1).take_while(|byte| *byte != b'$' && is_word_byte(*byte)).count();
    if text[1..].starts_with(|first: char| first.is_ascii_digit()) || !text[1 + name_len..].starts_with('$') {
        return Some(1);
    }
    let (tag, body) = text.split_at(name_len + 2);
    body.find(tag).map(|length| length + 2 * tag.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn split(text: &str) -> Vec<&str> {
        Statements::new(text).map(|(_, statement)| statement).collect()
    }

    #[test]
    fn empty_statements_and_comments_between_them_are_dropped() {
        assert_eq!(split(" ; /* a; */ SELECT 1;; -- b;\n SELECT 2 ;"), ["SELECT 1", "SELECT 2 "]);
        assert!(Statements::new(" ;; -- a").is_empty());
        assert_eq!(Statements::new("é; b").nth(1), Some((4, "b")));
    }

    #[test]
    fn a_semicolon_within_a_token_or_a_body_ends_nothing() {
        for first in [
            "SELECT ';''', \"a;\"\"\"",
            r"SELECT E'\';', e'''\';', '\', date'\'",
            "SELECT $$;$$, $a$ $$; $b$ $a$, a$b$, $1",
            "SELECT /* /* ; */ ; */ 1 -- ;\n",
            "SELECT (1; 2)",
            "CREATE OR REPLACE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN a THEN 1 END; SELECT 2; END",
            "BEGIN",
        ] {
            assert_eq!(split(&format!("{first}; END")), [first, "END"]);
        }
    }

    #[test]
    fn an_unterminated_token_takes_the_rest() {
        for text in ["SELECT '; a", "SELECT $x$; a", "SELECT /*; a", "SELECT E'\\"] {
            assert_eq!(split(text), [text]);
        }
    }

    proptest! {
        #[test]
        fn statements_are_where_their_offsets_say(text in "[ae1'\"$\\\\*/;()\\-é \n]{0,24}") {
            for (at, statement) in Statements::new(&text) {
                prop_assert!(!statement.is_empty() && text[at..].starts_with(statement));
            }
        }
    }
}

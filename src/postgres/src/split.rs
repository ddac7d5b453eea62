//! Splits SQL text into statements, without parsing them: a simple query, a script, a migration or a prompt's input.
//!
//! A semicolon ends a statement unless it is quoted, in a comment, in parentheses, or in the `BEGIN ATOMIC ... END` of a
//! routine. A quote or comment without an end extends to the end of the text, where the parser reports it.
//!
//! The functions take bytes, so that Lua can call them in the middle of a long text without validating all of it. The
//! browser has these rules in `lexer.js`, and `test/sql/splitting.json` has the cases on which both must agree.

use crate::words::{comment_len, is_word_byte, skip_space};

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
        let length = if rest.contains(';') { statement_len(rest.as_bytes()) } else { None }.unwrap_or(rest.len());
        self.skip_to_statement(start + length);
        Some((start, &rest[..length]))
    }
}

/// The length of the statement that `text` begins with, without its semicolon; None if no semicolon ends it.
pub fn statement_len(text: &[u8]) -> Option<usize> {
    let is_routine = creates_routine(text);
    let (mut at, mut parentheses, mut blocks) = (0, 0_usize, 0_usize);
    for token in tokens(text) {
        let rest = &text[at + token.len()..];
        let is = |keyword: &str| is_routine && token.eq_ignore_ascii_case(keyword.as_bytes());
        match token {
            b";" if parentheses == 0 && blocks == 0 => return Some(at),
            b"(" => parentheses += 1,
            b")" => parentheses = parentheses.saturating_sub(1),
            _ if is("begin") && after_keyword(rest, "atomic").is_some() || is("case") && blocks > 0 => blocks += 1,
            _ if is("end") => blocks = blocks.saturating_sub(1),
            _ => {}
        }
        at += token.len();
    }
    None
}

/// The length of the white space and the comments that `text` begins with.
pub fn blank_len(text: &[u8]) -> usize {
    tokens(text).take_while(|token| is_blank(token)).map(<[u8]>::len).sum()
}

/// Whether a text has more than `count` tokens, without white space and comments.
pub(crate) fn has_more_tokens_than(text: &[u8], count: usize) -> bool {
    text.len() > count && tokens(text).filter(|token| !is_blank(token)).nth(count).is_some()
}

fn is_blank(token: &[u8]) -> bool {
    matches!(token, [b' ' | b'\t'..=b'\r']) || PieceKind::of(token) == PieceKind::Comment
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceKind {
    Comment,
    /// A string or a quoted name.
    Quoted,
    /// A semicolon, or all that is between semicolons, comments and quoted tokens.
    Code,
}

impl PieceKind {
    fn of(token: &[u8]) -> Self {
        match token {
            [b'-', b'-', ..] | [b'/', b'*', ..] => Self::Comment,
            [b'\'' | b'"', ..] | [b'e' | b'E', b'\'', ..] | [b'$', _, ..] => Self::Quoted,
            _ => Self::Code,
        }
    }
}

/// The kind and the length of the piece that `text` begins with.
pub fn first_piece(text: &[u8]) -> (PieceKind, usize) {
    let is_plain = |token: &&[u8]| PieceKind::of(token) == PieceKind::Code && *token != b";";
    let first = &text[..token_len(text)];
    let length = if is_plain(&first) { tokens(text).take_while(is_plain).map(<[u8]>::len).sum() } else { first.len() };
    (PieceKind::of(first), length)
}

fn tokens(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || text.split_off(..token_len(text)).filter(|token| !token.is_empty()))
}

/// The length of the word, quoted token, comment or other character that `text` begins with.
pub(crate) fn token_len(text: &[u8]) -> usize {
    let length = match text {
        [] => None,
        [b'-', b'-', ..] => text.iter().position(|byte| matches!(byte, b'\n' | b'\r')),
        [b'/', b'*', ..] => comment_len(text),
        [b'e' | b'E', b'\'', ..] => quoted_len(&text[1..], true).map(|length| length + 1),
        [b'\'' | b'"', ..] => quoted_len(text, false),
        [b'$', ..] => dollar_quoted_len(text),
        _ => Some(text.iter().take_while(|byte| is_word_byte(**byte)).count().max(1)),
    };
    length.unwrap_or(text.len())
}

/// Returns the text after a keyword, if that is its first token.
fn after_keyword<'t>(text: &'t [u8], keyword: &str) -> Option<&'t [u8]> {
    let text = &text[blank_len(text)..];
    let (token, rest) = text.split_at(token_len(text));
    token.eq_ignore_ascii_case(keyword.as_bytes()).then_some(rest)
}

fn creates_routine(text: &[u8]) -> bool {
    let Some(rest) = after_keyword(text, "create") else { return false };
    let rest = ["or", "replace"].into_iter().try_fold(rest, after_keyword).unwrap_or(rest);
    ["function", "procedure"].iter().any(|kind| after_keyword(rest, kind).is_some())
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
fn dollar_quoted_len(text: &[u8]) -> Option<usize> {
    let name_len = text.iter().skip(1).take_while(|byte| **byte != b'$' && is_word_byte(**byte)).count();
    if text.get(1).is_some_and(u8::is_ascii_digit) || text.get(1 + name_len) != Some(&b'$') {
        return Some(1);
    }
    let (tag, body) = text.split_at(name_len + 2);
    // A name has no `$`, so a comparison ends at the next one, and the search is linear.
    body.windows(tag.len()).position(|window| window.iter().eq(tag)).map(|length| length + 2 * tag.len())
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

//! Replaces single tokens in the text of a body. All else stays as its author wrote it, comments included.

use super::reader::name_of;
use crate::parse::secrets::LexedSql;
use sql_syntax::position::Position;
use sqlparser::tokenizer::{Location, Token};
use std::collections::BTreeMap;

/// The new texts of some tokens, by their indexes.
pub(crate) type Edits = BTreeMap<usize, String>;

/// The tokens of a body, without white space and comments.
pub(crate) struct BodyText<'a> {
    text: &'a str,
    lexed: LexedSql<'a>,
}

impl<'a> BodyText<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { text, lexed: LexedSql::new(text) }
    }

    pub fn indexes(&self) -> std::ops::Range<usize> {
        0..self.lexed.tokens.len()
    }

    /// The index of the token that begins at a position.
    pub fn index_of(&self, at: Position) -> Option<usize> {
        self.lexed.tokens.binary_search_by_key(&Location::new(at.line, at.column), |token| token.span.start).ok()
    }

    /// The folded name of a word, or a placeholder.
    pub fn name(&self, at: usize) -> Option<String> {
        name_of(self.lexed.tokens.get(at))
    }

    pub fn is_name(&self, at: usize, name: &str) -> bool {
        self.name(at).is_some_and(|own| own == name)
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.indexes().any(|at| self.is_name(at, name))
    }

    pub fn is(&self, at: usize, expected: &Token) -> bool {
        self.lexed.tokens.get(at).is_some_and(|token| token.token == *expected)
    }

    /// Whether the token `distance` places before `at` is this one.
    pub fn follows(&self, at: usize, distance: usize, expected: &Token) -> bool {
        at.checked_sub(distance).is_some_and(|before| self.is(before, expected))
    }

    /// The value of a string literal.
    pub fn literal(&self, at: usize) -> Option<&str> {
        self.lexed.literal(at)
    }

    pub fn edited(&self, edits: &Edits) -> String {
        let (mut edited, mut copied) = (String::with_capacity(self.text.len()), 0);
        for (at, new) in edits {
            let range = &self.lexed.ranges[*at];
            append(&mut edited, &self.text[copied..range.start]);
            append(&mut edited, new);
            copied = range.end;
        }
        append(&mut edited, &self.text[copied..]);
        edited
    }
}

/// Keeps two tokens apart that only the quotes of a replaced one have separated.
fn append(text: &mut String, piece: &str) {
    let may_join = |it: char| it.is_alphanumeric() || matches!(it, '_' | '$' | '"' | '\'');
    if text.ends_with(may_join) && piece.starts_with(may_join) {
        text.push(' ');
    }
    text.push_str(piece);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_loses_its_quotes_stays_a_token() {
        let text = BodyText::new("SELECT\"a\"FROM /* a */ t");
        assert_eq!(text.edited(&Edits::from([(1, "b".to_owned())])), "SELECT b FROM /* a */ t");
    }
}

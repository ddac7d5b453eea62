//! A tokenizer for transaction control statements. It does not recurse or allocate, and reads only as far as it is
//! asked to.

use crate::syntax::position::{Position, syntax_error};
use model::Result;

/// The unread rest of an SQL text.
#[derive(Clone, Copy)]
pub(super) struct Words<'t> {
    text: &'t str,
    /// Never begins with white space or a complete comment.
    rest: &'t str,
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

/// The length of the block comment that `bytes` begin with; None if it has no end. Block comments nest.
fn comment_len(bytes: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        match bytes.get(at..at + 2)? {
            b"/*" => (at, depth) = (at + 2, depth + 1),
            b"*/" => (at, depth) = (at + 2, depth - 1),
            _ => at += 1,
        }
    }
    Some(at)
}

#[inline]
fn skip_space(mut rest: &str) -> &str {
    loop {
        rest = rest.trim_ascii_start();
        let length = match rest.as_bytes() {
            [b'-', b'-', ..] => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
            bytes @ [b'/', b'*', ..] => comment_len(bytes),
            _ => None,
        };
        let Some(length) = length else { return rest };
        rest = &rest[length..];
    }
}

impl<'t> Words<'t> {
    #[inline]
    pub fn new(text: &'t str) -> Self {
        Self { text, rest: skip_space(text) }
    }

    pub fn rest(&self) -> &'t str {
        self.rest
    }

    fn advance(&mut self, length: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = skip_space(rest);
        taken
    }

    /// The next unquoted word or number; empty if something else comes next.
    pub fn peek(&self) -> &'t str {
        &self.rest[..self.rest.bytes().take_while(|byte| is_word_byte(*byte)).count()]
    }

    /// Consumes a keyword if it comes next.
    #[inline]
    pub fn take(&mut self, keyword: &str) -> bool {
        let bytes = self.rest.as_bytes();
        let is_next = bytes.get(..keyword.len()).is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
            && !bytes.get(keyword.len()).copied().is_some_and(is_word_byte);
        if is_next {
            self.advance(keyword.len());
        }
        is_next
    }

    /// Consumes all these keywords, or none.
    pub fn take_all(&mut self, keywords: &[&str]) -> bool {
        let mut ahead = *self;
        let are_next = keywords.iter().all(|keyword| ahead.take(keyword));
        if are_next {
            *self = ahead;
        }
        are_next
    }

    /// Consumes one of these keywords.
    pub fn take_any(&mut self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.take(keyword))
    }

    pub fn take_symbol(&mut self, symbol: char) -> bool {
        let is_next = self.rest.starts_with(symbol);
        if is_next {
            self.advance(symbol.len_utf8());
        }
        is_next
    }

    /// Consumes the opening of a dollar-quoted string, so that its content is read as SQL.
    pub fn enter_dollar_quotes(&mut self) -> bool {
        let length = self.rest.strip_prefix('$').and_then(|tag| tag.find('$'));
        length.map(|length| self.advance(length + 2)).is_some()
    }

    /// Consumes a token in these quotes, and returns its content.
    pub fn quoted(&mut self, quote: &str) -> Option<String> {
        let mut end = 0;
        while self.rest[end..].starts_with(quote) {
            end += self.rest[end + 1..].find(quote)? + 2;
        }
        (end > 0).then(|| self.advance(end)[1..end - 1].replace(&quote.repeat(2), quote))
    }

    /// Consumes an unsigned number.
    pub fn number(&mut self) -> Option<&'t str> {
        let length = self.rest.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
        (length > 0).then(|| self.advance(length))
    }

    /// Consumes an identifier, which is folded to lower case unless it is quoted.
    pub fn name(&mut self) -> Result<String> {
        match self.peek() {
            word if word.starts_with(|first: char| !first.is_ascii_digit() && first != '$') => {
                Ok(self.advance(word.len()).to_lowercase())
            }
            _ => self.quoted("\"").filter(|name| !name.is_empty()).map_or_else(|| self.expected("a name"), Ok),
        }
    }

    /// Whether the statement has no more tokens.
    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty() || self.rest.starts_with(';')
    }

    /// Consumes semicolons, and returns whether another statement follows them.
    pub fn has_next_statement(&mut self) -> bool {
        let has_ended = self.take_symbol(';');
        while self.take_symbol(';') {}
        has_ended && !self.rest.is_empty()
    }

    pub fn position(&self) -> Position {
        Position::end(&self.text[..self.text.len() - self.rest.len()])
    }

    pub fn fail<T>(&self, what: impl Into<String>) -> Result<T> {
        Err(syntax_error(what.into(), self.text, Some(self.position())))
    }

    pub fn expected<T>(&self, what: &str) -> Result<T> {
        match (self.peek(), self.rest.chars().next()) {
            (_, None) => self.fail(format!("expected {what}, found the end of the text")),
            ("", Some(symbol)) => self.fail(format!("expected {what}, found \"{symbol}\"")),
            (word, _) => self.fail(format!("expected {what}, found \"{word:.64}\"")),
        }
    }
}

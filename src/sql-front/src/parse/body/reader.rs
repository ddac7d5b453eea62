//! Moves through the tokens of a body, and builds errors that point at them.

use super::BodyParser;
use crate::parse::word_is;
use model::{Code, Error, Result};
use sql_syntax::position::{Position, error_at, syntax_error};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

/// The operator between the bounds of a FOR loop.
const RANGE: &str = "..";

pub(super) fn is_range_operator(token: &TokenWithSpan) -> bool {
    matches!(&token.token, Token::CustomBinaryOperator(sign) if sign == RANGE)
}

/// Makes `..` one token. The tokenizer reads `1..2` as the numbers `1.` and `.2`.
pub(super) fn with_range_operators(scanned: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    fn digits(token: &Token) -> &str {
        match token {
            Token::Period => ".",
            Token::Number(digits, _) => digits,
            _ => "",
        }
    }
    let mut tokens: Vec<TokenWithSpan> = Vec::with_capacity(scanned.len());
    for token in scanned {
        let previous = tokens.last().filter(|previous| previous.span.end == token.span.start);
        let before = previous.and_then(|previous| digits(&previous.token).strip_suffix('.'));
        let (Some(before), Some(after)) = (before, digits(&token.token).strip_prefix('.')) else {
            tokens.push(token);
            continue;
        };
        let number = |digits: &str| (!digits.is_empty()).then(|| Token::Number(digits.to_owned(), false));
        let split = [number(before), Some(Token::CustomBinaryOperator(RANGE.to_owned())), number(after)];
        tokens.pop();
        tokens.extend(split.into_iter().flatten().map(|part| TokenWithSpan::new(part, token.span)));
    }
    tokens
}

/// The case-folded name that a token spells. `$1` is a name too.
pub(super) fn name_of(token: Option<&TokenWithSpan>) -> Option<String> {
    match &token?.token {
        Token::Word(word) if word.quote_style.is_some() => Some(word.value.clone()),
        Token::Word(word) => Some(word.value.to_lowercase()),
        Token::Placeholder(name) => Some(name.clone()),
        _ => None,
    }
}

pub(super) fn is_any_word(token: &TokenWithSpan, words: &[&str]) -> bool {
    words.iter().any(|word| word_is(Some(token), word))
}

impl BodyParser<'_> {
    pub(super) fn token(&self) -> &Token {
        self.token_at(0)
    }

    /// The token `ahead` positions after the next one.
    pub(super) fn token_at(&self, ahead: usize) -> &Token {
        self.tokens.get(self.at + ahead).map_or(&Token::EOF, |token| &token.token)
    }

    pub(super) fn is(&self, word: &str) -> bool {
        word_is(self.tokens.get(self.at), word)
    }

    pub(super) fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    pub(super) fn is_at_semicolon(&self) -> bool {
        matches!(self.token(), Token::SemiColon | Token::EOF)
    }

    pub(super) fn take(&mut self, word: &str) -> bool {
        let is_next = self.is(word);
        self.at += usize::from(is_next);
        is_next
    }

    pub(super) fn take_token(&mut self, token: &Token) -> bool {
        let is_next = self.token() == token;
        self.at += usize::from(is_next);
        is_next
    }

    /// Consumes `:=` or `=`.
    pub(super) fn take_assignment(&mut self) -> bool {
        self.take_token(&Token::Assignment) || self.take_token(&Token::Eq)
    }

    /// Consumes one of these words, and returns its meaning.
    pub(super) fn take_one_of<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        let (_, meaning) = choices.iter().find(|(word, _)| self.is(word))?;
        self.at += 1;
        Some(*meaning)
    }

    pub(super) fn require(&mut self, word: &str) -> Result<()> {
        if self.take(word) { Ok(()) } else { Err(self.expected(word)) }
    }

    pub(super) fn require_token(&mut self, token: &Token) -> Result<()> {
        if self.take_token(token) { Ok(()) } else { Err(self.expected(&token.to_string())) }
    }

    pub(super) fn end_statement(&mut self) -> Result<()> {
        if *self.token() == Token::EOF { Ok(()) } else { self.require_token(&Token::SemiColon) }
    }

    pub(super) fn require_end(&mut self) -> Result<()> {
        self.end_statement()?;
        if *self.token() == Token::EOF { Ok(()) } else { Err(self.expected("the end of the body")) }
    }

    pub(super) fn name(&mut self) -> Result<String> {
        let name = name_of(self.tokens.get(self.at)).ok_or_else(|| self.expected("a name"))?;
        self.at += 1;
        Ok(name)
    }

    /// The parts of the name with dots that comes next, without consuming it. It has `2 * parts - 1` tokens.
    pub(super) fn peek_qualified_name(&self) -> Vec<String> {
        let mut parts = Vec::new();
        while let Some(part) = name_of(self.tokens.get(self.at + 2 * parts.len())) {
            parts.push(part);
            if *self.token_at(2 * parts.len() - 1) != Token::Period {
                break;
            }
        }
        parts
    }

    /// Consumes the tokens up to one of these words: see `until_token`.
    pub(super) fn until(&mut self, words: &[&str]) -> Vec<TokenWithSpan> {
        self.until_token(&|token| is_any_word(token, words))
    }

    /// Consumes the tokens up to one that `ends` them outside parentheses and CASE, or up to the end of the statement.
    pub(super) fn until_token(&mut self, ends: &dyn Fn(&TokenWithSpan) -> bool) -> Vec<TokenWithSpan> {
        let (start, mut depth, mut cases) = (self.at, 0usize, 0usize);
        while let Some(token) = self.tokens.get(self.at) {
            match &token.token {
                Token::EOF | Token::SemiColon => break,
                // After a dot, a keyword is the name of a field.
                Token::Word(_) if self.at > start && self.tokens[self.at - 1].token == Token::Period => {}
                _ if depth == 0 && cases == 0 && ends(token) => break,
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ if word_is(Some(token), "case") => cases += 1,
                _ if word_is(Some(token), "end") => cases = cases.saturating_sub(1),
                _ => {}
            }
            self.at += 1;
        }
        self.tokens.get(start..self.at).unwrap_or_default().to_vec()
    }

    /// The text from the token `start` up to the next one.
    pub(super) fn text_since(&self, start: usize) -> &str {
        let offset = |at: usize| self.tokens.get(at).map_or(self.text.len(), |it| self.offset_of(it.span.start));
        self.text.get(offset(start)..offset(self.at)).unwrap_or_default()
    }

    fn offset_of(&self, at: Location) -> usize {
        let [lines, columns] = [at.line, at.column].map(|number| number.saturating_sub(1) as usize);
        let line_start: usize = self.text.split_inclusive('\n').take(lines).map(str::len).sum();
        line_start + self.text[line_start..].chars().take(columns).map(char::len_utf8).sum::<usize>()
    }

    /// A token that is not in the text, at the position of the next one.
    pub(super) fn generated(&self, token: Token) -> TokenWithSpan {
        let near = self.tokens.get(self.at).or(self.tokens.last());
        TokenWithSpan::new(token, near.map_or(Span::empty(), |near| near.span))
    }

    pub(super) fn position(&self) -> Option<Position> {
        let token = self.tokens.get(self.at).filter(|token| token.token != Token::EOF);
        token.and_then(|token| Position::of(token.span.start)).or_else(|| Some(Position::end(self.text)))
    }

    pub(super) fn expected(&self, what: &str) -> Error {
        let found = match self.token() {
            Token::EOF => "the end of the body".to_owned(),
            token => format!("\"{token}\""),
        };
        self.syntax_error(&format!("expected {what}, found {found}"))
    }

    pub(super) fn syntax_error(&self, message: &str) -> Error {
        syntax_error(message, self.text, self.position())
    }

    pub(super) fn invalid(&self, sqlstate: &str, message: &str) -> Error {
        error_at(Code::InvalidStatement, message, self.text, self.position()).with_sqlstate(sqlstate)
    }

    pub(super) fn unsupported(&self, what: &str, hint: &str) -> Error {
        error_at(Code::Unsupported, format!("{what} is not supported"), self.text, self.position()).with_hint(hint)
    }
}

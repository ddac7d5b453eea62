//! The positions of the parser's tokens, and errors that point at them. `postgres::excerpt` formats the messages.

use model::{Code, Error};
use postgres::excerpt;
use sqlparser::ast::Ident;
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::Location;

/// A position in SQL text. Lines and columns start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

impl Position {
    /// The position of a token; None for generated tokens.
    pub fn of(location: Location) -> Option<Position> {
        (location.line > 0).then_some(Position { line: location.line, column: location.column })
    }

    /// Just past the last character.
    pub fn end(text: &str) -> Position {
        let (line, column) = excerpt::end_position(text.trim_end());
        Position { line, column }
    }
}

/// Builds an error that points at a position in the SQL text.
pub fn error_at(code: Code, message: impl AsRef<str>, text: &str, at: Option<Position>) -> Error {
    model::budget::checkpoint();
    let message = message.as_ref();
    at.map_or_else(|| Error::new(code, message), |at| excerpt::error_at(code, message, text, (at.line, at.column)))
}

/// Returns a function that notes in an error where a name was written, for `excerpt::with_position_of_name`.
pub fn locate_at_name(name: Option<&Ident>) -> impl FnOnce(Error) -> Error + use<> {
    let at = name.and_then(|name| Position::of(name.span.start));
    move |error| match at {
        Some(at) => error.with_location((at.line, at.column)),
        None => error,
    }
}

/// Builds a syntax error that points at a position in the SQL text.
pub fn syntax_error(message: impl AsRef<str>, text: &str, at: Option<Position>) -> Error {
    let message = message.as_ref();
    at.map_or_else(
        || Error::new(Code::Syntax, message),
        |at| excerpt::syntax_error(message, text, (at.line, at.column)),
    )
}

/// Converts a parser or tokenizer error. `near` is used when its message has no position.
pub fn from_parser_error(error: ParserError, text: &str, near: Option<Position>) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => {
            error_at(Code::LimitExceeded, "the statement nests too deeply", text, near)
                .with_hint("move parts of it into common table expressions (WITH)")
        }
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
            let (what, at) = split_position(&message);
            syntax_error(reformat_message(what), text, at.or(near))
        }
    }
}

/// Splits the position off `... at Line: 1, Column: 8`.
fn split_position(message: &str) -> (&str, Option<Position>) {
    let place = || {
        let (what, place) = message.rsplit_once(" at Line: ")?;
        let (line, column) = place.split_once(", Column: ")?;
        let at = Position { line: line.parse().ok()?, column: column.trim().parse().ok()? };
        Some((what, (at.line > 0).then_some(at)))
    };
    place().unwrap_or((message, None))
}

/// Rewrites a parser message in our style: it begins in lower case, and EOF is spelled out.
fn reformat_message(sentence: &str) -> String {
    let sentence = sentence.replace(", found: EOF", ", found: the end of the text");
    if let Some(rest) = sentence.strip_prefix("Expected: ") {
        return format!("expected {}", rest.replacen(", found: ", ", found ", 1));
    }
    let mut chars = sentence.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parser_messages_are_reformatted() {
        let error = |m: &str| from_parser_error(ParserError::ParserError(m.into()), "SELECT 1", None);
        let message = error("Expected: end of statement, found: x at Line: 1, Column: 8").message;
        assert!(message.starts_with("expected end of statement, found x at line 1, column 8\n"), "{message}");
        assert_eq!(error("Odd thing").message, "odd thing");
        assert_eq!(from_parser_error(ParserError::RecursionLimitExceeded, "", None).code, Code::LimitExceeded);
    }
}

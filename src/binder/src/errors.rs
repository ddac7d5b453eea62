//! The errors that several parts of the binder raise.

use model::{Code, Error, Result, sqlstate};
use sql_syntax::position::Position;
use sqlparser::tokenizer::Span;

pub use scalar::errors::unsupported;

pub const AMBIGUOUS_PARAMETER: &str = "42P08";
pub const AMBIGUOUS_ALIAS: &str = "42P09";
pub const INVALID_RECURSION: &str = "42P19";
pub const WINDOWING_ERROR: &str = "42P20";

pub fn invalid(sqlstate: &str, message: impl Into<String>) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate, message)
}

/// For a statement that parses, but that PostgreSQL reports as a syntax error.
pub fn malformed(message: impl Into<String>) -> Error {
    invalid(sqlstate::SYNTAX_ERROR, message)
}

pub fn mismatch(message: impl Into<String>) -> Error {
    Error::new(Code::WrongType, message)
}

pub fn too_complex(reason: String) -> Error {
    Error::precise(
        Code::LimitExceeded,
        sqlstate::STATEMENT_TOO_COMPLEX,
        format!("the statement is too complex: {reason}"),
    )
}

/// Refuses the first of these clauses that is present. The parser accepts many of other dialects.
pub fn refuse_present<const N: usize>(clauses: [(bool, &str); N]) -> Result<()> {
    clauses.into_iter().find(|(is_present, _)| *is_present).map_or(Ok(()), |(_, name)| Err(unsupported(name)))
}

/// Returns a function that gives an error this position, unless it has one.
pub fn at(span: Span) -> impl FnOnce(Error) -> Error {
    move |error| match Position::of(span.start) {
        Some(start) if error.location().is_none() => error.with_location((start.line, start.column)),
        _ => error,
    }
}

/// Replaces the position of an error that comes from another text than the statement's.
pub fn moved_to(span: Span, error: Error) -> Error {
    // Only a generated name has no position. The error then points at the start of the statement.
    error.with_location(Position::of(span.start).map_or((1, 1), |start| (start.line, start.column)))
}

//! Parses the two forms of a routine's body in standard SQL: `RETURN expression` and `BEGIN ATOMIC ...; END`.
//!
//! Either is stored as the text of its statements, like a body in quotes, once `bound_names` has qualified its names.

use crate::parse::StatementParser;
use crate::statement::{SchemaAction, Statement};
use model::{Error, Result};
use postgres::split::Statements;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Location, Token};

/// Parses a routine's body in the standard's syntax, `RETURN ...` or `BEGIN ATOMIC ... END`, if it comes next.
pub(super) fn parse_standard_body(source: &mut StatementParser) -> Result<Option<String>> {
    if source.is_word("RETURN") {
        let start = offset(source.text, source.parser.next_token().span.end)?;
        source.parse_with(Parser::parse_expr)?;
        let (_, value) = Statements::new(&source.text[start..]).next().unwrap_or_default();
        return Ok(Some(format!("SELECT {}", value.trim_end())));
    }
    if !source.take_word("BEGIN") {
        return Ok(None);
    }
    let atomic_end = source.parser.peek_token_ref().span.end;
    source.expect_word("ATOMIC")?;
    // Only an END that begins a statement ends the body. Any other belongs to a CASE.
    let mut begins_statement = true;
    while !(begins_statement && source.is_word("END")) {
        match source.parser.next_token().token {
            Token::EOF => return source.expected("END"),
            token => begins_statement = token == Token::SemiColon,
        }
    }
    let (start, end) = (offset(source.text, atomic_end)?, offset(source.text, source.parser.next_token().span.start)?);
    Ok(Some(source.text[start..end].to_owned()))
}

/// Whether a statement only creates routines, so that a `$1` in it belongs to a body and is not its own parameter.
pub(crate) fn only_creates_routines(statement: &Statement) -> bool {
    let Statement::Schema(schema) = statement else { return false };
    !schema.actions.is_empty() && schema.actions.iter().all(|it| matches!(it, SchemaAction::CreateRoutine { .. }))
}

/// The offset in bytes of a token's location.
pub(super) fn offset(text: &str, at: Location) -> Result<usize> {
    let (Some(lines), Some(columns)) = (at.line.checked_sub(1), at.column.checked_sub(1)) else {
        return Err(Error::internal("a keyword has no position"));
    };
    let line_start: usize = text.split_inclusive('\n').take(lines as usize).map(str::len).sum();
    Ok(line_start + text[line_start..].chars().take(columns as usize).map(char::len_utf8).sum::<usize>())
}

//! Checks and removes the database in `database.schema.name`, for calls, casts and the sequences of `nextval('...')`.
//!
//! Elsewhere three names may be `schema.table.column`, so the parser handles those of relations and columns.

use super::path_names::{is, sequence_argument, word};
use crate::parse::name_scope::{NameScope, unknown_database};
use crate::parse::word_is;
use model::Result;
use pgcatalog::names::{identifier, parse_qualified};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Errors: `unknown_database` without a scope; `Unsupported` for another database.
pub(crate) fn remove_databases(tokens: &mut Vec<TokenWithSpan>, scope: Option<&NameScope<'_>>) -> Result<()> {
    let mut removed = Vec::new();
    for at in 1..tokens.len() {
        if begins_called_or_cast_name(tokens, at)
            && let Some(database) = word(tokens.get(at))
        {
            scope.ok_or_else(|| unknown_database(&tokens[at + 4]))?.check_database(&database)?;
            removed.extend([at, at + 1]);
        } else if let Some(argument) = sequence_argument(tokens, at)
            && let Token::SingleQuotedString(written) = &mut tokens[argument].token
            && let Ok([database, schema, name]) = parse_qualified(written).as_deref()
        {
            scope.ok_or_else(|| unknown_database(name))?.schema().check_database_of_sequence(database)?;
            *written = format!("{}.{}", identifier(schema), identifier(name));
        }
    }
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
    Ok(())
}

fn begins_called_or_cast_name(tokens: &[TokenWithSpan], at: usize) -> bool {
    let has_part = |offset| is(tokens.get(at + offset), &Token::Period) && word(tokens.get(at + offset + 1)).is_some();
    let (before, after) = (tokens.get(at - 1), tokens.get(at + 5));
    let ends_cast = || word_is(before, "as") && (is(after, &Token::RParen) || is(after, &Token::LBracket));
    has_part(3)
        && has_part(1)
        && !is(before, &Token::Period)
        && (is(after, &Token::LParen) || is(before, &Token::DoubleColon) || ends_cast())
}

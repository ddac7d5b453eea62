//! Parses SET CONSTRAINTS as a part of a transaction in one text, of a procedure or of several schema changes.

use crate::parse::StatementParser;
use crate::statement::{SetConstraints, Statement};
use model::Result;
use sqlparser::tokenizer::Token;

pub(super) fn parse_set_constraints(source: &mut StatementParser) -> Result<Statement> {
    source.expect_word("SET")?;
    source.expect_word("CONSTRAINTS")?;
    let mut names = (!source.take_word("ALL")).then(Vec::new);
    if let Some(names) = &mut names {
        while names.is_empty() || source.parser.consume_token(&Token::Comma) {
            let first = source.name()?;
            let name = if source.parser.consume_token(&Token::Period) { source.name()? } else { first };
            names.push(name.text);
        }
    }
    let is_deferred = source.take_word("DEFERRED");
    if !is_deferred && !source.take_word("IMMEDIATE") {
        return source.expected("DEFERRED or IMMEDIATE");
    }
    Ok(Statement::SetConstraints(SetConstraints { names, is_deferred }))
}

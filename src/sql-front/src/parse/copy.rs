//! Parses COPY FROM STDIN, as far as storing its rows requires.
//!
//! Only the server of the PostgreSQL protocol can run COPY. It has checked and applies the options, which describe the
//! format of the data, and it runs COPY TO as a query.

use crate::parse::{StatementParser, clauses};
use crate::statement::{CopyFrom, Statement};
use model::{Code, Error, Result};
use sql_syntax::balance::balance;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

pub(super) fn parse_copy(source: &mut StatementParser) -> Result<Statement> {
    source.expect_word("COPY")?;
    if source.parser.peek_token_ref().token == Token::LParen {
        return Err(needs_postgres_client_error());
    }
    source.take_word("BINARY");
    let (table, columns) = (source.object_name()?, source.column_list()?);
    if !source.take_word("FROM") {
        return Err(needs_postgres_client_error());
    }
    while !source.is_word("WHERE") && !matches!(source.parser.peek_token_ref().token, Token::SemiColon | Token::EOF) {
        source.parser.next_token();
    }
    let mut condition = source.take_word("WHERE").then(|| source.parse_with(Parser::parse_expr)).transpose()?;
    if let Some(condition) = &mut condition {
        balance(condition);
        clauses::reject_unsupported(condition, &source.calls)?;
    }
    Ok(Statement::Copy(CopyFrom { table, columns, condition: condition.map(Box::new) }))
}

pub(crate) fn needs_postgres_client_error() -> Error {
    Error::new(Code::Unsupported, "the statement COPY is not supported here")
        .with_hint("send it over the PostgreSQL protocol, or use `picodata import` and `picodata export`")
}

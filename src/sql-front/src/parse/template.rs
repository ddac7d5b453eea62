//! Builds queries from SQL text, so that the clauses which the caller does not fill in have the parser's defaults.

use crate::parse::{parse, parse_stored};
use crate::statement::Statement;
use model::{Error, Result, sqlstate};
use sqlparser::ast::{Expr, Query, SelectItem, SetExpr};

/// Parses a query to use as a template.
pub(crate) fn parse_query_template(text: &str) -> Result<Box<Query>> {
    let statement = match parse(text) {
        // A stored default may name the database of its sequence.
        Err(error) if error.sqlstate() == sqlstate::INVALID_SCHEMA_NAME => parse_stored(text)?,
        parsed => parsed?.statement,
    };
    match statement {
        Statement::Query(query) => Ok(query),
        other => Err(Error::internal(format!("generated SQL must be a query, not {}", other.kind()))),
    }
}

/// `SELECT expr`
pub(crate) fn select_expression(expr: Expr) -> Result<Box<Query>> {
    let mut query = parse_query_template("SELECT 1")?;
    if let SetExpr::Select(select) = &mut *query.body {
        select.projection = vec![SelectItem::UnnamedExpr(expr)];
    }
    Ok(query)
}

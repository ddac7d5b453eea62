//! Parses CREATE INDEX, and the lists of keys that constraints and ON CONFLICT share with it.

use crate::parse::StatementParser;
use crate::parse::ddl::calls::resolve_calls;
use crate::parse::ddl::{finish_statement, options};
use crate::program::user_calls::qualify_user_calls;
use crate::statement::{IndexDraft, SchemaAction, SchemaStatement};
use model::index::{IndexMethod, KeyOptions};
use model::{Code, ColumnType, Error, Result};
use pgcatalog::indexes::resolve_operator_class;
use sql_syntax::collation::check_collation;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{Expr, IndexColumn, OrderByExpr};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// The most expressions among the keys of an index, as in PostgreSQL.
const EXPRESSIONS_MAX: usize = 32;

pub(super) fn create_index(source: &mut StatementParser, unique: bool) -> Result<SchemaStatement> {
    // CONCURRENTLY has no effect: building an index never blocks writers.
    source.take_word("CONCURRENTLY");
    let if_not_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let is_named = if_not_exists || !source.is_word("ON") || source.is_word_at(1, "ON");
    let name = is_named.then(|| source.bare_name()).transpose()?;
    source.expect_word("ON")?;
    // ONLY has no effect, because there are no partitions. If no name follows it, it is the table's name.
    if matches!(source.parser.peek_nth_token_ref(1).token, Token::Word(_)) && !source.is_word_at(1, "USING") {
        source.take_word("ONLY");
    }
    let table = source.object_name()?;
    let method = if source.take_word("USING") { method(source)? } else { IndexMethod::Btree };
    if unique && method != IndexMethod::Btree {
        return Err(source.unsupported(&format!("a unique {} index", method.name()), None).with_hint("use btree"));
    }
    let keys = key_list(source)?;
    let included = if source.take_word("INCLUDE") { included_columns(source)? } else { Vec::new() };
    if source.take_word("NULLS") {
        source.reject_if(source.is_word("NOT"), "NULLS NOT DISTINCT")?;
        source.expect_word("DISTINCT")?;
    }
    let options::TableOptions { durability, storage_parameters } = options::parse_with_options(source)?;
    source.reject_if(durability.is_some(), "the durability of an index")?;
    options::take_tablespace(source)?;
    let mut index = Box::new(IndexDraft { method, keys, included, predicate: predicate(source)? });
    let name =
        name.unwrap_or_else(|| Name { text: default_name(source.split_name(&table.text).1, &index), at: table.at });
    for expr in index.keys.iter_mut().map(|(key, _)| key).chain(&mut index.predicate) {
        *expr = resolve_calls(source, expr)?;
    }
    let action = SchemaAction::CreateIndex { name, is_named, table, index, unique, if_not_exists };
    Ok(SchemaStatement { storage_parameters, ..finish_statement(source, action)? })
}

/// Parses what follows ON CONFLICT: `(key, ...) [WHERE predicate]`.
pub(crate) fn parse_conflict_target(source: &mut StatementParser) -> Result<IndexDraft> {
    let mut keys = key_list(source)?;
    source.reject_if(keys.iter().any(|(_, it)| it.is_descending || it.nulls_first), "an order in ON CONFLICT")?;
    source.reject_if(keys.iter().any(|(_, it)| it.operator_class.is_some()), "an operator class in ON CONFLICT")?;
    let mut predicate = predicate(source)?;
    source.expect_word("DO")?;
    // The stored text of an index has such calls qualified.
    for expr in keys.iter_mut().map(|(key, _)| key).chain(&mut predicate) {
        *expr = resolve_calls(source, expr)?;
        qualify_user_calls(expr);
    }
    Ok(IndexDraft { method: IndexMethod::Btree, keys, included: Vec::new(), predicate })
}

/// Returns the column names of a PRIMARY KEY or UNIQUE constraint. Their options cannot affect it.
pub(super) fn index_columns(source: &StatementParser, columns: &[IndexColumn]) -> Result<Vec<Name>> {
    let is_known = |class: &String| resolve_operator_class(class, IndexMethod::Btree, ColumnType::Text).is_ok();
    let plain = |column: &IndexColumn| match key(source, column)? {
        (Expr::Identifier(name), options) if options.operator_class.iter().all(is_known) => Ok(fold_case(&name)),
        _ => {
            let error = source.unsupported(&format!("\"{column}\" in a constraint"), None);
            Err(error.with_hint("name plain columns, or use CREATE UNIQUE INDEX"))
        }
    };
    columns.iter().map(plain).collect()
}

fn method(source: &mut StatementParser) -> Result<IndexMethod> {
    let name = source.name()?;
    let known = IndexMethod::ALL.into_iter().find(|method| method.name() == name.text);
    known.or((name.text == "tree").then_some(IndexMethod::Btree)).ok_or_else(|| {
        source.unsupported(&format!("the access method \"{}\"", name.text), name.at).with_hint("use btree")
    })
}

fn key_list(source: &mut StatementParser) -> Result<Vec<(Expr, KeyOptions)>> {
    source.parse_with(|p| p.expect_token(&Token::LParen).map(|_| ()))?;
    let columns = source.parse_with(|p| p.parse_comma_separated(Parser::parse_create_index_expr))?;
    source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
    let keys = columns.iter().map(|column| key(source, column)).collect::<Result<Vec<_>>>()?;
    if keys.iter().filter(|(expr, _)| !matches!(expr, Expr::Identifier(_))).count() > EXPRESSIONS_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("an index has at most {EXPRESSIONS_MAX} expressions")));
    }
    Ok(keys)
}

fn key(source: &StatementParser, column: &IndexColumn) -> Result<(Expr, KeyOptions)> {
    let OrderByExpr { expr, options, with_fill } = &column.column;
    source.reject_if(with_fill.is_some(), "WITH FILL")?;
    // `('a')` is more likely a misquoted column than a constant key.
    source.reject_if(matches!(expr, Expr::Value(_)), "a constant key without parentheses of its own")?;
    let mut expr = expr;
    loop {
        expr = match expr {
            Expr::Nested(inner) => inner,
            Expr::Collate { expr, collation } => check_collation(collation).map(|()| expr)?,
            _ => break,
        };
    }
    let class = column.operator_class.as_ref().and_then(|class| class.0.last()?.as_ident());
    let is_descending = options.asc == Some(false);
    let nulls_first = options.nulls_first.unwrap_or(is_descending);
    Ok((expr.clone(), KeyOptions { is_descending, nulls_first, operator_class: class.map(|it| fold_case(it).text) }))
}

fn included_columns(source: &mut StatementParser) -> Result<Vec<Name>> {
    let names = source.column_list()?;
    if names.is_empty() { source.expected("columns in parentheses") } else { Ok(names) }
}

fn predicate(source: &mut StatementParser) -> Result<Option<Expr>> {
    source.take_word("WHERE").then(|| source.parse_with(Parser::parse_expr)).transpose()
}

/// The name that PostgreSQL gives an unnamed index.
pub(super) fn default_name(table: &str, index: &IndexDraft) -> String {
    fn label(key: &Expr) -> Option<String> {
        match key {
            Expr::Identifier(name) => Some(fold_case(name).text),
            Expr::Function(function) => Some(fold_case(function.name.0.last()?.as_ident()?).text),
            Expr::Cast { expr, .. } | Expr::Nested(expr) => label(expr),
            _ => None,
        }
    }
    let keys = index.keys.iter().map(|(key, _)| label(key).unwrap_or_else(|| "expr".to_owned()));
    let parts: Vec<String> = keys.chain(index.included.iter().map(|name| name.text.clone())).collect();
    format!("{table}_{}_idx", parts.join("_"))
}

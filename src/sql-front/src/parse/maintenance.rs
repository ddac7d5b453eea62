//! Parses VACUUM, ANALYZE, REINDEX, CLUSTER and CHECKPOINT, which tools and migrations for PostgreSQL send.

use crate::parse::StatementParser;
use crate::parse::access::parse_list;
use crate::parse::name_scope::NameKind;
use crate::statement::{Maintenance, MaintenanceKind, Statement};
use model::Result;
use sql_syntax::Name;
use sql_syntax::position::{Position, syntax_error};
use sqlparser::ast::Expr;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

pub(super) const FIRST_WORDS: [&str; 6] = ["VACUUM", "ANALYZE", "ANALYSE", "REINDEX", "CLUSTER", "CHECKPOINT"];
const NO_OPTIONS: &[&str] = &[];
const CLUSTER_OPTIONS: &[&str] = &["verbose"];
const REINDEX_OPTIONS: &[&str] = &["concurrently", "verbose"];
const ANALYZE_OPTIONS: &[&str] = &["verbose", "skip_locked"];
const VACUUM_OPTIONS: &[&str] = &[
    "analyze",
    "disable_page_skipping",
    "freeze",
    "full",
    "index_cleanup",
    "parallel",
    "process_toast",
    "skip_locked",
    "truncate",
    "verbose",
];

pub(super) fn parse_maintenance(source: &mut StatementParser) -> Result<Statement> {
    let (kind, options) = match source.parser.next_token().to_string().to_uppercase().as_str() {
        "VACUUM" => (MaintenanceKind::Vacuum, VACUUM_OPTIONS),
        "REINDEX" => (MaintenanceKind::Reindex, REINDEX_OPTIONS),
        "CLUSTER" => (MaintenanceKind::Cluster, CLUSTER_OPTIONS),
        "CHECKPOINT" => (MaintenanceKind::Checkpoint, NO_OPTIONS),
        _ => (MaintenanceKind::Analyze, ANALYZE_OPTIONS),
    };
    let options = take_options(source, options)?;
    let analyzes = kind == MaintenanceKind::Analyze || options.iter().flatten().any(|name| name == "analyze");
    let mut statement = Maintenance { kind, analyzes, tables: Vec::new(), index: None, schema: None };
    match kind {
        MaintenanceKind::Vacuum | MaintenanceKind::Analyze => {
            let is_vacuum = kind == MaintenanceKind::Vacuum;
            let words = if is_vacuum { &["FULL", "FREEZE", "VERBOSE", "ANALYZE", "ANALYSE"][..] } else { &["VERBOSE"] };
            for word in words.iter().filter(|_| options.is_none()) {
                statement.analyzes |= source.take_word(word) && word.starts_with("ANALY");
            }
            if !is_at_end(source) {
                statement.tables.extend(parse_list(source, table_and_columns)?.into_iter().flatten());
                statement.analyzes &= !statement.tables.is_empty();
            }
        }
        MaintenanceKind::Reindex => reindex_target(source, &mut statement)?,
        MaintenanceKind::Cluster => {
            source.take_word("VERBOSE");
            if !is_at_end(source) {
                statement.tables.push((source.object_name()?, Vec::new()));
                statement.index = source.take_word("USING").then(|| source.bare_name()).transpose()?;
            }
        }
        MaintenanceKind::Checkpoint => {}
    }
    Ok(Statement::Maintenance(statement))
}

fn is_at_end(source: &StatementParser) -> bool {
    matches!(source.parser.peek_token_ref().token, Token::SemiColon | Token::EOF)
}

/// Parses options in parentheses, and returns the names of those that are not turned off; None if none follow.
fn take_options(source: &mut StatementParser, known: &[&str]) -> Result<Option<Vec<String>>> {
    if source.parser.peek_token_ref().token != Token::LParen {
        return Ok(None);
    }
    let options = source.parse_with(Parser::parse_utility_options)?;
    let mut names = options.iter().map(|option| &option.name);
    match names.find(|name| !known.contains(&name.value.to_lowercase().as_str())) {
        Some(name) => {
            Err(syntax_error(format!("unknown option \"{name}\""), source.text, Position::of(name.span.start)))
        }
        None => {
            let is_off =
                |value: &Expr| ["false", "off", "0"].contains(&value.to_string().to_lowercase().trim_matches('\''));
            let given = options.iter().filter(|option| !option.arg.as_ref().is_some_and(is_off));
            Ok(Some(given.map(|option| option.name.value.to_lowercase()).collect()))
        }
    }
}

/// None for a table of the catalog: `vacuumdb` names those too.
fn table_and_columns(source: &mut StatementParser) -> Result<Option<(Name, Vec<Name>)>> {
    let is_of_catalog = source.is_word("pg_catalog") || source.is_word("information_schema");
    if is_of_catalog && source.parser.peek_nth_token_ref(1).token == Token::Period {
        source.parse_with(|parser| parser.parse_object_name(false))?;
        return source.column_list().map(|_| None);
    }
    Ok(Some((source.object_name()?, source.column_list()?)))
}

fn reindex_target(source: &mut StatementParser, statement: &mut Maintenance) -> Result<()> {
    let kinds = ["INDEX", "TABLE", "SCHEMA", "DATABASE", "SYSTEM"];
    let Some(kind) = kinds.into_iter().find(|kind| source.take_word(kind)) else {
        return source.expected("INDEX, TABLE, SCHEMA, DATABASE or SYSTEM");
    };
    source.take_word("CONCURRENTLY");
    match kind {
        "INDEX" => statement.index = Some(source.existing_name(NameKind::Index)?),
        "TABLE" => statement.tables.push((source.object_name()?, Vec::new())),
        "SCHEMA" => statement.schema = Some(source.name()?),
        // Nothing is rebuilt, so it does not matter in which database.
        _ => _ = source.name()?,
    }
    Ok(())
}

//! Parses the options in `WITH (...)` and `SET (...)`: a table's durability, and PostgreSQL's storage parameters.

use crate::parse::StatementParser;
use model::{Code, Durability, Error, Result};
use sqlparser::ast::{Expr, SqlOption};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The storage parameters that tune PostgreSQL's pages and its vacuum. None of them can change a result.
pub(crate) const STORAGE_PARAMETERS: &[&str] = &[
    "autosummarize",
    "autovacuum_analyze_scale_factor",
    "autovacuum_analyze_threshold",
    "autovacuum_enabled",
    "autovacuum_freeze_max_age",
    "autovacuum_freeze_min_age",
    "autovacuum_freeze_table_age",
    "autovacuum_multixact_freeze_max_age",
    "autovacuum_multixact_freeze_min_age",
    "autovacuum_multixact_freeze_table_age",
    "autovacuum_vacuum_cost_delay",
    "autovacuum_vacuum_cost_limit",
    "autovacuum_vacuum_insert_scale_factor",
    "autovacuum_vacuum_insert_threshold",
    "autovacuum_vacuum_scale_factor",
    "autovacuum_vacuum_threshold",
    "buffering",
    "deduplicate_items",
    "fastupdate",
    "fillfactor",
    "gin_pending_list_limit",
    "log_autovacuum_min_duration",
    "pages_per_range",
    "parallel_workers",
    "toast_tuple_target",
    "vacuum_index_cleanup",
    "vacuum_truncate",
];

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TableOptions {
    pub durability: Option<Durability>,
    /// The names of the storage parameters, which have no effect.
    pub storage_parameters: Vec<String>,
}

/// Parses `WITH (...)`, if it comes next.
pub(super) fn parse_with_options(source: &mut StatementParser) -> Result<TableOptions> {
    if !source.is_word("WITH") {
        return Ok(TableOptions::default());
    }
    let options = source.parse_with(|parser| parser.parse_options(Keyword::WITH))?;
    table_options(source, &options)
}

pub(crate) fn is_default_tablespace(name: &TokenWithSpan) -> bool {
    matches!(&name.token, Token::Word(word) if word.value.eq_ignore_ascii_case("pg_default"))
}

/// Parses `TABLESPACE pg_default`, which is where all tables and indexes are. Returns whether it came next.
///
/// Errors: `Unsupported` for another tablespace.
pub(super) fn take_tablespace(source: &mut StatementParser) -> Result<bool> {
    if !source.take_word("TABLESPACE") {
        return Ok(false);
    }
    let name = source.parser.next_token();
    source.reject_if(!is_default_tablespace(&name), "a TABLESPACE other than pg_default").map(|()| true)
}

pub(super) fn table_options(source: &StatementParser, options: &[SqlOption]) -> Result<TableOptions> {
    let refuse = |what: String| {
        let error = Error::new(Code::InvalidStatement, what);
        error.with_hint("a table has one option: durability, which is 'replicated' or 'local'")
    };
    if options.is_empty() {
        return Err(refuse("no option is given".to_owned()));
    }
    let mut parsed = TableOptions::default();
    for option in options {
        let SqlOption::KeyValue { key, value } = option else {
            return Err(source.unsupported(&format!("the option \"{option}\""), None));
        };
        match key.value.to_lowercase() {
            name if STORAGE_PARAMETERS.contains(&name.as_str()) => parsed.storage_parameters.push(name),
            name if name == "oids" => {
                let is_off = ["false", "off", "0"].contains(&value.to_string().to_lowercase().trim_matches('\''));
                source.reject_if(!is_off, "a table with OIDs")?;
            }
            _ if parsed.durability.is_some() => return Err(refuse(format!("unexpected extra option \"{option}\""))),
            name if name != "durability" => return Err(refuse(format!("unknown table option \"{}\"", key.value))),
            _ => {
                let invalid = || refuse(format!("{value} is not a valid durability"));
                parsed.durability = Some(durability(value).ok_or_else(invalid)?);
            }
        }
    }
    Ok(parsed)
}

fn durability(value: &Expr) -> Option<Durability> {
    match value {
        Expr::Value(value) => Durability::from_name(&value.clone().into_string()?),
        Expr::Identifier(name) => Durability::from_name(&name.value),
        _ => None,
    }
}

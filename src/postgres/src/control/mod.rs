//! Parses transaction control statements, such as BEGIN, COMMIT and SAVEPOINT.
//!
//! Every SQL text passes through here first, on the tx thread. So the parser does not recurse, and rules out other
//! statements by their first letters.

#[cfg(test)]
mod tests;

use crate::words::Words;
use model::{Code, Error, IsolationLevel, Result, TransactionModes, sqlstate};
use std::time::Duration;

/// PostgreSQL's limit for `lock_timeout`.
const LOCK_TIMEOUT_MS_MAX: f64 = i32::MAX as f64;

/// A transaction control statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    Begin(TransactionModes),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    SetTransaction(TransactionModes),
    /// The result of `pg_export_snapshot`.
    SetSnapshot(String),
    /// None, for 0 or DEFAULT, sets no limit.
    SetLockTimeout(Option<Duration>),
    SetConstraints {
        /// None stands for ALL.
        names: Option<Vec<String>>,
        is_deferred: bool,
    },
}

/// Returns None for any other statement, for a BEGIN that more statements follow, and for a SET CONSTRAINTS that
/// schema changes follow.
///
/// Errors: `Syntax`; `Unsupported` for chained and prepared transactions; `InvalidStatement` for an invalid timeout.
pub fn parse(text: &str) -> Option<Result<Control>> {
    let mut words = Words::new(text);
    let [first, second, third] = words.rest().as_bytes().first_chunk::<3>()?.map(|byte| byte.to_ascii_lowercase());
    let control = match &[first, second, third] {
        b"beg" | b"sta" if take_begin(&mut words) => match modes(&mut words) {
            Ok(_) if { words }.has_next_statement() => return None,
            modes => modes.map(Control::Begin),
        },
        b"com" | b"end" if words.take_any(&["commit", "end"]) => finish(&mut words, Control::Commit),
        b"rol" if words.take("rollback") => rollback(&mut words),
        b"abo" if words.take("abort") => finish(&mut words, Control::Rollback),
        b"sav" if words.take("savepoint") => words.name().map(Control::Savepoint),
        b"rel" if words.take("release") => savepoint_name(&mut words).map(Control::Release),
        b"set" if words.take("set") && !is_schema_change(text) => set(&mut words)?,
        b"res" if words.take_all(&["reset", "lock_timeout"]) => Ok(Control::SetLockTimeout(None)),
        b"pre" if words.take_all(&["prepare", "transaction"]) => Err(two_phase_error("PREPARE TRANSACTION")),
        _ => return None,
    };
    Some(control.and_then(|control| end(&mut words).map(|()| control)))
}

/// What a statement means for the transaction of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementClass {
    Begin,
    Commit,
    Rollback,
    SchemaChange,
    Other,
}

/// Classifies one statement. An invalid BEGIN counts, but an invalid COMMIT or ROLLBACK does not: after either, the
/// next statements may be meant for a transaction.
pub fn classify(statement: &str) -> StatementClass {
    match parse(statement) {
        Some(Ok(Control::Commit)) => StatementClass::Commit,
        Some(Ok(Control::Rollback)) => StatementClass::Rollback,
        _ if Words::new(statement).take_any(&["begin", "start"]) => StatementClass::Begin,
        _ if is_schema_change(statement) => StatementClass::SchemaChange,
        _ => StatementClass::Other,
    }
}

/// Whether the text changes the catalog: tables and other objects, users, privileges or placement.
pub fn is_schema_change(text: &str) -> bool {
    let mut words = Words::new(text);
    if words.take("do") {
        if words.take("language") && !words.is_at_end() {
            words.skip();
        }
        if !words.enter_dollar_quotes() {
            return false;
        }
    }
    // Skip a leading BEGIN. The next statement decides, because a transaction has only schema changes or none.
    if take_begin(&mut words) {
        let mut ahead = words;
        if modes(&mut ahead).is_ok() && ahead.has_next_statement() {
            words = ahead;
        }
    }
    while words.take_all(&["set", "constraints"]) {
        if set_constraints(&mut words).is_err() || !words.has_next_statement() {
            return false;
        }
    }
    words.take_any(&["create", "alter", "drop", "truncate", "comment", "grant", "revoke", "reassign"])
        || is_select_into(text)
}

/// Whether the text is `SELECT ... INTO`, which creates a table.
pub fn is_select_into(text: &str) -> bool {
    let mut words = Words::new(text);
    // Few queries have these letters, and the others need not be split into words.
    let has_letters = || text.as_bytes().windows(4).any(|letters| letters.eq_ignore_ascii_case(b"into"));
    if !(words.take_any(&["select", "with"]) && has_letters()) {
        return false;
    }
    let mut previous = "";
    while !words.is_at_end() && previous != ";" {
        let word = words.skip();
        let is_name_or_target = ["as", ".", "insert", "merge"].iter().any(|it| previous.eq_ignore_ascii_case(it));
        if word.eq_ignore_ascii_case("into") && !is_name_or_target {
            return true;
        }
        previous = word;
    }
    false
}

/// The notice for a client whose transaction a schema change has committed.
pub const COMMITTED_BEFORE_SCHEMA_CHANGE: &str =
    "the transaction was committed before the schema change, which cannot be rolled back";

/// Whether the text is CREATE INDEX or DROP INDEX with CONCURRENTLY.
pub fn is_concurrent_index_change(text: &str) -> bool {
    let mut words = Words::new(text);
    (words.take_all(&["create", "unique"]) || words.take_any(&["create", "drop"]))
        && words.take_all(&["index", "concurrently"])
}

/// Whether the text is CREATE DATABASE or DROP DATABASE.
pub fn is_database_change(text: &str) -> bool {
    let mut words = Words::new(text);
    words.take_any(&["create", "drop"]) && words.take("database")
}

/// Whether the text is LOCK TABLE.
pub fn is_table_lock(text: &str) -> bool {
    Words::new(text).take("lock")
}

/// The error for a schema change that cannot be rolled back, while `picodata.autocommit_before_ddl` is off.
pub fn schema_change_in_transaction_error() -> Error {
    let message = "this schema change cannot run inside a transaction";
    Error::precise(Code::InvalidStatement, sqlstate::ACTIVE_SQL_TRANSACTION, message)
        .with_hint("run it by itself, or set picodata.autocommit_before_ddl to auto")
}

/// Returns the modes of the BEGIN that a text of several statements starts with.
///
/// Errors: `Syntax`.
pub fn leading_modes(text: &str) -> Result<TransactionModes> {
    let mut words = Words::new(text);
    take_begin(&mut words);
    modes(&mut words)
}

fn take_begin(words: &mut Words<'_>) -> bool {
    if !words.take("begin") {
        return words.take_all(&["start", "transaction"]);
    }
    words.take_any(&["transaction", "work"]);
    true
}

fn end(words: &mut Words<'_>) -> Result<()> {
    if !words.is_at_end() {
        return words.expected("the end of the statement");
    }
    if words.has_next_statement() {
        words.fail("a second statement begins: send one statement per call")
    } else {
        Ok(())
    }
}

/// Parses transaction modes up to the end of the statement.
fn modes(words: &mut Words<'_>) -> Result<TransactionModes> {
    let mut modes = TransactionModes::default();
    let mut is_required = false;
    while is_required || !words.is_at_end() {
        if words.take_all(&["isolation", "level"]) {
            let mut ahead = *words;
            modes.is_read_uncommitted = ahead.take_all(&["read", "uncommitted"]);
            modes.isolation = Some(isolation_level(words)?);
        } else if words.take_all(&["read", "only"]) {
            modes.is_read_only = Some(true);
        } else if words.take_all(&["read", "write"]) {
            modes.is_read_only = Some(false);
        } else if words.take("deferrable") {
            modes.is_deferrable = Some(true);
        } else if words.take_all(&["not", "deferrable"]) {
            modes.is_deferrable = Some(false);
        } else {
            return words.expected("ISOLATION LEVEL, READ ONLY, READ WRITE or ;");
        }
        is_required = words.take_symbol(',');
    }
    Ok(modes)
}

fn isolation_level(words: &mut Words<'_>) -> Result<IsolationLevel> {
    if words.take("serializable") {
        Ok(IsolationLevel::Serializable)
    } else if words.take_all(&["repeatable", "read"]) {
        Ok(IsolationLevel::RepeatableRead)
    } else if words.take_all(&["read", "committed"]) || words.take_all(&["read", "uncommitted"]) {
        Ok(IsolationLevel::ReadCommitted)
    } else {
        words.expected("READ COMMITTED, REPEATABLE READ or SERIALIZABLE")
    }
}

fn two_phase_error(statement: &str) -> Error {
    Error::new(Code::Unsupported, format!("{statement} is not supported"))
        .with_hint("use COMMIT, which is atomic across replicasets")
}

/// Parses the rest of a COMMIT or ROLLBACK.
fn finish(words: &mut Words<'_>, control: Control) -> Result<Control> {
    if words.is_at_end() {
        return Ok(control);
    }
    let verb = if control == Control::Commit { "COMMIT" } else { "ROLLBACK" };
    if words.take("prepared") {
        return Err(two_phase_error(&format!("{verb} PREPARED")));
    }
    words.take_any(&["transaction", "work"]);
    if words.take_all(&["and", "chain"]) {
        let error = Error::new(Code::Unsupported, format!("{verb} AND CHAIN is not supported"));
        return Err(error.with_hint(format!("send {verb}, then BEGIN")));
    }
    words.take_all(&["and", "no", "chain"]);
    Ok(control)
}

fn rollback(words: &mut Words<'_>) -> Result<Control> {
    if words.take("to") || words.take_all(&["transaction", "to"]) || words.take_all(&["work", "to"]) {
        return savepoint_name(words).map(Control::RollbackTo);
    }
    finish(words, Control::Rollback)
}

/// Parses `[SAVEPOINT] name`. The name may itself be `savepoint`.
fn savepoint_name(words: &mut Words<'_>) -> Result<String> {
    if words.take("savepoint") && words.is_at_end() { Ok("savepoint".into()) } else { words.name() }
}

/// Returns None for settings that do not belong to transactions.
fn set(words: &mut Words<'_>) -> Option<Result<Control>> {
    if words.take("constraints") {
        return Some(set_constraints(words));
    }
    words.take("local");
    if words.take("transaction") {
        return Some(match words.peek() {
            "" => words.expected("ISOLATION LEVEL, READ ONLY or READ WRITE"),
            word if word.eq_ignore_ascii_case("snapshot") => {
                words.skip();
                words.string().map_or_else(
                    || words.expected("the name of a snapshot, in quotes"),
                    |name| Ok(Control::SetSnapshot(name)),
                )
            }
            _ => modes(words).map(Control::SetTransaction),
        });
    }
    words.take("lock_timeout").then(|| lock_timeout(words).map(Control::SetLockTimeout))
}

fn set_constraints(words: &mut Words<'_>) -> Result<Control> {
    let mut names = (!words.take("all")).then(Vec::new);
    if let Some(names) = &mut names {
        while names.is_empty() || words.take_symbol(',') {
            let name = words.name()?;
            names.push(if words.take_symbol('.') { words.name()? } else { name });
        }
    }
    let is_deferred = words.take("deferred");
    if !is_deferred && !words.take("immediate") {
        return words.expected("DEFERRED or IMMEDIATE");
    }
    Ok(Control::SetConstraints { names, is_deferred })
}

fn lock_timeout(words: &mut Words<'_>) -> Result<Option<Duration>> {
    if !words.take("to") && !words.take_symbol('=') {
        return words.expected("TO or =");
    }
    if words.take("default") {
        return Ok(None);
    }
    let Some(value) = words.quoted("'").or_else(|| words.number().map(str::to_owned)) else {
        return words.expected("a number of milliseconds, or a duration such as '2s'");
    };
    let Some(milliseconds) = milliseconds(value.trim()) else {
        let error = Error::new(Code::InvalidStatement, format!("invalid value for lock_timeout: \"{value:.64}\""));
        return Err(error.with_hint("write a duration of 0 to 24 days, in us, ms, s, min, h or d, such as '50ms'"));
    };
    Ok((milliseconds > 0.0).then(|| Duration::from_micros((milliseconds * 1e3).round().max(1.0) as u64)))
}

fn milliseconds(value: &str) -> Option<f64> {
    let number = value.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &value[number.len()..] {
        "us" => 1e-3,
        "" | "ms" => 1.0,
        "s" => 1e3,
        "min" => 6e4,
        "h" => 3.6e6,
        "d" => 8.64e7,
        _ => return None,
    };
    Some(number.trim_end().parse::<f64>().ok()? * unit).filter(|ms| (0.0..=LOCK_TIMEOUT_MS_MAX).contains(ms))
}

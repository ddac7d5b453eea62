//! The names of temporary schemas, each of which belongs to one session of the PostgreSQL protocol.
//!
//! A temporary schema is an ordinary one (`namespace`) that is named `pg_temp_<pid>_<number>`. The pid tells the
//! session and its instance, and the number keeps a later session with that pid from inheriting the schema. Users
//! cannot give a schema such a name, so a stored name alone shows whether its object is temporary.

use crate::error::{Code, Error};
use crate::{RoutineId, SequenceId, TableId, sqlstate};

/// The name by which a session knows its own temporary schema.
pub const ALIAS: &str = "pg_temp";
/// The beginning of the name of every temporary schema.
pub const PREFIX: &str = "pg_temp_";

/// An object of a temporary schema, identified so that it is still found after a rename.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TemporaryObject {
    View(String),
    /// A table, by its `Table::stable_id`.
    Table(TableId),
    Routine(RoutineId),
    Sequence(SequenceId),
}

/// The fate of a temporary table at the end of each transaction, unless it keeps its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCommit {
    DeleteRows,
    Drop,
}

pub fn schema_name(pid: i32, number: u32) -> String {
    format!("{PREFIX}{pid}_{number}")
}

/// The pid of the session that a schema belongs to; None unless the schema is temporary.
pub fn session_of(schema: &str) -> Option<i32> {
    let (pid, number) = schema.strip_prefix(PREFIX)?.split_once('_')?;
    number.parse::<u32>().ok().and(pid.parse().ok())
}

pub fn is_temporary_schema(schema: &str) -> bool {
    session_of(schema).is_some()
}

/// The temporary schema of the object that has this stored name; None for a permanent object.
#[inline]
pub fn schema_of(stored: &str) -> Option<&str> {
    if !stored.starts_with(PREFIX) {
        return None;
    }
    stored.split_once('.').map(|(schema, _)| schema).filter(|schema| is_temporary_schema(schema))
}

#[inline]
pub fn is_temporary(stored: &str) -> bool {
    schema_of(stored).is_some()
}

/// Whether a schema, as a statement writes it, is a temporary one or the alias.
pub fn is_written_as_temporary(schema: &str) -> bool {
    schema == ALIAS || is_temporary_schema(schema)
}

/// Like `is_temporary`, also for a name that still has the alias because the session or its schema was not known.
pub fn is_meant_as_temporary(stored: &str) -> bool {
    stored.split_once('.').is_some_and(|(schema, _)| is_written_as_temporary(schema))
}

/// The error for a definition that breaks a rule about temporary objects.
pub fn definition_error(message: impl Into<String>) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_TABLE_DEFINITION, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_the_session() {
        let schema = schema_name(100_042, 7);
        assert_eq!(session_of(&schema), Some(100_042));
        assert_eq!(schema_of(&format!("{schema}.a.b")), Some(schema.as_str()));
        for permanent in ["t", "pg_temp.t", "pg_temp_1.t", "pg_temp_1_2", "pg_temp_a_b.t", "shop.pg_temp_1_2.t"] {
            assert!(!is_temporary(permanent), "{permanent}");
        }
    }
}

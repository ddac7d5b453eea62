//! The reason for which a schema change was aborted, which the Raft log stores as text.
//!
//! If an instance has rejected the change, as it does for a duplicate under a new unique index, the text ends with the
//! SQLSTATE of its error. PostgreSQL's clients get that one in place of `40001`, on which they would retry in vain.

use crate::error::{Code, Error};

const SQLSTATE_PREFIX: &str = " (SQLSTATE ";

/// Returns the reason that an instance reports when it rejects a change.
pub fn from_error(error: &Error) -> String {
    format!("{error}{SQLSTATE_PREFIX}{})", error.sqlstate())
}

/// Returns the error for the statement that requested the change.
pub fn to_error(reason: &str) -> Error {
    let aborted = |cause| Error::new(Code::SchemaAborted, format!("the schema change was undone: {cause}"));
    match reason.strip_suffix(')').and_then(|rest| rest.rsplit_once(SQLSTATE_PREFIX)) {
        Some((cause, sqlstate)) if sqlstate.len() == 5 => aborted(cause).with_sqlstate(sqlstate),
        _ => aborted(reason),
    }
}

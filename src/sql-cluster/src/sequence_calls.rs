//! The calls of the SQL functions on sequences.

use super::Schema;
use model::error::closest_name;
use model::{Code, Error, Result, Sequence};

/// A call, with the exact name of its sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SequenceCall {
    /// `nextval`
    Next { name: String },
    /// `setval`
    Set { name: String, value: i64, is_called: bool },
    /// `currval`
    Current { name: String },
    /// `lastval`
    Last,
}

/// Errors: `NoSuchTable`, with the nearest name.
pub fn require_sequence(schema: &dyn Schema, name: &str) -> Result<Sequence> {
    schema.sequence(name).ok_or_else(|| {
        let error = Error::new(Code::NoSuchTable, format!("sequence \"{name}\" does not exist"));
        let names = schema.sequence_names();
        match closest_name(name, names.iter().map(String::as_str)) {
            Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
            None => error,
        }
    })
}

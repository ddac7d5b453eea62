//! What makes a row the same row to a statement that has waited for it.
//!
//! That is its primary key, except in a table without one. A hidden key is the sharding key followed by a row id, and an
//! UPDATE of the sharding key keeps that id. So such a row is found again under its new key.

use model::{Code, Error, Table, Value};

/// Whether a row that is missing under its key may still exist under another.
pub fn survives_key_change(table: &Table) -> bool {
    table.primary_key.len() > 1 && table.has_hidden_key()
}

/// Appends the identity of a row whose values begin with its primary key.
pub(super) fn write(table: &Table, row: &[Value], out: &mut Vec<u8>) {
    let key_len = table.primary_key.len();
    let first = if survives_key_change(table) { key_len - 1 } else { 0 };
    row.iter().take(key_len).skip(first).for_each(|value| value.write_stored(out));
}

/// The error for a row that is missing under its key. It ends an attempt whose snapshot cannot show the row's new key.
pub(super) fn missing_row_error() -> Error {
    Error::new(Code::Conflict, "a row was deleted or got a new sharding key before it was locked")
}

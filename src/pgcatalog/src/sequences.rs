//! A sequence in FROM. As in PostgreSQL, it is a table with one row, which has its position.

use crate::relations::PUBLIC;
use catalog::access::Object;
use catalog::{Identity, SequenceState, State};
use model::sequence::column_sequence_name;
use model::{Code, ColumnType, Error, Generated, Result, Rights, SequenceId, Value};

pub const COLUMNS: &[(&str, ColumnType)] =
    &[("last_value", ColumnType::BigInt), ("log_cnt", ColumnType::BigInt), ("is_called", ColumnType::Boolean)];

/// Each of these privileges allows reading the position.
pub(crate) fn rights_to_read_sequence() -> Rights {
    Rights::SELECT.with(Rights::USAGE)
}

/// Whether a name in FROM means a sequence. A table or a view takes precedence.
pub fn is_relation(state: &State, schema: &str, name: &str) -> bool {
    schema == PUBLIC
        && !state.schema.tables.contains_key(name)
        && !state.schema.views.contains_key(name)
        && find(state, name).is_some()
}

/// Returns the row of a sequence that is read as a table.
///
/// Errors: `NoSuchTable`, `AccessDenied`.
pub fn rows(state: &State, by: &Identity, name: &str) -> Result<Vec<Vec<Value>>> {
    let found = find(state, name).and_then(|(id, object)| Some((state.sequences.running.get(&id)?, object)));
    let (running, object) =
        found.ok_or_else(|| Error::new(Code::NoSuchTable, format!("sequence \"{name}\" does not exist")))?;
    state.check_usage(by, state.schema.namespaces.split_name(name).0)?;
    if state.access.rights(by, &object).and(rights_to_read_sequence()).is_empty() {
        let error = Error::new(Code::AccessDenied, format!("permission denied for sequence \"{name}\""));
        return Err(error.with_hint("it needs SELECT or USAGE on the sequence"));
    }
    let position = running.position();
    Ok(vec![vec![Value::Integer(position.last), Value::Integer(0), Value::Boolean(position.is_called)]])
}

/// The last number that was leased, if any. As in PostgreSQL, it may be cached and not used yet.
pub(crate) fn last_value(running: &SequenceState) -> Option<i64> {
    let position = running.position();
    position.is_called.then_some(position.last)
}

/// Returns a sequence, with the object whose privileges apply. Before format 11 that of a column has no stored name,
/// and the privileges of its table.
fn find(state: &State, name: &str) -> Option<(SequenceId, Object)> {
    if let Some(id) = state.sequences.named.get(name) {
        return Some((*id, Object::Sequence(*id)));
    }
    if !name.ends_with("_seq") {
        return None;
    }
    state.schema.public_tables().find_map(|table| {
        table.columns.iter().find_map(|column| {
            let Some(Generated::Identity { sequence, .. }) = &column.generated else { return None };
            let is_unnamed = !column.hidden && !state.sequences.owners.contains_key(&sequence.id);
            let is_it = is_unnamed && column_sequence_name(&table.name, &column.name, 0) == name;
            is_it.then_some((sequence.id, Object::Table(table.id)))
        })
    })
}

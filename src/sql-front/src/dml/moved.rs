//! UPDATE of the primary key: a row is deleted under the old key and inserted under the new one.

use model::{ColumnType, Error, Result, Table, Value};
use sql_cluster::RowChange;

/// Converts an `Update`, which must carry the old value of every column, to a `Rekey`, if its key does change.
pub(super) fn rekey_if_key_changed(table: &Table, change: RowChange) -> Result<RowChange> {
    let row = change.known_values(table);
    let RowChange::Update { key, expected, mut set } = change else {
        return Err(Error::internal("only an UPDATE can change the key of a row"));
    };
    if has_key(table, &row, &key) {
        set.retain(|(column, _)| !table.primary_key.contains(column));
        return Ok(RowChange::Update { key, expected, set });
    }
    Ok(RowChange::Rekey { key, expected, row: row_to_reinsert(table, row)? })
}

/// Whether a row has this primary key. A NUMERIC with another scale is equal to it, but has to be written.
pub(super) fn has_key(table: &Table, row: &[Value], key: &[Value]) -> bool {
    let is_kept = |(at, old): (&usize, &Value)| match table.columns[*at].ty {
        ColumnType::NUMERIC => row[*at].is_identical(old),
        _ => row[*at] == *old,
    };
    table.primary_key.iter().zip(key).all(is_kept)
}

/// Returns a row without the values of its dropped columns, which are not written again.
pub(super) fn row_to_reinsert(table: &Table, mut row: Vec<Value>) -> Result<Vec<Value>> {
    let is_dropped = |at: &usize| table.columns[*at].hidden && !table.primary_key.contains(at);
    (0..row.len()).filter(is_dropped).for_each(|at| row[at] = Value::Null);
    if table.has_computed_columns() {
        table.complete_row(&mut row)?;
    }
    Ok(row)
}

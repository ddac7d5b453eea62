//! This instance's copy of the global tables. Rows change only when Raft entries are applied, in log order, so every
//! instance has the same rows. Applying an entry does not yield.

use super::{BoxStore, Storage, TableSet};
use crate::host::{IteratorKind, Space, Transaction, Tuple};
use crud::batch::{Batch, Store, pad_stored_row};
use crud::update::{self, check_tuple};
use crud::{Layout, RowWriter};
use model::msgpack::Reader;
use model::{Result, TableId};

/// Applies one entry's changes inside the caller's transaction, all or none. `changes` is what `crud::wire` writes for
/// `OpKind::Changes`. Returns how many rows changed; the same on every instance.
///
/// Errors: `Conflict`, `DuplicateKey` and other refusals, the same on every instance.
pub fn write(storage: &'static Storage, layout: &Layout, changes: &[u8]) -> Result<u64> {
    let tables = TableSet::default();
    Batch::new(BoxStore::default(), &tables, &storage.guard).apply_changes(layout, changes)
}

/// Appends the stored row with this key to `out`; returns whether it exists.
///
/// Errors: `SchemaChanged` while this instance is still receiving the table's rows.
pub fn get(layout: &Layout, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
    super::get()?.check_readable(layout.table.id)?;
    match Space(layout.table.id).get(0, key).map_err(super::spaces::missing_as_schema_changed)? {
        Some(tuple) => {
            tuple.copy_to(out);
            Ok(true)
        }
        None => Ok(false),
    }
}

/// Computes an update without applying it. Returns the resulting row, and the operations with their values converted to
/// the column types; None when no row has the key.
///
/// Errors: `ValueOutOfRange`; Tarantool's errors for invalid operations.
pub fn preview_update(
    layout: &Layout,
    key: &[u8],
    operations: &[u8],
    check: bool,
) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
    let preview = |operations: &[u8]| -> Result<Option<Vec<u8>>> {
        let transaction = Transaction::begin()?;
        let (mut store, mut row) = (BoxStore::default(), Vec::new());
        let before = store.savepoint()?;
        let is_found = pad_stored_row(&mut store, layout, key)
            .and_then(|()| store.update(layout.table.id, key, operations, &mut row));
        store.rollback_to(before)?;
        transaction.commit()?;
        Ok(is_found?.then_some(row))
    };
    let Some(row) = preview(operations)? else { return Ok(None) };
    match if check { check_tuple(layout, &row)? } else { None } {
        None => Ok(Some((row, operations.to_vec()))),
        Some(kept) => {
            let operations = update::merge_type_corrections(operations, &kept)?;
            Ok(preview(&operations)?.map(|row| (row, operations)))
        }
    }
}

/// All rows of a table.
///
/// Errors: any Tarantool error.
pub fn all_rows(table: TableId) -> Result<Vec<Tuple>> {
    let mut iterator = Space(table).iterate(0, IteratorKind::All, &[0x90])?;
    std::iter::from_fn(|| iterator.next_tuple().transpose()).collect()
}

/// Adds a MessagePack array of rows to a table, inside the caller's transaction.
///
/// Errors: any Tarantool error.
pub fn load(table: TableId, rows: &[u8]) -> Result<()> {
    let mut reader = Reader::new(rows);
    for _ in 0..reader.array_len()? {
        Space(table).replace(reader.raw()?)?;
    }
    Ok(())
}

/// Deletes all rows of a global table, inside the caller's transaction.
///
/// Errors: any Tarantool error.
pub fn clear(layout: &Layout) -> Result<()> {
    super::get()?.truncations.record_truncation(layout.table.id);
    let space = Space(layout.table.id);
    let mut iterator = space.iterate(0, IteratorKind::All, &[0x90])?;
    let mut row = Vec::new();
    while iterator.copy_next(&mut row)? {
        let mut key = Vec::new();
        RowWriter::new(layout, 0).key_of_stored(&row, &mut key)?;
        space.delete(0, &key)?;
        row.clear();
    }
    Ok(())
}

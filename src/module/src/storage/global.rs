//! This instance's copy of the global tables. Rows change only when Raft entries are applied, in log order, so every
//! instance has the same rows. Applying an entry does not yield.

use super::{BoxStore, Storage, TableSet};
use crate::host::{IteratorKind, Space, TimeSlice, Transaction, Tuple, logical_clock};
use crud::batch::{Batch, Store, pad_stored_row};
use crud::update::{self, check_tuple};
use crud::{Layout, RowWriter};
use model::msgpack::Reader;
use model::{Code, Result, TableId, Timestamp};

/// How long the constraints of one entry may keep each instance from all other work.
const CHECKS_MS_MAX: u64 = 250;

/// Applies one entry's changes inside the caller's transaction, all or none. `changes` is what `crud::wire` writes for
/// `OpKind::Changes`. Returns how many rows changed; the same on every instance.
///
/// Errors: `Conflict`, `DuplicateKey` and other refusals, the same on every instance.
pub fn write(storage: &'static Storage, layout: &Layout, changes: &[u8]) -> Result<u64> {
    let tables = TableSet::default();
    Batch::new(BoxStore::default(), &tables, &storage.guard).apply_changes(layout, changes)
}

/// Tries changes, to find out whether `write` would take too long to check their rows. A transaction then has to write
/// them: it yields between rows, and its entry is not checked again.
pub fn is_slow_to_check(layout: &Layout, changes: &[u8]) -> Result<bool> {
    if !layout.has_constraints() || Reader::new(changes).array_len()? <= 1 {
        return Ok(false);
    }
    let tried = try_write(BoxStore::within(TimeSlice::of_ms(CHECKS_MS_MAX)), layout, changes)?;
    Ok(tried.is_err_and(|error| error.code == Code::RowLocked))
}

/// Whether `write` would accept changes now.
pub fn can_write(layout: &Layout, changes: &[u8]) -> bool {
    matches!(try_write(BoxStore::default(), layout, changes), Ok(Ok(_)))
}

/// Returns what `write` would, and changes nothing.
fn try_write(store: BoxStore, layout: &Layout, changes: &[u8]) -> Result<Result<u64>> {
    let (transaction, tables) = (Transaction::begin()?, TableSet::default());
    let batch = Batch::new(store, &tables, &super::get()?.guard);
    let tried = logical_clock::with_stamp(Timestamp::default(), || batch.try_changes(layout, changes));
    transaction.commit().map(|()| tried)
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

/// Runs writes and rolls them back. Their timestamp is below that of any snapshot, so none records them.
fn try_and_undo<T>(writes: impl FnOnce(&mut BoxStore) -> Result<T>) -> Result<T> {
    let (transaction, mut store) = (Transaction::begin()?, BoxStore::default());
    let result = logical_clock::with_stamp(Timestamp::default(), || {
        let before = store.savepoint()?;
        let result = writes(&mut store);
        store.rollback_to(before).and(result)
    });
    transaction.commit().and(result)
}

/// Checks that rows can be replaced by others, given as pairs of a key to delete and a tuple to insert.
///
/// Errors: `DuplicateKey`; any Tarantool error.
pub fn check_replacements<'a>(
    table: TableId,
    rows: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
) -> Result<()> {
    try_and_undo(|store| {
        rows.clone().try_for_each(|(key, _)| store.delete(table, key, None).map(drop))?;
        rows.filter_map(|(_, tuple)| tuple).try_for_each(|tuple| store.insert(table, tuple))
    })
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
        let mut row = Vec::new();
        if layout.has_computed_columns() {
            let (mut store, table) = (BoxStore::default(), layout.table.id);
            let old = store.get(table, key, &mut row)?.then_some(row);
            return old.map(|old| store.updated(&layout.padded(&old)?.unwrap_or(old), operations)).transpose();
        }
        let is_found = try_and_undo(|store| {
            pad_stored_row(store, layout, key).and_then(|()| store.update(layout.table.id, key, operations, &mut row))
        })?;
        Ok(is_found.then_some(row))
    };
    let Some(row) = preview(operations)? else { return Ok(None) };
    let complete = |row: Vec<u8>| match layout.has_computed_columns() {
        true => layout.prepare_tuple(&row).map(|row| row.into_owned()),
        false => Ok(row),
    };
    match if check { check_tuple(layout, &row)? } else { None } {
        None => Ok(Some((complete(row)?, operations.to_vec()))),
        Some(kept) => {
            let operations = update::merge_type_corrections(operations, &kept)?;
            Ok(preview(&operations)?.map(complete).transpose()?.map(|row| (row, operations)))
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

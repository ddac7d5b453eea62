//! Truncation marks: record, next to the rows, the last TRUNCATE that was applied to each table.
//!
//! The catalog names the schema change that last truncated a table. `_pico_truncations` names the last one applied to
//! this replicaset's rows. The mark is written in the transaction that empties the table and is replicated with it, so
//! no crash or failover can separate the two. A table whose mark is behind the catalog is not served until it is
//! emptied. Every table that the replicaset has had has a mark, which distinguishes a lost space from one that was
//! never created.

use crate::host::{Space, Transaction, failpoint};
use crate::local::notes::TRUNCATIONS_SPACE;
use catalog::{SchemaChangeId, State};
use model::msgpack::{self, Reader};
use model::{Result, TableId};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

/// A cache of the truncation marks.
#[derive(Default)]
pub struct Truncations {
    applied: RefCell<HashMap<TableId, SchemaChangeId>>,
    /// Tables whose truncation is being committed: their marks are already visible, but may still be rolled back.
    emptying: RefCell<HashSet<TableId>>,
    /// How often each table was emptied since the process started, including truncations that were rolled back.
    truncation_count: RefCell<HashMap<TableId, u64>>,
}

impl Truncations {
    /// Whether the truncation by `change`, or a later one, was applied to the table's rows.
    pub fn has_applied(&self, table: TableId, change: SchemaChangeId) -> bool {
        let known = self.applied.borrow().get(&table).copied();
        if known.is_some_and(|known| known >= change) {
            return true;
        }
        if self.emptying.borrow().contains(&table) {
            return false;
        }
        let seen = last_applied(table);
        self.applied.borrow_mut().insert(table, seen);
        seen >= change
    }

    /// The tables that must still be emptied, each with its pending truncation.
    pub fn pending(&self, state: &State) -> Vec<(TableId, SchemaChangeId)> {
        let due = state.schema.truncated.iter().filter(|(table, change)| !self.has_applied(**table, **change));
        due.map(|(table, change)| (*table, *change)).collect()
    }

    /// The last truncation applied to a table's rows, including one that is being committed.
    pub fn latest(&self, table: TableId) -> SchemaChangeId {
        let known = self.applied.borrow().get(&table).copied().filter(|_| self.emptying.borrow().is_empty());
        known.unwrap_or_else(|| last_applied(table))
    }

    pub fn truncation_count(&self, table: TableId) -> u64 {
        self.truncation_count.borrow().get(&table).copied().unwrap_or(0)
    }

    /// Records that all rows of a table are about to be deleted.
    pub fn record_truncation(&self, table: TableId) {
        *self.truncation_count.borrow_mut().entry(table).or_default() += 1;
    }

    /// Deletes all rows of a table and writes its truncation mark. Yields.
    ///
    /// Errors: any Tarantool error.
    pub fn truncate(&self, table: TableId, change: SchemaChangeId) -> Result<()> {
        self.emptying.borrow_mut().insert(table);
        self.record_truncation(table);
        super::watching::invalidate_views_and_caches(Some(table));
        let result = empty(table, change);
        self.emptying.borrow_mut().remove(&table);
        if result.is_ok() {
            self.applied.borrow_mut().insert(table, change);
        }
        result
    }
}

/// The last truncation applied to a table's local rows; 0 if none.
pub fn last_applied(table: TableId) -> SchemaChangeId {
    recorded_truncation(table).unwrap_or(0)
}

/// Returns the last TRUNCATE applied to a table's local rows, or 0 if there was none. None for a table that this
/// replicaset has never had.
pub fn recorded_truncation(table: TableId) -> Option<SchemaChangeId> {
    let row = TRUNCATIONS_SPACE.get(0, &key(table)).ok()??.to_vec();
    let mut reader = Reader::new(&row);
    reader.array_len().and_then(|_| reader.uint()).and_then(|_| reader.uint()).ok()
}

/// Writes an initial mark, which records that the replicaset has the table.
///
/// Errors: any Tarantool error.
pub fn ensure_truncation_record(table: TableId) -> Result<()> {
    if recorded_truncation(table).is_some() { Ok(()) } else { set_last_applied(table, 0) }
}

/// Records `change` as the last TRUNCATE applied to the table.
///
/// Errors: any Tarantool error.
pub fn set_last_applied(table: TableId, change: SchemaChangeId) -> Result<()> {
    let mut mark = Vec::with_capacity(16);
    msgpack::write_array_len(&mut mark, 2);
    msgpack::write_uint(&mut mark, table.into());
    msgpack::write_uint(&mut mark, change);
    TRUNCATIONS_SPACE.replace(&mark).map(drop)
}

fn empty(table: TableId, change: SchemaChangeId) -> Result<()> {
    let transaction = Transaction::begin()?;
    Space(table).truncate()?;
    set_last_applied(table, change)?;
    failpoint::trigger("truncate.emptying");
    transaction.commit()?;
    failpoint::trigger("truncate.emptied");
    Ok(())
}

/// Deletes the mark of a dropped table, inside the caller's transaction.
///
/// Errors: any Tarantool error.
pub fn delete_last_applied(table: TableId) -> Result<()> {
    TRUNCATIONS_SPACE.delete(0, &key(table)).map(drop)
}

fn key(table: TableId) -> Vec<u8> {
    let mut key = Vec::with_capacity(6);
    msgpack::write_array_len(&mut key, 1);
    msgpack::write_uint(&mut key, table.into());
    key
}

//! Truncations of sharded tables, remembered beside the rows.
//!
//! The catalog says which schema change truncated a table last. The space below says which of them the rows of this
//! replicaset have seen: the mark is written in the transaction that empties the table, and is replicated with it, so
//! no crash and no change of masters parts the two. A table whose mark is behind the catalog is not served before it is
//! empty. Every table that the replicaset has had has a mark: that tells a lost space from one that was never made.

use crate::host::{Space, Transaction, failpoint};
use crate::local::notes::TRUNCATIONS;
use catalog::{SchemaId, State};
use model::msgpack::{self, Reader};
use model::{Result, TableId};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

/// What is known of the marks.
#[derive(Default)]
pub struct Truncations {
    seen: RefCell<HashMap<TableId, SchemaId>>,
    /// Tables whose truncation is being committed: their marks can be read already, and may yet be undone.
    emptying: RefCell<HashSet<TableId>>,
    /// How often each table was emptied since the process began, also where that was undone.
    emptied: RefCell<HashMap<TableId, u64>>,
}

impl Truncations {
    /// Whether the rows of a table have seen its truncation by `change`, or a later one.
    pub fn has_seen(&self, table: TableId, change: SchemaId) -> bool {
        let known = self.seen.borrow().get(&table).copied();
        if known.is_some_and(|known| known >= change) {
            return true;
        }
        if self.emptying.borrow().contains(&table) {
            return false;
        }
        let seen = seen(table);
        self.seen.borrow_mut().insert(table, seen);
        seen >= change
    }

    /// The tables whose rows have yet to go, with the truncations that they have not seen.
    pub fn due(&self, state: &State) -> Vec<(TableId, SchemaId)> {
        let due = state.schema.truncated.iter().filter(|(table, change)| !self.has_seen(**table, **change));
        due.map(|(table, change)| (*table, *change)).collect()
    }

    /// The last truncation that a table's rows have seen, also while it is being committed.
    pub fn latest(&self, table: TableId) -> SchemaId {
        let known = self.seen.borrow().get(&table).copied().filter(|_| self.emptying.borrow().is_empty());
        known.unwrap_or_else(|| seen(table))
    }

    pub fn emptied(&self, table: TableId) -> u64 {
        self.emptied.borrow().get(&table).copied().unwrap_or(0)
    }

    /// Notes that all rows of a table are about to go.
    pub fn count(&self, table: TableId) {
        *self.emptied.borrow_mut().entry(table).or_default() += 1;
    }

    /// Deletes all rows of a table and says that they have seen the truncation. Yields.
    ///
    /// Errors: what Tarantool says.
    pub fn empty(&self, table: TableId, change: SchemaId) -> Result<()> {
        self.emptying.borrow_mut().insert(table);
        self.count(table);
        super::watching::lose(Some(table));
        let result = empty(table, change);
        self.emptying.borrow_mut().remove(&table);
        if result.is_ok() {
            self.seen.borrow_mut().insert(table, change);
        }
        result
    }
}

/// The last truncation that the rows of a table here have seen; 0 for none.
pub fn seen(table: TableId) -> SchemaId {
    mark(table).unwrap_or(0)
}

/// The same; None for a table that this replicaset has never had.
pub fn mark(table: TableId) -> Option<SchemaId> {
    let row = TRUNCATIONS.get(0, &key(table)).ok()??.to_vec();
    let mut reader = Reader::new(&row);
    reader.array_len().and_then(|_| reader.uint()).and_then(|_| reader.uint()).ok()
}

/// Notes that the replicaset has the table.
///
/// Errors: what Tarantool says.
pub fn remember(table: TableId) -> Result<()> {
    if mark(table).is_some() { Ok(()) } else { set_mark(table, 0) }
}

/// Errors: what Tarantool says.
pub fn set_mark(table: TableId, change: SchemaId) -> Result<()> {
    let mut mark = Vec::with_capacity(16);
    msgpack::write_array_len(&mut mark, 2);
    msgpack::write_uint(&mut mark, table.into());
    msgpack::write_uint(&mut mark, change);
    TRUNCATIONS.replace(&mark).map(drop)
}

fn empty(table: TableId, change: SchemaId) -> Result<()> {
    let transaction = Transaction::begin()?;
    Space(table).truncate()?;
    set_mark(table, change)?;
    failpoint::reach("truncate.emptying");
    transaction.commit()?;
    failpoint::reach("truncate.emptied");
    Ok(())
}

/// Forgets a table that is dropped, inside the caller's transaction.
///
/// Errors: what Tarantool says.
pub fn forget(table: TableId) -> Result<()> {
    TRUNCATIONS.delete(0, &key(table)).map(drop)
}

fn key(table: TableId) -> Vec<u8> {
    let mut key = Vec::with_capacity(6);
    msgpack::write_array_len(&mut key, 1);
    msgpack::write_uint(&mut key, table.into());
    key
}

//! Implements the traits of the crate `crud` on box: `Store` for the operations of a batch, `IndexCursor` for an index.

use super::transactions::locks::{self, VinylWrite};
use super::transactions::stuck;
use super::undo::{self, UndoRecord};
use super::{constraints, index_build};
use crate::host::txn::Savepoint;
use crate::host::{IteratorKind, Space, TimeSlice, Transaction, TupleIterator, fiber, logical_clock, tuple};
use crate::local::memory;
use crate::replication::acks;
use boot::memtx::Priority;
use crud::Layout;
use crud::batch::{RowRef, Store, duplicate_key_error, duplicate_row_error};
use crud::overlay::Version;
use crud::scan::{Direction, IndexCursor, ROWS_PER_YIELD};
use crud::selection::PRIMARY_INDEX_NAME;
use crud::update::FIRST_FIELD_NUMBER;
use model::{Code, Durability, Engine, Error, Result, TableId, msgpack};
use std::sync::Arc;

/// Updates up to this size are not charged until memory is short, because that takes a read.
const SMALL_UPDATE_BYTES: usize = 1_024;
/// A row that grows by no more than this, as it does with a larger number, is not refused as new data.
const SMALL_GROWTH_BYTES: usize = 32;

/// Access to Tarantool's spaces within one transaction: its own, or the caller's if `begin` is never called.
#[derive(Default)]
pub struct BoxStore {
    transaction: Option<Transaction>,
    has_written: bool,
    /// The old versions of written rows, kept while a native rollback is unsafe: see `undo`.
    undo: Option<Vec<UndoRecord>>,
    /// Whether the caller has charged the memory of the rows.
    is_charged: bool,
    /// Whether the rows come from a backup, and are not checked against other rows.
    is_restoring: bool,
    vinyl_writes: Vec<VinylWrite>,
    /// Limits the time of CHECK constraints and computed columns, if a router can send the write again.
    slice: Option<TimeSlice>,
    /// The table of the running operation, if it has constraints between rows.
    constrained: Option<Arc<Layout>>,
    /// The row of the running read, if it belongs to a stuck commit.
    stuck_row: Option<Version>,
}

/// A state of a `BoxStore` that it can be rolled back to.
pub struct StoreSavepoint {
    in_box: Savepoint,
    /// The length of the store's own undo log, if it keeps one.
    undo_len: Option<usize>,
}

impl Store for BoxStore {
    type Savepoint = StoreSavepoint;

    fn begin(&mut self) -> Result<()> {
        self.undo = undo::is_index_build_running().then(Vec::new);
        self.transaction = Some(Transaction::begin()?);
        Ok(())
    }

    fn check_members(&mut self) -> Result<()> {
        acks::check_in_sync()
    }

    fn commit(&mut self, durability: Durability) -> Result<()> {
        let Some(transaction) = self.transaction.take() else {
            return Err(Error::internal("there is no transaction to commit"));
        };
        let commit = acks::begin_commit()?;
        transaction.commit().map_err(translate_error)?;
        drop(commit);
        match durability {
            Durability::Replicated if self.has_written => acks::await_in_sync(),
            Durability::Replicated | Durability::Local => Ok(()),
        }
    }

    fn wait_confirmed(&mut self) -> Result<()> {
        acks::await_visible_rows_replicated()
    }

    fn rollback(&mut self) {
        self.transaction = None;
    }

    fn savepoint(&mut self) -> Result<Self::Savepoint> {
        // Keep undo records during an index build even in the caller's transaction: it writes global tables, which are
        // on memtx.
        if self.transaction.is_none() && self.undo.is_none() && undo::is_index_build_running() {
            self.undo = Some(Vec::new());
        }
        Ok(StoreSavepoint { in_box: Savepoint::new()?, undo_len: self.undo.as_ref().map(Vec::len) })
    }

    fn rollback_to(&mut self, savepoint: Self::Savepoint) -> Result<()> {
        let written = self
            .undo
            .as_mut()
            .zip(savepoint.undo_len)
            .and_then(|(undo, len)| (len < undo.len()).then(|| undo.split_off(len)));
        match written.map(|written| written.into_iter().rev().try_for_each(UndoRecord::restore)) {
            Some(Ok(())) => Ok(()),
            _ => savepoint.in_box.rollback(),
        }
    }

    fn before_row_checks(&mut self) -> Result<()> {
        if self.slice.as_mut().is_some_and(TimeSlice::is_over) {
            // With this code, the router sends the operation again as a transaction, which can yield.
            return Err(Error::new(Code::RowLocked, "the rows take too long to check without locks"));
        }
        Ok(())
    }

    #[inline]
    fn access(&mut self, layout: &Layout, row: RowRef<'_>, is_write: bool) -> Result<bool> {
        self.constrained = None;
        if is_write {
            super::table_locks::check_writer(None, &layout.table)?;
        }
        if is_write && !layout.table.constraints.is_empty() && !self.is_restoring {
            self.constrained =
                super::get()?.tables().get(layout.table.id).filter(|_| layout.table.engine == Engine::Memtx).cloned();
            self.constrained.as_ref().ok_or_else(|| constraints::needs_transaction_error(&layout.table.name))?;
        }
        self.stuck_row = None;
        if let Err(locked) = locks::check_access(layout, row, is_write) {
            let stuck = if is_write { None } else { stuck::version(layout, row)? };
            self.stuck_row = Some(stuck.ok_or(locked)?);
        }
        if is_write && layout.table.engine == Engine::Vinyl {
            self.vinyl_writes.push(VinylWrite::begin(layout, row)?);
        }
        Ok(false)
    }

    fn get(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        if let Some(version) = self.stuck_row.take() {
            return Ok(version.row().inspect(|tuple| out.extend_from_slice(tuple)).is_some());
        }
        append(Space(space).get(0, key).map_err(translate_error)?, out)
    }

    fn insert(&mut self, space: TableId, tuple: &[u8]) -> Result<()> {
        // A duplicate is reported or skipped, whatever else is wrong with the row.
        self.check_constraints(space, RowRef::Tuple(tuple), |old| Ok(Some(old.unwrap_or(tuple).to_vec())))?;
        self.note_write(space);
        self.check_memory(space, tuple)?;
        self.save_for_undo(space, RowRef::Tuple(tuple))?;
        Space(space).insert(tuple).map(drop).map_err(|error| translate_write_error(space, error, tuple))
    }

    fn replace(&mut self, space: TableId, tuple: &[u8]) -> Result<()> {
        self.check_constraints(space, RowRef::Tuple(tuple), |_| Ok(Some(tuple.to_vec())))?;
        self.note_write(space);
        self.check_memory(space, tuple).or_else(|refusal| admit_replacement(space, tuple, refusal))?;
        self.save_for_undo(space, RowRef::Tuple(tuple))?;
        Space(space).replace(tuple).map(drop).map_err(|error| translate_write_error(space, error, tuple))
    }

    fn delete(&mut self, space: TableId, key: &[u8], out: Option<&mut Vec<u8>>) -> Result<bool> {
        self.check_constraints(space, RowRef::Key(key), |_| Ok(None))?;
        self.note_write(space);
        self.save_for_undo(space, RowRef::Key(key))?;
        let old = Space(space).delete(0, key).map_err(translate_error)?;
        match out {
            Some(out) => append(old, out),
            None => Ok(old.is_some()),
        }
    }

    fn updated(&self, tuple: &[u8], operations: &[u8]) -> Result<Vec<u8>> {
        tuple::updated(tuple, operations).map_err(translate_error)
    }

    fn update(&mut self, space: TableId, key: &[u8], operations: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.check_constraints(space, RowRef::Key(key), |old| {
            old.map(|old| tuple::updated(old, operations)).transpose()
        })?;
        self.note_write(space);
        self.check_update_memory(space, key, operations)?;
        self.save_for_undo(space, RowRef::Key(key))?;
        let updated = Space(space).update(0, key, operations, FIRST_FIELD_NUMBER);
        append(updated.map_err(|error| translate_update_error(space, error, key, operations))?, out)
    }
}

impl BoxStore {
    /// Returns a store for the operations of routers.
    pub fn for_routers() -> Self {
        Self::within(TimeSlice::default())
    }

    /// Returns a store that refuses rows with constraints once the slice is over, if a transaction could write them.
    pub fn within(slice: TimeSlice) -> Self {
        Self { slice: logical_clock::cluster_has_transactions().then_some(slice), ..Self::default() }
    }

    /// Returns a store for the rows and records of a commit, whose memory is not charged row by row.
    pub fn for_commit() -> Self {
        Self { is_charged: true, ..Self::default() }
    }

    /// Returns a store for the rows of a backup, which arrive in any order.
    pub fn for_restored_rows() -> Self {
        Self { is_restoring: true, ..Self::default() }
    }

    /// Runs writes in a box transaction of their own, and waits for the local log.
    pub fn atomically(mut self, writes: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.begin()?;
        let start = self.savepoint()?;
        let written = writes(&mut self);
        if written.is_err() {
            // During an index build this undoes the writes by further ones, which must be committed.
            self.rollback_to(start)?;
        }
        let committed = self.commit(Durability::Local);
        written.and(committed)
    }

    /// Checks a write of the running operation before it is made. `new` computes the new tuple from the old one.
    #[inline]
    fn check_constraints(
        &self,
        space: TableId,
        row: RowRef<'_>,
        new: impl FnOnce(Option<&[u8]>) -> Result<Option<Vec<u8>>>,
    ) -> Result<()> {
        let Some(layout) = self.constrained.as_ref().filter(|layout| layout.table.id == space) else { return Ok(()) };
        let old = Space(space).get(0, &row.stored_key(layout)?).map_err(translate_error)?.map(|old| old.to_vec());
        match (old.as_deref(), new(old.as_deref())?) {
            (None, None) => Ok(()),
            (old, new) => constraints::check_change(layout, old, new.as_deref()),
        }
    }

    #[inline]
    fn note_write(&mut self, space: TableId) {
        self.has_written = true;
        logical_clock::stamp_change(space);
    }

    /// Saves the old version of a memtx row that is about to be written, if `undo` is kept.
    fn save_for_undo(&mut self, space: TableId, row: RowRef<'_>) -> Result<()> {
        // Rows of global tables are applied from the Raft log, which cannot wait for an index build.
        if self.transaction.is_some() {
            index_build::check_unlocked(space)?;
        }
        let Some(undo) = &mut self.undo else { return Ok(()) };
        let tables = super::get()?.tables();
        let Some(layout) = tables.get(space).filter(|layout| layout.table.engine == Engine::Memtx) else {
            return Ok(());
        };
        undo.push(UndoRecord::read(Space(space), row.stored_key(layout)?)?);
        Ok(())
    }

    /// Checks that there is enough free memory for a row. Writes applied from the Raft log, in the caller's
    /// transaction, have their own reserve.
    fn check_memory(&self, space: TableId, tuple: &[u8]) -> Result<()> {
        if self.transaction.is_none() || self.is_charged {
            return Ok(());
        }
        memory::charge_row(space, tuple.len(), Priority::Growth)
    }

    /// Like `check_memory`, for an update that may move its row to another size class.
    fn check_update_memory(&self, space: TableId, key: &[u8], operations: &[u8]) -> Result<()> {
        if self.transaction.is_none() || operations.len() <= SMALL_UPDATE_BYTES && !memory::is_short() {
            return Ok(());
        }
        let Some(stats) = memory::space_stats(space)? else { return Ok(()) };
        // The update itself reports a wrong key or operation.
        let Ok(Some(old)) = Space(space).get(0, key).map(|old| old.map(|old| old.to_vec())) else { return Ok(()) };
        let Ok(new) = tuple::updated(&old, operations) else { return Ok(()) };
        if memory::class_of(&stats, old.len()) == memory::class_of(&stats, new.len()) {
            return Ok(());
        }
        let grows = new.len() > old.len() + SMALL_GROWTH_BYTES;
        memory::charge_row(space, new.len(), if grows { Priority::Growth } else { Priority::Replacement })
    }
}

/// Admits a row that was refused as new data, if it replaces one of about its size or a larger one.
#[cold]
fn admit_replacement(space: TableId, tuple: &[u8], refusal: Error) -> Result<()> {
    let tables = super::get()?.tables();
    let Some(layout) = tables.get(space) else { return Err(refusal) };
    let old_bytes = Space(space).get(0, &RowRef::Tuple(tuple).stored_key(layout)?)?.map(|old| old.size());
    if old_bytes.is_none_or(|bytes| tuple.len() > bytes + SMALL_GROWTH_BYTES) {
        return Err(refusal);
    }
    memory::charge_row(space, tuple.len(), Priority::Replacement)
}

/// Rewrites a Tarantool error in terms of tables instead of spaces and the internal name of the primary index.
fn translate_error(error: Error) -> Error {
    // Tarantool 2.6 puts these names in single quotes; later versions use double quotes and append the row.
    let mut quoted = error.message.split(['\'', '"']).skip(1).step_by(2);
    match (error.code, quoted.next(), quoted.next()) {
        (Code::DuplicateKey, Some(PRIMARY_INDEX_NAME), Some(table)) => duplicate_key_error(table, None),
        (Code::DuplicateKey, Some(index), Some(table)) => duplicate_key_error(table, Some(index)),
        // Tarantool names the field by its position in the stored tuple, which users do not know.
        (Code::Argument, ..) if error.message.contains("double update of the same field") => {
            Error::new(Code::Argument, "a column is updated twice").with_hint("combine the operations on it into one")
        }
        // Vinyl aborted the transaction because of another one or a change of the space: the router retries it.
        (Code::Conflict, ..) => Error { code: Code::NotReady, ..error },
        _ => error,
    }
}

/// Like `translate_error`, but a duplicate has the key of the tuple that was refused.
#[cold]
fn translate_write_error(space: TableId, error: Error, tuple: &[u8]) -> Error {
    let error = translate_error(error);
    let Some(layout) = super::get().ok().and_then(|storage| storage.tables().get(space).cloned()) else { return error };
    let is_of = |index: Option<&str>| {
        error.code == Code::DuplicateKey && error == duplicate_key_error(&layout.table.name, index)
    };
    if is_of(None) {
        return duplicate_row_error(&layout, None, tuple);
    }
    match layout.table.indexes.iter().find(|index| index.unique && is_of(Some(index.name.as_str()))) {
        Some(index) => duplicate_row_error(&layout, Some(index), tuple),
        None => error,
    }
}

/// Like `translate_write_error`. Tarantool does not return the refused tuple, so it is computed again.
#[cold]
fn translate_update_error(space: TableId, error: Error, key: &[u8], operations: &[u8]) -> Error {
    if error.code == Code::DuplicateKey
        && let Ok(Some(old)) = Space(space).get(0, key).map(|old| old.map(|old| old.to_vec()))
        && let Ok(new) = tuple::updated(&old, operations)
    {
        return translate_write_error(space, error, &new);
    }
    translate_error(error)
}

fn append(tuple: Option<crate::host::Tuple>, out: &mut Vec<u8>) -> Result<bool> {
    if let Some(tuple) = &tuple {
        tuple.copy_to(out);
    }
    Ok(tuple.is_some())
}

/// A cursor over one index of a space.
pub struct BoxCursor {
    space: Space,
    index: u32,
    iterator: Option<TupleIterator>,
    may_yield: bool,
}

impl BoxCursor {
    pub fn new(space: TableId, index: u32) -> Self {
        Self { space: Space(space), index, iterator: None, may_yield: true }
    }

    /// Creates a cursor for use inside a transaction: it fails instead of yielding.
    pub fn non_yielding(space: TableId, index: u32) -> Self {
        Self { may_yield: false, ..Self::new(space, index) }
    }

    /// Errors: `SchemaChanged` when the index was dropped, which ends an iterator without an error.
    pub fn check_index(&self) -> Result<()> {
        let gone = || Error::new(Code::SchemaChanged, "an index was dropped while it was read");
        super::spaces::has_index(self.space.0, self.index)?.then_some(()).ok_or_else(gone)
    }
}

pub(super) fn iterator_kind(direction: Direction) -> IteratorKind {
    match direction {
        Direction::Less => IteratorKind::Lt,
        Direction::LessOrEqual => IteratorKind::Le,
        Direction::GreaterOrEqual => IteratorKind::Ge,
        Direction::Greater => IteratorKind::Gt,
    }
}

impl IndexCursor for BoxCursor {
    fn seek(&mut self, direction: Direction, parts: usize, key: &[u8]) -> Result<()> {
        let mut bytes = Vec::with_capacity(key.len() + 5);
        msgpack::write_array_len(&mut bytes, parts);
        bytes.extend_from_slice(key);
        self.iterator = Some(
            self.space
                .iterate(self.index, iterator_kind(direction), &bytes)
                .map_err(super::spaces::missing_as_schema_changed)?,
        );
        Ok(())
    }

    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        match &mut self.iterator {
            Some(iterator) => iterator.copy_next(out),
            None => Ok(false),
        }
    }

    fn pause(&mut self) -> Result<()> {
        if !self.may_yield {
            let message = format!("a selection in a transaction must examine fewer than {ROWS_PER_YIELD} rows");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("narrow it down, or use `first`"));
        }
        fiber::sleep_zero();
        if fiber::is_cancelled() {
            return Err(Error::new(Code::Cancelled, "cancelled while reading a table"));
        }
        Ok(())
    }
}

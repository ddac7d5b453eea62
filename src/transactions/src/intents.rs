//! The store on which a transaction's operations run: it locks rows and keeps their new versions in memory.
//!
//! `crud::Batch` runs over it as it does over box, so types and constraints are checked by the same code. The store
//! never waits. When it meets a lock it fails the operation and leaves an `Interruption`; the caller undoes the
//! operation's intents, waits, and runs it again on the newest rows.

use crate::locks::LockName;
use crate::participant::{Horizon, Participants, ReadScope, StuckCommits, UndoPosition};
use crud::Layout;
use crud::batch::{RowRef, Store};
use crud::compare::field_of;
use crud::ordered_key::KeyFormat;
use crud::overlay::{SharedOverlay, Version};
use crud::references::{NEWER_DUPLICATE_HINT, required_parents};
use crud::row::bucket_of_stored;
use model::{BucketId, Code, Durability, Error, Index, LockMode, LockWait, Result, TableId, TransactionId, msgpack};
use std::cell::RefCell;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;

/// The committed rows of a master. Any method may yield.
pub trait CommittedRows {
    /// Returns a table's layout and its last TRUNCATE. Errors: `SchemaChanged` when it is not served.
    fn table(&self, table: TableId) -> Result<(Arc<Layout>, u64)>;
    /// Returns the newest tuple with this key of a unique index.
    fn get(&self, table: TableId, index: u32, key: &[u8]) -> Result<Option<Rc<[u8]>>>;
    /// Applies Tarantool's update operations to a copy of a tuple.
    fn updated(&self, tuple: &[u8], operations: &[u8]) -> Result<Vec<u8>>;
    /// Checks that box would accept the tuple, because a commit must not fail for that later.
    fn check_storable(&self, layout: &Layout, tuple: &[u8]) -> Result<()>;
    /// Called before a write that evaluates expressions of its table. May yield, as a read of vinyl does.
    fn before_row_checks(&self) -> Result<()> {
        Ok(())
    }
    /// Errors: `BucketLocked` while another transaction has locked the table against writes.
    fn check_table_writable(&self, _: &Layout) -> Result<()> {
        Ok(())
    }
    /// The memory that the intents of all transactions may take, if this one is a load, which may exceed its own limit.
    /// Must not yield.
    fn load_bytes_max(&self) -> Result<Option<usize>> {
        Ok(None)
    }
    /// Called after a lock is taken. Waits for writes outside transactions that began before it.
    fn on_lock(&self, name: &[u8]) -> Result<()>;
    /// Whether the transaction may write a bucket that is closed for a move.
    fn is_admitted(&self, bucket: BucketId) -> bool;
    /// Errors: `BucketLocked` for a bucket that is closed to the transaction; `WrongBucket`, `NoMaster`.
    fn check_lockable(&self, bucket: BucketId) -> Result<()>;
    /// The bucket of a table's rows with these values of the sharding key, if the transaction can lock them here. With
    /// None, the check of the foreign key is left to the coordinator.
    fn bucket_here(&self, _: TableId, _: &[&[u8]]) -> Option<BucketId> {
        None
    }
    /// As `Store::has_snapshot`.
    fn has_snapshot(&self, _: &Layout) -> bool {
        false
    }
    /// The old versions of the table's rows in the transaction's snapshot; None at READ COMMITTED.
    fn snapshot(&self, layout: &Layout, bucket: BucketId) -> Result<Option<SharedOverlay>>;
    fn wait_confirmed(&self) -> Result<()>;
}

/// The reason why an operation cannot go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// The operation must wait for this lock.
    Lock(Vec<u8>, LockMode),
    /// The operation must wait for this commit, whose rows it has to see.
    Commit(TransactionId),
    /// The statement fails, whatever its operation would do with an error.
    Failure(Error),
}

/// The old and the new tuple of a row that an operation has changed.
#[derive(Clone, Debug)]
pub struct RowEvent {
    pub table: TableId,
    pub old: Option<Rc<[u8]>>,
    pub new: Option<Rc<[u8]>>,
}

/// One attempt at one operation of a transaction.
pub struct Attempt<'a, C> {
    pub participants: &'a RefCell<Participants>,
    pub committed: &'a C,
    pub id: TransactionId,
    pub horizon: Horizon,
    /// Whether reads lock their rows, as in a transaction that is sent as one text.
    pub locks_reads: bool,
    /// Whether reads are recorded, for validation at commit.
    pub is_serializable: bool,
    pub interruption: RefCell<Option<Interruption>>,
    /// The changes that the coordinator must know: those of global tables, and of tables with constraints between rows.
    /// Each has its position among the intents.
    pub events: RefCell<Vec<(usize, RowEvent)>>,
}

/// A row that an operation addresses.
struct Row {
    layout: Arc<Layout>,
    truncation: u64,
    bucket: BucketId,
    /// The key in the primary index, as a MessagePack array and as an ordered key.
    stored_key: Vec<u8>,
    key: Vec<u8>,
}

impl Row {
    fn lock_name(&self) -> Vec<u8> {
        LockName { bucket: self.bucket, table: self.layout.table.id, index: 0, key: &self.key }.encode()
    }
}

/// Returns a tuple with only the bucket and the primary key of another. That keeps the intents of a DELETE small, so
/// that it works when memory is short.
fn key_fields(layout: &Layout, tuple: &[u8]) -> Rc<[u8]> {
    let (table, mut out) = (&layout.table, Vec::with_capacity(32));
    let first = table.first_column_field();
    let count = first + table.primary_key.iter().max().map_or(0, |last| last + 1);
    msgpack::write_array_len(&mut out, count);
    for field in 0..count {
        let is_kept = field < first || table.primary_key.contains(&(field - first));
        out.extend_from_slice(is_kept.then(|| field_of(tuple, field)).flatten().unwrap_or(&[0xc0]));
    }
    out.into()
}

/// The error for a transaction that cannot be serialized with another one.
pub fn serialization_error(cause: &str) -> Error {
    Error::new(Code::Conflict, format!("could not serialize access: {cause}")).with_hint("run the transaction again")
}

impl<C: CommittedRows> Attempt<'_, C> {
    /// Records an interruption, and returns an error that ends the operation.
    pub fn interrupt(&self, interruption: Interruption) -> Error {
        self.interruption.borrow_mut().get_or_insert(interruption);
        Error::new(Code::RowLocked, "the row is locked by another transaction")
    }

    pub fn fail(&self, error: Error) -> Error {
        self.interrupt(Interruption::Failure(error))
    }

    fn row(&self, table: TableId, row: RowRef<'_>) -> Result<Row> {
        let (layout, truncation) = self.committed.table(table)?;
        let stored_key = row.stored_key(&layout)?;
        let bucket = if layout.is_sharded() { bucket_of_stored(&stored_key)? } else { 0 };
        let key = KeyFormat::of_primary_key(&layout).encode_array(&stored_key)?;
        Ok(Row { layout, truncation, bucket, stored_key, key })
    }

    fn own_rows(&self, table: TableId) -> Option<SharedOverlay> {
        self.participants.borrow().find(self.id)?.rows_of(table).cloned()
    }

    fn own_version(&self, row: &Row) -> Option<Version> {
        self.own_rows(row.layout.table.id)?.borrow().get(&row.key).cloned()
    }

    /// The row's version in the transaction's snapshot, if it has changed since.
    fn old_version(&self, row: &Row) -> Result<Option<Version>> {
        let old_versions = self.committed.snapshot(&row.layout, row.bucket).map_err(|error| self.fail(error))?;
        Ok(old_versions.and_then(|versions| versions.borrow().get(&row.key).cloned()))
    }

    /// Reads a row without a lock.
    fn read(&self, row: &Row) -> Result<Option<Rc<[u8]>>> {
        if let Some(own) = self.own_version(row) {
            return Ok(own.row().cloned());
        }
        let table = row.layout.table.id;
        let (participants, scope) = (self.participants.borrow(), ReadScope::Key(&row.key));
        let awaited = participants.find_awaited_commit(table, scope, self.horizon, StuckCommits::Overlay);
        let stuck = participants
            .stuck_rows(table, row.truncation, self.horizon)
            .find_map(|it| it.borrow().get(&row.key).cloned());
        drop(participants);
        if let Some(commit) = awaited {
            // Fail now, rather than after the wait, if the snapshot cannot read the table.
            self.old_version(row)?;
            return Err(self.interrupt(Interruption::Commit(commit)));
        }
        if self.is_serializable && !row.layout.table.is_internal() {
            self.participants.borrow_mut().get(self.id)?.reads.add_key(table, &row.key);
        }
        // Read the newest row before the snapshot's version: the read may yield, and the row may change meanwhile.
        let newest = self.committed.get(table, 0, &row.stored_key)?;
        Ok(stuck.or(self.old_version(row)?).map_or(newest, |version| version.row().cloned()))
    }

    /// Takes a lock, or interrupts the operation.
    pub fn lock(&self, name: Vec<u8>, mode: LockMode) -> Result<()> {
        let is_taken = self.participants.borrow_mut().try_lock(self.id, &name, mode);
        match is_taken.map_err(|error| self.fail(error))? {
            true => self.committed.on_lock(&name),
            false => Err(self.interrupt(Interruption::Lock(name, mode))),
        }
    }

    /// Locks a row's key and returns its newest version.
    fn lock_key(&self, row: &Row, mode: LockMode) -> Result<Option<Rc<[u8]>>> {
        if row.layout.is_sharded() {
            self.committed.check_lockable(row.bucket)?;
            self.lock(row.lock_name(), mode)?;
        }
        if let Some(own) = self.own_version(row) {
            return Ok(own.row().cloned());
        }
        let newest = self.committed.get(row.layout.table.id, 0, &row.stored_key)?;
        // A foreign key needs only the row's existence, which an update of other columns leaves as it was.
        let is_harmless = mode == LockMode::KeyShare && newest.is_some();
        if !is_harmless && self.old_version(row)?.is_some() {
            let table = &row.layout.table.name;
            let cause = format!("a row of table \"{table}\" has changed since the transaction's snapshot");
            return Err(self.fail(serialization_error(&cause)));
        }
        Ok(newest)
    }

    /// Like `lock_key`, but a row that the transaction cannot see is neither locked nor waited for.
    fn lock_existing(&self, row: &Row, mode: LockMode) -> Result<Option<Rc<[u8]>>> {
        if !self.locks_reads && self.read(row)?.is_none() { Ok(None) } else { self.lock_key(row, mode) }
    }

    /// Locks the row with a primary key, and returns its newest version. With `is_absent_locked`, the key is locked
    /// even if there is no row. The outer None means that the row was skipped.
    pub fn lock_row(
        &self,
        table: TableId,
        key: &[u8],
        mode: LockMode,
        wait: LockWait,
        is_absent_locked: bool,
    ) -> Result<Option<Option<Rc<[u8]>>>> {
        let row = self.row(table, RowRef::Key(key))?;
        if wait == LockWait::SkipLocked && self.has_running_blocker(&row, mode) {
            return Ok(None);
        }
        if is_absent_locked { self.lock_key(&row, mode) } else { self.lock_existing(&row, mode) }.map(Some)
    }

    fn has_running_blocker(&self, row: &Row, mode: LockMode) -> bool {
        let participants = self.participants.borrow();
        let blockers = participants.locks.get(&row.lock_name()).map(|lock| lock.nearest_blockers(self.id, mode));
        blockers.into_iter().flatten().any(|other| !participants.is_finishing(other))
    }

    /// Whether a running transaction has written the row under the lock that a deletion takes.
    fn may_be_leaving(&self, row: &Row) -> bool {
        let participants = self.participants.borrow();
        let Some(lock) = participants.locks.get(&row.lock_name()) else { return false };
        let running = lock.blockers(self.id, LockMode::KeyShare).filter(|other| !participants.is_finishing(*other));
        let mut intents = running.filter_map(|other| participants.find(other)?.rows_of(row.layout.table.id));
        intents.any(|rows| rows.borrow().get(&row.key).is_some())
    }

    /// Replaces the newest version of a locked row.
    fn write(&self, row: &Row, old: Option<Rc<[u8]>>, new: Option<&[u8]>) -> Result<()> {
        new.into_iter().try_for_each(|tuple| self.committed.check_storable(&row.layout, tuple))?;
        let table = &row.layout.table;
        let is_key =
            |index: &&Index| index.unique || table.constraints.global_unique.iter().any(|of| of.index == index.id);
        for index in table.indexes.iter().filter(is_key) {
            self.change_unique_value(row, index, old.as_deref(), new)?;
        }
        let is_reported = table.is_global() || !self.check_references(&row.layout, old.as_deref(), new)?;
        let new: Option<Rc<[u8]>> = new.map(Rc::from);
        let Some(tuple) = new.clone().or_else(|| old.as_ref().map(|old| key_fields(&row.layout, old))) else {
            return Ok(());
        };
        let mut participants = self.participants.borrow_mut();
        let admitted = participants.admit_row(self.id, tuple.len(), || self.committed.load_bytes_max());
        let participant = admitted.and_then(|()| participants.active(self.id)).map_err(|error| self.fail(error))?;
        let position = participant.position().intents;
        let version = Version { tuple, exists: new.is_some() };
        participant.write(&row.layout, row.truncation, row.key[..].into(), version);
        if is_reported {
            self.events.borrow_mut().push((position, RowEvent { table: table.id, old, new }));
        }
        Ok(())
    }

    /// Checks a change against the constraints between rows, if the rows of this master are enough for that. Returns
    /// false if the coordinator must do it.
    fn check_references(&self, layout: &Layout, old: Option<&[u8]>, new: Option<&[u8]>) -> Result<bool> {
        let constraints = &layout.table.constraints;
        if constraints.is_empty() {
            return Ok(true);
        }
        // Leave the check to the coordinator: the deletion may be the first half of a change of the primary key.
        if new.is_none() && constraints.needs_primary_key_change_tracking() {
            return Ok(false);
        }
        let layouts: Vec<_> =
            constraints.foreign_keys.iter().filter_map(|key| self.committed.table(key.parent).ok()).collect();
        let table_of = |id| layouts.iter().map(|(parent, _)| &*parent.table).find(|parent| parent.id == id);
        let bucket_here = |table, values: &[&[u8]]| self.committed.bucket_here(table, values);
        let Some(parents) = required_parents(layout, old, new, table_of, bucket_here) else { return Ok(false) };
        for parent in parents {
            // A missing parent is left to the coordinator too: an action of this statement may still create it.
            let row = self.row(parent.foreign_key.parent, RowRef::Key(&parent.key))?;
            if self.read(&row)?.is_none() || self.lock_key(&row, LockMode::KeyShare)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// If a write changes the value of a unique index, locks the old and the new value, and checks the new one. The
    /// coordinator does that for an index that is unique across replicasets.
    fn change_unique_value(&self, row: &Row, index: &Index, old: Option<&[u8]>, new: Option<&[u8]>) -> Result<()> {
        let (format, table) = (KeyFormat::of_columns(&row.layout, &index.columns), row.layout.table.id);
        let value = |tuple: Option<&[u8]>| tuple.filter(|it| !format.has_null(it)).map(|it| format.encode_tuple(it));
        let (old_value, new_value) = (value(old), value(new));
        if old_value == new_value {
            return Ok(());
        }
        if row.layout.is_sharded() {
            self.lock(row.lock_name(), LockMode::Update)?;
            for key in old_value.iter().chain(&new_value).filter(|_| index.unique) {
                let name = LockName { bucket: row.bucket, table, index: index.id, key };
                self.lock(name.encode(), LockMode::Update)?;
            }
        }
        let (Some(tuple), Some(value), true) = (new, new_value, index.unique) else { return Ok(()) };
        let mut stored_value = Vec::new();
        msgpack::write_array_len(&mut stored_value, index.columns.len());
        let fields = index.columns.iter().map(|column| column + row.layout.table.first_column_field());
        fields.for_each(|field| stored_value.extend_from_slice(field_of(tuple, field).unwrap_or(&[0xc0])));
        let (committed, own) = (self.committed.get(table, index.id, &stored_value)?, self.own_rows(table));
        let duplicate = || crud::batch::duplicate_row_error(&row.layout, Some(index), tuple);
        if let Some(other) = committed.filter(|other| own.as_ref().is_none_or(|own| !own.borrow().replaces(other))) {
            let is_newer = self.old_version(&self.row(table, RowRef::Tuple(&other))?)?.is_some();
            return Err(match is_newer {
                true if self.is_serializable => self.fail(serialization_error(NEWER_DUPLICATE_HINT)),
                true => duplicate().with_hint(NEWER_DUPLICATE_HINT),
                false => duplicate(),
            });
        }
        let first = own.map(|own| own.borrow_mut().first_from(index.id, Bound::Included(&value), false)).transpose()?;
        if first.flatten().is_some_and(|(entry, _)| entry.starts_with(&value)) { Err(duplicate()) } else { Ok(()) }
    }

    /// Undoes the intents after a position. The locks stay.
    pub fn undo_intents(&self, position: usize) {
        self.events.borrow_mut().retain(|(at, _)| *at < position);
        if let Ok(participant) = self.participants.borrow_mut().active(self.id) {
            participant.undo_intents(position, usize::MAX);
        }
    }
}

fn append(tuple: Option<Rc<[u8]>>, out: &mut Vec<u8>) -> bool {
    tuple.inspect(|tuple| out.extend_from_slice(tuple)).is_some()
}

impl<C: CommittedRows> Store for &Attempt<'_, C> {
    type Savepoint = UndoPosition;

    fn begin(&mut self) -> Result<()> {
        Ok(())
    }

    /// Nothing is replicated before the commit, so only the commit checks that enough members are in sync.
    fn check_members(&mut self) -> Result<()> {
        Ok(())
    }

    fn commit(&mut self, _: Durability) -> Result<()> {
        Ok(())
    }

    fn wait_confirmed(&mut self) -> Result<()> {
        self.committed.wait_confirmed()
    }

    fn rollback(&mut self) {}

    fn savepoint(&mut self) -> Result<UndoPosition> {
        let position = self.participants.borrow_mut().active(self.id).map(|participant| participant.position());
        position.map_err(|error| self.fail(error))
    }

    fn rollback_to(&mut self, savepoint: UndoPosition) -> Result<()> {
        self.undo_intents(savepoint.intents);
        Ok(())
    }

    fn before_row_checks(&mut self) -> Result<()> {
        self.committed.before_row_checks().map_err(|error| self.fail(error))
    }

    fn access(&mut self, layout: &Layout, row: RowRef<'_>, is_write: bool) -> Result<bool> {
        if is_write {
            self.committed.check_table_writable(layout)?;
        }
        Ok(is_write && self.committed.is_admitted(bucket_of_stored(row.bytes())?))
    }

    fn has_snapshot(&self, layout: &Layout) -> bool {
        self.committed.has_snapshot(layout)
    }

    fn get(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        let row = self.row(space, RowRef::Key(key))?;
        Ok(append(if self.locks_reads { self.lock_key(&row, LockMode::NoKeyUpdate) } else { self.read(&row) }?, out))
    }

    fn get_for_update(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        Ok(append(self.lock_existing(&self.row(space, RowRef::Key(key))?, LockMode::NoKeyUpdate)?, out))
    }

    fn get_for_delete(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        Ok(append(self.lock_existing(&self.row(space, RowRef::Key(key))?, LockMode::Update)?, out))
    }

    fn insert(&mut self, space: TableId, tuple: &[u8]) -> Result<()> {
        let row = self.row(space, RowRef::Tuple(tuple))?;
        // An existing row that no transaction is deleting is reported as a duplicate without waiting for its lock,
        // unless reads must lock. Most keys are new, so box is searched before the locks and intents.
        let is_arriving =
            self.participants.borrow().awaited_commit(space, ReadScope::Key(&row.key), self.horizon).is_some();
        let is_there = !self.locks_reads
            && (self.is_serializable || is_arriving || self.committed.get(space, 0, &row.stored_key)?.is_some())
            && !self.may_be_leaving(&row)
            && self.read(&row)?.is_some()
            && self.old_version(&row)?.is_none();
        match is_there || self.lock_key(&row, LockMode::Update)?.is_some() {
            true => Err(crud::batch::duplicate_row_error(&row.layout, None, tuple)),
            false => self.write(&row, None, Some(tuple)),
        }
    }

    fn replace(&mut self, space: TableId, tuple: &[u8]) -> Result<()> {
        let row = self.row(space, RowRef::Tuple(tuple))?;
        let old = self.lock_key(&row, LockMode::NoKeyUpdate)?;
        self.write(&row, old, Some(tuple))
    }

    fn delete(&mut self, space: TableId, key: &[u8], out: Option<&mut Vec<u8>>) -> Result<bool> {
        let row = self.row(space, RowRef::Key(key))?;
        let Some(old) = self.lock_existing(&row, LockMode::Update)? else { return Ok(false) };
        out.into_iter().for_each(|out| out.extend_from_slice(&old));
        self.write(&row, Some(old), None).map(|()| true)
    }

    fn updated(&self, tuple: &[u8], operations: &[u8]) -> Result<Vec<u8>> {
        self.committed.updated(tuple, operations)
    }

    fn update(&mut self, space: TableId, key: &[u8], operations: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        let row = self.row(space, RowRef::Key(key))?;
        let Some(old) = self.lock_existing(&row, LockMode::NoKeyUpdate)? else { return Ok(false) };
        let new = self.committed.updated(&old, operations)?;
        if KeyFormat::of_primary_key(&row.layout).encode_tuple(&new) != row.key {
            return Err(Error::new(Code::Argument, "an update by key cannot change the primary key"));
        }
        self.write(&row, Some(old), Some(&new))?;
        out.extend(new);
        Ok(true)
    }
}

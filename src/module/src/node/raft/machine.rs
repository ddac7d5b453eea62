//! The state machine on this instance: the catalog's state in memory, and the rows of global tables in box.
//!
//! The state and the rows are both as of the entry `applied`, because they are written in the same transaction as the
//! log. On disk the state is a snapshot plus the log after it: `restore` replays the log on the snapshot without
//! touching the rows, which already include those entries.

use crate::host::{Event, Transaction, Tuple, audit, failpoint, logical_clock};
use crate::local::format;
use crate::local::notes;
use crate::node::raft::deferred::{DeferredKind, DeferredWrites};
use crate::node::raft::disk;
use crate::node::raft::snapshot::{self, SnapshotContents, SnapshotRows};
use catalog::op::FORMAT_WITH_DDL_BATCHES;
use catalog::transactions::{Action, TransactionOp};
use catalog::{CasGuard, Change, Entry, InstanceState, Op, Outcome, Shared, State};
use consensus::{CommittedEntry, EntryPayload, Log, LogPosition, Membership, WriteBatch};
use model::{Code, Error, InstanceName, RaftId, Result, SchemaChange, Table, TableId, TableState};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use wire::message::{decode, encode};

/// The rows of global tables, and the spaces that hold them. Nothing here yields.
pub trait GlobalRowStore {
    /// Whether the table has its space here, with exactly the unique indexes that the catalog defines, because the
    /// result of a write depends on them. False while an index is being built.
    fn is_ready(&self, state: &State, table: TableId) -> Result<bool>;
    /// Whether the table has its space here.
    fn has_space(&self, table: TableId) -> bool;
    /// Applies the changes of one entry and returns the result for its proposer.
    fn write(&self, table: Arc<Table>, changes: &[u8]) -> Result<Vec<u8>>;
    /// Deletes all rows, if the table is global and has its space here.
    fn clear(&self, state: &State, table: TableId) -> Result<()>;
    /// All rows of all global tables.
    fn all(&self, state: &State) -> Result<Vec<(TableId, Vec<Tuple>)>>;
    /// Adds rows, an array of them, to a table.
    fn load(&self, state: &State, table: TableId, rows: &[u8]) -> Result<()>;
    /// Sets the tables that must not be read.
    fn set_unreadable(&self, tables: BTreeSet<TableId>);
}

/// Deferred entries that have now been applied: the log index and result of each.
type DeferredResults = Vec<(u64, Result<Vec<u8>>)>;

/// An entry that was applied.
pub struct AppliedEntry {
    pub position: LogPosition,
    /// The outcome of the entry; None when it has no catalog operation.
    pub outcome: Option<Outcome>,
    /// The result of a write to a global table.
    pub rows: Option<Result<Vec<u8>>>,
    /// Whether a global write was deferred; its result then comes from `apply_deferred`.
    pub is_deferred: bool,
}

/// The state as other fibers and threads see it: replaced as a whole after each transaction.
pub struct PublishedCatalog {
    state: RefCell<Arc<State>>,
    /// Fires when the state was replaced.
    pub changed: Event,
}

impl PublishedCatalog {
    pub fn new(state: State) -> Result<Rc<Self>> {
        Ok(Rc::new(Self { state: RefCell::new(Arc::new(state)), changed: Event::new()? }))
    }

    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }
}

/// Called after each transaction that applied something, with the new state.
pub type ApplyListener = Box<dyn Fn(&Arc<State>)>;

pub struct StateMachine {
    state: State,
    applied: u64,
    snapshot_index: u64,
    rows: Rc<dyn GlobalRowStore>,
    deferred_writes: DeferredWrites,
    /// The set last passed to `rows.set_unreadable`.
    unreadable: BTreeSet<TableId>,
    published: Rc<PublishedCatalog>,
    listener: ApplyListener,
}

/// Reads the catalog's state from disk: the snapshot, and on it the log's entries that were applied.
pub fn restore(log: &Log) -> Result<(State, u64)> {
    let (snapshot_index, mut state) = match disk::read_catalog()? {
        Some((index, bytes)) => (index, State::from_bytes(&bytes, format::newest_readable())?),
        None => (0, State::default()),
    };
    for CommittedEntry { position, payload } in log.replay(snapshot_index)? {
        if let EntryPayload::Data { data, .. } = payload {
            state.apply(position.index, &Entry::from_bytes(&data, format::newest_readable())?);
        }
    }
    Ok((state, snapshot_index))
}

impl StateMachine {
    /// Creates a machine whose `state` is as of the entry `applied`.
    pub fn new(
        state: State,
        applied: u64,
        snapshot_index: u64,
        rows: Rc<dyn GlobalRowStore>,
        published: Rc<PublishedCatalog>,
        listener: ApplyListener,
    ) -> Result<Self> {
        let (held, unreadable) = (DeferredWrites::default(), BTreeSet::new());
        held.reload()?;
        let mut machine =
            Self { state, applied, snapshot_index, rows, deferred_writes: held, unreadable, published, listener };
        machine.mark_missing_unreadable()?;
        machine.publish_unreadable();
        Ok(machine)
    }

    /// Returns the deferred writes.
    pub fn deferred_writes(&self) -> DeferredWrites {
        self.deferred_writes.clone()
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_index
    }

    /// Persists the log and applies the committed entries in one transaction, then publishes the new state.
    ///
    /// Errors: Tarantool's, such as `Storage` when the disk is full. Nothing has changed then, so the call can be
    /// retried.
    pub fn write(
        &mut self,
        persist: &WriteBatch,
        snapshot: Option<&SnapshotContents<'_>>,
        committed: &[CommittedEntry],
    ) -> Result<Vec<AppliedEntry>> {
        let (old_applied, old_snapshot) = (self.applied, self.snapshot_index);
        let applied =
            self.write_all(persist, snapshot, committed).inspect_err(|_| self.restore(old_applied, old_snapshot))?;
        self.publish_unreadable();
        if snapshot.is_some() || !committed.is_empty() {
            let state = Arc::new(self.state.clone());
            *self.published.state.borrow_mut() = Arc::clone(&state);
            (self.listener)(&state);
            failpoint::trigger("apply.published");
            self.published.changed.notify_all();
        }
        Ok(applied)
    }

    /// Marks global tables whose spaces have not arrived as unreadable.
    fn mark_missing_unreadable(&self) -> Result<()> {
        let tables = self.state.all_tables().filter(is_operable_global).map(|table| table.id);
        let transaction = Transaction::begin()?;
        for table in tables.filter(|table| !self.deferred_writes.has(*table)) {
            if !self.rows.is_ready(&self.state, table)? {
                self.deferred_writes.set_unreadable(table)?;
            }
        }
        transaction.commit()
    }

    /// Resets the in-memory state after a failed transaction.
    fn restore(&mut self, applied: u64, snapshot_index: u64) {
        self.state = State::clone(&self.published.state());
        (self.applied, self.snapshot_index) = (applied, snapshot_index);
        self.reload_deferred();
    }

    fn reload_deferred(&self) {
        if let Err(error) = self.deferred_writes.reload() {
            log::error!("raft: cannot read the deferred writes to global tables: {error}");
        }
    }

    /// Tells the storage which global tables are unreadable. Returns whether that set has changed.
    fn publish_unreadable(&mut self) -> bool {
        let unreadable = self.deferred_writes.unreadable_tables();
        let has_changed = unreadable != self.unreadable;
        if has_changed {
            self.rows.set_unreadable(unreadable.clone());
            self.unreadable = unreadable;
        }
        has_changed
    }

    /// Applies a batch of deferred writes to a table that has become ready. Returns the result of each entry, or None
    /// when there is nothing to apply.
    ///
    /// Errors: as `write`.
    pub fn apply_deferred(&mut self) -> Result<Option<DeferredResults>> {
        for table in self.deferred_writes.tables() {
            if self.rows.is_ready(&self.state, table)? {
                let written = self.apply_deferred_batch(table).inspect_err(|_| self.reload_deferred())?;
                if self.publish_unreadable() {
                    (self.listener)(&self.published.state());
                }
                return Ok(Some(written));
            }
        }
        Ok(None)
    }

    fn apply_deferred_batch(&self, table: TableId) -> Result<DeferredResults> {
        let notes = self.deferred_writes.next_batch(table)?;
        let mut written = Vec::with_capacity(notes.len());
        let transaction = Transaction::begin()?;
        let mut definition = Vec::new();
        for note in &notes {
            match note.kind {
                DeferredKind::Definition => definition.extend_from_slice(&note.bytes),
                DeferredKind::Changes => {
                    let definition_at_commit = match &std::mem::take(&mut definition)[..] {
                        [] => self.definition(table)?,
                        bytes => Arc::new(decode(bytes)?),
                    };
                    written
                        .push((note.position.0, self.write_rows(note.position.0, definition_at_commit, &note.bytes)?));
                }
                DeferredKind::AllRows => {
                    self.rows.clear(&self.state, table)?;
                    self.rows.load(&self.state, table, &note.bytes)?;
                }
                DeferredKind::MoreRows => self.rows.load(&self.state, table, &note.bytes)?,
            }
        }
        self.deferred_writes.remove(table, &notes)?;
        failpoint::trigger("held.releasing");
        transaction.commit()?;
        failpoint::trigger("held.released");
        Ok(written)
    }

    /// Applies one entry's changes to a table. The inner result is deterministic, including rejections. A local
    /// failure, such as running out of memory, is the outer error, so that instances do not diverge.
    fn write_rows(&self, index: u64, table: Arc<Table>, changes: &[u8]) -> Result<Result<Vec<u8>>> {
        match logical_clock::with_stamp(model::Timestamp::of_entry(index), || self.rows.write(table, changes)) {
            Err(error) if error.code == Code::Storage => Err(error),
            result => Ok(result),
        }
    }

    fn definition(&self, table: TableId) -> Result<Arc<Table>> {
        let found = self.state.table_by_id(table).map(Shared::arc);
        found.ok_or_else(|| Error::internal("received rows for a table that is not in the catalog"))
    }

    fn write_all(
        &mut self,
        persist: &WriteBatch,
        snapshot: Option<&SnapshotContents<'_>>,
        committed: &[CommittedEntry],
    ) -> Result<Vec<AppliedEntry>> {
        failpoint::trigger("apply.begins");
        let transaction = Transaction::begin()?;
        if let Some(snapshot) = snapshot {
            self.install(snapshot)?;
            failpoint::trigger("snapshot.installed");
        }
        disk::write(persist)?;
        failpoint::trigger("apply.log_written");
        let applied = committed.iter().map(|entry| self.apply(entry)).collect::<Result<_>>()?;
        if !committed.is_empty() {
            failpoint::trigger("apply.applied");
        }
        transaction.commit()?;
        if !committed.is_empty() {
            failpoint::trigger("apply.committed");
        }
        Ok(applied)
    }

    /// Applies the rest of the log, removes the lost instances, and starts a new log after it with this instance as the
    /// only voter. Runs in one transaction and does not publish the new state.
    pub fn recover(
        &mut self,
        rest: &[CommittedEntry],
        position: LogPosition,
        lost: BTreeSet<InstanceName>,
        me: RaftId,
    ) -> Result<()> {
        let (old_applied, old_snapshot) = (self.applied, self.snapshot_index);
        let about = [("index", position.index.into()), ("what", Op::Recover { lost: lost.clone() }.to_string().into())];
        self.recover_all(rest, position, lost, me).inspect_err(|_| self.restore(old_applied, old_snapshot))?;
        audit::record_for_client("change", &about);
        Ok(())
    }

    fn recover_all(
        &mut self,
        rest: &[CommittedEntry],
        position: LogPosition,
        lost: BTreeSet<InstanceName>,
        me: RaftId,
    ) -> Result<()> {
        let transaction = Transaction::begin()?;
        rest.iter().try_for_each(|entry| self.apply(entry).map(drop))?;
        self.state.apply(position.index, &Entry::new(Op::Recover { lost })).into_result()?;
        let others = self.state.topology.instances.values().filter(|other| other.state != InstanceState::Expelled);
        let learners = others.map(|other| other.raft_id).filter(|other| *other != me);
        let (_, mut persist) = Log::begin_at(position, Membership::new([me], learners));
        persist.truncate_from = Some(0);
        disk::write(&persist)?;
        disk::write_catalog(position.index, &self.state.to_bytes()?)?;
        failpoint::trigger("recover.writing");
        transaction.commit()?;
        failpoint::trigger("recover.written");
        Ok(())
    }

    fn apply(&mut self, entry: &CommittedEntry) -> Result<AppliedEntry> {
        let position = entry.position;
        self.applied = position.index;
        let nothing = AppliedEntry { position, outcome: None, rows: None, is_deferred: false };
        let EntryPayload::Data { data, .. } = &entry.payload else { return Ok(nothing) };
        let decoded = Entry::from_bytes(data, format::newest_readable())?;
        let outcome = self.state.apply(position.index, &decoded);
        let mut applied = nothing;
        if let (Outcome::Applied { changes: made, .. }, op) = (&outcome, decoded.op) {
            self.record_in_audit(position.index, &op);
            for (table, changes) in op.into_global_writes() {
                let definition = self.definition(table)?;
                if self.deferred_writes.has(table) || !self.rows.is_ready(&self.state, table)? {
                    let noted =
                        if self.state.format >= FORMAT_WITH_DDL_BATCHES { encode(&*definition)? } else { Vec::new() };
                    self.deferred_writes.add(table, position.index, &noted, &changes)?;
                    applied.is_deferred = true;
                } else {
                    let rows = applied.rows.insert(self.write_rows(position.index, definition, &changes)?);
                    if let CasGuard::Migration { role, .. } = &decoded.guard {
                        notes::write_number(&notes::migration_key(role, rows.is_ok()), position.index)?;
                    }
                }
            }
            for change in made {
                match change {
                    Change::SchemaCommitted(done) => self.follow_schema(&done.change, done.table)?,
                    Change::RestoreCancelled => self.discard_deferred()?,
                    _ => {}
                }
            }
        }
        Ok(AppliedEntry { outcome: Some(outcome), ..applied })
    }

    fn record_in_audit(&self, index: u64, op: &Op) {
        if !audit::is_open() || !op.is_administrative() {
            return;
        }
        let by = match op {
            Op::SchemaPrepare { by, .. } | Op::ChangeAccess { by, .. } | Op::SequenceSet { by, .. } => {
                Some(self.state.access.name_of(*by))
            }
            Op::Transaction(TransactionOp { action: Action::Stage(step), .. }) => {
                Some(self.state.access.name_of(step.by))
            }
            _ => None,
        };
        audit::record("change", &[("index", index.into()), ("user", by.into()), ("what", op.to_string().into())]);
    }

    /// Applies the effects of a schema change on the rows of a global table.
    fn follow_schema(&self, change: &SchemaChange, table: TableId) -> Result<()> {
        let is_global = || self.state.table_by_id(table).is_some_and(|table| table.is_global());
        match change {
            SchemaChange::CreateTable { .. } if is_global() && !self.rows.is_ready(&self.state, table)? => {
                self.deferred_writes.set_unreadable(table)
            }
            SchemaChange::DropTable { .. } => self.deferred_writes.discard(table),
            SchemaChange::Truncate { .. } => {
                if self.deferred_writes.has(table) {
                    self.deferred_writes.set_rows(table, self.applied, [])?;
                }
                self.rows.clear(&self.state, table)
            }
            _ => Ok(()),
        }
    }

    fn discard_deferred(&self) -> Result<()> {
        self.deferred_writes.tables().into_iter().try_for_each(|table| self.deferred_writes.discard(table))
    }

    fn install(&mut self, snapshot: &SnapshotContents<'_>) -> Result<()> {
        let SnapshotContents { index, state, .. } = snapshot;
        self.discard_deferred()?;
        for table in state.all_tables().filter(is_operable_global) {
            if self.rows.is_ready(state, table.id)? {
                self.rows.clear(state, table.id)?;
                snapshot.rows(table.id).try_for_each(|rows| self.rows.load(state, table.id, rows))?;
            } else {
                self.deferred_writes.set_rows(table.id, *index, snapshot.rows(table.id))?;
            }
        }
        disk::write_catalog(*index, &state.to_bytes()?)?;
        self.state = state.clone();
        self.applied = *index;
        self.snapshot_index = *index;
        Ok(())
    }

    /// Whether this instance has all rows of global tables. It must not send a snapshot otherwise.
    pub fn has_all_rows(&self) -> bool {
        self.deferred_writes.is_empty()
            && self.state.all_tables().filter(is_operable_global).all(|table| self.rows.has_space(table.id))
    }

    /// Takes a snapshot for another instance: the data for Raft's message, and the rows.
    pub fn snapshot(&self) -> Result<(Vec<u8>, SnapshotRows)> {
        failpoint::trigger("snapshot.made");
        Ok((snapshot::encode_payload(&self.state)?, SnapshotRows::new(self.applied, self.rows.all(&self.state)?)))
    }

    /// Returns the applied index and the published state.
    pub fn published(&self) -> (u64, Arc<State>) {
        (self.applied, self.published.state())
    }

    /// Records the log index of the snapshot on disk.
    pub fn set_snapshot_index(&mut self, index: u64) {
        self.snapshot_index = index;
    }

    /// Writes a snapshot of the state, so that the log before it can be deleted. Returns its log index.
    pub fn write_snapshot(&mut self) -> Result<u64> {
        let transaction = Transaction::begin()?;
        disk::write_catalog(self.applied, &self.state.to_bytes()?)?;
        failpoint::trigger("compact.writing");
        transaction.commit()?;
        failpoint::trigger("compact.written");
        self.snapshot_index = self.applied;
        Ok(self.applied)
    }
}

/// Whether the table is global and operable, and so has rows.
fn is_operable_global(table: &&Shared<Table>) -> bool {
    table.is_global() && table.state == TableState::Operable
}

//! The state machine on this instance: the catalog's state in memory, and the rows of global tables in box.
//!
//! The state is as of `applied`, rows are as of the same entry because both are written in the transaction that also
//! keeps the log. On disk the state is a snapshot and the log after it: `restore` replays the log on the snapshot
//! without touching rows, which have seen those entries already.

use crate::host::{Event, Transaction, Tuple, audit, failpoint};
use crate::local::format;
use crate::local::notes;
use crate::node::raft::disk;
use crate::node::raft::held::{Held, Kind};
use crate::node::raft::snapshot::{self, Contents, RowsAt};
use catalog::op::BATCHES;
use catalog::{Change, Entry, Guard, InstanceState, Op, Outcome, Shared, State};
use consensus::{Committed, Log, Membership, Payload, Persist, Position};
use model::{Code, Error, InstanceName, RaftId, Result, SchemaChange, Table, TableId, TableState};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use wire::message::{decode, encode};

/// The rows of global tables, and the spaces that hold them. Nothing here yields.
pub trait Rows {
    /// Whether the table has its space here, and the unique indexes that the state wants it to have, no more and no
    /// fewer: what a write comes to depends on them. Not while one is being made.
    fn is_in_place(&self, state: &State, table: TableId) -> Result<bool>;
    /// Whether the table has its space here.
    fn is_here(&self, table: TableId) -> bool;
    /// Applies the changes of one entry; returns what its proposer is to hear.
    fn write(&self, table: Arc<Table>, changes: &[u8]) -> Result<Vec<u8>>;
    /// Deletes all rows, if the table is global and has its space here.
    fn clear(&self, state: &State, table: TableId) -> Result<()>;
    /// All rows of all global tables.
    fn all(&self, state: &State) -> Result<Vec<(TableId, Vec<Tuple>)>>;
    /// Adds rows, an array of them, to a table.
    fn load(&self, state: &State, table: TableId, rows: &[u8]) -> Result<()>;
    /// Says which tables must not be read.
    fn set_unreadable(&self, tables: BTreeSet<TableId>);
}

/// Entries that waited for their table, by their index, with what came of each.
type Released = Vec<(u64, Result<Vec<u8>>)>;

/// An entry that was applied.
pub struct Applied {
    pub position: Position,
    /// What came of the entry; None when it carries nothing of ours.
    pub outcome: Option<Outcome>,
    /// What a global write returned.
    pub rows: Option<Result<Vec<u8>>>,
    /// Whether the rows of a global write wait for their table: its result comes from `release` then.
    pub is_held: bool,
}

/// The state as other fibers and threads see it: replaced as a whole after each transaction.
pub struct Published {
    state: RefCell<Arc<State>>,
    /// Fires when the state was replaced.
    pub changed: Event,
}

impl Published {
    pub fn new(state: State) -> Result<Rc<Self>> {
        Ok(Rc::new(Self { state: RefCell::new(Arc::new(state)), changed: Event::new()? }))
    }

    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }
}

/// Called after each transaction that applied something, with the new state.
pub type Listener = Box<dyn Fn(&Arc<State>)>;

pub struct Machine {
    state: State,
    applied: u64,
    snapshot_index: u64,
    rows: Rc<dyn Rows>,
    held: Held,
    /// The tables that `rows` was told of last.
    unreadable: BTreeSet<TableId>,
    published: Rc<Published>,
    listener: Listener,
}

/// Reads the catalog's state from disk: the snapshot, and on it the log's entries that were applied.
pub fn restore(log: &Log) -> Result<(State, u64)> {
    let (snapshot_index, mut state) = match disk::read_catalog()? {
        Some((index, bytes)) => (index, State::from_bytes(&bytes, format::reads())?),
        None => (0, State::default()),
    };
    for Committed { position, payload } in log.replay(snapshot_index)? {
        if let Payload::Data { data, .. } = payload {
            state.apply(position.index, &Entry::from_bytes(&data, format::reads())?);
        }
    }
    Ok((state, snapshot_index))
}

impl Machine {
    /// A machine that stands at the log's applied entry with this state.
    pub fn new(
        state: State,
        applied: u64,
        snapshot_index: u64,
        rows: Rc<dyn Rows>,
        published: Rc<Published>,
        listener: Listener,
    ) -> Result<Self> {
        let (held, unreadable) = (Held::default(), BTreeSet::new());
        held.read()?;
        let mut machine = Self { state, applied, snapshot_index, rows, held, unreadable, published, listener };
        machine.note_missing()?;
        machine.tell_unreadable();
        Ok(machine)
    }

    /// The entries whose rows wait for their tables.
    pub fn held(&self) -> Held {
        self.held.clone()
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_index
    }

    /// One transaction: the log's rows, and the effects of what is committed. Then the new state is published.
    ///
    /// Errors: Tarantool's, such as `Storage` when the disk is full. Nothing was done then: the same call may be made
    /// again.
    pub fn write(
        &mut self,
        persist: &Persist,
        snapshot: Option<&Contents<'_>>,
        committed: &[Committed],
    ) -> Result<Vec<Applied>> {
        let before = (self.applied, self.snapshot_index);
        let applied = self.write_all(persist, snapshot, committed).inspect_err(|_| self.restore(before))?;
        self.tell_unreadable();
        if snapshot.is_some() || !committed.is_empty() {
            let state = Arc::new(self.state.clone());
            *self.published.state.borrow_mut() = Arc::clone(&state);
            (self.listener)(&state);
            failpoint::reach("apply.published");
            self.published.changed.notify_all();
        }
        Ok(applied)
    }

    /// Tables whose spaces never came are as those that are on their way.
    fn note_missing(&self) -> Result<()> {
        let tables = self.state.schema.tables.values().filter(is_filled).map(|table| table.id);
        let transaction = Transaction::begin()?;
        for table in tables.filter(|table| !self.held.has(*table)) {
            if !self.rows.is_in_place(&self.state, table)? {
                self.held.set_unreadable(table)?;
            }
        }
        transaction.commit()
    }

    /// Goes back to these entries after a transaction that wrote nothing.
    fn restore(&mut self, before: (u64, u64)) {
        self.state = State::clone(&self.published.state());
        (self.applied, self.snapshot_index) = before;
        self.read_held();
    }

    fn read_held(&self) {
        if let Err(error) = self.held.read() {
            log::error!("raft: what waits for global tables: {error}");
        }
    }

    /// Returns whether other tables are readable now.
    fn tell_unreadable(&mut self) -> bool {
        let unreadable = self.held.unreadable();
        let is_news = unreadable != self.unreadable;
        if is_news {
            self.rows.set_unreadable(unreadable.clone());
            self.unreadable = unreadable;
        }
        is_news
    }

    /// Writes some of what waits for a table that is in place by now. Returns the entries with what came of each, or
    /// None when there is nothing to write.
    ///
    /// Errors: as `write`.
    pub fn release(&mut self) -> Result<Option<Released>> {
        for table in self.held.tables() {
            if self.rows.is_in_place(&self.state, table)? {
                let written = self.release_some(table).inspect_err(|_| self.read_held())?;
                if self.tell_unreadable() {
                    (self.listener)(&self.published.state());
                }
                return Ok(Some(written));
            }
        }
        Ok(None)
    }

    fn release_some(&self, table: TableId) -> Result<Released> {
        let notes = self.held.portion(table)?;
        let mut written = Vec::with_capacity(notes.len());
        let transaction = Transaction::begin()?;
        let mut definition = Vec::new();
        for note in &notes {
            match note.kind {
                Kind::Definition => definition.extend_from_slice(&note.bytes),
                Kind::Changes => {
                    let of_then = match &std::mem::take(&mut definition)[..] {
                        [] => self.definition(table)?,
                        bytes => Arc::new(decode(bytes)?),
                    };
                    written.push((note.place.0, self.write_rows(of_then, &note.bytes)?));
                }
                Kind::AllRows => {
                    self.rows.clear(&self.state, table)?;
                    self.rows.load(&self.state, table, &note.bytes)?;
                }
                Kind::MoreRows => self.rows.load(&self.state, table, &note.bytes)?,
            }
        }
        self.held.remove(table, &notes)?;
        failpoint::reach("held.releasing");
        transaction.commit()?;
        failpoint::reach("held.released");
        Ok(written)
    }

    /// Writes one entry's changes to a table. What they come to is the same on every instance, refusals too. Want of
    /// memory is not: it must not part them.
    fn write_rows(&self, table: Arc<Table>, changes: &[u8]) -> Result<Result<Vec<u8>>> {
        match self.rows.write(table, changes) {
            Err(error) if error.code == Code::Storage => Err(error),
            result => Ok(result),
        }
    }

    fn definition(&self, table: TableId) -> Result<Arc<Table>> {
        let found = self.state.schema.table_by_id(table).map(Shared::arc);
        found.ok_or_else(|| Error::internal("rows for a table that the catalog does not have"))
    }

    fn write_all(
        &mut self,
        persist: &Persist,
        snapshot: Option<&Contents<'_>>,
        committed: &[Committed],
    ) -> Result<Vec<Applied>> {
        failpoint::reach("apply.begins");
        let transaction = Transaction::begin()?;
        if let Some(snapshot) = snapshot {
            self.install(snapshot)?;
            failpoint::reach("snapshot.installed");
        }
        disk::write(persist)?;
        failpoint::reach("apply.log_written");
        let applied = committed.iter().map(|entry| self.apply(entry)).collect::<Result<_>>()?;
        if !committed.is_empty() {
            failpoint::reach("apply.applied");
        }
        transaction.commit()?;
        if !committed.is_empty() {
            failpoint::reach("apply.committed");
        }
        Ok(applied)
    }

    /// Applies what is left of the log, removes the instances that are lost, and begins another log behind that, of
    /// which this instance is the only voter. One transaction; what is published stays as it was.
    pub fn recover(
        &mut self,
        rest: &[Committed],
        position: Position,
        lost: BTreeSet<InstanceName>,
        me: RaftId,
    ) -> Result<()> {
        let before = (self.applied, self.snapshot_index);
        let about = [("index", position.index.into()), ("what", Op::Recover { lost: lost.clone() }.to_string().into())];
        self.recover_all(rest, position, lost, me).inspect_err(|_| self.restore(before))?;
        audit::note_of_client("change", &about);
        Ok(())
    }

    fn recover_all(
        &mut self,
        rest: &[Committed],
        position: Position,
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
        failpoint::reach("recover.writing");
        transaction.commit()?;
        failpoint::reach("recover.written");
        Ok(())
    }

    fn apply(&mut self, entry: &Committed) -> Result<Applied> {
        let position = entry.position;
        self.applied = position.index;
        let nothing = Applied { position, outcome: None, rows: None, is_held: false };
        let Payload::Data { data, .. } = &entry.payload else { return Ok(nothing) };
        let decoded = Entry::from_bytes(data, format::reads())?;
        let outcome = self.state.apply(position.index, &decoded);
        let mut applied = nothing;
        if let (Outcome::Applied { changes: made, .. }, op) = (&outcome, decoded.op) {
            self.tell_audit(position.index, &op);
            if let Op::GlobalWrite { table, changes, .. } = op {
                let definition = self.definition(table)?;
                if self.held.has(table) || !self.rows.is_in_place(&self.state, table)? {
                    let noted = if self.state.format >= BATCHES { encode(&*definition)? } else { Vec::new() };
                    self.held.add(table, position.index, &noted, &changes)?;
                    applied.is_held = true;
                } else {
                    let rows = applied.rows.insert(self.write_rows(definition, &changes)?);
                    if let Guard::Migration { role, .. } = &decoded.guard {
                        notes::write_number(&notes::migration_key(role, rows.is_ok()), position.index)?;
                    }
                }
            }
            for change in made {
                if let Change::SchemaCommitted(done) = change {
                    self.follow_schema(&done.change, done.table)?;
                }
            }
        }
        Ok(Applied { outcome: Some(outcome), ..applied })
    }

    fn tell_audit(&self, index: u64, op: &Op) {
        if !audit::is_open() || !op.is_administrative() {
            return;
        }
        let by = match op {
            Op::SchemaPrepare { by, .. } | Op::ChangeAccess { by, .. } => Some(self.state.access.name_of(*by)),
            _ => None,
        };
        audit::note("change", &[("index", index.into()), ("user", by.into()), ("what", op.to_string().into())]);
    }

    /// What a change of the schema means for the rows of a global table.
    fn follow_schema(&self, change: &SchemaChange, table: TableId) -> Result<()> {
        let is_global = || self.state.schema.table_by_id(table).is_some_and(|table| table.is_global());
        match change {
            SchemaChange::CreateTable { .. } if is_global() && !self.rows.is_in_place(&self.state, table)? => {
                self.held.set_unreadable(table)
            }
            SchemaChange::DropTable { .. } => self.held.forget(table),
            SchemaChange::Truncate { .. } => {
                if self.held.has(table) {
                    self.held.set_rows(table, self.applied, [])?;
                }
                self.rows.clear(&self.state, table)
            }
            _ => Ok(()),
        }
    }

    fn install(&mut self, snapshot: &Contents<'_>) -> Result<()> {
        let Contents { index, state, .. } = snapshot;
        self.held.tables().into_iter().try_for_each(|table| self.held.forget(table))?;
        for table in state.schema.tables.values().filter(is_filled) {
            if self.rows.is_in_place(state, table.id)? {
                self.rows.clear(state, table.id)?;
                snapshot.rows(table.id).try_for_each(|rows| self.rows.load(state, table.id, rows))?;
            } else {
                self.held.set_rows(table.id, *index, snapshot.rows(table.id))?;
            }
        }
        disk::write_catalog(*index, &state.to_bytes()?)?;
        self.state = state.clone();
        self.applied = *index;
        self.snapshot_index = *index;
        Ok(())
    }

    /// Whether this instance has all rows that the state says: no other instance is to begin with less.
    pub fn has_all_rows(&self) -> bool {
        self.held.is_empty()
            && self.state.schema.tables.values().filter(is_filled).all(|table| self.rows.is_here(table.id))
    }

    /// What another instance needs to stand where this one does: the data for Raft's message, and the rows.
    pub fn snapshot(&self) -> Result<(Vec<u8>, RowsAt)> {
        failpoint::reach("snapshot.made");
        Ok((snapshot::data(&self.state)?, RowsAt::new(self.applied, self.rows.all(&self.state)?)))
    }

    /// The state as others see it, and the entry that it stands at.
    pub fn published(&self) -> (u64, Arc<State>) {
        (self.applied, self.published.state())
    }

    /// The snapshot on disk stands at this entry now.
    pub fn has_snapshot_at(&mut self, index: u64) {
        self.snapshot_index = index;
    }

    /// Writes the state's snapshot, so that the log before it can go; returns the entry that it stands at.
    pub fn write_snapshot(&mut self) -> Result<u64> {
        let transaction = Transaction::begin()?;
        disk::write_catalog(self.applied, &self.state.to_bytes()?)?;
        failpoint::reach("compact.writing");
        transaction.commit()?;
        failpoint::reach("compact.written");
        self.snapshot_index = self.applied;
        Ok(self.applied)
    }
}

/// Whether it is a global table that has rows.
fn is_filled(table: &&Shared<Table>) -> bool {
    table.is_global() && table.state == TableState::Operable
}

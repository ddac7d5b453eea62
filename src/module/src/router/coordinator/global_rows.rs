//! A transaction's changes of global tables. They are intents on the coordinator, are copied to the masters that run
//! its queries, and are committed by one Raft entry (`catalog::global_commits`).
//!
//! Rows of global tables have no locks: a row that another transaction has changed meanwhile is a `Conflict` at COMMIT.

use super::{Member, StatementScope, WorkOptions};
use crate::host::{Deadline, fiber, logical_clock};
use crate::node;
use crate::router::{self, global};
use crate::storage::transactions::definitions::{check_held_table, to_held_table};
use crate::storage::{self, transactions::messages, transactions::recovery};
use catalog::global_commits::{GlobalTableWrite, PreparedTransaction};
use catalog::op::{FORMAT_14, FORMAT_WITH_OPERATIONS, FORMAT_WITH_POSTGRES};
use catalog::transactions::{Action, lost_error};
use catalog::{Op, State};
use crud::ordered_key::KeyFormat;
use crud::retry::AttemptFailure;
use crud::wire::OpKind;
use crud::{Layout, RowWriter};
use model::msgpack::write_array_len;
use model::{Code, Error, InstanceName, LockMode, ReplicasetName, Result, TableId, Timestamp, TransactionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use transactions::held_tables::HeldTable;
use transactions::intents::serialization_error;
use transactions::protocol::{ChangedRow, Request, Work};

/// How long the coordinator tells the participants of a commit. They also find its outcome by themselves.
const FINISH_MS: u64 = 60_000;
const FINISH_PAUSE_MS: u64 = 200;
const ABANDONED_AFTER_ENTRIES: u64 = 1_000;
/// Above this size, a shorter entry is worth trying the changes once more.
const WHOLE_ROWS_BYTES_MAX: usize = 16 << 10;
/// The state of a copy while it is being changed. No log has this prefix.
const UNKNOWN_COPY: LogPrefix = LogPrefix { len: usize::MAX, last_serial: 0 };

tx_local! {
    static IS_FINISHING_ABANDONED: Cell<bool> = const { Cell::new(false) };
}

/// The rows of global tables that a transaction has changed or locked.
#[derive(Default)]
pub(super) struct GlobalRows {
    /// The changes, in the order of their commands.
    log: RefCell<Vec<LogEntry>>,
    /// The tables in the log, each with the command of its first entry.
    tables: RefCell<Vec<(u32, HeldTable)>>,
    last_serial: Cell<u64>,
    has_read: Cell<bool>,
    /// Whether a serializable snapshot lacks the master that orders it with the writers of global tables.
    pub is_unordered: Cell<bool>,
}

struct LogEntry {
    command: u32,
    /// Tells the entry from those that had its position before a rollback.
    serial: u64,
    layout: Arc<Layout>,
    /// A row that was only locked has equal versions.
    row: ChangedRow,
}

/// The first entries of the log, as they were at some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LogPrefix {
    len: usize,
    last_serial: u64,
}

/// The net changes of one table: for each key in stored form, the row's first and last version.
struct TableChanges {
    layout: Arc<Layout>,
    rows: BTreeMap<Vec<u8>, (Vec<u8>, ChangedRow)>,
}

impl GlobalRows {
    pub fn is_empty(&self) -> bool {
        self.log.borrow().is_empty()
    }

    pub fn has_changes(&self) -> bool {
        self.log.borrow().iter().any(|entry| entry.row.old != entry.row.new)
    }

    pub fn push(&self, command: u32, layout: Arc<Layout>, row: ChangedRow) -> Result<()> {
        let mut tables = self.tables.borrow_mut();
        if tables.iter().all(|(_, held)| held.table.id != row.table) {
            tables.push((command, to_held_table(&layout)?));
        }
        self.last_serial.update(|serial| serial + 1);
        self.log.borrow_mut().push(LogEntry { command, serial: self.last_serial.get(), layout, row });
        Ok(())
    }

    fn len_before(&self, command: u32) -> usize {
        self.log.borrow().partition_point(|entry| entry.command < command)
    }

    /// The first entries as they are now.
    fn prefix(&self, len: usize) -> LogPrefix {
        let log = self.log.borrow();
        let entries = &log[..len.min(log.len())];
        LogPrefix { len: entries.len(), last_serial: entries.last().map_or(0, |entry| entry.serial) }
    }

    fn changes_at(&self, positions: Range<usize>) -> Vec<ChangedRow> {
        let log = self.log.borrow();
        let rows = log.get(positions).unwrap_or_default().iter().map(|entry| &entry.row);
        rows.filter(|row| row.old != row.new).cloned().collect()
    }

    pub fn rollback_to(&self, command: u32) {
        let len = self.len_before(command);
        self.log.borrow_mut().truncate(len);
        self.tables.borrow_mut().retain(|(of, _)| *of < command);
    }

    /// Returns to the state of a new transaction.
    pub fn clear(&self) {
        self.rollback_to(0);
        self.has_read.set(false);
        self.is_unordered.set(false);
    }

    /// Checks that the transaction's global rows still fit their tables.
    ///
    /// Errors: `Conflict` when a schema change has rewritten, renamed or removed the rows.
    fn check_tables(&self, state: &State) -> Result<()> {
        self.tables.borrow().iter().try_for_each(|(_, held)| check_held_table(held, state))
    }

    fn net_changes(&self) -> Result<BTreeMap<TableId, TableChanges>> {
        let mut tables = BTreeMap::new();
        for LogEntry { layout, row, .. } in self.log.borrow().iter() {
            let Some(tuple) = row.new.as_ref().or(row.old.as_ref()) else { continue };
            let table = tables
                .entry(row.table)
                .or_insert_with(|| TableChanges { layout: Arc::clone(layout), rows: BTreeMap::new() });
            let mut key = Vec::new();
            RowWriter::new(layout, 0).key_of_stored(tuple, &mut key)?;
            let (_, net) =
                table.rows.entry(KeyFormat::of_primary_key(layout).encode_tuple(tuple)).or_insert((key, row.clone()));
            net.new.clone_from(&row.new);
        }
        Ok(tables)
    }
}

impl TableChanges {
    /// Checks that the rows are as the transaction found them, and that the new ones fit beside all others.
    ///
    /// Errors: `Conflict`, `DuplicateKey`.
    fn check(&self) -> Result<()> {
        let table = &self.layout.table;
        for (key, row) in self.rows.values() {
            let mut now = Vec::new();
            if storage::global::get(&self.layout, key, &mut now)?.then_some(&now) != row.old.as_deref() {
                let cause = format!("another transaction has changed a row of the global table \"{}\"", table.name);
                return Err(serialization_error(&cause));
            }
        }
        let rows = self.rows.values().map(|(key, row)| (&key[..], row.new.as_ref().map(|tuple| &tuple[..])));
        storage::global::check_replacements(table.id, rows)
    }

    /// Encodes the changes for `storage::global::write`. Large rows get only their changed fields, where that works.
    fn encode(&self, state: &State) -> Vec<u8> {
        let whole = self.encode_with(state, |_, _| None);
        if whole.len() <= WHOLE_ROWS_BYTES_MAX || state.format < FORMAT_WITH_POSTGRES {
            return whole;
        }
        let fields = self.encode_with(state, |old, new| crud::update::assignments_between(old, new).ok());
        if fields.len() < whole.len() && storage::global::can_write(&self.layout, &fields) { fields } else { whole }
    }

    /// The rows that get no assignments are all deleted first, because values of a unique index may change places.
    fn encode_with(&self, state: &State, assignments: impl Fn(&[u8], &[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
        // The rows have passed the constraints of this version of the table, and applying an entry cannot yield.
        let is_checked = self.layout.has_constraints() && state.format >= FORMAT_WITH_OPERATIONS;
        let verb = if is_checked { OpKind::Restore } else { OpKind::Insert };
        let (mut deleted, mut updated, mut inserted) = (Vec::new(), Vec::new(), Vec::new());
        for (key, row) in self.rows.values().filter(|(_, row)| row.old != row.new) {
            let (old, new) = (row.old.as_ref(), row.new.as_ref());
            if let Some(operations) = old.zip(new).and_then(|(old, new)| assignments(old, new)) {
                updated.push([&[0x93, OpKind::Restore as u8][..], key, &operations].concat());
                continue;
            }
            // The key is followed by neither expected values nor update operations.
            deleted.extend(old.map(|_| [&[0x94, OpKind::Delete as u8][..], key, &[0x90, 0xc0]].concat()));
            inserted.extend(new.map(|tuple| [&[0x92, verb as u8][..], tuple].concat()));
        }
        let mut changes = Vec::new();
        write_array_len(&mut changes, deleted.len() + updated.len() + inserted.len());
        changes.extend([deleted, updated, inserted].into_iter().flatten().flatten());
        changes
    }
}

impl StatementScope {
    /// Notes that the transaction reads a global table.
    pub fn note_global_read(&self) {
        self.transaction.global_rows.has_read.set(true);
        if self.transaction.global_rows.is_unordered.get() {
            self.fail(serialization_error("the master that orders commits to global tables did not answer"));
        }
    }

    /// Brings a member's copy of the transaction's global rows up to date. Returns the member as it is then.
    pub(super) fn copy_global_rows(
        &self,
        name: &InstanceName,
        member: Member,
        deadline: Deadline,
    ) -> Result<Member, AttemptFailure> {
        self.copy_global_rows_before(name, member, u32::MAX, deadline)
    }

    /// Like `copy_global_rows`, without the changes from a command on.
    pub(super) fn copy_global_rows_before(
        &self,
        name: &InstanceName,
        member: Member,
        command: u32,
        deadline: Deadline,
    ) -> Result<Member, AttemptFailure> {
        let (rows, copied) = (&self.transaction.global_rows, member.global_rows);
        let wanted = rows.prefix(rows.len_before(command));
        if copied == wanted {
            return Ok(member);
        }
        let node = node::get().map_err(AttemptFailure::NotSent)?;
        if *name == node.me.name {
            return Ok(member);
        }
        let send = |work| self.send_work(name, &member, work, WorkOptions::default(), deadline);
        // Sending all rows each time would take quadratic time in a transaction that writes them one by one.
        let can_add = (1..wanted.len).contains(&copied.len)
            && rows.prefix(copied.len) == copied
            && node.state().format >= FORMAT_14;
        self.change_member(name, |member| member.global_rows = UNKNOWN_COPY);
        if !can_add || !send(Work::AddGlobalRows(rows.changes_at(copied.len..wanted.len)))?.is_empty() {
            send(Work::SetGlobalRows(rows.changes_at(0..wanted.len)))?;
        }
        self.change_member(name, |member| member.global_rows = wanted);
        Ok(self.transaction.members.borrow().get(name).cloned().unwrap_or(member))
    }

    /// Orders the commit of a serializable transaction with those that write global tables. Their rows are marked
    /// nowhere before their entry, so validation alone would let two such transactions miss each other's writes.
    pub(super) fn lock_global_tables(&self, deadline: Deadline) -> Result<()> {
        let (transaction, rows) = (&self.transaction, &self.transaction.global_rows);
        let has_written = || transaction.members.borrow().values().any(|member| member.holdings.intent_bytes > 0);
        let mode = match transaction.is_serializable() {
            true if rows.has_changes() || transaction.owns_catalog_record() && has_written() => LockMode::Update,
            true if rows.has_read.get() && has_written() => LockMode::Share,
            _ => return Ok(()),
        };
        self.lock_values(0, 0, vec![Vec::new()], mode, deadline)
    }

    /// Checks the global rows that the transaction has locked or changed. For a commit its writers must be prepared, so
    /// that a later change of these rows is also later than the commit.
    ///
    /// Errors: `Conflict` when one has changed; `Timeout`, `NotReady`.
    pub(super) fn check_locked_global_rows(&self, deadline: Deadline) -> Result<()> {
        let (rows, node) = (&self.transaction.global_rows, node::get()?);
        if rows.is_empty() {
            return Ok(());
        }
        global::await_acknowledged_writes()?;
        await_entry(logical_clock::now().index, deadline)?;
        rows.check_tables(&node.state())?;
        rows.net_changes()?.values().try_for_each(TableChanges::check)
    }

    /// Returns the index of the entry that has committed the rows.
    pub(super) fn propose_global_rows(&self, prepared: Option<PreparedTransaction>, deadline: Deadline) -> Result<u64> {
        let (node, tables) = (node::get()?, self.transaction.global_rows.net_changes()?);
        let owns_record = self.transaction.owns_catalog_record();
        loop {
            let (state, mut writes) = (node.state(), Vec::new());
            // A later schema change counts as a write, and so makes the catalog reject the entry.
            self.transaction.global_rows.check_tables(&state)?;
            for (table, changes) in &tables {
                let (table_version, last_write) =
                    (changes.layout.table.version, state.global_commits.last_write(*table));
                await_entry(last_write, deadline)?;
                changes.check()?;
                writes.push(GlobalTableWrite {
                    table: *table,
                    table_version,
                    last_write,
                    changes: changes.encode(&state),
                });
            }
            let op = match owns_record {
                true if state.transactions.find(self.transaction.current_id()).is_none() => return Err(lost_error()),
                true => self.transaction.catalog_op(Action::Commit { writes, prepared }),
                false => Op::CommitGlobalRows { writes, prepared },
            };
            match node.propose(op, deadline) {
                Ok(result) => return Ok(result.index),
                Err(error) if error.code == Code::Conflict && !deadline.has_passed() => node.catch_up(deadline)?,
                Err(error) if matches!(error.code, Code::SchemaChanged | Code::TransactionAborted) => {
                    return Err(serialization_error(&error.message));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn await_entry(index: u64, deadline: Deadline) -> Result<()> {
    match node::get()?.raft.wait_written(index, deadline) {
        true => Ok(()),
        false => Err(Error::new(Code::Timeout, "timed out waiting for earlier writes to a global table")),
    }
}

pub(super) fn spawn_finish(id: TransactionId, index: u64, replicasets: Vec<ReplicasetName>) {
    _ = fiber::spawn("pico_finish", move || {
        finish(id, index, replicasets);
        _ = finish_abandoned(index);
    });
}

/// Tells the participants of a commit, and then removes its outcome from the catalog.
fn finish(id: TransactionId, index: u64, mut replicasets: Vec<ReplicasetName>) {
    let (at, deadline) = (Timestamp::of_entry(index), Deadline::after_ms(FINISH_MS));
    let tell = |replicaset: &ReplicasetName| {
        messages::ask(&messages::master_of(replicaset)?, Request::Finish { id, at }, deadline)
    };
    while !deadline.has_passed() && !fiber::is_cancelled() {
        replicasets.retain(|replicaset| tell(replicaset).is_err());
        if replicasets.is_empty()
            && node::get().and_then(|it| it.propose(Op::ForgetTransaction { id }, deadline)).is_ok()
        {
            return;
        }
        _ = router::get().map(|router| router.changed.wait(Deadline::after_ms(FINISH_PAUSE_MS)));
    }
}

/// Finishes the commits that are much older than an index, because their coordinators have failed. Their participants
/// have found the outcome by themselves, but nobody else would remove it from the catalog.
fn finish_abandoned(index: u64) -> Result<()> {
    let state = node::get()?.state();
    let is_abandoned = |(_, at): &&(TransactionId, u64)| at + ABANDONED_AFTER_ENTRIES < index;
    let abandoned = state.global_commits.committed().iter().find(is_abandoned);
    if let Some((id, at)) = abandoned.filter(|_| !IS_FINISHING_ABANDONED.replace(true)) {
        let replicasets = state.topology.replicasets.keys().filter(|name| recovery::has_unexpelled_instances(name));
        finish(*id, *at, replicasets.cloned().collect());
        IS_FINISHING_ABANDONED.set(false);
    }
    Ok(())
}

//! What a master keeps in memory for each transaction: its locks, its intents, its snapshots and its place in the
//! commit protocol.
//!
//! Locks and intents are logged with the number of the command that made them, so that a failed statement or ROLLBACK
//! TO can undo them. Undoing goes in bounded steps, because a transaction may have millions.

use crate::commit::Holdings;
use crate::held_tables::{HeldTable, HeldTables};
use crate::locks::{Acquisition, LockTable};
use crate::protocol::Home;
use crate::read_set::ReadSet;
use crud::overlay::{Overlay, SharedOverlay, Version};
use crud::{Key, Layout};
use foldhash::HashMap;
use model::{Code, Error, LockMode, Result, TableId, Timestamp, TransactionId};
use sharding::BucketRange;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The memory that the intents of any transaction may take on one master.
pub const INTENT_BYTES_MAX: usize = 256 << 20;
/// A load gets further memory in such steps.
const LOAD_STEP_BYTES: usize = 32 << 20;

/// The most changes of one table that `Participant::rows_before` goes through, because it does not yield.
const REPLAYED_CHANGES_MAX: usize = 100_000;

/// A participant's place in the commit protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The transaction runs statements, and may be aborted at any time.
    #[default]
    Active,
    /// The home has fixed the lower bound of the commit timestamp, in memory only. It may still abort.
    Marked,
    /// A fiber is writing its record, its decision or its rows. Only that fiber may end it.
    Writing,
    /// The transaction's record is durable, and only the outcome at the home ends it.
    Prepared { home: Home },
    /// The transaction has ended, and its locks are being released.
    Ending,
}

/// The uncommitted rows of one table.
#[derive(Clone, Debug)]
pub struct TableIntents {
    pub rows: SharedOverlay,
    /// The table's last TRUNCATE when the first of them was written.
    pub truncation: u64,
}

/// A position in a participant's logs of locks and intents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UndoPosition {
    pub locks: usize,
    pub intents: usize,
}

#[derive(Debug, Default)]
pub struct Participant {
    /// The coordinator's wall clock at BEGIN. It only selects the victim of a deadlock.
    pub started_us: i64,
    pub phase: Phase,
    /// Set from the start of the commit on: the commit timestamp will not be lower.
    pub prepared_at: Option<Timestamp>,
    /// Whether it is prepared with the Raft log as its home.
    pub is_decided_by_raft: bool,
    /// Whether some of its rows are in their tables and others are not.
    pub is_partly_applied: bool,
    /// The commit timestamp, if it is committed but its rows could not be written. Readers then take its intents.
    pub stuck_at: Option<Timestamp>,
    pub intents: BTreeMap<TableId, TableIntents>,
    /// Copies of its uncommitted rows of global tables, on an instance other than the coordinator.
    pub global_rows: BTreeMap<TableId, SharedOverlay>,
    pub held_tables: HeldTables,
    pub reads: ReadSet,
    /// The lock that it is waiting for.
    pub waiting: Option<(Key, LockMode)>,
    /// Requests with a lower command number were given up by the coordinator.
    pub command_min: u32,
    /// The memory beyond `INTENT_BYTES_MAX` that its intents have been granted.
    load_bytes: usize,
    lock_log: Vec<(Key, Option<LockMode>)>,
    intent_log: Vec<(TableId, Key, Option<Version>)>,
    commands: Vec<(u32, UndoPosition)>,
}

impl Participant {
    pub fn position(&self) -> UndoPosition {
        UndoPosition { locks: self.lock_log.len(), intents: self.intent_log.len() }
    }

    /// Records a table in which the transaction has just taken its first lock.
    pub fn hold(&mut self, table: HeldTable) {
        self.held_tables.add(table, self.lock_log.len());
    }

    /// Notes that the locks and intents from here on belong to this command or a later one.
    pub fn begin_command(&mut self, command: u32) {
        if self.commands.last().is_none_or(|(last, _)| *last < command) {
            self.commands.push((command, self.position()));
        }
    }

    /// Refuses the requests below a command from now on. Returns false, and changes nothing, if the transaction has
    /// already reached that command.
    pub fn refuse_commands_below(&mut self, command: u32) -> bool {
        let is_current = self.command_min < command && self.commands.last().is_none_or(|(last, _)| *last < command);
        self.command_min = if is_current { command } else { self.command_min };
        is_current
    }

    /// Returns the position before a command. Unless `keeps_locks`, the commands from there on are forgotten.
    pub fn rewind_to(&mut self, command: u32, keeps_locks: bool) -> UndoPosition {
        let at = self.commands.partition_point(|(earlier, _)| *earlier < command);
        let before = self.commands.get(at).map_or(self.position(), |(_, position)| *position);
        self.commands.truncate(at + usize::from(keeps_locks));
        UndoPosition { locks: if keeps_locks { self.lock_log.len() } else { before.locks }, ..before }
    }

    /// The names of its locks from a position in their log on. None stands for a lock that was only strengthened.
    pub fn lock_names(&self, from: usize) -> impl Iterator<Item = Option<&Key>> {
        self.lock_log.iter().skip(from).map(|(name, previous)| previous.is_none().then_some(name))
    }

    pub fn rows_of(&self, table: TableId) -> Option<&SharedOverlay> {
        let rows = self.intents.get(&table).map(|intents| &intents.rows).or_else(|| self.global_rows.get(&table));
        rows.filter(|rows| !rows.borrow().is_empty())
    }

    /// Like `rows_of`, as the rows were before a command.
    ///
    /// Errors: `LimitExceeded` if the table has changed both before and since, and very often.
    pub fn rows_before(&self, table: TableId, command: u32) -> Result<Option<SharedOverlay>> {
        let Some(current) = self.rows_of(table) else { return Ok(None) };
        let at = self.commands.partition_point(|(earlier, _)| *earlier < command);
        let position = self.commands.get(at).map_or(usize::MAX, |(_, position)| position.intents);
        let (earlier, later) = self.intent_log.split_at(position.min(self.intent_log.len()));
        let is_of_table = |(of, ..): &&(TableId, Key, Option<Version>)| *of == table;
        if later.iter().all(|(of, ..)| *of != table) {
            return Ok(Some(Rc::clone(current)));
        }
        if earlier.iter().all(|(of, ..)| *of != table) {
            return Ok(None);
        }
        let current = current.borrow();
        if self.intent_log.iter().filter(is_of_table).nth(REPLAYED_CHANGES_MAX).is_some() {
            let message = format!(
                "a query reads table \"{}\" after its functions have changed it, in a transaction with more than \
                 {REPLAYED_CHANGES_MAX} changes of it on one replicaset",
                current.layout().table.name
            );
            return Err(Error::new(Code::LimitExceeded, message).with_hint("call the functions in a separate query"));
        }
        let mut rows = Overlay::new(Arc::clone(current.layout()));
        for (_, key, _) in earlier.iter().filter(is_of_table) {
            rows.set(key.clone(), current.get(key).cloned());
        }
        for (_, key, previous) in later.iter().rev().filter(is_of_table) {
            rows.set(key.clone(), previous.clone());
        }
        Ok(Some(Rc::new(RefCell::new(rows))))
    }

    /// The intents that this master commits. Those of global tables are committed through the Raft log.
    pub fn sharded_intents(&self) -> impl Iterator<Item = &TableIntents> {
        self.intents.values().filter(|intents| intents.rows.borrow().layout().is_sharded())
    }

    pub fn holdings(&self) -> Holdings {
        Holdings {
            intent_bytes: self.sharded_intents().map(|intents| intents.rows.borrow().bytes()).sum(),
            has_locks: !self.lock_log.is_empty(),
            has_reads: !self.reads.is_empty(),
            has_global_rows: !self.global_rows.is_empty() || self.sharded_intents().count() < self.intents.len(),
        }
    }

    fn intent_bytes(&self) -> usize {
        self.intents.values().map(|intents| intents.rows.borrow().bytes()).sum()
    }

    /// Sets the uncommitted version of a row.
    pub fn write(&mut self, layout: &Arc<Layout>, truncation: u64, key: Key, version: Version) {
        let table = layout.table.id;
        let new = || TableIntents { rows: Rc::new(RefCell::new(Overlay::new(Arc::clone(layout)))), truncation };
        let previous = self.intents.entry(table).or_insert_with(new).rows.borrow_mut().set(key.clone(), Some(version));
        self.intent_log.push((table, key, previous));
    }

    /// Undoes up to `steps` intents after a position. Returns whether it has reached the position.
    pub fn undo_intents(&mut self, position: usize, steps: usize) -> bool {
        let end = position.max(self.intent_log.len().saturating_sub(steps)).min(self.intent_log.len());
        for (table, key, previous) in self.intent_log.drain(end..).rev() {
            self.intents
                .get(&table)
                .into_iter()
                .for_each(|of| drop(of.rows.borrow_mut().set(key.clone(), previous.clone())));
        }
        self.intents.retain(|_, intents| !intents.rows.borrow().is_empty());
        end <= position
    }
}

/// The transactions of one master, and their locks.
#[derive(Debug, Default)]
pub struct Participants {
    pub locks: LockTable,
    open: HashMap<TransactionId, Participant>,
    /// The transactions that have begun to commit, and so have a `prepared_at`.
    committing: Vec<TransactionId>,
}

/// The rows of a table that a read may return.
#[derive(Clone, Copy, Debug)]
pub enum ReadScope<'a> {
    /// An ordered key of the primary index.
    Key(&'a [u8]),
    Buckets(&'a [BucketRange]),
    Table,
}

/// Which commits a read must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Horizon {
    /// The newest rows, with every commit that may have been acknowledged before this time on the master's clock.
    Latest(Timestamp),
    Snapshot(Timestamp),
}

/// A read's treatment of commits whose rows could not be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StuckCommits {
    Await,
    /// It sees `Participants::stuck_rows` in place of the stored ones.
    Overlay,
}

/// The error for a transaction that a master does not know any more.
pub fn lost_error() -> Error {
    Error::new(Code::Conflict, "the transaction has lost its locks or its snapshot on a replicaset, and is rolled back")
        .with_hint("run the transaction again; a master has changed, or could not reach the transaction's instance")
}

impl Participants {
    pub fn iter(&self) -> impl Iterator<Item = (TransactionId, &Participant)> {
        self.open.iter().map(|(id, participant)| (*id, participant))
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub fn find(&self, id: TransactionId) -> Option<&Participant> {
        self.open.get(&id)
    }

    /// Returns a transaction's state. Errors: `Conflict` when the transaction has ended here.
    pub fn get(&mut self, id: TransactionId) -> Result<&mut Participant> {
        self.open.get_mut(&id).ok_or_else(lost_error)
    }

    /// Like `get`, for a transaction that has not begun to commit or end.
    pub fn active(&mut self, id: TransactionId) -> Result<&mut Participant> {
        self.open.get_mut(&id).filter(|participant| participant.phase == Phase::Active).ok_or_else(lost_error)
    }

    /// Checks that a transaction may write a row of this size. `load_bytes_max` is as in `CommittedRows`.
    ///
    /// Errors: `LimitExceeded`; `Conflict`.
    pub fn admit_row(
        &mut self,
        id: TransactionId,
        bytes: usize,
        load_bytes_max: impl FnOnce() -> Result<Option<usize>>,
    ) -> Result<()> {
        let participant = self.active(id)?;
        let granted = INTENT_BYTES_MAX + participant.load_bytes;
        if participant.intent_bytes() + bytes <= granted {
            return Ok(());
        }
        let (taken, step) = (self.open.values().map(Participant::intent_bytes).sum::<usize>(), bytes + LOAD_STEP_BYTES);
        let hint = match load_bytes_max()? {
            Some(bytes_max) if taken + step <= bytes_max => return self.active(id).map(|it| it.load_bytes += step),
            Some(_) => "split the work into several transactions, or start the instances with more memtx_memory",
            None => "split the work into several transactions",
        };
        let message = format!("the transaction changes more than {} MiB of rows on one replicaset", granted >> 20);
        Err(Error::new(Code::LimitExceeded, message).with_hint(hint))
    }

    pub fn join(&mut self, id: TransactionId, started_us: i64) -> &mut Participant {
        self.open.entry(id).or_insert_with(|| Participant { started_us, ..Participant::default() })
    }

    /// Takes a lock if nothing blocks it; returns whether the transaction has it.
    ///
    /// Errors: `Conflict` when the transaction has ended.
    pub fn try_lock(&mut self, id: TransactionId, name: &[u8], mode: LockMode) -> Result<bool> {
        let participant = self.open.get_mut(&id).filter(|it| it.phase == Phase::Active).ok_or_else(lost_error)?;
        Ok(match self.locks.try_acquire(name, id, mode) {
            Acquisition::Held => true,
            Acquisition::Blocked => false,
            Acquisition::Granted(name, previous) => {
                participant.lock_log.push((name, previous));
                true
            }
        })
    }

    /// Undoes the newest entries of a transaction's lock log, from a position on, that acquired or strengthened one
    /// lock.
    pub fn release_newest(&mut self, id: TransactionId, name: &[u8], from: usize) {
        let Some(log) = self.open.get_mut(&id).map(|participant| &mut participant.lock_log) else { return };
        while let Some((_, previous)) = (log.len() > from).then(|| log.pop_if(|(last, _)| **last == *name)).flatten() {
            self.locks.restore(name, id, previous);
        }
    }

    /// Joins the queue of a lock, until `end_wait`.
    ///
    /// Errors: `Conflict` when the transaction has ended.
    pub fn begin_wait(&mut self, id: TransactionId, name: &[u8], mode: LockMode) -> Result<()> {
        self.end_wait(id);
        self.active(id)?.waiting = Some((name.into(), mode));
        self.locks.enqueue(name, id, mode);
        Ok(())
    }

    pub fn end_wait(&mut self, id: TransactionId) {
        if let Some((name, _)) = self.open.get_mut(&id).and_then(|participant| participant.waiting.take()) {
            self.locks.dequeue(&name, id);
        }
    }

    /// Undoes up to `steps` intents and then locks after a position. Returns whether it has reached the position.
    pub fn undo(&mut self, id: TransactionId, position: UndoPosition, steps: usize) -> bool {
        let Some(participant) = self.open.get_mut(&id) else { return true };
        if !participant.undo_intents(position.intents, steps) {
            return false;
        }
        let log = &mut participant.lock_log;
        let end = position.locks.max(log.len().saturating_sub(steps)).min(log.len());
        log.drain(end..).rev().for_each(|(name, previous)| self.locks.restore(&name, id, previous));
        participant.held_tables.truncate(end);
        end <= position.locks
    }

    /// Makes readers wait for a transaction's rows, if they must see commits from this timestamp on.
    ///
    /// Errors: `Conflict` when the transaction has ended.
    pub fn mark(&mut self, id: TransactionId, at: Timestamp) -> Result<Timestamp> {
        let prepared_at = *self.get(id)?.prepared_at.get_or_insert(at);
        if !self.committing.contains(&id) {
            self.committing.push(id);
        }
        Ok(prepared_at)
    }

    /// Ends a transaction in steps: its rows must be applied or given up. Returns whether it is gone.
    pub fn end(&mut self, id: TransactionId, steps: usize) -> bool {
        self.end_wait(id);
        self.committing.retain(|other| *other != id);
        let Some(participant) = self.open.get_mut(&id) else { return true };
        (participant.phase, participant.prepared_at) = (Phase::Ending, None);
        participant.intent_log.truncate(participant.intent_log.len().saturating_sub(steps));
        participant.intents.retain(|_, intents| {
            // Shrink only rows that nothing else refers to: a scan of a cancelled statement may still read them.
            let is_large = Rc::strong_count(&intents.rows) == 1 && intents.rows.borrow().len() > steps;
            is_large && intents.rows.borrow_mut().shrink(steps)
        });
        let is_freed = participant.intents.is_empty() && participant.intent_log.is_empty();
        let position = UndoPosition { locks: 0, intents: participant.intent_log.len() };
        let is_gone = self.undo(id, position, steps) && is_freed;
        if is_gone {
            self.open.remove(&id);
        }
        is_gone
    }

    /// Whether a transaction is committing, or releasing its locks. Its client may know already that it has ended, so
    /// even NOWAIT and SKIP LOCKED wait for those locks.
    pub fn is_finishing(&self, id: TransactionId) -> bool {
        self.find(id).is_some_and(|it| it.prepared_at.is_some() || it.phase == Phase::Ending)
    }

    pub fn has_commits(&self) -> bool {
        !self.committing.is_empty()
    }

    /// The transactions that have begun to commit, each with the lower bound of its timestamp.
    pub fn commits(&self) -> impl Iterator<Item = (TransactionId, Timestamp, &Participant)> {
        self.committing.iter().filter_map(|id| self.open.get(id).and_then(|it| Some((*id, it.prepared_at?, it))))
    }

    /// The rows of the stuck commits that a read must see. Those from before the table's last TRUNCATE are gone.
    pub fn stuck_rows(
        &self,
        table: TableId,
        truncation: u64,
        horizon: Horizon,
    ) -> impl Iterator<Item = &SharedOverlay> {
        let is_visible = move |at: Timestamp| !matches!(horizon, Horizon::Snapshot(snapshot) if snapshot < at);
        let stuck = self.commits().filter(move |(.., it)| it.stuck_at.is_some_and(is_visible));
        let intents = stuck.filter_map(move |(.., it)| it.intents.get(&table));
        intents
            .filter(move |it| it.truncation == truncation && it.rows.borrow().layout().is_sharded())
            .map(|it| &it.rows)
    }

    /// Returns a commit that a read of the stored rows must wait for.
    pub fn awaited_commit(&self, table: TableId, scope: ReadScope<'_>, horizon: Horizon) -> Option<TransactionId> {
        self.find_awaited_commit(table, scope, horizon, StuckCommits::Await)
    }

    /// Like `awaited_commit`, for any read.
    pub fn find_awaited_commit(
        &self,
        table: TableId,
        scope: ReadScope<'_>,
        horizon: Horizon,
        stuck: StuckCommits,
    ) -> Option<TransactionId> {
        let is_due = |at: Timestamp, participant: &Participant| match horizon {
            Horizon::Latest(arrival) => at <= arrival || participant.is_partly_applied,
            Horizon::Snapshot(snapshot) => at <= snapshot,
        };
        let changes = |rows: &SharedOverlay| match scope {
            ReadScope::Key(key) => rows.borrow().get(key).is_some(),
            ReadScope::Buckets(buckets) => buckets.iter().any(|range| rows.borrow().has_rows_in(*range)),
            ReadScope::Table => true,
        };
        let mut commits = self.commits().filter(|(.., it)| stuck == StuckCommits::Await || it.stuck_at.is_none());
        commits.find(|(_, at, it)| is_due(*at, it) && it.rows_of(table).is_some_and(changes)).map(|(id, ..)| id)
    }
}

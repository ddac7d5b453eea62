//! The in-memory state of transactions on a process, and its updates after catalog changes, moves and plain writes.

use super::drafts::{self, DraftState};
use super::global::GlobalState;
use super::messages::Reply;
use super::tables::{self, Tables, is_global};
use crate::cluster::message::CallId;
use crate::cluster::node::Process;
use crate::cluster::scenario::KEY_COUNT;
use crate::cluster::store::{Key, WriteId};
use crate::cluster::world::{World, error_text};
use crate::invariants::CheckResult;
use crate::invariants::history::{Commit, RowVersion};
use crate::scenario::Defect;
use crud::read_view::{Change, ReadView};
use model::msgpack::Reader;
use model::{Code, Error, Result, Timestamp, TransactionId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use transactions::participant::{Horizon, ReadScope};
use transactions::record::restore_entry;
use transactions::steps::delivery::Deliveries;
use transactions::steps::recovery::{MaintenanceState, ObsoleteRecords, restore_prepared_state};
use transactions::{Participants, Phase};

pub struct PinnedSnapshot {
    pub view: ReadView,
    /// Whether the view has its timestamp, and is told of each change.
    pub is_attached: bool,
    /// All changes since the pin.
    pub changes: Vec<Change>,
    /// The keys that have been readable here ever since the pin.
    pub keys: Vec<Key>,
    pub has_lost_keys: bool,
}

pub struct LockWait {
    pub number: u64,
    pub check_at_us: u64,
    pub is_victim: bool,
}

#[derive(Default)]
pub struct InstanceState {
    pub clock: Timestamp,
    pub applied: u64,
    pub tables: Option<Tables>,
    /// The timestamps of the last changes of the sharded and of the global table.
    pub last_changes: [Timestamp; 2],
    /// The master term in which the transactions were restored. `epoch` grows whenever all of them are forgotten.
    pub term: Option<u64>,
    pub epoch: u64,
    pub participants: Rc<RefCell<Participants>>,
    /// Has the same transactions as `participants`, but in an order that is the same in every run.
    pub tracked: BTreeMap<TransactionId, MaintenanceState<u64>>,
    pub waits: BTreeMap<TransactionId, LockWait>,
    /// The transactions that the next round of maintenance must end.
    pub aborted: Vec<TransactionId>,
    pub is_in_round: bool,
    /// Counts the commits under way: each holds a clone.
    pub in_flight: Rc<()>,
    pub snapshots: BTreeMap<(TransactionId, u32), PinnedSnapshot>,
    pub deliveries: Rc<Deliveries>,
    pub obsolete_records: Rc<ObsoleteRecords>,
    /// By key, the position in this master's log up to which a commit may have written it.
    pub committed_at: BTreeMap<Key, u64>,
    /// The transactions that this instance coordinates.
    pub open: BTreeSet<TransactionId>,
    pub clients: usize,
    pub replies: BTreeMap<CallId, Option<Reply>>,
    pub global: GlobalState,
    pub drafts: DraftState,
}

impl InstanceState {
    pub fn observe(&mut self, at: Timestamp) {
        self.clock = self.clock.max(at);
    }

    pub fn tick(&mut self) -> Timestamp {
        self.clock = self.clock.next();
        self.clock
    }

    /// Returns the layouts of the simulated tables. Errors: `SchemaChanged` before the tables exist here.
    pub fn tables(&self) -> Result<Tables> {
        self.tables.clone().ok_or_else(|| Error::new(Code::SchemaChanged, "the tables do not exist yet"))
    }

    pub fn phase(&self, id: TransactionId) -> Option<Phase> {
        self.participants.borrow().find(id).map(|participant| participant.phase.clone())
    }

    pub fn set_phase(&mut self, id: TransactionId, phase: Phase) -> Result<()> {
        self.participants.borrow_mut().get(id).map(|participant| participant.phase = phase)
    }

    /// Returns the maintenance state of a transaction. A new one is first checked at this time.
    pub fn track(&mut self, id: TransactionId, check_at: u64) -> &mut MaintenanceState<u64> {
        let new =
            MaintenanceState { requests: 0, check_at, expires_at: u64::MAX, in_flight: None, in_doubt_since_s: None };
        self.tracked.entry(id).or_insert(new)
    }

    pub fn has_commits_in_flight(&self) -> bool {
        Rc::strong_count(&self.in_flight) > 1
    }

    pub fn unpin_all(&mut self, id: TransactionId) {
        self.snapshots.retain(|(of, _), _| *of != id);
    }

    /// Forgets a transaction and releases its locks.
    pub fn end(&mut self, id: TransactionId) {
        self.unpin_all(id);
        self.tracked.remove(&id);
        self.waits.remove(&id);
        while !self.participants.borrow_mut().end(id, usize::MAX) {}
        // Waiting fibers test their locks after every step, so they need no list.
        self.participants.borrow_mut().locks.take_woken();
    }

    pub fn abort_unprepared(&mut self, id: TransactionId) {
        if matches!(self.phase(id), Some(Phase::Active | Phase::Marked)) && self.set_phase(id, Phase::Ending).is_ok() {
            self.waits.remove(&id);
            self.aborted.push(id);
        }
    }

    /// Tells the snapshots that a write is appended to a key.
    pub fn record_change(&mut self, key: Key, old: RowVersion, write: WriteId, at: Timestamp) {
        let last_change = &mut self.last_changes[usize::from(is_global(key))];
        *last_change = at.max(*last_change);
        let Some(tables) = self.tables.as_ref().filter(|_| !self.snapshots.is_empty()) else { return };
        let [old, new] =
            [old, RowVersion { length: old.length + 1, last: write }].map(|it| Some(tables::tuple(key, it)));
        let change = Change { table: tables.of_key(key).table.id, at, old, new };
        for snapshot in self.snapshots.values_mut() {
            snapshot.changes.push(change.clone());
            if snapshot.is_attached {
                snapshot.view.record_change(&change);
            }
        }
    }

    pub fn holders_of(&self, keys: &[Key]) -> Vec<TransactionId> {
        let participants = self.participants.borrow();
        let Some(tables) = self.tables.as_ref().filter(|_| !participants.locks.is_empty()) else { return Vec::new() };
        let locks = keys.iter().filter_map(|key| participants.locks.get(&tables.lock_name(*key)));
        locks.flat_map(|lock| &lock.holders).map(|(id, _)| *id).collect()
    }

    pub fn awaited_commit(&self, key: Key, horizon: Horizon) -> Option<TransactionId> {
        let participants = self.participants.borrow();
        let tables = self.tables.as_ref().filter(|_| participants.has_commits())?;
        participants.awaited_commit(tables.of_key(key).table.id, ReadScope::Key(&tables.ordered_key(key)), horizon)
    }

    fn forget_all(&mut self) {
        self.epoch += 1;
        self.participants.take();
        self.tracked.clear();
        self.snapshots.clear();
        self.waits.clear();
        self.deliveries.reset(BTreeMap::new());
        self.obsolete_records.reset(BTreeSet::new());
    }
}

impl Process {
    pub fn version_of(&self, key: Key) -> RowVersion {
        match is_global(key) {
            true => self.transactions.global.rows.get(&key).copied().unwrap_or_default(),
            false => RowVersion::of(self.store.writes_of_key(key)),
        }
    }

    /// The sharded keys that this instance serves while it has its lease.
    pub fn readable_keys(&self) -> Vec<Key> {
        (0..KEY_COUNT).filter(|key| self.transactions.term.is_some() && self.may_read_and_write(*key).0).collect()
    }

    /// Whether an operation outside transactions is refused.
    pub fn is_row_locked(&self, key: Key, is_write: bool) -> bool {
        match is_write {
            true => self.has_locks_on(&[key]) || self.moves.keys_of_closing_move(key).is_some(),
            false => self.transactions.awaited_commit(key, Horizon::Latest(Timestamp::MAX)).is_some(),
        }
    }

    pub fn has_locks_on(&self, keys: &[Key]) -> bool {
        !self.transactions.holders_of(keys).is_empty()
    }

    /// Whether this master has restored the prepared transactions. Until then it does not know their locks.
    pub fn has_restored_locks(&self) -> bool {
        self.transactions.term.is_some()
    }

    pub fn abort_lock_holders(&mut self, keys: &[Key]) {
        self.transactions.holders_of(keys).into_iter().for_each(|id| self.transactions.abort_unprepared(id));
    }

    /// Whether a failover could still undo a commit of one of these keys.
    pub fn has_unreplicated_commits(&self, keys: &[Key], now_us: u64) -> bool {
        let last = keys.iter().filter_map(|key| self.transactions.committed_at.get(key)).max();
        last.is_some_and(|last| *last > self.acks.acknowledged(&self.state, self.store.number, now_us))
    }

    /// Restores the prepared transactions and the decisions of the replicaset.
    fn restore_transactions(&mut self) -> Result<()> {
        let all = &mut self.transactions;
        for (id, (head, entries)) in &self.store.prepared {
            let layout = all.tables()?.sharded;
            let layout_of = |table| {
                if table == layout.table.id { Some(layout.clone()) } else { drafts::layout_of(&self.state, table) }
            };
            all.track(*id, 0).in_flight = Some(Rc::clone(&all.in_flight));
            let participants = &mut *all.participants.borrow_mut();
            participants.join(*id, 0);
            let mut reader = Reader::new(entries);
            while !reader.is_empty() {
                restore_entry(&mut reader, participants, *id, |table| Some((layout_of(table)?, 0)))?;
            }
            restore_prepared_state(participants, *id, head.clone())?;
        }
        all.deliveries.reset(self.store.decisions.clone());
        Ok(())
    }
}

impl World {
    pub fn next_call(&mut self) -> CallId {
        self.calls += 1;
        self.calls
    }

    /// Follows a change of the catalog or of the instance's mastership.
    pub fn update_participant(&mut self, number: u64) -> CheckResult {
        let (options, clock_us) = (self.options, self.local_time_us(number));
        let Some(process) = self.process(number).filter(|_| options.has_transactions) else { return Ok(()) };
        process.transactions.tables = Tables::of(&process.state, process.transactions.tables.take());
        process.transactions.global.offline.update(&process.state, clock_us * 1_000);
        process.update_own_records();
        let term = process.master_term().filter(|_| process.is_writable);
        if std::mem::replace(&mut process.transactions.term, term) != term {
            let all = &mut process.transactions;
            all.forget_all();
            all.last_changes = [all.clock; 2];
            all.committed_at = (0..KEY_COUNT).map(|key| (key, process.store.own_row_count())).collect();
            if term.is_some() && options.defect != Some(Defect::ForgetsPrepared) {
                process.restore_transactions().map_err(error_text)?;
            }
        }
        let readable = process.readable_keys();
        for snapshot in process.transactions.snapshots.values_mut() {
            snapshot.has_lost_keys |= snapshot.keys.extract_if(.., |key| !readable.contains(key)).count() > 0;
        }
        Ok(())
    }

    /// Gives a timestamp to a write outside transactions, which is about to be appended.
    pub fn stamp_plain_write(&mut self, number: u64, key: Key, write: WriteId) {
        let (began_us, has_transactions) = (self.now_us, self.options.has_transactions);
        let Some(process) = self.process(number).filter(|_| has_transactions) else { return };
        let (old, at) = (process.version_of(key), process.transactions.tick());
        process.transactions.record_change(key, old, write, at);
        let commit = Commit { began_us, writes: vec![(key, old)], at: Some(at), ..Commit::default() };
        self.invariants.history.commits.insert(write, commit);
    }
}

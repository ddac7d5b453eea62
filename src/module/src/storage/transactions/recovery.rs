//! Ends the transactions that nobody else will end.
//!
//! A transaction that is not prepared lives as long as its coordinator says that it is open. A prepared one asks its
//! home for the outcome, and keeps its locks for as long as the home has no master. A new master restores the prepared
//! transactions and the decisions of its replicaset before it serves.

use super::{ROWS_PER_SLICE, Transactions, messages, records};
use crate::host::{Deadline, clock, fiber};
use crate::node;
use crate::node::progress::InDoubt;
use crate::storage::{self, BoxStore};
use catalog::{InstanceState, Op};
use model::msgpack::Reader;
use model::{ReplicasetName, Result, TableId, Timestamp, TransactionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use transactions::Phase;
use transactions::protocol::{Home, Outcome, Request, Response};
use transactions::record::{PreparedHead, restore_entry};

/// How often the coordinator of a transaction is asked about it, and how long a prepared one waits before it asks.
pub(super) const CHECK_MS: u64 = 1_000;
/// How long a transaction outlives the first question that its coordinator did not answer.
const SILENCE_MS: u64 = 3_000;
/// The pause between rounds of maintenance, and so between two questions to a home.
const ROUND_MS: u64 = 25;
const FULL_ROUND_MS: u64 = 250;
const APPLY_MS: u64 = 10_000;
/// The list of transactions in doubt travels with every report to the Raft leader.
const IN_DOUBT_LISTED_MAX: usize = 100;

thread_local! {
    static IS_RESTORED: Cell<bool> = const { Cell::new(true) };
    static IS_IDLE: Cell<bool> = const { Cell::new(true) };
    static NEXT_FULL_ROUND: Cell<Deadline> = Cell::new(Deadline::after_ms(0));
    /// The sum of the terms of all masters, which changes with any of them.
    static MASTER_TERMS: Cell<u64> = const { Cell::new(0) };
    /// The aborted transactions whose records are not deleted yet: an earlier master left them unfinished, or the
    /// deletion has failed.
    static OBSOLETE: RefCell<BTreeSet<TransactionId>> = const { RefCell::new(BTreeSet::new()) };
}

pub(super) fn add_obsolete_record(id: TransactionId) {
    OBSOLETE.with_borrow_mut(|ids| ids.insert(id));
}

/// Errors: any Tarantool error. The maintenance then tries again.
pub(super) fn delete_obsolete_records() -> Result<()> {
    while let Some(id) = OBSOLETE.with_borrow(|ids| ids.first().copied()) {
        BoxStore::for_prepared_rows().atomically(|store| records::delete_prepared(store, id))?;
        OBSOLETE.with_borrow_mut(|ids| ids.remove(&id));
    }
    Ok(())
}

/// Restores the state of two-phase commit on an instance that is about to become the master.
///
/// Errors: `Corrupted`; any Tarantool error.
pub fn restore() -> Result<()> {
    crate::host::logical_clock::stamp_all_tables();
    restore_records().inspect(|()| IS_RESTORED.set(true))
}

/// Whether the transactions in memory match the records, so that this instance may serve as the master.
pub fn is_restored() -> bool {
    IS_RESTORED.get()
}

pub(super) fn require_restore() {
    IS_RESTORED.set(false);
    OBSOLETE.take();
}

fn restore_records() -> Result<()> {
    use crate::local::notes::DECISIONS_SPACE;
    super::existing().into_iter().for_each(Transactions::reset_for_restore);
    // Data of an older format gets the spaces only when this instance can write.
    if !storage::spaces::has_index(DECISIONS_SPACE.0, 0)? {
        return Ok(());
    }
    let (prepared, decisions) = (records::list_prepared()?, records::list_decisions()?);
    if prepared.is_empty() && decisions.is_empty() {
        return Ok(());
    }
    let all = super::get()?;
    OBSOLETE.set(prepared.iter().filter(|(_, head)| head.is_none()).map(|(id, _)| *id).collect());
    for (id, head) in prepared {
        head.map_or(Ok(()), |head| all.restore_prepared(id, head))?;
    }
    all.deliveries.reset(decisions);
    all.resume_maintenance();
    Ok(())
}

/// Whether a replicaset has an instance that is not expelled.
pub fn has_members(replicaset: &ReplicasetName) -> bool {
    let is_member = |it: &catalog::Instance| it.replicaset == *replicaset && it.state != InstanceState::Expelled;
    node::get().map_or(true, |node| node.state().topology.instances.values().any(is_member))
}

impl Transactions {
    fn restore_prepared(&self, id: TransactionId, head: PreparedHead) -> Result<()> {
        let (storage, entries) = (storage::get()?, records::read_entries(id)?);
        let tables = storage.tables();
        let table_of = |table: TableId| {
            let (_, truncation) = head.truncations.iter().find(|(of, _)| *of == table)?;
            Some((tables.get(table)?.clone(), *truncation))
        };
        self.participants.borrow_mut().join(id, 0);
        let (mut reader, mut count) = (Reader::new(&entries), 0usize);
        while !reader.is_empty() {
            restore_entry(&mut reader, (&mut self.participants.borrow_mut(), id), table_of)?;
            count += 1;
            if count.is_multiple_of(ROWS_PER_SLICE.get()) {
                fiber::sleep_zero();
            }
        }
        for layout in head.truncations.iter().filter_map(|(table, _)| tables.get(*table)) {
            self.participants.borrow_mut().get(id)?.hold(super::definitions::hold(layout)?);
            // The space may not exist yet, and then nothing can write to it.
            _ = self.snapshots.watch(layout.table.id);
        }
        self.participants.borrow_mut().mark(id, head.prepared_at)?;
        // The earlier master may have applied some rows of a large transaction.
        self.participants.borrow_mut().get(id)?.is_partly_applied = true;
        self.participants.borrow_mut().get(id)?.is_decided_by_raft = head.home == Home::RaftLog;
        let in_flight = Some(storage.in_flight.begin_transaction());
        self.track(id, |tracked| (tracked.check_at, tracked.in_flight) = (Deadline::after_ms(0), in_flight));
        self.set_phase(id, Phase::Prepared { home: head.home })
    }

    /// Puts the transactions whose home does not answer into the status that this instance reports.
    fn publish_in_doubt(&self) {
        let describe = |id: TransactionId| {
            let waited_ms = ((clock::now_s() - self.tracked.borrow().get(&id)?.in_doubt_since_s?) * 1e3) as u64;
            let Phase::Prepared { home } = self.phase(id)? else { return None };
            Some(InDoubt { id: id.to_string(), home: home.to_string(), waited_ms })
        };
        let in_doubt = self
            .participants
            .borrow()
            .commits()
            .filter_map(|(id, ..)| describe(id))
            .take(IN_DOUBT_LISTED_MAX)
            .collect();
        _ = node::get().map(|node| node.status.in_doubt.replace(in_doubt));
    }

    /// Makes the prepared transactions whose home has got a new master ask it at once.
    pub(super) fn on_masters_changed(&self, state: &catalog::State) {
        let serving = state.topology.replicasets.values().filter(|replicaset| replicaset.master.is_some());
        let terms = serving.map(|replicaset| replicaset.master_term).sum();
        if MASTER_TERMS.replace(terms) == terms {
            return;
        }
        for (id, ..) in self.participants.borrow().commits() {
            // One that is being asked about has no time for its next check.
            let mut tracked = self.tracked.borrow_mut();
            if let Some(tracked) = tracked.get_mut(&id).filter(|it| it.check_at != Deadline::NEVER) {
                tracked.check_at = Deadline::after_ms(0);
                self.maintenance.wake();
            }
        }
    }

    /// Makes the maintenance run, if it has stopped for lack of work.
    pub(super) fn resume_maintenance(&self) {
        if IS_IDLE.replace(false) {
            self.maintenance.wake();
        }
    }

    /// The body of the fiber that checks on transactions while there are any.
    pub(super) fn run_maintenance(&'static self) {
        while !fiber::is_cancelled() {
            self.maintenance.wait_until(if IS_IDLE.get() { Deadline::NEVER } else { Deadline::after_ms(ROUND_MS) });
            if let Err(error) = self.check_transactions() {
                log::debug!("transactions: {error}");
            }
            self.publish_in_doubt();
            super::history::trim();
            let has_locks = |table| self.participants.borrow().iter().any(|(_, it)| it.held_tables.contains(table));
            let is_watching = self.snapshots.unwatch_idle(has_locks);
            let has_records = !self.deliveries.is_empty() || OBSOLETE.with_borrow(|ids| !ids.is_empty());
            IS_IDLE.set(!is_watching && !has_records && self.participants.borrow().is_empty());
        }
    }

    fn check_transactions(&'static self) -> Result<()> {
        let mut by_coordinator: BTreeMap<_, Vec<TransactionId>> = BTreeMap::new();
        let is_full_round = NEXT_FULL_ROUND.get().has_passed();
        let has_passed = |id: &TransactionId| self.tracked.borrow().get(id).is_some_and(|it| it.check_at.has_passed());
        // There may be very many open transactions, so most rounds look only at those that commit.
        let mut due: Vec<TransactionId> = match is_full_round {
            true => {
                NEXT_FULL_ROUND.set(Deadline::after_ms(FULL_ROUND_MS));
                let now = Deadline::after_ms(0);
                self.tracked.borrow().iter().filter(|(_, it)| it.check_at <= now).map(|(id, _)| *id).collect()
            }
            false => self.participants.borrow().commits().map(|(id, ..)| id).filter(has_passed).collect(),
        };
        due.append(&mut self.aborted.borrow_mut());
        due.sort_unstable();
        due.dedup();
        for (at, id) in due.into_iter().enumerate() {
            if (at + 1).is_multiple_of(ROWS_PER_SLICE.get()) {
                fiber::sleep_zero();
            }
            match self.phase(id) {
                Some(Phase::Active | Phase::Marked) => by_coordinator.entry(id.coordinator).or_default().push(id),
                Some(Phase::Prepared { home }) => self.spawn_check(vec![id], move |_| self.ask_home(id, &home))?,
                Some(Phase::Ending) | None => self.end(id),
                Some(Phase::Writing) => {}
            }
        }
        by_coordinator.into_values().try_for_each(|ids| self.spawn_check(ids, |ids| self.ask_coordinator(ids)))?;
        if storage::get()?.check_serving().is_err() {
            return Ok(());
        }
        self.continue_deliveries()?;
        if is_full_round { delete_obsolete_records() } else { Ok(()) }
    }

    /// Runs a check on a fiber of its own, because an instance may hang. It returns the pause before the next one.
    fn spawn_check(
        &'static self,
        ids: Vec<TransactionId>,
        check: impl FnOnce(&[TransactionId]) -> u64 + 'static,
    ) -> Result<()> {
        let schedule = move |ids: &[TransactionId], at: Deadline| {
            let mut tracked = self.tracked.borrow_mut();
            ids.iter().for_each(|id| tracked.get_mut(id).into_iter().for_each(|tracked| tracked.check_at = at));
        };
        let spawned = fiber::spawn("pico_check", move || {
            schedule(&ids, Deadline::NEVER);
            let pause_ms = check(&ids);
            schedule(&ids, Deadline::after_ms(pause_ms));
        });
        spawned.map(drop)
    }

    fn ask_coordinator(&'static self, ids: &[TransactionId]) -> u64 {
        let (expires_at, answer) = (Deadline::after_ms(SILENCE_MS), open_at_coordinator(ids));
        let is_abandoned = |id: TransactionId| {
            let mut tracked = self.tracked.borrow_mut();
            let Some(tracked) = tracked.get_mut(&id) else { return false };
            let Some(open) = &answer else {
                tracked.expires_at = tracked.expires_at.min(expires_at);
                return tracked.expires_at.has_passed();
            };
            tracked.expires_at = Deadline::NEVER;
            open.binary_search(&id).is_err()
        };
        self.abort_unprepared(ids.iter().copied().filter(|id| is_abandoned(*id)).collect());
        if answer.is_some() { CHECK_MS } else { CHECK_MS / 4 }
    }

    fn ask_home(&self, id: TransactionId, home: &Home) -> u64 {
        let ask = |master| messages::ask(&master, Request::Outcome { id }, Deadline::after_ms(CHECK_MS));
        let answer = match home {
            Home::RaftLog => outcome_in_raft_log(id).map(Response::Outcome),
            Home::Replicaset(home) if has_members(home) => messages::master_of(home).and_then(ask),
            // A replicaset is expelled only without decisions, or by an operator who has given up its data.
            Home::Replicaset(_) => Ok(Response::Outcome(Outcome::Aborted)),
        };
        let resolved = answer.and_then(|answer| match answer {
            Response::Outcome(Outcome::Committed(at)) => self.finish(id, at, Deadline::after_ms(APPLY_MS)),
            Response::Outcome(Outcome::Aborted) => self.release(id),
            _ => Ok(()),
        });
        if let Some(tracked) = self.tracked.borrow_mut().get_mut(&id) {
            if let (Err(error), None) = (&resolved, tracked.in_doubt_since_s) {
                log::warn!("transaction {id} is in doubt and keeps its locks: {error}");
            }
            tracked.in_doubt_since_s = resolved.is_err().then(|| tracked.in_doubt_since_s.unwrap_or_else(clock::now_s));
        }
        ROUND_MS
    }
}

/// Returns those of one coordinator's transactions that it still runs, in their order; None if it does not answer.
fn open_at_coordinator(ids: &[TransactionId]) -> Option<Vec<TransactionId>> {
    let coordinator = node::get().ok()?.state().topology.instance_by_raft_id(ids.first()?.coordinator)?.name.clone();
    match messages::ask(&coordinator, Request::AreOpen(ids.to_vec()), Deadline::after_ms(CHECK_MS)) {
        Ok(Response::Open(open)) => Some(open),
        _ => None,
    }
}

/// Finds the outcome of a transaction that changes global tables. If its coordinator has gone, an entry of this
/// participant makes sure that the coordinator's, which may be on its way, is rejected.
fn outcome_in_raft_log(id: TransactionId) -> Result<Outcome> {
    let node = node::get()?;
    let committed = || node.state().global_commits.commit_index(id).map(Timestamp::of_entry).map(Outcome::Committed);
    if committed().is_some() || open_at_coordinator(&[id]).is_some_and(|open| !open.is_empty()) {
        return Ok(committed().unwrap_or(Outcome::Open));
    }
    node.propose(Op::AbortTransaction { id }, Deadline::after_ms(CHECK_MS))?;
    Ok(committed().unwrap_or(Outcome::Aborted))
}

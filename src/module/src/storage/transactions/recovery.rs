//! Restores the prepared transactions and the decisions on a new master, and schedules the rounds of
//! `transactions::steps::recovery`.

use super::host::{FiberHost, TIMEOUTS, run};
use super::{ROWS_PER_SLICE, Transactions, records};
use crate::host::{Deadline, clock, fiber};
use crate::node;
use crate::node::progress::InDoubt;
use crate::storage;
use catalog::InstanceState;
use model::msgpack::Reader;
use model::{ReplicasetName, Result, TableId, TransactionId};
use std::cell::Cell;
use std::collections::BTreeSet;
use transactions::Phase;
use transactions::record::{PreparedHead, restore_entry};
use transactions::steps::recovery::{restore_prepared_state, run_round};

const FULL_ROUND_MS: u64 = 250;
/// The most transactions in doubt that are listed, because every report to the Raft leader carries the list.
const IN_DOUBT_LISTED_MAX: usize = 100;

tx_local! {
    static IS_RESTORED: Cell<bool> = const { Cell::new(true) };
    static IS_IDLE: Cell<bool> = const { Cell::new(true) };
    static NEXT_FULL_ROUND: Cell<Deadline> = Cell::new(Deadline::after_ms(0));
    /// The sum of the terms of all masters, which changes with any of them.
    static MASTER_TERMS: Cell<u64> = const { Cell::new(0) };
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

pub(super) fn mark_unrestored() {
    IS_RESTORED.set(false);
    super::existing().into_iter().for_each(|all| all.obsolete_records.reset(BTreeSet::new()));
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
    all.obsolete_records.reset(prepared.iter().filter(|(_, head)| head.is_none()).map(|(id, _)| *id).collect());
    for (id, head) in prepared {
        head.map_or(Ok(()), |head| all.restore_prepared(id, head))?;
    }
    all.deliveries.reset(decisions);
    all.resume_maintenance();
    Ok(())
}

/// Whether a replicaset has an instance that is not expelled.
pub fn has_unexpelled_instances(replicaset: &ReplicasetName) -> bool {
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
            restore_entry(&mut reader, &mut self.participants.borrow_mut(), id, table_of)?;
            count += 1;
            if count.is_multiple_of(ROWS_PER_SLICE.get()) {
                fiber::sleep_zero();
            }
        }
        for layout in head.truncations.iter().filter_map(|(table, _)| tables.get(*table)) {
            self.participants.borrow_mut().get(id)?.hold(super::definitions::to_held_table(layout)?);
            // The space may not exist yet, and then nothing can write to it.
            _ = self.snapshots.watch(layout.table.id);
        }
        let intents: Vec<_> = self.participants.borrow_mut().get(id)?.sharded_intents().cloned().collect();
        super::reservation::restore(id, &intents)?;
        restore_prepared_state(&mut self.participants.borrow_mut(), id, head)?;
        let in_flight = Some(storage.in_flight.begin_transaction());
        self.track(id, |tracked| (tracked.check_at, tracked.in_flight) = (Deadline::after_ms(0), in_flight));
        self.changed.notify_all();
        Ok(())
    }

    /// Puts the transactions that are stuck, or whose home does not answer, into the status that this instance reports.
    fn publish_in_doubt(&self) {
        let describe = |id: TransactionId| {
            let waited_ms = ((clock::now_s() - self.tracked.borrow().get(&id)?.in_doubt_since_s?) * 1e3) as u64;
            let Phase::Prepared { home } = self.phase(id)? else { return None };
            Some(InDoubt { id: id.to_string(), home: home.to_string(), waited_ms, error: None })
        };
        let in_doubt = self
            .participants
            .borrow()
            .commits()
            .filter_map(|(id, ..)| self.describe_stuck(id).or_else(|| describe(id)))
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
            // A transaction whose home is being asked right now has no next check scheduled.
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
            let next_round = if IS_IDLE.get() { Deadline::NEVER } else { Deadline::after_ms(TIMEOUTS.round_ms) };
            self.maintenance.wait_until(next_round);
            if let Err(error) = self.check_transactions() {
                log::debug!("transactions: {error}");
            }
            self.publish_in_doubt();
            super::history::trim();
            let has_locks = |table| self.participants.borrow().iter().any(|(_, it)| it.held_tables.contains(table));
            let is_watching = self.snapshots.unwatch_idle(has_locks);
            let has_records = !self.deliveries.is_empty() || !self.obsolete_records.is_empty();
            IS_IDLE.set(!is_watching && !has_records && self.participants.borrow().is_empty());
        }
    }

    fn check_transactions(&'static self) -> Result<()> {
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
        run(run_round(&FiberHost(self), due, is_full_round))
    }
}

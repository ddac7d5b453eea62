//! Runs the steps of `transactions::steps` on fibers, box and the connections to other instances.

use super::commit::{WrittenBuckets, apply_all, on_failed_write};
use super::{ROWS_PER_SLICE, Transactions, await_applied, messages, records, recovery, reservation};
use crate::host::{Deadline, clock, failpoint, fiber, logical_clock};
use crate::local::{disk_full, headroom, memory};
use crate::node;
use crate::replication::acks;
use crate::storage::{self, BoxStore};
use catalog::Op;
use model::{InstanceName, ReplicasetName, Result, Table, Timestamp, TransactionId};
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use transactions::intents::serialization_error;
use transactions::participant::{TableIntents, lost_error};
use transactions::protocol::{Home, Request, Response};
use transactions::record::Decision;
use transactions::steps::delivery::Deliveries;
use transactions::steps::participant::intents_of;
use transactions::steps::recovery::{MaintenanceState, ObsoleteRecords};
use transactions::steps::{Host, ParticipantHost, Timeouts};
use transactions::{Participants, Phase};

pub(super) const TIMEOUTS: Timeouts = Timeouts { check_ms: 1_000, silence_ms: 3_000, round_ms: 25, finish_ms: 10_000 };

/// The host of a participant or of a coordinator. Its methods wait by suspending the fiber, and have no `.await`.
pub struct FiberHost<Role>(pub Role);

/// Runs a step whose host is `FiberHost` to its end, on the stack of the calling fiber.
#[inline]
pub fn run<T>(step: impl Future<Output = T>) -> T {
    match pin!(step).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a step awaits only its host, which is never pending"),
    }
}

impl<Role> Host for FiberHost<Role> {
    type Address = InstanceName;
    type Deadline = Deadline;
    const NEVER: Deadline = Deadline::NEVER;
    const TIMEOUTS: Timeouts = TIMEOUTS;

    fn after_ms(&self, timeout_ms: u64) -> Deadline {
        Deadline::after_ms(timeout_ms)
    }

    fn now(&self) -> Timestamp {
        logical_clock::now()
    }

    fn tick(&self) -> Timestamp {
        logical_clock::tick()
    }

    fn observe(&self, at: Timestamp) {
        logical_clock::observe(at);
    }

    async fn failpoint(&self, name: &str) {
        failpoint::trigger(name);
    }

    async fn ask(&self, to: &InstanceName, request: Request, deadline: Deadline) -> Result<Response> {
        messages::ask(to, request, deadline)
    }

    async fn ask_all(
        &self,
        requests: Vec<(InstanceName, Request)>,
        deadline: Deadline,
    ) -> Result<Vec<Result<Response>>> {
        messages::ask_all(requests, deadline)
    }
}

impl ParticipantHost for FiberHost<&'static Transactions> {
    type Written = WrittenBuckets;

    fn spawn(&self, name: &str, body: impl AsyncFnOnce(&Self) + 'static) -> Result<()> {
        let host = Self(self.0);
        fiber::spawn(name, move || run(body(&host))).map(drop)
    }

    async fn yield_now(&self) {
        fiber::sleep_zero();
    }

    fn rows_per_slice(&self) -> usize {
        ROWS_PER_SLICE.get()
    }

    fn resume_maintenance(&self) {
        self.0.resume_maintenance();
    }

    fn participants(&self) -> &RefCell<Participants> {
        &self.0.participants
    }

    fn deliveries(&self) -> &Deliveries {
        &self.0.deliveries
    }

    fn obsolete_records(&self) -> &ObsoleteRecords {
        &self.0.obsolete_records
    }

    fn epoch(&self) -> u64 {
        self.0.epoch.get()
    }

    fn track(&self, id: TransactionId, change: impl FnOnce(&mut MaintenanceState<Deadline>)) {
        self.0.track(id, change);
    }

    fn if_tracked<T>(&self, id: TransactionId, change: impl FnOnce(&mut MaintenanceState<Deadline>) -> T) -> Option<T> {
        self.0.tracked.borrow_mut().get_mut(&id).map(change)
    }

    fn set_phase(&self, id: TransactionId, phase: Phase) -> Result<()> {
        self.0.set_phase(id, phase)
    }

    async fn await_not_writing(&self, id: TransactionId, deadline: Deadline) -> Result<()> {
        let is_settled = || (self.0.phase(id) != Some(Phase::Writing)).then_some(());
        self.0.changed.wait_until(deadline, "another step of the commit", is_settled)
    }

    fn begin_in_flight(&self) -> Result<Rc<()>> {
        Ok(storage::get()?.in_flight.begin_transaction())
    }

    fn unpin_all(&self, id: TransactionId) {
        self.0.snapshots.unpin(id, 0..=u32::MAX);
    }

    async fn end(&self, id: TransactionId) {
        self.0.end(id);
    }

    fn abort_unprepared(&self, ids: Vec<TransactionId>) {
        self.0.abort_unprepared(ids);
    }

    fn check_started(&self) -> Result<()> {
        storage::get().map(|_| ())
    }

    fn is_master(&self) -> Result<bool> {
        Ok(storage::get()?.guard.borrow().is_master())
    }

    fn check_serving(&self) -> Result<()> {
        storage::get()?.check_serving()
    }

    fn check_definitions(&self, id: TransactionId) -> Result<()> {
        self.0.check_definitions(id, &storage::get()?.served_tables())
    }

    fn check_no_new_unique_index(&self, tables: &[Arc<Table>]) -> Result<()> {
        let state = node::get()?.state();
        let pending = state.pending_table_work();
        match pending.iter().find(|work| work.adds_unique && tables.iter().any(|it| it.id == work.table.id)) {
            Some(work) => Err(serialization_error(&format!("table \"{}\" is getting a unique index", work.table.name))),
            None => Ok(()),
        }
    }

    fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        self.0.validate_reads(id, at)
    }

    async fn validate_most_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        self.0.validate_most_reads(id, at)
    }

    async fn write_prepared(&self, id: TransactionId, home: &Home, at: Timestamp) -> Result<()> {
        self.0.forget_replaced_rows(id)?;
        let demand = reservation::charge(&intents_of(self, id)?, true)?;
        // Nothing would release the reservation of a transaction that was forgotten meanwhile.
        self.0.participants.borrow_mut().get(id)?;
        memory::reserve(id, demand);
        records::write_prepared(self.0, id, home, at)
    }

    async fn delete_prepared(&self, id: TransactionId) -> Result<()> {
        disk_full::check_not_full()?;
        records::delete_prepared(id, |_| Ok(()))
    }

    fn read_decision(&self, id: TransactionId) -> Result<Option<Decision>> {
        records::read_decision(id)
    }

    async fn write_decision(&self, id: TransactionId, decision: &Decision) -> Result<()> {
        headroom::retry(headroom::STEPS_MAX, || {
            BoxStore::for_commit().atomically(|store| records::write_decision(store, id, decision))
        })
    }

    async fn delete_decisions(&self, ids: &[TransactionId]) -> Result<()> {
        disk_full::check_not_full()?;
        records::delete_decisions(ids)
    }

    fn begin_writing_rows(&self) -> Result<WrittenBuckets> {
        WrittenBuckets::new()
    }

    async fn write_rows_with_decision(
        &self,
        id: TransactionId,
        intents: &[TableIntents],
        decision: &Decision,
        written: &mut WrittenBuckets,
    ) -> Result<()> {
        reservation::charge(intents, false)?;
        logical_clock::with_stamp(decision.at, || {
            BoxStore::for_commit().atomically(|store| {
                apply_all(store, intents, written)?;
                if decision.participants.is_empty() { Ok(()) } else { records::write_decision(store, id, decision) }
            })
        })
    }

    async fn apply_prepared(&self, id: TransactionId, at: Timestamp, written: &mut WrittenBuckets) -> Result<()> {
        self.0.apply_committed(id, at, written)
    }

    fn check_in_sync(&self) -> Result<()> {
        acks::check_in_sync()
    }

    async fn await_in_sync(&self) -> Result<()> {
        acks::await_in_sync()
    }

    async fn await_rows_in_sync(&self, written: WrittenBuckets) -> Result<()> {
        written.await_replicas()
    }

    async fn await_visible_in_sync(&self) -> Result<()> {
        acks::await_visible_rows_replicated().and_then(|()| acks::await_in_sync())
    }

    async fn await_applied(&self, at: Timestamp, deadline: Deadline) -> Result<()> {
        await_applied(at, deadline)
    }

    fn own_replicaset(&self) -> Result<ReplicasetName> {
        Ok(node::get()?.instance_record().ok_or_else(lost_error)?.replicaset)
    }

    fn master_of(&self, replicaset: &ReplicasetName) -> Result<InstanceName> {
        messages::master_of(replicaset)
    }

    fn has_members(&self, replicaset: &ReplicasetName) -> bool {
        recovery::has_unexpelled_instances(replicaset)
    }

    fn coordinator_of(&self, id: TransactionId) -> Option<InstanceName> {
        Some(node::get().ok()?.state().topology.instance_by_raft_id(id.coordinator)?.name.clone())
    }

    fn commit_index(&self, id: TransactionId) -> Result<Option<u64>> {
        Ok(node::get()?.state().global_commits.commit_index(id))
    }

    async fn propose_abort(&self, id: TransactionId, deadline: Deadline) -> Result<()> {
        node::get()?.propose(Op::AbortTransaction { id }, deadline).map(drop)
    }

    fn on_raft_commit(&self, at: Timestamp) {
        self.0.snapshots.last_raft_commit.update(|last| last.max(at));
    }

    fn on_failed_write(&self, intents: &[TableIntents]) {
        on_failed_write(intents);
    }

    fn on_decisions_deleted(&self) {
        self.0.changed.notify_all();
    }

    fn on_home_asked(&self, id: TransactionId, resolved: &Result<()>) {
        if let Some(tracked) = self.0.tracked.borrow_mut().get_mut(&id) {
            if let (Err(error), None) = (resolved, tracked.in_doubt_since_s) {
                log::warn!("transaction {id} is in doubt and keeps its locks: {error}");
            }
            tracked.in_doubt_since_s = resolved.is_err().then(|| tracked.in_doubt_since_s.unwrap_or_else(clock::now_s));
        }
    }
}

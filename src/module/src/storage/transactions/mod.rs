//! This instance as a participant of transactions: it keeps their locks, intents and snapshots, and commits them.
//!
//! The rules are in the crate `transactions`; this module adds box, waits and messages. Everything but the two spaces
//! of `records` is in memory, and is lost when the instance stops being the master.

pub mod backup_scan;
pub mod commit;
pub mod deadlocks;
pub mod definitions;
pub mod draining;
pub mod evictions;
pub mod history;
pub mod host;
pub mod listing;
pub mod locks;
pub mod messages;
mod probe;
pub mod reads;
pub mod records;
pub mod recovery;
pub mod redefinition;
mod reservation;
pub mod snapshots;
pub mod stuck;
mod validation;
mod work;

use crate::host::failpoint::BatchSize;
use crate::host::{Deadline, Event, WorkSignal, fiber, logical_clock};
use crate::local::{disk_full, memory};
use crate::node;
use foldhash::HashMap;
use host::{FiberHost, TIMEOUTS, run};
use model::{Code, Error, Result, TransactionId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Weak;
use transactions::commit::Holdings;
use transactions::protocol::{Context, Request, Response};
use transactions::steps::delivery::Deliveries;
use transactions::steps::participant as steps;
use transactions::steps::recovery::{MaintenanceState, ObsoleteRecords};
use transactions::{Participant, Participants, Phase};

/// The number of rows or locks that are handled between two yields.
const ROWS_PER_SLICE: BatchSize = BatchSize(1_024);
const LOST_TO_DISK_MAX: usize = 1_024;

/// The transactions that this instance takes part in. There is one per process, on the tx thread.
pub struct Transactions {
    participants: RefCell<Participants>,
    /// The maintenance fiber's state for each transaction.
    tracked: RefCell<HashMap<TransactionId, MaintenanceState<Deadline>>>,
    /// The aborted transactions, which the maintenance fiber must end.
    aborted: RefCell<Vec<TransactionId>>,
    stuck: RefCell<BTreeMap<TransactionId, stuck::StuckCommit>>,
    /// The latest writers that were aborted because a write of the WAL failed.
    lost_to_disk: RefCell<VecDeque<TransactionId>>,
    waits: locks::Waits,
    snapshots: snapshots::Snapshots,
    deliveries: Deliveries,
    obsolete_records: ObsoleteRecords,
    /// Grows whenever all transactions are forgotten, so that a fiber that has waited can tell.
    epoch: Cell<u64>,
    drain: RefCell<Option<draining::RunningDrain>>,
    evictions: RefCell<Vec<Weak<evictions::Eviction>>>,
    /// Fires when a transaction ends or changes its phase.
    changed: Event,
    maintenance: WorkSignal,
}

tx_local! {
    static TRANSACTIONS: OnceCell<&'static Transactions> = const { OnceCell::new() };
}

/// Returns this instance's table of transactions, creating it on first use.
///
/// Errors: `Storage` when there is no memory.
pub fn get() -> Result<&'static Transactions> {
    if let Some(known) = existing() {
        return Ok(known);
    }
    let new: &'static Transactions = Box::leak(Box::new(Transactions {
        participants: RefCell::default(),
        tracked: RefCell::default(),
        aborted: RefCell::default(),
        stuck: RefCell::default(),
        lost_to_disk: RefCell::default(),
        waits: locks::Waits::new()?,
        snapshots: snapshots::Snapshots::new()?,
        deliveries: Deliveries::default(),
        obsolete_records: ObsoleteRecords::default(),
        epoch: Cell::new(0),
        drain: RefCell::default(),
        evictions: RefCell::default(),
        changed: Event::new()?,
        maintenance: WorkSignal::new()?,
    }));
    TRANSACTIONS.with(|cell| _ = cell.set(new));
    fiber::spawn("pico_transactions", || new.run_maintenance())?;
    fiber::spawn("pico_deadlocks", || new.detect_deadlocks())?;
    Ok(new)
}

/// Like `get`; None if no transaction has ever reached this instance.
#[inline]
pub fn existing() -> Option<&'static Transactions> {
    TRANSACTIONS.with(|cell| cell.get().copied())
}

/// A running request of a transaction. When the last one ends, a transaction that holds nothing here is forgotten.
struct RunningRequest(&'static Transactions, TransactionId);

impl Drop for RunningRequest {
    fn drop(&mut self) {
        let Self(all, id) = *self;
        all.tracked.borrow_mut().get_mut(&id).into_iter().for_each(|it| it.requests = it.requests.saturating_sub(1));
        all.forget_if_empty(id);
        all.changed.notify_all();
    }
}

impl Transactions {
    /// Handles a request to a participant.
    pub fn serve(&'static self, request: Request, deadline: Deadline) -> Result<Response> {
        let writer = match &request {
            Request::Work { context, .. } | Request::Pin { context, .. } => Some(context.id),
            Request::Prepare { id, .. } | Request::Decide { id, .. } => Some(*id),
            _ => None,
        };
        self.dispatch(request, deadline).map_err(|error| match writer {
            Some(id) if error.code == Code::Conflict && self.lost_to_disk.borrow().contains(&id) => disk_full::error(),
            _ => error,
        })
    }

    fn dispatch(&'static self, request: Request, deadline: Deadline) -> Result<Response> {
        let (host, done) = (&FiberHost(self), |()| Response::Done);
        match request {
            Request::Work { context, policy, work, commits } => {
                self.run_statement_part(&context, policy, &work, commits, deadline).map(Response::Work)
            }
            Request::Pin { context, number, tables, as_master, is_partial } => {
                let pin = || self.pin(&context, number, tables, as_master, is_partial, deadline);
                self.redirect_if_deposed(&context, pin).map(Response::Timestamp)
            }
            Request::ShareSnapshot { context, exporter } => self.share_snapshot(&context, exporter, deadline).map(done),
            Request::SetTimestamp { id, snapshot } => self.set_timestamp(id, snapshot).map(done),
            Request::Unpin { id, number } => {
                self.snapshots.unpin(id, number..=number);
                self.forget_if_empty(id);
                Ok(Response::Done)
            }
            Request::RollbackTo { context, command, keeps_locks } => {
                self.rollback_to(&context, command, keeps_locks, deadline).map(done)
            }
            Request::Release { id, may_have_committed: true } => run(steps::release_unprepared(host, id)).map(done),
            Request::Release { id, .. } => run(steps::release(host, id)).map(done),
            Request::Prepare { id, home } => run(steps::prepare(host, id, home, deadline)).map(Response::Timestamp),
            Request::Confirm { id, at, validates } => run(steps::confirm(host, id, at, validates, deadline)).map(done),
            Request::Decide { id, at, participants } => {
                run(steps::decide(host, id, at, participants, deadline)).map(Response::Timestamp)
            }
            Request::Finish { id, at } => run(steps::finish(host, id, at, deadline)).map(done),
            Request::Outcome { id } => run(steps::outcome(host, id)).map(Response::Outcome),
            Request::Drain => self.drain(deadline).map(done),
            Request::Awaited => Ok(Response::Open(self.awaited_by_drain())),
            Request::Waits => Ok(Response::Waits(self.list_waits()?)),
            Request::ReleaseMovedRows { buckets, index } => {
                node::get()?.raft.wait_applied(index, deadline);
                snapshots::release_moved_rows(buckets);
                Ok(Response::Done)
            }
            Request::FailWait { id, number } => {
                self.waits.fail(id, Some(number), deadlocks::deadlock_error());
                Ok(Response::Done)
            }
            Request::Interrupt { id, command } => {
                if self.participants.borrow_mut().active(id)?.refuse_commands_below(command) {
                    self.waits.fail(id, None, rolled_back_error());
                }
                Ok(Response::Done)
            }
            Request::Locks => Ok(Response::Locks(self.list_locks()?)),
            Request::AreOpen(_) | Request::Transactions | Request::Cancel { .. } => {
                Err(Error::internal("a request for a coordinator was given to a participant"))
            }
        }
    }

    pub fn holdings(&self, id: TransactionId) -> Holdings {
        self.participants.borrow().find(id).map_or_else(Holdings::default, Participant::holdings)
    }

    /// Begins a request, and the transaction itself if this is its first.
    ///
    /// Errors: `Conflict` when the transaction has ended here.
    fn enter(&'static self, context: &Context) -> Result<RunningRequest> {
        let mut participants = self.participants.borrow_mut();
        if !context.is_member {
            participants.join(context.id, context.started_us);
        }
        drop(participants);
        self.check_current(context)?;
        self.participants.borrow_mut().active(context.id)?.begin_command(context.command);
        self.track(context.id, |tracked| tracked.requests += 1);
        Ok(RunningRequest(self, context.id))
    }

    /// Runs a request. If the master changes meanwhile, a transaction that had nothing here before has lost nothing. It
    /// gets `NoMaster`, on which its coordinator sends the request to the new master.
    fn redirect_if_deposed<T>(&self, context: &Context, request: impl FnOnce() -> Result<T>) -> Result<T> {
        let epoch = self.epoch.get();
        request().map_err(|error| match error.code {
            Code::Conflict if !context.is_member && self.epoch.get() != epoch => {
                Error::new(Code::NoMaster, "the replicaset has changed its master")
            }
            _ => error,
        })
    }

    /// Returns the transaction's undo position, unless the request belongs to a command that was rolled back.
    fn check_current(&self, context: &Context) -> Result<transactions::participant::UndoPosition> {
        let mut participants = self.participants.borrow_mut();
        let participant = participants.active(context.id)?;
        if context.command < participant.command_min { Err(rolled_back_error()) } else { Ok(participant.position()) }
    }

    fn track(&self, id: TransactionId, change: impl FnOnce(&mut MaintenanceState<Deadline>)) {
        let mut tracked = self.tracked.borrow_mut();
        if tracked.is_empty() {
            self.resume_maintenance();
        }
        change(tracked.entry(id).or_insert_with(|| MaintenanceState {
            requests: 0,
            check_at: Deadline::after_ms(TIMEOUTS.check_ms),
            expires_at: Deadline::NEVER,
            in_flight: None,
            in_doubt_since_s: None,
        }));
    }

    fn forget_if_empty(&self, id: TransactionId) {
        let is_idle = self.tracked.borrow().get(&id).is_some_and(|tracked| tracked.requests == 0);
        // A request that was rolled back may still be on its way, and must be refused.
        let is_active =
            self.participants.borrow().find(id).is_some_and(|it| it.phase == Phase::Active && it.command_min == 0);
        if is_idle && is_active && self.holdings(id) == Holdings::default() && !self.snapshots.has_any(id) {
            self.end(id);
        }
    }

    fn phase(&self, id: TransactionId) -> Option<Phase> {
        self.participants.borrow().find(id).map(|participant| participant.phase.clone())
    }

    fn set_phase(&self, id: TransactionId, phase: Phase) -> Result<()> {
        self.participants.borrow_mut().get(id)?.phase = phase;
        self.changed.notify_all();
        Ok(())
    }

    fn rollback_to(
        &'static self,
        context: &Context,
        command: u32,
        keeps_locks: bool,
        deadline: Deadline,
    ) -> Result<()> {
        let (id, _request) = (context.id, self.enter(context)?);
        self.participants.borrow_mut().active(id)?.command_min = context.command;
        // A request that the coordinator has given up may still be running, and must not write after the undo.
        self.waits.fail(id, None, rolled_back_error());
        let is_alone = || self.tracked.borrow().get(&id).is_none_or(|tracked| tracked.requests == 1).then_some(());
        self.changed.wait_until(deadline, "an earlier request of the transaction", is_alone)?;
        let position = self.participants.borrow_mut().active(id)?.rewind_to(command, keeps_locks);
        while !self.step(|participants| participants.undo(id, position, ROWS_PER_SLICE.get())) {
            fiber::sleep_zero();
        }
        Ok(())
    }

    /// Changes the participants, and wakes the waiters whose locks have become free.
    fn step<T>(&self, change: impl FnOnce(&mut Participants) -> T) -> T {
        let mut participants = self.participants.borrow_mut();
        let result = change(&mut participants);
        participants.locks.take_woken().into_iter().for_each(|id| self.waits.wake(id));
        self.changed.notify_all();
        result
    }

    /// Forgets a transaction and releases its locks. Yields only if it is large.
    fn end(&self, id: TransactionId) {
        self.waits.fail(id, None, transactions::participant::lost_error());
        self.snapshots.unpin(id, 0..=u32::MAX);
        memory::release(id);
        self.stuck.borrow_mut().remove(&id);
        let epoch = self.epoch.get();
        let was_committing = self.tracked.borrow_mut().remove(&id).is_some_and(|tracked| tracked.in_flight.is_some());
        while self.epoch.get() == epoch && !self.step(|participants| participants.end(id, ROWS_PER_SLICE.get())) {
            fiber::sleep_zero();
        }
        super::get().into_iter().filter(|_| was_committing).for_each(|storage| storage.operation_ended.notify_all());
    }

    fn all_ids(&self) -> Vec<TransactionId> {
        self.participants.borrow().iter().map(|(id, _)| id).collect()
    }

    /// Ends transactions unless they are prepared. Does not yield.
    fn abort_unprepared(&'static self, ids: Vec<TransactionId>) {
        for id in ids.into_iter().filter(|id| matches!(self.phase(*id), Some(Phase::Active | Phase::Marked))) {
            if self.set_phase(id, Phase::Ending).is_ok() {
                // A new fiber would run at once, which is not allowed in a trigger or a box transaction.
                self.waits.fail(id, None, transactions::participant::lost_error());
                self.aborted.borrow_mut().push(id);
                self.maintenance.wake();
            }
        }
    }

    /// Prepares for the locks that a new master restores. Snapshots and intents of global tables stay valid.
    fn reset_for_restore(&self) {
        self.drain.take();
        if !self.participants.borrow().locks.is_empty()
            || self.participants.borrow().has_commits()
            || !self.deliveries.is_empty()
        {
            self.reset();
        }
    }

    /// Forgets all transactions, because this instance has become or stopped being the master.
    fn reset(&self) {
        self.epoch.update(|epoch| epoch + 1);
        let forgotten = self.participants.take();
        for (id, _) in forgotten.iter() {
            memory::release(id);
            self.waits.fail(id, None, transactions::participant::lost_error());
            self.snapshots.unpin(id, 0..=u32::MAX);
        }
        self.tracked.take();
        self.stuck.take();
        self.drain.take();
        self.deliveries.reset(BTreeMap::new());
        self.changed.notify_all();
    }
}

/// Aborts all unprepared transactions after a failed WAL write: their intents may be computed from rolled-back rows.
pub fn on_failed_commit(is_disk_error: bool) {
    let Some(all) = existing() else { return };
    if is_disk_error {
        let (participants, mut lost) = (all.participants.borrow(), all.lost_to_disk.borrow_mut());
        lost.extend(participants.iter().filter(|(_, it)| !it.intents.is_empty()).map(|(id, _)| id));
        let excess = lost.len().saturating_sub(LOST_TO_DISK_MAX);
        lost.drain(..excess);
    }
    all.abort_unprepared(all.all_ids());
}

/// Updates the transactions after the storage has applied a catalog change, such as a change of master.
pub fn on_catalog_change(state: &catalog::State, has_lost_mastership: bool) {
    if has_lost_mastership {
        recovery::mark_unrestored();
    }
    let Some(all) = existing() else { return };
    if has_lost_mastership {
        all.reset();
    }
    all.snapshots.on_buckets_changed(state.index);
    all.on_masters_changed(state);
}

/// Waits until this instance has applied the Raft entries up to a timestamp, and so has the global rows and the schema
/// of that time.
///
/// Errors: `NotReady`.
fn await_applied(at: model::Timestamp, deadline: Deadline) -> Result<()> {
    logical_clock::observe(at);
    if node::raft::applied::applied_index() >= at.index || node::get()?.raft.wait_written(at.index, deadline) {
        return Ok(());
    }
    Err(Error::new(Code::NotReady, "this instance has not yet applied the latest entries of the Raft log"))
}

fn rolled_back_error() -> Error {
    Error::new(Code::Cancelled, "the statement was rolled back")
}

//! Tracks the work that is running on this instance, so that a graceful shutdown can refuse new work and wait for the
//! rest. `admin::shutdown` advances the phases.

use crate::host::{Deadline, Event, fiber, session};
use foldhash::HashMap;
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The kinds of work, in the order in which a stopping instance refuses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// A call by a client that is connected to this instance.
    Client,
    /// A user's program, which can run for long and may need this instance to stay the master.
    Program,
    /// A request for rows or tasks that is neither a client call nor a user's program.
    Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Serving,
    /// Refuses `WorkKind::Client`.
    Draining,
    /// Refuses users' programs (`WorkKind::Program`) as well as clients' calls. Other instances retry the programs.
    Paused,
    /// Refuses all work.
    Closed,
}

tx_local! {
    static PHASE: Cell<Phase> = const { Cell::new(Phase::Serving) };
    /// The kind and the serial number of each fiber's work.
    static RUNNING: RefCell<HashMap<usize, (WorkKind, u64)>> = RefCell::default();
    static LAST_SERIAL: Cell<u64> = const { Cell::new(0) };
    /// Fires during a stop, when work ends. None before `start`.
    static ENDED: Cell<Option<&'static Event>> = const { Cell::new(None) };
}

/// Starts tracking calls. Call after `box.cfg`. Errors: `Storage` when out of memory.
pub fn start() -> Result<()> {
    ENDED.set(Some(Box::leak(Box::new(Event::new()?))));
    Ok(())
}

pub fn set_phase(phase: Phase) {
    PHASE.set(phase);
}

pub fn is_stopping() -> bool {
    PHASE.get() != Phase::Serving
}

/// Whether new work of this kind may begin.
pub fn accepts(work: WorkKind) -> bool {
    PHASE.get()
        < match work {
            WorkKind::Client => Phase::Draining,
            WorkKind::Program => Phase::Paused,
            WorkKind::Request => Phase::Closed,
        }
}

/// The error for work that is refused.
pub fn stopping_error() -> Error {
    Error::new(Code::NotReady, "the instance is stopping").with_hint("repeat the call on another instance")
}

/// The kind of work that the running fiber does, if it is tracked.
pub fn current_work_kind() -> Option<WorkKind> {
    RUNNING.with_borrow(|running| running.get(&fiber::id()).map(|(work, _)| *work))
}

/// The serial number of the running fiber's work, if it is tracked.
pub fn current_work() -> Option<u64> {
    RUNNING.with_borrow(|running| running.get(&fiber::id()).map(|(_, number)| *number))
}

/// The serial numbers of all work that is running.
pub fn running_work() -> BTreeSet<u64> {
    RUNNING.with_borrow(|running| running.values().map(|(_, number)| *number).collect())
}

/// Keeps a fiber's work tracked until it is dropped.
pub struct InFlightWorkGuard(usize);

impl Drop for InFlightWorkGuard {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(|running| running.remove(&self.0));
        notify();
    }
}

/// Makes a stop check again what it is waiting for.
pub fn notify() {
    ENDED.get().filter(|_| is_stopping()).inspect(|ended| ended.notify_all());
}

/// Tracks the work of the running fiber. None when it is part of work that is tracked already.
pub fn track_work(work: WorkKind) -> Option<InFlightWorkGuard> {
    let fiber = fiber::id();
    LAST_SERIAL.set(LAST_SERIAL.get() + 1);
    let number = RUNNING.with_borrow_mut(|running| running.entry(fiber).or_insert((work, LAST_SERIAL.get())).1);
    (number == LAST_SERIAL.get()).then(|| InFlightWorkGuard(fiber))
}

/// Tracks a call that arrived over a connection. Local calls are always accepted: running work may depend on them.
///
/// Errors: `NotReady` when the instance refuses this kind of work.
pub fn admit(work: WorkKind) -> Result<Option<InFlightWorkGuard>> {
    if ENDED.get().is_none() || !session::is_connected() {
        return Ok(None);
    }
    admit_remote(work)
}

/// Like `admit`, for a call that is known to come from outside the process.
pub fn admit_remote(work: WorkKind) -> Result<Option<InFlightWorkGuard>> {
    match track_work(work) {
        Some(_) if !accepts(work) => Err(stopping_error()),
        tracked => Ok(tracked),
    }
}

/// Like `admit_remote`, for a client's call. A stopping instance lets open transactions go on.
pub fn admit_client(is_in_transaction: bool) -> Result<Option<InFlightWorkGuard>> {
    match is_in_transaction && accepts(WorkKind::Request) {
        true => Ok(track_work(WorkKind::Client)),
        false => admit_remote(WorkKind::Client),
    }
}

/// Waits until the work that is running now has ended and `is_done` holds. Work that begins later does not count.
/// Returns false when the deadline comes first.
pub fn await_running(deadline: Deadline, is_done: impl Fn() -> bool) -> bool {
    let last = LAST_SERIAL.get();
    let is_running = || RUNNING.with_borrow(|running| running.values().any(|(_, number)| *number <= last));
    await_condition(deadline, || !is_running() && is_done())
}

/// Waits for a condition, which is checked after each `notify`. Returns false when the deadline comes first.
pub fn await_condition(deadline: Deadline, is_done: impl Fn() -> bool) -> bool {
    ENDED.get().is_none_or(|ended| ended.wait_until(deadline, "running work", || is_done().then_some(())).is_ok())
}

//! The statements that wait for table locks, their timeouts, and the deadlocks that they are part of.
//!
//! No master or leader sees these waits, so the victim of such a deadlock is always one of them: the latest. But a
//! statement that waits only for its turn passes the queue instead, and then nothing fails. Otherwise a
//! schema change outside a transaction is chosen first.

use super::super::StatementScope;
use super::messages::{self, Holder, UNKNOWN_HOLDER};
use crate::host::{Deadline, clock, fiber, guard};
use crate::node;
use crate::storage::transactions::deadlocks::deadlock_error;
use catalog::transactions::Lock;
use catalog::{PendingChange, State};
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use transactions::advisory::{Owner, pid_of};
use transactions::deadlock::{self, Wait};

/// The time between two looks for deadlocks.
const ROUND_MS: u64 = 250;
/// Makes a wait that only a queue causes the latest of its cycle.
const QUEUED_OFFSET_US: i64 = i64::MAX / 2;
/// Makes the wait of a schema change later than all but those.
const CHANGE_OFFSET_US: i64 = i64::MAX / 4;

/// Adds the cluster's waits for rows and advisory locks to those for tables.
pub type WaitGraph = fn(Vec<Wait>) -> Result<Vec<Wait>>;

#[derive(Clone, Serialize, Deserialize)]
pub struct TableWait {
    pub wait: Wait,
    /// None for a schema change that waits for the end of a transaction.
    pub lock: Option<(LockTarget, TableLockMode)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    PassQueue,
    Fail,
}

tx_local! {
    /// The numbers begin above those of the waits for rows.
    static LAST: Cell<u64> = const { Cell::new(1 << 62) };
    static WAITS: RefCell<BTreeMap<u64, TableWait>> = const { RefCell::new(BTreeMap::new()) };
    /// The sessions that cannot go on while another one has a pending schema change.
    static BEHIND_CHANGE: RefCell<BTreeMap<u64, Owner>> = const { RefCell::new(BTreeMap::new()) };
    static VERDICTS: RefCell<BTreeMap<u64, Verdict>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_DETECTION: Cell<Option<Deadline>> = const { Cell::new(None) };
    static GRAPH: Cell<WaitGraph> = const { Cell::new(Ok) };
}

pub fn set_wait_graph(graph: WaitGraph) {
    GRAPH.set(graph);
}

pub(super) fn list() -> Vec<TableWait> {
    let mut waits: Vec<_> = WAITS.with_borrow(|waits| waits.values().cloned().collect());
    let Ok(node) = node::get() else { return waits };
    let state = node.state();
    let holders: Vec<_> = state.schema.pending.iter().filter_map(|it| owner_of_commit(&state, it)).collect();
    for (number, waiter) in BEHIND_CHANGE.with_borrow(Clone::clone) {
        if !holders.is_empty() && !holders.contains(&waiter) {
            let (instance, blockers) = (node.me.name.clone(), holders.clone());
            let wait = Wait { waiter, started_us: i64::MIN, instance, number, blockers };
            waits.push(TableWait { wait, lock: None });
        }
    }
    waits
}

/// The session that must get locks before a pending schema change can end.
fn owner_of_commit(state: &State, change: &PendingChange) -> Option<Owner> {
    state.holder_of_commit(change.id).map(|id| super::owner_of(state, id))
}

impl StatementScope {
    /// Runs work that waits for any pending schema change, and shows that to the search for deadlocks.
    pub fn behind_pending_change<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        LAST.set(LAST.get() + 1);
        let number = LAST.get();
        BEHIND_CHANGE.with_borrow_mut(|all| all.insert(number, self.transaction.owner()));
        let result = guard::catch_panic(work);
        BEHIND_CHANGE.with_borrow_mut(|all| all.remove(&number));
        result
    }
}

/// One wait of a statement. It is listed from its first `check` until it is dropped.
pub struct Waiting<'s> {
    statement: &'s StatementScope,
    lock: Cell<Option<(LockTarget, TableLockMode)>>,
    number: u64,
    started_us: i64,
    detects_from: Deadline,
    /// The end of `lock_timeout`; None for NOWAIT.
    until: Option<Deadline>,
    deadline: Deadline,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.unlist();
    }
}

impl<'s> Waiting<'s> {
    pub fn new(
        statement: &'s StatementScope,
        lock: Option<(LockTarget, TableLockMode)>,
        waits: bool,
        deadline: Deadline,
    ) -> Self {
        LAST.set(LAST.get() + 1);
        let until = waits.then(|| statement.transaction.lock_timeout.get().map_or(Deadline::NEVER, Deadline::after));
        let (started_us, detects_from) = (clock::wall_us(), Deadline::after_ms(ROUND_MS));
        Self { statement, lock: Cell::new(lock), number: LAST.get(), started_us, detects_from, until, deadline }
    }

    /// The wait of a schema change outside a transaction. A deadlock does not fail its call, so it can try again.
    pub(super) fn of_change(statement: &'s StatementScope, deadline: Deadline) -> Self {
        let mut waiting = Self::new(statement, None, true, deadline);
        waiting.started_us += CHANGE_OFFSET_US;
        waiting
    }

    /// Hides the wait until its next `check`.
    pub(super) fn unlist(&self) {
        WAITS.with_borrow_mut(|waits| waits.remove(&self.number));
        VERDICTS.with_borrow_mut(|verdicts| verdicts.remove(&self.number));
    }

    pub(super) fn check_holders(&self, holders: &[Holder]) -> Result<()> {
        self.lock.set(holders.first().map(|holder| holder.lock));
        self.check(holders.iter().map(|holder| holder.owner).collect(), false)
    }

    fn verdict(&self) -> Option<Verdict> {
        VERDICTS.with_borrow(|verdicts| verdicts.get(&self.number).copied())
    }

    pub(super) fn may_pass_queue(&self) -> bool {
        self.verdict() == Some(Verdict::PassQueue)
    }

    pub(super) fn end_of_round(&self) -> Deadline {
        Deadline::after_ms(ROUND_MS).min(self.deadline).min(self.until.unwrap_or(self.deadline))
    }

    pub(super) fn await_locks(&self, state: &State, locks: &[Lock]) -> Result<()> {
        if locks.is_empty() {
            let change = self.lock.get().and_then(|(target, _)| state.online_change_of(target));
            return self.await_catalog(state, Vec::from_iter(change.and_then(|it| owner_of_commit(state, it))), false);
        }
        let blockers = locks.iter().map(|lock| super::owner_of(state, lock.holder)).collect();
        self.await_catalog(state, blockers, locks.iter().all(|lock| !lock.is_granted))
    }

    /// Like `check`; then waits until the catalog has moved on from `state`, or a round has passed.
    pub fn await_catalog(&self, state: &State, blockers: Vec<Owner>, is_queued: bool) -> Result<()> {
        self.check(blockers, is_queued)?;
        _ = node::get()?.wait_for(self.end_of_round(), "a table lock", |now| (now.index > state.index).then_some(()));
        Ok(())
    }

    /// Records the blockers, and checks that the wait may go on. `is_queued` says that they only wait themselves.
    ///
    /// Errors: `LockNotAvailable`, `Timeout`, `Deadlock`; those of the statement.
    fn check(&self, blockers: Vec<Owner>, is_queued: bool) -> Result<()> {
        let (node, statement) = (node::get()?, self.statement);
        statement.check()?;
        let failure = match self.until {
            _ if fiber::is_cancelled() => return Err(Error::new(Code::Cancelled, "the statement was cancelled")),
            None => Some((Code::LockNotAvailable, "could not obtain lock on")),
            Some(until) if until.has_passed() => {
                Some((Code::LockNotAvailable, "lock_timeout passed while waiting for"))
            }
            Some(_) => self.deadline.has_passed().then_some((Code::Timeout, "timed out waiting for")),
        };
        if let Some((code, message)) = failure {
            let error = Error::new(code, format!("{message} {}", self.describe_target(&node.state())));
            return Err(error.with_hint(describe_blockers(&blockers)));
        }
        let started_us = self.started_us + if is_queued { QUEUED_OFFSET_US } else { 0 };
        let (waiter, instance, number) = (statement.transaction.owner(), node.me.name.clone(), self.number);
        let wait = Wait { waiter, started_us, instance, number, blockers };
        WAITS.with_borrow_mut(|waits| waits.insert(number, TableWait { wait, lock: self.lock.get() }));
        if self.detects_from.has_passed() && NEXT_DETECTION.get().is_none_or(|next| next.has_passed()) {
            NEXT_DETECTION.set(Some(Deadline::after_ms(ROUND_MS)));
            detect_deadlocks()?;
        }
        match self.verdict() {
            Some(Verdict::Fail) if self.started_us > CHANGE_OFFSET_US => Err(deadlock_error()),
            Some(Verdict::Fail) => Err(statement.fail(deadlock_error())),
            _ => Ok(()),
        }
    }

    fn describe_target(&self, state: &State) -> String {
        let name = self.lock.get().and_then(|(target, _)| match target {
            LockTarget::Table(id) => state.table_by_id(id).map(|table| table.name.as_str()),
            LockTarget::Sequence(id) => state.sequences_with(id).and_then(|(_, all)| all.name_of(id)),
        });
        name.map_or_else(|| "an object of the statement".into(), |name| format!("relation \"{name}\""))
    }
}

fn describe_blockers(blockers: &[Owner]) -> String {
    const NAMED_MAX: usize = 8;
    let pids: BTreeSet<i32> = blockers.iter().copied().filter_map(pid_of).collect();
    let pids: Vec<String> = pids.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    match blockers.iter().min() {
        _ if !pids.is_empty() => format!("it is blocked by pid {}: see pg_stat_activity", pids.join(", ")),
        Some(&UNKNOWN_HOLDER) => "an instance does not answer: see `picodata status`".into(),
        Some(id) => format!("it is blocked by transaction {id}: see _pico_transaction"),
        None => "it is blocked by a schema change that is under way".into(),
    }
}

/// Gives a verdict to this instance's waits that are the victims of deadlocks.
fn detect_deadlocks() -> Result<()> {
    let collect = || GRAPH.get()(messages::list(false)?.waits.into_iter().map(|it| it.wait).collect());
    let (me, earlier) = (&node::get()?.me.name, collect()?);
    let is_own = |wait: &&Wait| wait.instance == *me && WAITS.with_borrow(|waits| waits.contains_key(&wait.number));
    if deadlock::choose_victims(&earlier).iter().any(is_own) {
        let lasting = deadlock::persistent_waits(&earlier, collect()?);
        for wait in deadlock::choose_victims(&lasting).into_iter().filter(is_own) {
            let verdict = if wait.started_us > QUEUED_OFFSET_US { Verdict::PassQueue } else { Verdict::Fail };
            VERDICTS.with_borrow_mut(|verdicts| verdicts.insert(wait.number, verdict));
        }
    }
    Ok(())
}

//! Takes the table locks of a schema change outside a transaction, for its start and again for its commit.
//!
//! Unlike LOCK TABLE, it gives way to the application. It first waits for the present holders without a place in the
//! queue, so an idle transaction delays nobody else. Then it queues, but only for a while: if a new holder stays, it
//! leaves the queue and begins again with twice the patience. All its locks are granted together, so that it causes no
//! deadlock among its tables.

use super::super::draft::has_same_tables;
use super::super::{ReleaseMode, StatementScope};
use super::change_plan::{ChangePlan, Locks, Span};
use super::messages::{self, Holder};
use super::{Waiting, owner_of};
use crate::host::Deadline;
use crate::node::cancellable_change::{CancellableChange, ChangeEscort};
use crate::node::turn::{Turn, check_columns};
use crate::node::{self, propose};
use catalog::transactions::{Action, QueuedChange, busy_error};
use catalog::{CasGuard, SchemaChangeId, State};
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, Result, RoleId, SchemaChange};
use postgres::session::ClientSession;
use std::sync::Arc;

/// How long the first attempt holds new statements back. It allows for one search for deadlocks.
const PATIENCE_MS: u64 = 750;
/// How long the locks are kept for a change to end, which spares one of a small table the second wait.
const SHORT_CHANGE_MS: u64 = 100;
/// How long they are kept for the commit.
const COMMIT_MS: u64 = 1_000;

/// The locks that a statement has taken for one change.
#[derive(Clone)]
pub struct ChangeLocks {
    client: Arc<ClientSession>,
    plan: ChangePlan,
    /// The first command of the locks; 0 if the transaction has no others in the catalog.
    from: u32,
    deadline: Deadline,
}

/// `ChangeLocks` on the tx thread.
pub struct LockedChange<'s> {
    pub statement: &'s StatementScope,
    pub locks: &'s ChangeLocks,
}

impl ChangeLocks {
    pub fn keep_until_commit(&mut self) {
        self.plan.span = Span::Whole;
    }
}

impl StatementScope {
    /// Waits until a change can begin without failing any transaction. Returns None if it needs no locks.
    ///
    /// Errors: as `await_blockers`.
    pub fn lock_for_change(
        &self,
        client: &Arc<ClientSession>,
        change: &SchemaChange,
        by: RoleId,
        compiled_for: &State,
        deadline: Deadline,
    ) -> Result<Option<ChangeLocks>> {
        let (node, waiting) = (node::get()?, Waiting::of_change(self, deadline));
        let turn = Turn::new(compiled_for.database(), QueuedChange::Online { by, change });
        loop {
            self.await_turn(&turn, deadline)?;
            let state = node.state().in_database(compiled_for.database());
            check_columns(change, compiled_for, &state)?;
            let mut plan = ChangePlan::new(&state, by, change);
            let planned = plan.clone();
            let own = self.transaction.lock_holder();
            plan.locks.retain(|(target, mode)| own.is_none_or(|id| !state.transactions.holds(id, *target, *mode)));
            if plan.locks.is_empty() {
                return Ok(None);
            }
            let from = own.map_or(0, |_| self.transaction.next_command());
            let locks = ChangeLocks { client: Arc::clone(client), plan, from, deadline };
            let locked = LockedChange { statement: self, locks: &locks };
            let is_locked = locked.lock(Some(&turn), &waiting, &|| Ok(())).inspect_err(|_| locked.unlock())?;
            let now = node.state().in_database(compiled_for.database());
            let is_as_planned =
                || has_same_tables(change, &state, &now) && ChangePlan::new(&now, by, change) == planned;
            if is_locked && (now.schema.version == state.schema.version || is_as_planned()) {
                return Ok(Some(locks));
            }
            locked.unlock();
            self.await_blockers(change, by, compiled_for, deadline)?;
        }
    }

    /// Makes a change for a statement that was stopped, and so can take no locks itself.
    ///
    /// Errors: those of `lock_for_change` and of the change.
    pub fn undo_change(
        &self,
        client: &Arc<ClientSession>,
        change: &SchemaChange,
        by: RoleId,
        state: &State,
        deadline: Deadline,
    ) -> Result<()> {
        self.transaction.release(ReleaseMode::Wait);
        Self::run_alone(self.transaction.user, None, deadline, |statement| {
            statement.transaction.session.set(Some(client.identity.pid));
            let locks = statement.lock_for_change(client, change, by, state, deadline)?;
            let locked = locks.as_ref().map(|locks| LockedChange { statement, locks });
            let escort = locked.as_ref().map(|it| it as &dyn ChangeEscort);
            let run = || CancellableChange::default().run(change.clone(), by, escort, deadline);
            let guard = statement.transaction.lock_holder().map(CasGuard::LockHolder);
            propose::with_cas_guard(guard, || propose::in_database(state.database(), run))
        })
    }

    /// Waits until no pending schema change is in the way. One of the same table counts as the holder of a lock.
    pub(in super::super) fn await_turn(&self, turn: &Turn<'_>, deadline: Deadline) -> Result<()> {
        let node = node::get()?;
        let is_over = |it: &State| if turn.has_come(it) { Some(None) } else { turn.contested_table(it).map(Some) };
        let await_others = || node.wait_for(deadline, "another schema change to end", is_over);
        while let Some(table) = self.behind_pending_change(await_others)? {
            let lock = (LockTarget::Table(table), TableLockMode::ShareUpdateExclusive);
            let waiting = Waiting::new(self, Some(lock), true, deadline);
            while is_over(&node.state()) == Some(Some(table)) {
                waiting.await_locks(&node.state(), &[])?;
            }
        }
        Ok(())
    }
}

impl LockedChange<'_> {
    /// If the entry fails, the locks end with the statement.
    pub fn unlock(&self) {
        _ = self.statement.transaction.roll_back_catalog_record(self.locks.from);
    }

    fn propose(&self, action: Action) -> Result<()> {
        self.statement.propose_action(&self.locks.client, action, self.locks.deadline).map(drop)
    }

    /// Returns false if another schema change is in the way. An error of `check` ends the wait.
    fn lock(&self, turn: Option<&Turn<'_>>, waiting: &Waiting<'_>, check: &dyn Fn() -> Result<()>) -> Result<bool> {
        let mut patience_ms = PATIENCE_MS;
        loop {
            self.outwait_holders(waiting, check)?;
            if !self.has_turn(turn)? {
                return Ok(false);
            }
            let from = self.statement.transaction.next_command();
            match self.queue(waiting, check, Deadline::after_ms(patience_ms)) {
                Ok(true) => return self.has_turn(turn),
                Err(error) if error.code != Code::Deadlock => return Err(error),
                _ => waiting.unlist(),
            }
            self.statement.transaction.roll_back_catalog_record(from)?;
            patience_ms = patience_ms.saturating_add(patience_ms);
        }
    }

    /// Whether no other change is in the way, after a short wait for that. `turn` is None once it has begun.
    fn has_turn(&self, turn: Option<&Turn<'_>>) -> Result<bool> {
        let id = self.statement.transaction.current_id();
        let is_free = |it: &State| {
            turn.map_or_else(
                || it.schema.pending.is_empty() || it.change_held_by(id).is_some(),
                |turn| turn.has_come(it),
            )
            .then_some(())
        };
        Ok(node::get()?.wait_for(Deadline::after_ms(SHORT_CHANGE_MS), "another schema change", is_free).is_ok())
    }

    /// Waits for the transactions that hold the tables now, and lets new ones pass.
    fn outwait_holders(&self, waiting: &Waiting<'_>, check: &dyn Fn() -> Result<()>) -> Result<()> {
        let find = |until| self.holders(&self.locks.plan.locks, false, until);
        let mut holders = find(None)?;
        while !holders.is_empty() {
            check().and_then(|()| waiting.check_holders(&holders))?;
            let remaining: std::collections::BTreeSet<_> =
                find(Some(waiting.end_of_round()))?.iter().map(|it| it.id).collect();
            holders.retain(|holder| remaining.contains(&holder.id));
        }
        waiting.unlist();
        Ok(())
    }

    /// Requests the locks, and returns whether it has got them in time.
    fn queue(&self, waiting: &Waiting<'_>, check: &dyn Fn() -> Result<()>, until: Deadline) -> Result<bool> {
        let (id, locks) = (self.statement.transaction.current_id(), self.locks.plan.locks_to_take());
        loop {
            self.propose(Action::LockAll { locks: locks.clone(), may_grant: true })?;
            let (state, mut holders) = (node::get()?.state(), self.holders(&locks, true, None)?);
            if holders.is_empty() {
                return Ok(locks.iter().all(|(target, mode)| state.transactions.holds(id, *target, *mode)));
            }
            self.propose(Action::LockAll { locks: locks.clone(), may_grant: false })?;
            while !holders.is_empty() {
                check().and_then(|()| waiting.check_holders(&holders))?;
                if until.has_passed() {
                    return Ok(false);
                }
                holders = self.holders(&locks, true, Some(waiting.end_of_round()))?;
            }
            waiting.unlist();
        }
    }

    /// Like `messages::holders`, with the holders of locks in the catalog.
    fn holders(&self, locks: &Locks, includes_rows: bool, until: Option<Deadline>) -> Result<Vec<Holder>> {
        let (node, id) = (node::get()?, self.statement.transaction.current_id());
        let in_catalog = |state: &State| {
            let mut holders = Vec::new();
            for &lock in locks {
                let granted = state.transactions.conflicts(Some(id), lock.0, lock.1).filter(|other| other.is_granted);
                holders.extend(granted.map(|it| Holder { id: it.holder, owner: owner_of(state, it.holder), lock }));
            }
            holders
        };
        if let Some(until) = until {
            _ = node.wait_for(until, "a table lock", |state| in_catalog(state).is_empty().then_some(()));
        }
        let mut holders = messages::holders(id, locks.clone(), includes_rows, until)?;
        holders.extend(in_catalog(&node.state()));
        Ok(holders)
    }
}

impl ChangeEscort for LockedChange<'_> {
    fn escort(&self, change: SchemaChangeId, check: &dyn Fn() -> Result<()>) -> Result<()> {
        let (node, ChangeLocks { plan, from, deadline, .. }) = (node::get()?, self.locks);
        if plan.span == Span::Start {
            self.unlock();
        }
        let is_over = |state: &State| !state.schema.pending.has(change);
        let ends_within =
            |ms| node.wait_for(Deadline::after_ms(ms), "the commit", |it| is_over(it).then_some(())).is_ok();
        let check_pending = || if is_over(&node.state()) { Err(busy_error()) } else { check() };
        let mut kept_ms = SHORT_CHANGE_MS;
        while plan.span == Span::StartAndCommit && !ends_within(kept_ms) {
            self.propose(Action::HoldCommit { change, unlock_from: *from })?;
            node.wait_for(*deadline, "the schema change", |it| {
                (it.is_held_change_built(change) || check_pending().is_err()).then_some(())
            })?;
            match check_pending()
                .and_then(|()| self.lock(None, &Waiting::of_change(self.statement, *deadline), &check_pending))
            {
                _ if is_over(&node.state()) => break,
                locked => locked.and_then(|_| self.propose(Action::AllowCommit))?,
            }
            kept_ms = COMMIT_MS;
        }
        Ok(())
    }
}

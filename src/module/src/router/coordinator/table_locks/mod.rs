//! Takes table locks for a transaction.
//!
//! Queries and writes note their weak locks in this instance's memory, which costs no message. LOCK TABLE and
//! schema changes put theirs into the catalog. Each instance then holds back the statements that conflict, and the
//! requester asks all instances for earlier holders (`messages`). If there are any, it gives the grant back and waits.

mod change_plan;
mod messages;
mod online;
mod waits;

pub use change_plan::may_need_locks;
pub use governor::instance::{WeakLocks, implicit_locks};
pub use messages::{Listing, TABLE_LOCKS_RPC, list, serve};
pub use online::{ChangeLocks, LockedChange};
pub use waits::set_wait_graph;

pub(super) use messages::notify_release;
pub(super) use waits::Waiting;

use super::StatementScope;
use crate::host::Deadline;
use crate::node;
use catalog::State;
use governor::instance::{LockRequest, LockStep};
use model::table_lock::{LockTarget, TableLockMode};
use model::{Result, Rights, Table, TransactionId};
use postgres::session::ClientSession;
use std::sync::Arc;
use transactions::advisory::{Owner, session_owner};

/// The session of a transaction that is in the catalog.
pub fn owner_of(state: &State, id: TransactionId) -> Owner {
    state.transactions.find(id).map_or(id, |open| session_owner(open.session))
}

impl StatementScope {
    /// Takes the weak locks for using a table with these rights. Returns false if it may have to wait for one.
    pub fn try_lock_table(&self, table: &Table, rights: Rights, is_query: bool) -> bool {
        // A requester must find a writer, or masters would hold it up where no search for deadlocks sees it.
        if rights != Rights::SELECT && !self.is_open() {
            super::registry::register(&self.transaction);
        }
        let state = || node::get().ok().map(|node| node.state());
        implicit_locks(table, rights, is_query)
            .all(|(target, mode)| self.transaction.weak_locks.try_take(target, mode, state))
    }

    /// Takes a lock in one of the three weakest modes, which conflict only with locks in the catalog.
    ///
    /// Errors: `LockNotAvailable` after `lock_timeout`; `Deadlock`, `Timeout`.
    pub fn take_weak_lock(&self, target: LockTarget, mode: TableLockMode, deadline: Deadline) -> Result<()> {
        let (node, locks) = (node::get()?, &self.transaction.weak_locks);
        if locks.try_take(target, mode, || Some(node.state())) {
            return Ok(());
        }
        let (waiting, since) = (Waiting::new(self, Some((target, mode)), true, deadline), node.state().index);
        loop {
            let state = node.state();
            let blockers = self.lock_request(target, mode, &waiting).blockers(&state, since);
            if blockers.is_empty() {
                return self.check().map(|()| locks.take(target, mode));
            }
            waiting.await_locks(&state, &blockers)?;
        }
    }

    /// Takes a lock in the catalog. Without `waits`, it fails if the lock is not free.
    ///
    /// Errors: as `take_weak_lock`; `NotReady` while the cluster is being upgraded; `NoLeader`, `LimitExceeded`.
    pub fn take_lock(
        &self,
        client: &Arc<ClientSession>,
        target: LockTarget,
        mode: TableLockMode,
        waits: bool,
        deadline: Deadline,
    ) -> Result<()> {
        let (node, id) = (node::get()?, self.transaction.current_id());
        if !waits {
            // The client may know of a release that this instance has not applied.
            node.catch_up(deadline)?;
        }
        if node.state().transactions.holds(id, target, mode) {
            return Ok(());
        }
        let (waiting, mut holders) = (Waiting::new(self, Some((target, mode)), waits, deadline), Vec::new());
        loop {
            let state = node.state();
            match self.lock_request(target, mode, &waiting).next_step(&state, !holders.is_empty()) {
                LockStep::Propose(action) => _ = self.propose_action(client, action, deadline)?,
                LockStep::Await(blockers) => waiting.await_locks(&state, &blockers)?,
                LockStep::FindHolders { is_granted } => {
                    let until = (!is_granted).then(|| waiting.end_of_round());
                    holders = messages::holders(id, vec![(target, mode)], true, until)?;
                    if !holders.is_empty() {
                        waiting.check_holders(&holders)?;
                    } else if is_granted {
                        return self.check();
                    }
                }
                LockStep::Done => return self.check(),
            }
        }
    }

    fn lock_request(&self, target: LockTarget, mode: TableLockMode, waiting: &Waiting<'_>) -> LockRequest<'_> {
        let (id, weak_locks) = (self.transaction.current_id(), &*self.transaction.weak_locks);
        LockRequest { id, target, mode, weak_locks, may_pass_queue: waiting.may_pass_queue() }
    }
}

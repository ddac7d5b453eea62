//! Decides what the requester of a table lock does next.

use super::WeakLocks;
use catalog::State;
use catalog::transactions::{Action, Lock};
use model::TransactionId;
use model::table_lock::{LockTarget, TableLockMode};

pub struct LockRequest<'a> {
    pub id: TransactionId,
    pub target: LockTarget,
    pub mode: TableLockMode,
    /// Those of the requester.
    pub weak_locks: &'a WeakLocks,
    /// Whether waiting for its turn would be a deadlock.
    pub may_pass_queue: bool,
}

pub enum LockStep {
    Propose(Action),
    /// Wait for these locks, or for the pending schema change if there are none.
    Await(Vec<Lock>),
    /// Ask the instances for weak locks and uncommitted rows. The lock is taken if it is granted and they have none.
    FindHolders {
        is_granted: bool,
    },
    Done,
}

impl LockRequest<'_> {
    /// The next step towards a lock in the catalog. `has_holders` says that the last `FindHolders` has found any.
    pub fn next_step(&self, state: &State, has_holders: bool) -> LockStep {
        let Self { id, target, mode, .. } = *self;
        let own = state.transactions.queue(target).find(|lock| (lock.holder, lock.mode) == (id, mode));
        let is_granted = own.is_some_and(|lock| lock.is_granted);
        let blockers = self.blockers(state, own.map_or(u64::MAX, |lock| if is_granted { 0 } else { lock.index }));
        let is_blocked = !blockers.is_empty() || !is_granted && state.is_changed_online(target);
        let may_grant = !is_blocked && !has_holders;
        if own.is_none() || is_granted != may_grant {
            LockStep::Propose(Action::Lock { target, mode, may_grant })
        } else if is_blocked {
            LockStep::Await(blockers)
        } else if mode.blocks_writes() {
            LockStep::FindHolders { is_granted }
        } else {
            LockStep::Done
        }
    }

    /// The locks that it must wait for: those that are granted, and those that were requested up to the log index
    /// `since`, unless they wait for this transaction themselves.
    pub fn blockers(&self, state: &State, since: u64) -> Vec<Lock> {
        let (Self { id, target, mode, .. }, all) = (self, &state.transactions);
        let waits_for_this = |other: &Lock| {
            let mut requests = all.locks.iter().filter(|lock| lock.holder == other.holder && !lock.is_granted);
            requests.any(|lock| self.weak_locks.conflicts_with(lock.target, lock.mode))
                || all.conflicts(None, *target, other.mode).any(|lock| lock.holder == *id && lock.is_granted)
        };
        let is_ahead = |other: &Lock| other.index <= since && !self.may_pass_queue && !waits_for_this(other);
        all.conflicts(Some(*id), *target, *mode).filter(|other| other.is_granted || is_ahead(other)).copied().collect()
    }
}

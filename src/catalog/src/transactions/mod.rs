//! The open transactions that hold table locks or have changed the schema.
//!
//! A transaction is recorded here from its first operation until its commit or release. The record also ends when its
//! coordinator goes offline or restarts, and every later operation of the transaction is then refused.

mod draft;
mod locks;
mod online;
mod overtaking;
mod step;
#[cfg(test)]
mod tests;
mod validations;

pub use draft::{Draft, is_draft_version};
pub use locks::Lock;
pub use online::ChangeStages;
pub use overtaking::{QueuedChange, is_temporary_change};
pub use step::{DraftChange, PlannedStep, Step, StepRequest};
pub use validations::UnvalidatedChange;

use crate::apply::{Change, Changes, conflict};
use crate::global_commits::{GlobalTableWrite, PreparedTransaction};
use crate::schema::PendingChange;
use crate::shared::Shared;
use crate::state::State;
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, Error, Result, TransactionId};
use serde::{Deserialize, Serialize};
use std::fmt;

const TRANSACTIONS_MAX: usize = 4_096;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OpenTransactions {
    pub all: Vec<OpenTransaction>,
    /// Ordered by target, and then by the time of the request.
    pub locks: Vec<Lock>,
    /// Counts the commits and rollbacks of drafts, after each of which masters must update their spaces.
    drafts_ended: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unvalidated: Vec<Shared<UnvalidatedChange>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub id: TransactionId,
    /// The pid of its session.
    pub session: i32,
    /// That of its coordinator.
    incarnation: u64,
    /// Earlier commands are over, so a delayed entry of theirs is refused.
    command_min: u32,
    pub draft: Option<Shared<Draft>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held_change: Option<online::HeldChange>,
}

/// An operation of an open transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TransactionOp {
    pub id: TransactionId,
    /// The pid of its session, for as long as the coordinator has not seen the transaction in the catalog.
    pub begins: Option<i32>,
    pub command: u32,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// Requests a lock. With `may_grant` it is granted unless another is in the way; without, a grant is taken back.
    Lock {
        target: LockTarget,
        mode: TableLockMode,
        may_grant: bool,
    },
    /// Like `Lock`, for several locks that are granted together or not at all.
    LockAll {
        locks: Vec<(LockTarget, TableLockMode)>,
        may_grant: bool,
    },
    /// Frees the locks from a command on. If the schema change is still pending, its commit waits for `AllowCommit`.
    HoldCommit {
        change: crate::SchemaChangeId,
        unlock_from: u32,
    },
    AllowCommit,
    /// Takes over the locks of the transaction that a schema change has committed early.
    Adopt {
        from: TransactionId,
    },
    /// Adds a step to the draft.
    Stage(Box<StepRequest>),
    /// Undoes the locks and steps from a command on.
    RollBack {
        to: u32,
    },
    /// Like `Op::CommitGlobalRows`; also installs the draft and frees the locks.
    Commit {
        writes: Vec<GlobalTableWrite>,
        prepared: Option<PreparedTransaction>,
    },
    /// Discards the draft and frees the locks.
    Release,
}

impl fmt::Display for TransactionOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transaction {}: ", self.id)?;
        match &self.action {
            Action::Lock { target, mode, .. } => write!(f, "lock {target:?} in mode {mode:?}"),
            Action::LockAll { locks, .. } => write!(f, "lock {} tables for a schema change", locks.len()),
            Action::HoldCommit { change, .. } => write!(f, "hold the commit of schema change {change}"),
            Action::AllowCommit => f.write_str("allow the commit of its schema change"),
            Action::Adopt { from } => write!(f, "adopt the locks of {from}"),
            Action::Stage(request) => write!(f, "command {}: {}", self.command, request.change.as_op(request.by)),
            Action::RollBack { to } => write!(f, "roll back from command {to} on"),
            Action::Commit { .. } => f.write_str("commit"),
            Action::Release => f.write_str("roll back"),
        }
    }
}

/// The error for a transaction whose record has ended without it.
pub fn lost_error() -> Error {
    conflict("the transaction has lost its table locks and schema changes, and is rolled back".into())
        .with_hint("run it again; its instance was offline, or a privilege or a placement that it needs has changed")
}

/// The error for an entry that must wait for another transaction or schema change.
pub fn busy_error() -> Error {
    Error::new(Code::LockNotAvailable, "an open transaction has locked or changed an object of the schema change")
        .with_hint("find it in pg_locks, and try again when it has ended")
}

fn limit_error(message: String) -> Error {
    Error::new(Code::LimitExceeded, message)
}

impl OpenTransactions {
    pub fn find(&self, id: TransactionId) -> Option<&OpenTransaction> {
        self.all.iter().find(|open| open.id == id)
    }

    pub(crate) fn require(&self, id: TransactionId) -> Result<&OpenTransaction> {
        self.find(id).ok_or_else(lost_error)
    }

    pub fn draft_of(&self, id: TransactionId) -> Option<&Draft> {
        self.find(id)?.draft.as_deref()
    }

    pub fn drafts(&self) -> impl Iterator<Item = (TransactionId, &Draft)> {
        self.all.iter().filter_map(|open| Some((open.id, open.draft.as_deref()?)))
    }

    /// Whether a transaction has ended, rolled back or given a grant back since an earlier state.
    pub fn has_receded(&self, id: TransactionId, earlier: &Self) -> bool {
        let granted = |all: &Self| all.locks.iter().filter(|lock| lock.holder == id && lock.is_granted).count();
        let rollback = |all: &Self| all.find(id).map(|open| open.command_min);
        rollback(self) != rollback(earlier) || granted(self) < granted(earlier)
    }

    fn edit(&mut self, id: TransactionId, change: impl FnOnce(&mut OpenTransaction)) {
        if let Some(open) = self.all.iter_mut().find(|open| open.id == id) {
            change(open);
        }
    }
}

impl State {
    pub(crate) fn apply_transaction_op(&mut self, op: &TransactionOp, version: u64) -> Changes {
        let TransactionOp { id, begins, command, ref action } = *op;
        // The record of a transaction whose first operation is refused must not stay.
        let mut after = self.clone();
        if let Some(session) = begins.filter(|_| self.transactions.find(id).is_none()) {
            after.record_transaction(id, session)?;
        }
        if *action != Action::Release && command < after.transactions.require(id)?.command_min {
            return Err(Error::new(Code::Cancelled, "the statement was rolled back"));
        }
        let changes = match action {
            Action::Lock { target, mode, may_grant } => after.request_lock(id, command, *target, *mode, *may_grant)?,
            Action::LockAll { locks, may_grant } => after.request_locks(id, command, locks, *may_grant)?,
            Action::HoldCommit { change, unlock_from } => {
                after.set_held_change(id, Some(*change));
                after.roll_back_transaction(id, *unlock_from, version)?
            }
            Action::AllowCommit => {
                after.set_held_change(id, None);
                vec![Change::Locks]
            }
            Action::Adopt { from } => after.adopt_locks(id, *from)?,
            Action::Stage(request) => {
                after.within(request.database, |it| it.stage_step(id, command, request, version))?
            }
            Action::RollBack { to } => {
                after.transactions.make_mut().edit(id, |open| open.command_min = command);
                after.roll_back_transaction(id, *to, version)?
            }
            Action::Commit { writes, prepared } => {
                let mut changes = after.commit_global_rows(self.index, writes, *prepared)?;
                changes.extend(after.install_draft(id, version));
                changes.extend(after.release_transaction(id, version));
                changes
            }
            Action::Release => after.release_transaction(id, version),
        };
        *self = after;
        Ok(changes)
    }

    fn record_transaction(&mut self, id: TransactionId, session: i32) -> Result<()> {
        let incarnation = self.online_incarnation(id).ok_or_else(lost_error)?;
        if self.transactions.all.len() >= TRANSACTIONS_MAX {
            return Err(limit_error(format!("at most {TRANSACTIONS_MAX} transactions can lock tables at a time")));
        }
        self.transactions.make_mut().all.push(OpenTransaction {
            id,
            session,
            incarnation,
            command_min: 0,
            draft: None,
            held_change: None,
        });
        Ok(())
    }

    fn online_incarnation(&self, id: TransactionId) -> Option<u64> {
        self.topology.instance_by_raft_id(id.coordinator).filter(|it| it.is_online()).map(|it| it.incarnation)
    }

    fn roll_back_transaction(&mut self, id: TransactionId, to: u32, version: u64) -> Changes {
        let mut changes = vec![Change::Locks];
        let is_undone = |it: &&PendingChange| it.step().is_some_and(|(by, step)| by == id && step.command >= to);
        if let Some(change) = self.schema.pending.iter().find(is_undone).map(|pending| pending.id) {
            changes.extend(self.schema_abort(change, "its statement was rolled back", version)?);
        }
        changes.extend(self.cut_draft(id, to)?);
        self.transactions.make_mut().locks.retain(|lock| lock.holder != id || lock.command < to);
        Ok(changes)
    }

    pub(crate) fn release_transaction(&mut self, id: TransactionId, version: u64) -> Vec<Change> {
        // This cannot fail, because no step is left to replay.
        let mut changes = self.roll_back_transaction(id, 0, version).unwrap_or_default();
        changes.extend(self.abort_held_change(id, version));
        self.transactions.make_mut().all.retain(|open| open.id != id);
        changes
    }

    /// Ends the transactions whose coordinators are gone, and puts the other drafts on top of changed definitions.
    pub(crate) fn reconcile_transactions(&mut self, have_definitions_changed: bool, version: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        for open in &self.transactions.clone().all {
            let is_alive = self.online_incarnation(open.id) == Some(open.incarnation);
            if !is_alive || have_definitions_changed && self.rebase_draft(open.id).is_err() {
                changes.extend(self.release_transaction(open.id, version));
            }
        }
        // The abort of a held change has changed definitions again.
        if changes.iter().any(|change| matches!(change, Change::SchemaAborted { .. })) {
            changes.extend(self.reconcile_transactions(true, version));
        }
        changes
    }

    /// A number that grows whenever masters must bring their spaces in line with the catalog.
    pub fn spaces_version(&self) -> u64 {
        self.schema.finished_count() + self.transactions.drafts_ended
    }
}

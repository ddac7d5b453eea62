//! Tracks the catalog's records of the transactions that an instance coordinates.
//!
//! A transaction that has lost its record must not begin another, or it would commit without its earlier steps.

use catalog::State;
use catalog::transactions::{Action, TransactionOp, lost_error};
use model::{RaftId, Result, TransactionId};
use std::collections::BTreeSet;

/// The records in the last version of the catalog.
#[derive(Clone, Default)]
pub struct OwnRecords(BTreeSet<TransactionId>);

impl OwnRecords {
    pub fn of(state: &State, coordinator: RaftId) -> Self {
        Self(state.transactions.all.iter().map(|open| open.id).filter(|id| id.coordinator == coordinator).collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = TransactionId> {
        self.0.iter().copied()
    }

    pub fn contains(&self, id: TransactionId) -> bool {
        self.0.contains(&id)
    }

    pub fn missing_from<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = TransactionId> {
        self.0.difference(&other.0).copied()
    }

    /// The operation for an action. `session` is None if the transaction is known to be lost.
    pub fn op(&self, id: TransactionId, session: Option<i32>, command: u32, action: Action) -> TransactionOp {
        // A record that is missing at the commit has been lost.
        let begins = session.filter(|_| !matches!(action, Action::Commit { .. }) && !self.contains(id));
        TransactionOp { id, begins, command, action }
    }

    /// Checks a record after a lock or a step was applied. An instance applies entries in batches, so a record can
    /// begin and end without being in any version that it sees.
    ///
    /// Errors: `Conflict`, after which the transaction is lost.
    pub fn confirm(&self, id: TransactionId) -> Result<()> {
        if self.contains(id) { Ok(()) } else { Err(lost_error()) }
    }
}

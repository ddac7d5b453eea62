//! Lets a schema change outside any draft free its table locks while masters work on it.
//!
//! Its statement *holds* the commit meanwhile. The governor's `SchemaCommit` then only records that the work is done.
//! The statement locks the tables again and allows the commit, which the governor proposes once more.

use crate::apply::{Change, Changes};
use crate::schema::{Schema, SchemaChangeId};
use crate::shared::Shared;
use crate::state::State;
use model::{Result, RoleId, SchemaChange, TransactionId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HeldChange {
    id: SchemaChangeId,
    is_built: bool,
}

/// The definitions that a change leads to. They are the same if it needs no work of masters.
pub struct ChangeStages {
    pub pending: Shared<Schema>,
    pub committed: Shared<Schema>,
    pub work: Vec<crate::PendingTableWork>,
}

impl State {
    /// Tries a change on a copy of the state. Errors: those of the change.
    pub fn stages_of(&self, by: RoleId, change: &SchemaChange) -> Result<ChangeStages> {
        let mut state = self.with_pending_set_aside();
        state.schema_prepare(self.index + 1, by, change, 0, self.version + 1)?;
        let (pending, work) = (state.schema.clone(), state.pending_table_work().into_owned());
        if let Some(change) = pending.pending.first() {
            state.schema_commit(change.id, self.version + 2)?;
        }
        Ok(ChangeStages { pending, committed: state.schema, work })
    }

    fn held_change(&self, id: SchemaChangeId) -> Option<(TransactionId, HeldChange)> {
        self.schema.pending.find(id)?;
        self.transactions.all.iter().find_map(|open| Some((open.id, open.held_change.filter(|held| held.id == id)?)))
    }

    /// The transaction of the statement that holds the commit of a pending change.
    pub fn holder_of_commit(&self, id: SchemaChangeId) -> Option<TransactionId> {
        self.held_change(id).map(|(holder, _)| holder)
    }

    /// The pending change whose commit a statement holds.
    pub fn change_held_by(&self, holder: TransactionId) -> Option<SchemaChangeId> {
        Some(self.transactions.find(holder)?.held_change?.id).filter(|id| self.schema.pending.has(*id))
    }

    /// Whether a pending change waits only for its statement to allow the commit.
    pub fn is_held_change_built(&self, id: SchemaChangeId) -> bool {
        self.held_change(id).is_some_and(|(_, held)| held.is_built)
    }

    pub(super) fn set_held_change(&mut self, holder: TransactionId, change: Option<SchemaChangeId>) {
        let held = change.map(|id| HeldChange { id, is_built: false });
        self.transactions.make_mut().edit(holder, |open| open.held_change = held);
    }

    pub(crate) fn mark_held_change_built(&mut self, id: SchemaChangeId) -> Changes {
        let (holder, held) = self.held_change(id).ok_or_else(super::lost_error)?;
        self.transactions
            .make_mut()
            .edit(holder, |open| open.held_change = Some(HeldChange { is_built: true, ..held }));
        Ok(vec![Change::Locks])
    }

    /// Without its statement, the commit would fail the transactions that use the tables.
    pub(super) fn abort_held_change(&mut self, id: TransactionId, version: u64) -> Vec<Change> {
        let held = self.change_held_by(id);
        held.and_then(|change| self.schema_abort(change, "its statement has ended", version).ok()).unwrap_or_default()
    }
}

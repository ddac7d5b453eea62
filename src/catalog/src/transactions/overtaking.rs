//! Lets a short schema change overtake a pending one that works on many rows.
//!
//! A change overtakes if masters need not check or index a row for it, and if the pending change has the same result
//! after it. It is prepared and committed by one log entry, and masters create its spaces afterwards.

use super::{Action, StepRequest, TransactionOp, busy_error};
use crate::apply::Changes;
use crate::schema::UNTIL_CANCELLED;
use crate::{ExistingRowsAction, Op, PendingTableWork, Shared, State};
use model::{Code, Result, RoleId, SchemaChange, Table, TableId, TransactionId, temporary};

/// A change that waits for its turn.
#[derive(Clone, Copy)]
pub enum QueuedChange<'c> {
    Online { by: RoleId, change: &'c SchemaChange },
    Step { id: TransactionId, request: &'c StepRequest },
}

/// Whether a change concerns only temporary objects.
pub fn is_temporary_change(change: &SchemaChange) -> bool {
    let mut names = change.parts().iter().map(SchemaChange::object_name);
    names.all(|name| temporary::is_temporary(name) || temporary::is_temporary_schema(name))
}

impl State {
    /// Whether the pending change, if any, lets a change of the current database begin. Locks may still be in its way.
    pub fn has_turn(&self, queued: QueuedChange<'_>) -> bool {
        let (index, version) = (self.index + 1, self.version + 1);
        let overtaken = || match queued {
            QueuedChange::Online { by, change } => {
                self.overtaken(None, |state| state.schema_prepare(index, by, change, 0, version))
            }
            QueuedChange::Step { id, request } => self.overtaken(Some(id), |state| {
                if state.transactions.find(id).is_none() {
                    state.record_transaction(id, 0)?;
                }
                state.begin_step(id, request, state.plan_step(id, 0, request)?, version)
            }),
        };
        self.schema.pending.is_none() || matches!(overtaken(), Ok(Some(_)))
    }

    /// Applies an operation, ahead of the pending change if it can overtake that.
    ///
    /// Only the PostgreSQL port overtakes: other callers may expect the new spaces on replicas when their change returns.
    pub(crate) fn apply_in_turn(&mut self, op: &Op, apply: impl Fn(&mut State) -> Changes) -> Changes {
        let overtaken = match op {
            Op::SchemaPrepare { change, timeout_ms, .. }
                if *timeout_ms == UNTIL_CANCELLED || is_temporary_change(change) =>
            {
                self.overtaken(None, &apply)
            }
            Op::Transaction(TransactionOp { id, action: Action::Stage(_), .. }) => self.overtaken(Some(*id), &apply),
            _ => Ok(None),
        };
        match overtaken {
            Ok(Some((after, changes))) => {
                *self = after;
                Ok(changes)
            }
            Err(error) if error.code == Code::LockNotAvailable => Err(error),
            // Any other error may be one of the interim definitions, so the change must wait.
            _ => apply(self),
        }
    }

    /// The state in which a change is tried that may overtake the pending one.
    pub(super) fn with_pending_set_aside(&self) -> State {
        let mut state = self.clone();
        if let Some(reserved) = self.pending_table_work().iter().map(|work| work.table.id).max() {
            let schema = state.schema.make_mut();
            (schema.pending, schema.table_id_last) = (None, schema.table_id_last.max(reserved));
        }
        state
    }

    /// Returns the state after the change that `begin` prepares; None if it must wait. `drafter` is its transaction.
    fn overtaken(
        &self,
        drafter: Option<TransactionId>,
        begin: impl FnOnce(&mut State) -> Changes,
    ) -> Result<Option<(State, Vec<crate::Change>)>> {
        let is_long = || self.pending_table_work().iter().any(|work| self.reads_rows(work));
        let pending =
            self.schema.pending.as_ref().filter(|_| self.format >= crate::op::FORMAT_WITH_DRAFTS && is_long());
        let Some(pending) = pending else { return Ok(None) };
        let mut after = self.with_pending_set_aside();
        let mut changes = begin(&mut after)?;
        let work = after.pending_table_work().into_owned();
        if !work.iter().all(|work| self.can_follow_commit(work)) {
            return Ok(None);
        }
        if let Some(id) = after.schema.pending.as_ref().map(|own| own.id) {
            changes.extend(after.schema_commit(id, self.version + 1)?);
            after.record_schema_commit(self.index);
            // A master does not serve a table that awaits a truncation, and creates its space first.
            let new = work.iter().map(|work| work.table.id).filter(|table| self.table_by_id(*table).is_none());
            let new: Vec<_> = new.filter(|table| after.table_by_id(*table).is_some()).collect();
            after.schema.make_mut().truncated.extend(new.into_iter().map(|table| (table, id)));
        }
        after.schema.make_mut().resume(pending.clone());
        Ok(self.commutes_with_pending(&after, drafter).then_some((after, changes)))
    }

    fn space(&self, id: TableId) -> Option<&Table> {
        self.spaces_among(&[id].into()).remove(&id)
    }

    fn reads_rows(&self, work: &PendingTableWork) -> bool {
        work.rows != ExistingRowsAction::None
            || self.space(work.table.id).is_some_and(|space| space.indexes != work.table.indexes)
    }

    /// Whether masters may do work after the commit: it cannot fail for any row, and no write needs it.
    fn can_follow_commit(&self, work: &PendingTableWork) -> bool {
        let is_extended =
            |space: &Table| work.table.columns.starts_with(&space.columns) && work.table.durability == space.durability;
        !work.table.is_global() && !self.reads_rows(work) && self.space(work.table.id).is_none_or(is_extended)
    }

    /// Whether the change that has led to `after` leaves the pending change its tables and its result.
    fn commutes_with_pending(&self, after: &State, drafter: Option<TransactionId>) -> bool {
        let mut first = after.clone();
        drafter.into_iter().for_each(|id| _ = first.install_draft(id, self.version + 1));
        first.reconcile_transactions(true, self.version + 1);
        let is_kept = |id| {
            (self.table_by_id(id), self.schema.truncated.get(&id))
                == (first.table_by_id(id), first.schema.truncated.get(&id))
        };
        self.pending_table_work().iter().flat_map(|work| work.replaces.into_iter().chain([work.table.id])).all(is_kept)
            && first.result_of_pending().is_ok_and(|result| self.result_of_pending() == Ok(result))
    }

    /// The tables that the commit of the pending change would define.
    fn result_of_pending(&self) -> Result<Vec<Shared<Table>>> {
        let (mut after, version) = (self.clone(), self.version + 2);
        let id = self.schema.pending.as_ref().ok_or_else(busy_error)?.id;
        after.schema_commit(id, version)?;
        let is_committed = after.schema.finished.get(&id) == Some(&None);
        is_committed
            .then(|| after.all_tables().filter(|it| it.version == version).cloned().collect())
            .ok_or_else(busy_error)
    }
}

//! Lets a schema change overtake pending ones that work on many rows.
//!
//! It must commute with each of them: whichever commits first leaves the other its tables and its result. If masters
//! need not check or index a row for it, one log entry prepares and commits it, and they create its spaces afterwards.
//! Otherwise it is pending beside the others.

use super::{Action, StepRequest, TransactionOp};
use crate::apply::Changes;
use crate::op::{FORMAT_19, FORMAT_WITH_DRAFTS};
use crate::schema::UNTIL_CANCELLED;
use crate::{ExistingRowsAction, Op, PendingChange, PendingTableWork, SchemaChangeId, Shared, State};
use model::{Code, Engine, Result, RoleId, SchemaChange, Table, TableId, TransactionId, temporary};

/// Each new change is tried in both orders with every pending one, without a yield.
const PENDING_MAX: usize = 8;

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

/// The build of a vinyl index dumps all vinyl tables, which can crash Tarantool 2.6 while another one is scanned.
fn uses_vinyl(work: &[PendingTableWork]) -> bool {
    work.iter().any(|work| work.table.engine == Engine::Vinyl)
}

impl State {
    /// Whether the pending changes let a change of the current database begin. Locks may still be in its way.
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
        self.schema.pending.is_empty() || matches!(overtaken(), Ok(Some(_)))
    }

    /// Applies an operation, ahead of the pending changes if it can overtake them.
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

    /// The state in which a change is tried that may overtake the pending ones.
    pub(super) fn with_pending_set_aside(&self) -> State {
        let mut state = self.clone();
        if let Some(reserved) = self.pending_table_work().iter().map(|work| work.table.id).max() {
            let schema = state.schema.make_mut();
            (schema.pending, schema.table_id_last) = (Default::default(), schema.table_id_last.max(reserved));
        }
        state
    }

    /// Returns the state after the change that `begin` prepares; None if it must wait. `drafter` is its transaction.
    fn overtaken(
        &self,
        drafter: Option<TransactionId>,
        begin: impl FnOnce(&mut State) -> Changes,
    ) -> Result<Option<(State, Vec<crate::Change>)>> {
        let earlier = &self.schema.pending;
        if !self.can_be_overtaken(drafter) {
            return Ok(None);
        }
        let mut after = self.with_pending_set_aside();
        let mut changes = begin(&mut after)?;
        let (own, work) = (after.schema.pending.first().map(|own| own.id), after.pending_table_work().into_owned());
        if let Some(own) = own.filter(|_| !work.iter().all(|work| self.can_follow_commit(work))) {
            after.schema.make_mut().resume(earlier);
            let has_room = self.format >= FORMAT_19
                && earlier.len() < PENDING_MAX
                && !(uses_vinyl(&work) && uses_vinyl(&self.pending_table_work()));
            return Ok((has_room && self.commutes_with_pending(&after, own)).then_some((after, changes)));
        }
        if let Some(id) = own {
            changes.extend(after.schema_commit(id, self.version + 1)?);
            after.record_schema_commit(self.index);
            // A master does not serve a table that awaits a truncation, and creates its space first.
            let new = work.iter().map(|work| work.table.id).filter(|table| self.table_by_id(*table).is_none());
            let new: Vec<_> = new.filter(|table| after.table_by_id(*table).is_some()).collect();
            after.schema.make_mut().truncated.extend(new.into_iter().map(|table| (table, id)));
        }
        after.schema.make_mut().resume(earlier);
        let first = after.clone().with_draft_committed(drafter);
        Ok(earlier.iter().all(|pending| self.is_unaffected(pending.id, &first)).then_some((after, changes)))
    }

    fn can_be_overtaken(&self, drafter: Option<TransactionId>) -> bool {
        let pending = &self.schema.pending;
        let is_long = |change: &PendingChange| self.table_work(change.id).iter().any(|work| self.reads_rows(work));
        // A transaction's steps build on each other.
        let has_own_step = pending.iter().filter_map(PendingChange::step).any(|(id, _)| Some(id) == drafter);
        // Only the commit of a batch would notice that an object is gone which the change needs. A single change that
        // reads rows needs nothing but its table.
        self.format >= FORMAT_WITH_DRAFTS
            && !(has_own_step && self.format >= FORMAT_19)
            && pending.iter().any(is_long)
            && pending.iter().all(|change| change.staging.is_some() || is_long(change))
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

    /// Whether the change `new`, which is pending in `after`, can be committed before or after each of the others.
    fn commutes_with_pending(&self, after: &State, new: SchemaChangeId) -> bool {
        let ended_first = |id| {
            let drafter = after.schema.pending.find(id)?.step().map(|(drafter, _)| drafter);
            Some(after.with_committed(id, self.version + 2)?.with_draft_committed(drafter))
        };
        let Some(new_first) = ended_first(new) else { return false };
        self.schema.pending.iter().all(|old| {
            [after, &new_first].iter().all(|state| self.is_unaffected(old.id, state))
                && ended_first(old.id).is_some_and(|old_first| after.is_unaffected(new, &old_first))
        })
    }

    fn with_committed(&self, id: SchemaChangeId, version: u64) -> Option<State> {
        let mut after = self.clone();
        after.schema_commit(id, version).ok()?;
        (after.schema.finished.get(&id) == Some(&None)).then_some(after)
    }

    fn with_draft_committed(mut self, drafter: Option<TransactionId>) -> State {
        let version = self.version + 2;
        drafter.into_iter().for_each(|id| _ = self.install_draft(id, version));
        self.reconcile_transactions(true, version);
        self
    }

    /// Whether a pending change has the same tables and the same result in another state.
    fn is_unaffected(&self, id: SchemaChangeId, other: &State) -> bool {
        let is_kept = |table| {
            (self.table_by_id(table), self.schema.truncated.get(&table))
                == (other.table_by_id(table), other.schema.truncated.get(&table))
        };
        self.table_work(id).iter().flat_map(PendingTableWork::tables).all(is_kept)
            && other.result_of(id).is_some_and(|result| self.result_of(id) == Some(result))
    }

    /// The tables that the commit of a pending change would define.
    fn result_of(&self, id: SchemaChangeId) -> Option<Vec<Shared<Table>>> {
        let version = self.version + 3;
        Some(self.with_committed(id, version)?.all_tables().filter(|it| it.version == version).cloned().collect())
    }
}

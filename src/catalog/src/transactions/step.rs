//! One change in a draft: what it does to the definitions, and what masters must build for it.
//!
//! A step never rewrites a committed row. It may check a table's rows and add indexes to its space. For anything else
//! the table gets a *successor*: a new space, filled with the rows that the transaction sees.

use super::locks::{differs_only_in_version, is_truncated};
use super::{Draft, busy_error, limit_error};
use crate::apply::{Change, Changes, conflict};
use crate::op::Op;
use crate::schema::batch::{StagedBatch, interim, resharding};
use crate::schema::sequences::SequenceState;
use crate::schema::work::{ExistingRowsAction, PendingTableWork};
use crate::schema::{PendingChange, UNTIL_CANCELLED};
use crate::shared::Shared;
use crate::state::State;
use model::namespace::NamespaceId;
use model::table_lock::{LockTarget, TableLockMode};
use model::{
    AccessChange, Code, DatabaseId, Error, Index, Result, RoleId, RoutineId, SchemaChange, SequenceId, Table, TableId,
    TransactionId, sqlstate,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// These bound the time of a replay, which does not yield.
const STEPS_MAX: usize = 10_000;
const DRAFTS_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DraftChange {
    Schema(Box<SchemaChange>),
    Access(Box<AccessChange>),
}

impl DraftChange {
    /// The operation that makes the same change outside a transaction.
    pub(crate) fn as_op(&self, by: RoleId) -> Op {
        match self.clone() {
            Self::Schema(change) => Op::SchemaPrepare { change: *change, timeout_ms: 0, by },
            Self::Access(change) => Op::ChangeAccess { change: *change, by },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepRequest {
    pub change: DraftChange,
    pub by: RoleId,
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    pub database: DatabaseId,
    /// The tables in which the transaction may have uncommitted rows.
    pub written: Vec<TableId>,
}

/// The last ids that were given out. A replay begins with those of its step, and so gives its objects the same ids.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LastIds {
    table: TableId,
    routine: RoutineId,
    namespace: NamespaceId,
    sequence: SequenceId,
    role: RoleId,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    pub(super) command: u32,
    pub change: DraftChange,
    by: RoleId,
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    database: DatabaseId,
    version: u64,
    ids: LastIds,
    /// The names and versions that the tables had which it changes or drops.
    based_on: Vec<(String, u64)>,
    /// Pairs of a table and its successor.
    successors: Vec<(TableId, TableId)>,
    pub(super) copies_rows: bool,
    /// The resulting definitions of the tables that it creates or changes.
    pub(super) tables: Vec<Shared<Table>>,
    /// The resulting definitions of the spaces that it creates or extends.
    pub(super) spaces: Vec<Table>,
    /// The sequences that it creates or alters, with their earlier states.
    pub(super) sequences: Vec<(SequenceId, Option<SequenceState>)>,
}

/// A step that has been tried on a copy of the state.
pub struct PlannedStep {
    step: Shared<Step>,
    work: Vec<PendingTableWork>,
    /// The transaction's view after the step.
    pub after: State,
    /// The locks that the transaction must get first.
    pub missing_locks: Vec<(LockTarget, TableLockMode)>,
}

impl State {
    pub(super) fn last_ids(&self) -> LastIds {
        LastIds {
            table: self.schema.table_id_last,
            routine: self.schema.routine_id_last,
            namespace: self.schema.namespaces.id_last,
            sequence: self.sequences.id_last,
            role: self.access.id_last,
        }
    }

    pub(super) fn set_last_ids(&mut self, ids: LastIds) {
        if self.last_ids() != ids {
            let schema = self.schema.make_mut();
            (schema.table_id_last, schema.routine_id_last) = (ids.table, ids.routine);
            schema.namespaces.id_last = ids.namespace;
            (self.sequences.make_mut().id_last, self.access.make_mut().id_last) = (ids.sequence, ids.role);
        }
    }

    fn run_change(&mut self, step: &Step) -> Result<Vec<PendingChange>> {
        self.set_last_ids(step.ids);
        match &step.change {
            DraftChange::Schema(change) => self.run_parts(step.by, change, 0, step.version),
            DraftChange::Access(change) => self.change_access(step.by, change, step.version).map(|_| Vec::new()),
        }
    }

    /// Enters the database of a step, and applies the step.
    ///
    /// Errors: those of its change; `Conflict` if it would now change other tables than the masters have prepared.
    pub(super) fn replay(&mut self, step: &Step) -> Result<()> {
        self.enter(step.database);
        let is_kept =
            |(name, version): &(String, u64)| self.schema.tables.get(name).is_some_and(|it| it.version == *version);
        let is_based = step.based_on.iter().all(is_kept);
        for (id, before) in &step.sequences {
            if let Some((before, now)) = before.as_ref().zip(self.sequences.make_mut().running.get_mut(id)) {
                now.clone_from(before);
            }
        }
        self.run_change(step)?;
        step.successors.iter().for_each(|(old, new)| self.replace_table_id(*old, *new, step.version));
        let changed = self.schema.changed_at(step.version);
        if !is_based || !changed.iter().map(|table| table.id).eq(step.tables.iter().map(|table| table.id)) {
            return Err(conflict("a table of the transaction was changed meanwhile".into()));
        }
        self.schema.make_mut().tables.extend(step.tables.iter().map(|table| (table.name.clone(), table.clone())));
        Ok(())
    }

    /// Tries the next step of a transaction, in the current database.
    ///
    /// Errors: those of the change; `InvalidStatement` if it changes a global table; `LimitExceeded`.
    pub fn plan_step(&self, id: TransactionId, command: u32, request: &StepRequest) -> Result<PlannedStep> {
        self.check_room_for_step(id)?;
        self.with_pending_set_aside().plan_next_step(id, command, request)
    }

    fn plan_next_step(&self, id: TransactionId, command: u32, request: &StepRequest) -> Result<PlannedStep> {
        let (before, version) = (self.view(id), self.version + 1);
        if let DraftChange::Schema(change) = &request.change {
            before.schema.check_batch(change)?;
        }
        let (change, by, ids) = (request.change.clone(), request.by, self.last_ids());
        let (based_on, successors, copies_rows, tables, spaces, sequences) = Default::default();
        let mut step = Step {
            command,
            change,
            by,
            database: self.database(),
            version,
            ids,
            based_on,
            successors,
            copies_rows,
            tables,
            spaces,
            sequences,
        };
        let mut after = before.clone();
        let parts = after.run_change(&step)?;
        before.schema.check_truncations(&after.schema, &parts)?;
        after.schema.check_converted_keys(&parts)?;
        let work = self.work_for_step(&before, &after, &parts, &request.written)?;
        step.successors = work.iter().filter_map(|work| Some((work.replaces?, work.table.id))).collect();
        step.successors.iter().for_each(|(old, new)| after.replace_table_id(*old, *new, version));
        step.copies_rows = work.iter().any(|work| work.rows == ExistingRowsAction::Reshard);
        step.spaces = work.iter().map(|work| work.table.clone()).collect();
        let mut missing_locks = before.locks_for(&after, &parts);
        step.record_effects(&before, &after, &missing_locks)?;
        let is_committed = |target| match target {
            LockTarget::Table(table) => self.schema.table_by_id(table).is_some(),
            LockTarget::Sequence(sequence) => self.sequences.running.contains_key(&sequence),
        };
        missing_locks.retain(|(target, mode)| is_committed(*target) && !self.transactions.holds(id, *target, *mode));
        Ok(PlannedStep { step: Shared::new(step), work, after, missing_locks })
    }

    fn check_room_for_step(&self, id: TransactionId) -> Result<()> {
        match self.transactions.draft_of(id) {
            Some(draft) if draft.steps.len() >= STEPS_MAX => {
                let error = limit_error(format!("a transaction makes at most {STEPS_MAX} schema changes"));
                Err(error.with_hint("split it into several transactions"))
            }
            None if self.transactions.drafts().count() >= DRAFTS_MAX => {
                Err(limit_error(format!("at most {DRAFTS_MAX} transactions can change the schema at a time")))
            }
            _ => Ok(()),
        }
    }

    fn work_for_step(
        &self,
        before: &State,
        after: &State,
        parts: &[PendingChange],
        written: &[TableId],
    ) -> Result<Vec<PendingTableWork>> {
        let changed = after.schema.tables.with_version(self.version + 1).into_iter().map(|table| table.id);
        let truncated = parts.iter().map(|part| part.table).filter(|id| is_truncated(parts, *id));
        let tables = after.schema.tables.with_ids(changed.chain(truncated));
        let touched: BTreeSet<_> = tables.iter().map(|table| table.id).collect();
        let (spaces, mut id_last, mut all) = (self.spaces_among(&touched), after.schema.table_id_last, Vec::new());
        for table in tables {
            let is_emptied = is_truncated(parts, table.id);
            let Some((old, space)) = before.schema.table_by_id(table.id).zip(spaces.get(&table.id)) else {
                all.push(interim::work_for_new_table(table, self.has_space_named(&table.name)));
                continue;
            };
            match work_in_place(space, old, table, written.contains(&table.id)).filter(|_| !is_emptied) {
                Some(work) if work.rows == ExistingRowsAction::None && work.table == **space => {}
                Some(work) => all.push(work),
                None => {
                    id_last = id_last.checked_add(1).ok_or_else(|| Error::internal("table ids are used up"))?;
                    let [source, successor] = resharding::work_for_old_and_successor(old, table, id_last, is_emptied);
                    all.push(PendingTableWork { read_as: successor.read_as.or(Some(source.table)), ..successor });
                }
            }
        }
        Ok(all)
    }

    /// The transactions whose drafts could not be committed both before and after this one's, with a further step.
    pub fn blockers_of_step(&self, id: TransactionId, planned: &PlannedStep) -> Vec<TransactionId> {
        let own = self.transactions.draft_of(id).map_or(&[][..], |draft| &draft.steps);
        let fits_after =
            |other| self.view(other).with_steps(own).and_then(|mut both| both.replay(&planned.step)).is_ok();
        // Databases share only users and roles.
        let has_access_change =
            |steps: &[Shared<Step>]| steps.iter().any(|it| matches!(it.change, DraftChange::Access(_)));
        let is_shared = has_access_change(own) || matches!(planned.step.change, DraftChange::Access(_));
        let may_meet = |it: &Draft| is_shared || it.database() == planned.step.database || has_access_change(&it.steps);
        let others = self.transactions.drafts().filter(|(other, it)| *other != id && may_meet(it));
        let blocking = others.filter(|(other, it)| planned.after.with_steps(&it.steps).is_err() || !fits_after(*other));
        blocking.map(|(other, _)| other).collect()
    }

    /// Adds a step to its draft, or makes it the pending change if masters have work to do.
    pub(super) fn stage_step(
        &mut self,
        id: TransactionId,
        command: u32,
        request: &StepRequest,
        version: u64,
    ) -> Changes {
        if !self.schema.pending.is_empty() {
            return Err(busy_error());
        }
        let planned = self.plan_step(id, command, request)?;
        if !planned.missing_locks.is_empty() || !self.blockers_of_step(id, &planned).is_empty() {
            return Err(busy_error());
        }
        self.begin_step(id, request, planned, version)
    }

    pub(super) fn begin_step(
        &mut self,
        id: TransactionId,
        request: &StepRequest,
        planned: PlannedStep,
        version: u64,
    ) -> Changes {
        // The ids are used up even if the transaction is rolled back.
        let has_new_role = planned.after.access.id_last != self.access.id_last;
        self.set_last_ids(planned.after.last_ids());
        if has_new_role {
            self.access.make_mut().version = version;
        }
        let (DraftChange::Schema(change), false) = (&request.change, planned.work.is_empty()) else {
            return self.append_step(id, &planned.step);
        };
        let change = SchemaChange::Batch { changes: change.parts().to_vec(), based_on: Vec::new() };
        let staging = Some(Shared::new(StagedBatch::of_step(request.by, planned.work, (id, planned.step))));
        let (index, timeout_ms) = (self.index, UNTIL_CANCELLED);
        let schema = self.schema.make_mut();
        let id = schema.next_change_id(index);
        schema.pending =
            PendingChange { id, change, table: 0, index, timeout_ms, staging, database: request.database }.into();
        let mut changes = vec![Change::Draft];
        if self.schema_change_blocks_moves() {
            changes.extend(self.abort_moves(|_| true, version));
        }
        Ok(changes)
    }
}

/// Returns the work for changing a table in the space that it has; None if it needs a successor.
fn work_in_place(space: &Table, before: &Table, after: &Table, is_written: bool) -> Option<PendingTableWork> {
    let online = interim::work_for_altered_table(before, after, false);
    // Tarantool would build a unique index from the committed rows alone.
    if resharding::needs_successor(before, after)
        || online.rows == ExistingRowsAction::Backfill
        || online.adds_unique && is_written
    {
        return None;
    }
    let mut table = space.clone();
    let is_same = |a: &Index, b: &Index| (a.id, &a.columns, a.unique) == (b.id, &b.columns, b.unique);
    for index in after.indexes.iter().filter(|index| !before.indexes.iter().any(|old| is_same(old, index))) {
        // The space keeps the indexes that the draft has dropped.
        if table.indexes.iter().any(|kept| kept.id == index.id) {
            return None;
        }
        let is_taken = table.indexes.iter().any(|kept| kept.name == index.name);
        table.indexes.push(Index { name: interim::name(&index.name, index.id, is_taken), ..index.clone() });
        let added = after.columns.iter().enumerate().skip(table.columns.len());
        table.columns.extend(added.map(|(position, column)| column.dropped(position)));
    }
    Some(PendingTableWork { table, read_as: Some(online.table), ..online })
}

impl Step {
    fn record_effects(&mut self, before: &State, after: &State, locks: &[(LockTarget, TableLockMode)]) -> Result<()> {
        let locked = locks.iter().filter_map(|(target, _)| match target {
            LockTarget::Table(id) => Some(*id),
            LockTarget::Sequence(_) => None,
        });
        for old in before.schema.tables.with_ids(locked) {
            check_not_global(old)?;
            self.based_on.push((old.name.clone(), old.version));
        }
        for mut table in after.schema.changed_at(self.version) {
            check_not_global(&table)?;
            let (old, rewrites) = (before.schema.table_by_id(table.id), &mut table.make_mut().rewrites);
            rewrites.derived.clear();
            // Others may read the table until the commit.
            rewrites.version_min = old.map_or(0, |old| old.rewrites.version_min);
            // After a change without effect they may write it too, so masters must keep its version.
            self.tables.push(old.filter(|old| differs_only_in_version(old, &table)).cloned().unwrap_or(table));
        }
        if after.sequences.is_same(&before.sequences) {
            return Ok(());
        }
        for (id, now) in &after.sequences.running {
            let old = before.sequences.running.get(id);
            if old != Some(now) {
                self.sequences.push((*id, old.cloned()));
            }
        }
        Ok(())
    }
}

fn check_not_global(table: &Table) -> Result<()> {
    if !table.is_global() {
        return Ok(());
    }
    let message = format!("the definition of the global table \"{}\" cannot change inside a transaction", table.name);
    Err(Error::precise(Code::InvalidStatement, sqlstate::ACTIVE_SQL_TRANSACTION, message)
        .with_hint("run the statement by itself"))
}

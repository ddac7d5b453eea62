//! Schema changes that take effect together or not at all.
//!
//! 1. Prepare runs the batch on a copy of the state. The resulting tables determine the work for masters.
//! 2. While masters work, each table has an interim definition: users see the old one, but rows must fit the new one
//!    too.
//! 3. Commit runs the same changes again on the real state, in one log entry.

mod cascade;
pub(crate) mod interim;
pub(crate) mod resharding;
#[cfg(test)]
pub(crate) mod tests;

use crate::op::FORMAT_WITH_POSTGRES;
use crate::schema::work::PendingTableWork;
use crate::schema::{PendingChange, Schema, SchemaChangeId};
use crate::shared::Shared;
use crate::state::State;
use crate::transactions::Step;
use model::access::ADMIN;
use model::schema::BATCH_CHANGES_MAX;
use model::{Code, Error, Result, RoleId, SchemaChange, Table, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Limit on the columns that a batch processes in total: each change copies and checks all columns of its table.
const COLUMNS_MAX: usize = 30_000;

/// The catalog's record of a pending batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StagedBatch {
    pub(crate) by: RoleId,
    /// The original definitions of the tables that use an interim definition while the DDL batch is pending.
    pub(crate) before: BTreeMap<TableId, Shared<Table>>,
    pub(crate) work: Vec<PendingTableWork>,
    /// Whether all of its changes concern the catalog alone.
    pub(crate) is_instant: bool,
    /// The step that the commit adds to a transaction's draft, in place of changing the committed definitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) step: Option<(TransactionId, Shared<Step>)>,
}

impl StagedBatch {
    pub(crate) fn of_step(by: RoleId, work: Vec<PendingTableWork>, step: (TransactionId, Shared<Step>)) -> Self {
        Self { by, before: BTreeMap::new(), work, is_instant: false, step: Some(step) }
    }
}

impl State {
    /// The state as it would be after one change of a batch, for the next one to build on.
    ///
    /// Errors: those of the change.
    pub fn with_change_applied(&self, by: RoleId, change: &SchemaChange) -> Result<State> {
        if let SchemaChange::Batch { .. } = change {
            return self.dry_run(by, change, 0, self.version + 1).map(|(after, _)| after);
        }
        let mut after = self.clone();
        after.prepare_and_commit(by, change, 0, self.version + 1)?;
        Ok(after)
    }

    /// Prepares and commits one change.
    pub(super) fn prepare_and_commit(
        &mut self,
        by: RoleId,
        change: &SchemaChange,
        id: SchemaChangeId,
        version: u64,
    ) -> Result<PendingChange> {
        self.authorize_schema_change(by, change)?;
        let (change, table) = self.validate_change(change, version)?;
        self.set_creator_as_owner(by, &change);
        self.apply_pending_change(&change, table, version);
        let part = PendingChange {
            id,
            change,
            table,
            index: self.index,
            timeout_ms: 0,
            staging: None,
            database: self.database(),
        };
        Ok(self.apply_committed_change(part, version))
    }

    /// Prepares and commits each change of a batch; returns them with their ids. An error leaves the earlier ones.
    pub(crate) fn run_parts(
        &mut self,
        by: RoleId,
        batch: &SchemaChange,
        id: SchemaChangeId,
        version: u64,
    ) -> Result<Vec<PendingChange>> {
        let (mut parts, mut columns) = (Vec::new(), 0);
        for (at, change) in batch.parts().iter().enumerate() {
            model::budget::checkpoint();
            let by =
                if by != ADMIN && self.is_dropped_by_cascade(change, &batch.parts()[at + 1..]) { ADMIN } else { by };
            parts.push(self.prepare_and_commit(by, change, id, version)?);
            columns += self.schema.tables.get(change.object_name()).map_or(0, |table| table.columns.len());
            if columns > COLUMNS_MAX {
                let message =
                    format!("at most {} changes of such wide tables fit in one schema change batch", parts.len() - 1);
                return Err(Error::new(Code::LimitExceeded, message).with_hint("send them in several texts"));
            }
        }
        Ok(parts)
    }

    /// Runs the batch on a copy; returns the resulting state, and the changes with their ids.
    pub(crate) fn dry_run(
        &self,
        by: RoleId,
        batch: &SchemaChange,
        id: SchemaChangeId,
        version: u64,
    ) -> Result<(State, Vec<PendingChange>)> {
        let mut after = self.clone();
        let parts = after.run_parts(by, batch, id, version)?;
        for table in after.schema.changed_at(version) {
            if let Some(before) = self.schema.table_by_id(table.id) {
                after.schema.make_mut().renumber_indexes(before, &table, version)?;
            }
        }
        Ok((after, parts))
    }

    /// Validates a batch and computes the work for masters.
    ///
    /// Errors: those of its changes; `SchemaChanged` if it is based on outdated definitions; `LimitExceeded`.
    pub(crate) fn stage_batch(&self, by: RoleId, batch: &SchemaChange, version: u64) -> Result<StagedBatch> {
        self.schema.check_batch(batch)?;
        let (after, parts) = self.dry_run(by, batch, 0, version)?;
        self.schema.check_truncations(&after.schema, &parts)?;
        after.schema.check_converted_keys(&parts)?;
        let is_instant = batch.parts().iter().all(SchemaChange::is_catalog_only);
        let mut staging = StagedBatch { by, before: BTreeMap::new(), work: Vec::new(), is_instant, step: None };
        let mut id_last = after.schema.table_id_last;
        for table in after.schema.changed_at(version) {
            let Some(before) = self.schema.table_by_id(table.id) else {
                staging.work.push(interim::work_for_new_table(&table, self.schema.tables.contains_key(&table.name)));
                continue;
            };
            let truncates =
                |part: &PendingChange| part.table == table.id && matches!(part.change, SchemaChange::Truncate { .. });
            let is_truncated = parts.iter().any(truncates);
            if resharding::needs_successor(before, &table) && self.format >= FORMAT_WITH_POSTGRES {
                id_last = id_last.checked_add(1).ok_or_else(|| Error::internal("table ids are used up"))?;
                staging.work.extend(resharding::work_for_old_and_successor(before, &table, id_last, is_truncated));
            } else {
                staging.work.push(interim::work_for_altered_table(before, &table, is_truncated));
            }
            staging.before.insert(table.id, before.clone());
        }
        Ok(staging)
    }

    /// Applies all changes of the pending batch, or none; returns them with their ids.
    pub(crate) fn commit_batch(
        &mut self,
        pending: &PendingChange,
        staging: &StagedBatch,
        version: u64,
    ) -> Result<Vec<PendingChange>> {
        let mut unannounced = self.clone();
        let before = staging.before.values().map(|table| (table.name.clone(), table.clone()));
        unannounced.schema.make_mut().tables.extend(before);
        let (mut after, parts) = unannounced.dry_run(staging.by, &pending.change, pending.id, version)?;
        for changed in after.schema.changed_at(version) {
            let before = staging.before.get(&changed.id);
            let has_grown = before.is_some_and(|old| old.columns.len() < changed.columns.len());
            let is_replaced = before.is_some_and(|old| resharding::needs_successor(old, &changed));
            if is_replaced {
                // Unless it has a successor, a table that gets a new primary key is empty. Mark it truncated, so that it
                // is not served until the master has altered its space.
                after.schema.make_mut().truncated.insert(changed.id, pending.id);
            }
            after.schema.make_mut().edit(&changed.name, version, |table| {
                table.rewrites.derived.clear();
                if has_grown || is_replaced {
                    table.rewrites.version_min = version;
                }
            });
        }
        for (old, new) in staging.work.iter().filter_map(|work| Some((work.replaces?, work.table.id))) {
            after.replace_table_id(old, new, version);
            after.transfer_locks(old, new);
        }
        *self = after;
        Ok(parts)
    }
}

impl Schema {
    pub(crate) fn check_batch(&self, batch: &SchemaChange) -> Result<()> {
        let SchemaChange::Batch { changes, based_on } = batch else { return Ok(()) };
        if !(1..=BATCH_CHANGES_MAX).contains(&changes.len()) {
            let message = format!("a batch must have 1 to {BATCH_CHANGES_MAX} schema changes, not {}", changes.len());
            return Err(Error::new(Code::LimitExceeded, message).with_hint("send them in several texts"));
        }
        match based_on.iter().find(|(name, version)| self.tables.get(name).is_none_or(|now| now.version != *version)) {
            Some((name, _)) => Err(Error::new(Code::SchemaChanged, format!("table \"{name}\" was changed meanwhile"))),
            None => Ok(()),
        }
    }

    /// Checks that a batch truncates a table only together with those that reference it both before and afterwards.
    pub(crate) fn check_truncations(&self, after: &Schema, parts: &[PendingChange]) -> Result<()> {
        let truncations = parts.iter().filter(|part| matches!(part.change, SchemaChange::Truncate { .. }));
        let truncated: BTreeSet<TableId> = truncations.map(|part| part.table).collect();
        truncated.iter().filter_map(|id| after.table_by_id(*id)).try_for_each(|table| {
            let children = &table.constraints.referenced_by;
            self.check_truncatable(table.id, |child| children.contains(&child) && !truncated.contains(&child))
        })
    }

    pub(crate) fn changed_at(&self, version: u64) -> Vec<Shared<Table>> {
        self.tables.with_version(version).into_iter().cloned().collect()
    }

    /// Gives new ids to indexes whose keys changed, so that the old indexes can serve while the new ones are built.
    fn renumber_indexes(&mut self, before: &Table, after: &Table, version: u64) -> Result<()> {
        let mut both = Table { indexes: [&before.indexes[..], &after.indexes].concat(), ..after.clone() };
        for (at, index) in after.indexes.iter().enumerate() {
            let old = before.indexes.iter().find(|old| old.id == index.id);
            if old.is_some_and(|old| (&old.columns, old.unique) != (&index.columns, index.unique)) {
                let id = self.next_index_id(&both)?;
                both.indexes[before.indexes.len() + at].id = id;
                self.index_id_last.make_mut().insert(after.id, id);
                self.edit(&after.name, version, |table| {
                    table.indexes[at].id = id;
                    let constraints = table.constraints.global_unique.iter_mut();
                    constraints.filter(|unique| unique.index == index.id).for_each(|unique| unique.index = id);
                });
            }
        }
        Ok(())
    }

    /// Puts the interim definitions in force, without the indexes that are yet to be built.
    pub(crate) fn apply_interim_definitions(&mut self, staging: &StagedBatch) {
        for PendingTableWork { table, .. } in &staging.work {
            if let Some(before) = staging.before.get(&table.id) {
                let announced = Table { indexes: before.indexes.clone(), ..table.clone() };
                self.tables.insert(before.name.clone(), Shared::new(announced));
            }
        }
    }

    /// Rolls back the pending batch. New columns remain as dropped columns, because rows may have them. Table and index
    /// ids are not reused, because masters drop the objects with these ids.
    pub(crate) fn abort_batch(&mut self, staging: &StagedBatch, version: u64) {
        for PendingTableWork { table: built, .. } in &staging.work {
            self.table_id_last = self.table_id_last.max(built.id);
            let Some(before) = staging.before.get(&built.id) else { continue };
            let last = self.index_id_last.make_mut().entry(built.id).or_default();
            let added = built.indexes.iter().skip(before.indexes.len()).map(|index| index.id);
            // Index ids wrap around, so an id at or below the previous last one was assigned after all those above it.
            *last = added.max_by_key(|id| (*id <= *last, *id)).unwrap_or(*last);
            self.edit(&before.name, version, |table| {
                table.checks.clone_from(&before.checks);
                table.durability = before.durability;
                table.location.is_frozen = false;
                table.rewrites.derived.clear();
            });
        }
    }
}

//! The progress of a rollout's migrations. The Raft leader runs them step by step, and each step runs exactly once:
//!
//! - Every entry that a step proposes carries the script's ticket, and records a receipt when it is applied.
//! - A new leader first takes a new ticket, which invalidates the old leader's proposals, and then reads the receipt.

use super::history::check_order;
use super::{Archive, Programs, Release, Role, RoleError, RolloutStage};
use crate::op::{FORMAT_7, Op};
use crate::schema::SchemaChangeId;
use crate::state::State;
use model::trigger::TriggerChange;
use model::validation::Validation;
use model::{Alteration, Code, Error, InstanceName, Result, SchemaChange, TableId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A file in a role's folder `migrations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub name: String,
    /// A hash of its up statements. Files that first ran in format 7 or later are hashed without comments and layout.
    pub digest: u64,
    pub has_down: bool,
    /// Whether the migration's down statements failed midway.
    pub is_half_undone: bool,
}

/// The record that the current migration step's entry was applied, so that a new leader does not repeat the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationStepRecord {
    Applied,
    /// The step is this schema change, which may still be aborted.
    Prepared(SchemaChangeId),
    /// The step wrote rows of a global table at this log index; the table may have rejected them.
    Rows(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationProgress {
    /// A Raft leader has taken over running the migrations.
    Resumed,
    Stepped,
    FileDone,
    Failed {
        instance: InstanceName,
        error: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationScript {
    pub archive: Archive,
    pub is_down: bool,
    pub files: Vec<Migration>,
    /// The indexes of the running file and its step, from 0.
    pub file: usize,
    pub step: usize,
    pub ticket: u64,
    pub receipt: Option<MigrationStepRecord>,
    /// The constraints that the step validates after its schema change. A new leader has to finish that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub validations: Vec<Validation>,
    /// The step at which the file that is being undone failed. Its down part may undo steps that never ran.
    pub failed_step: Option<usize>,
    older: ExistingObjects,
}

/// The objects that existed before the current file started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ExistingObjects {
    /// The number of columns that each table had before the migration file started.
    tables: BTreeMap<TableId, usize>,
    /// The names of the views, routines, sequences, indexes and constraints that existed before the file started.
    names: BTreeSet<String>,
}

impl MigrationScript {
    fn new(state: &State, archive: Archive, is_down: bool, files: Vec<Migration>) -> Option<MigrationScript> {
        let (ticket, older) = (state.version, ExistingObjects::of(state));
        let script = MigrationScript {
            archive,
            is_down,
            files,
            file: 0,
            step: 0,
            ticket,
            receipt: None,
            validations: Vec::new(),
            failed_step: None,
            older,
        };
        (!script.files.is_empty()).then_some(script)
    }

    /// Builds the script of a version's unapplied migrations. Errors: `AlreadyExists` if an applied file has changed.
    pub(super) fn up(state: &State, release: &Release) -> Result<Option<MigrationScript>> {
        let migrated = state.programs.migrated.get(&release.manifest.name);
        let known = |file: &Migration| migrated?.iter().find(|known| known.name == file.name);
        let differs = |file: &&Migration| known(file).is_some_and(|known| known.digest != file.digest);
        if let Some(file) = release.migrations.iter().find(differs) {
            let message = format!("migration {} was applied with other statements than its file has now", file.name);
            let error = Error::new(Code::AlreadyExists, message);
            return Err(error.with_hint("leave it as it was, and put the change into a new file"));
        }
        if let Some(file) = release.migrations.iter().filter_map(known).find(|known| known.is_half_undone) {
            let error = Error::new(Code::AlreadyExists, format!("{} was undone only in part", file.name));
            return Err(error.with_hint("replace it with a file of a higher number that matches the current schema"));
        }
        if state.format >= FORMAT_7 {
            check_order(state.programs.applied_migrations(&release.manifest.name), &release.migrations)?;
        }
        let files = release.migrations.iter().filter(|file| known(file).is_none());
        Ok(MigrationScript::new(state, release.archive, false, files.cloned().collect()))
    }

    /// Builds a script that undoes these files in this order. Errors: `Unsupported` for a file without a down part.
    pub(super) fn down(state: &State, from: &Release, files: Vec<&Migration>) -> Result<Option<MigrationScript>> {
        if let Some(file) = files.iter().find(|file| !file.has_down) {
            let error = Error::new(Code::Unsupported, format!("{} has no `-- down` section", file.name));
            return Err(error.with_hint("roll back without down"));
        }
        Ok(MigrationScript::new(state, from.archive, true, files.into_iter().cloned().collect()))
    }

    /// Switches to running down migrations after a failure. Returns the first file without a down part, at which the
    /// undo will stop.
    fn reverse(&mut self) -> Option<Migration> {
        self.failed_step = (self.step > 0).then_some(self.step);
        self.files.truncate(self.file + usize::from(self.step > 0));
        self.files.reverse();
        (self.is_down, self.file, self.step) = (true, 0, 0);
        let stuck = self.files.iter().position(|file| !file.has_down)?;
        self.files.drain(stuck..).next()
    }
}

impl ExistingObjects {
    fn of(state: &State) -> ExistingObjects {
        let schema = &state.schema;
        let indexes = schema.tables.values().flat_map(|table| &table.indexes).map(|index| &index.name);
        let checks = schema.tables.values().flat_map(|table| &table.checks).map(|check| &check.name);
        let foreign_keys = schema.tables.values().flat_map(|table| &table.constraints.foreign_keys);
        ExistingObjects {
            tables: schema.tables.values().map(|table| (table.stable_id(), table.columns.len())).collect(),
            names: indexes
                .chain(checks)
                .chain(foreign_keys.map(|key| &key.name))
                .chain(schema.triggers().map(|(_, trigger)| &trigger.name))
                .chain(schema.views.keys())
                .chain(schema.routines.keys())
                .chain(state.sequences.named.keys())
                .cloned()
                .collect(),
        }
    }

    /// Whether a schema change drops or rewrites an object that existed before the migration file started. A down
    /// statement may do so if its up statement never ran.
    fn is_harmed_by(&self, state: &State, change: &SchemaChange) -> bool {
        use SchemaChange::{AlterTable, DropIndex, DropRoutine, DropTable, DropView, Truncate};
        let table = state.schema.table(change.object_name()).ok();
        let width = table.and_then(|table| self.tables.get(&table.stable_id()));
        match change {
            DropTable { .. }
            | Truncate { .. }
            | AlterTable { alteration: Alteration::Convert { .. } | Alteration::DropPrimaryKey, .. } => width.is_some(),
            AlterTable { alteration: Alteration::DropColumn { column }, .. } => {
                table.and_then(|table| table.column_position(column)).zip(width).is_some_and(|(at, width)| at < *width)
            }
            DropIndex { index: name, .. }
            | DropView { view: name, .. }
            | DropRoutine { name }
            | SchemaChange::DropSequence { name }
            | AlterTable { alteration: Alteration::Trigger(TriggerChange::Drop { name }), .. }
            | AlterTable { alteration: Alteration::DropCheck { name } | Alteration::DropForeignKey { name }, .. } => {
                self.names.contains(name)
            }
            _ => false,
        }
    }
}

fn stale_ticket_error() -> Error {
    Error::new(Code::Cancelled, "another instance has taken the migration over")
}

impl Programs {
    pub(super) fn migrate(
        &mut self,
        state: &State,
        role: &mut Role,
        ticket: u64,
        progress: &MigrationProgress,
    ) -> Result<()> {
        let mut script =
            role.running_migrations().filter(|script| script.ticket == ticket).ok_or_else(stale_ticket_error)?.clone();
        let file = script.files.get(script.file).ok_or_else(stale_ticket_error)?.clone();
        script.ticket = state.version;
        let (receipt, validations) = (script.receipt.take(), std::mem::take(&mut script.validations));
        match progress {
            MigrationProgress::Resumed => (script.receipt, script.validations) = (receipt, validations),
            MigrationProgress::Stepped => script.step += 1,
            MigrationProgress::FileDone => {
                let migrated = self.migrated.entry(role.name.clone()).or_default();
                migrated.retain(|known| known.name != file.name);
                migrated.extend((!script.is_down).then_some(file));
                script = MigrationScript {
                    file: script.file + 1,
                    step: 0,
                    failed_step: None,
                    older: ExistingObjects::of(state),
                    ..script
                };
            }
            MigrationProgress::Failed { instance, error } if script.is_down => {
                script.files.clear();
                let migrated = self.migrated.get_mut(&role.name).into_iter().flatten();
                migrated
                    .filter(|known| known.name == file.name)
                    .for_each(|known| known.is_half_undone |= script.step > 0);
                let id = role.rollout.as_ref().map(|rollout| rollout.id);
                let step = format!("{} down", file.name);
                match role.failure.as_mut().filter(|failure| Some(failure.rollout) == id) {
                    Some(first) => first.cause.error += &format!("; then {step} failed: {error}"),
                    None => role.record_failure(instance, RoleError { step, error: error.clone() }),
                }
            }
            MigrationProgress::Failed { instance, error } => {
                let left = script.reverse().map(|stuck| {
                    format!("; {} has no `-- down`, and stays: undo by hand what is to run again", stuck.name)
                });
                role.record_failure(
                    instance,
                    RoleError { step: file.name, error: error.clone() + &left.unwrap_or_default() },
                );
            }
        }
        match &mut role.rollout {
            Some(rollout) if script.file < script.files.len() => rollout.stage = RolloutStage::Migrating(script),
            Some(rollout) if !script.is_down => rollout.stage = RolloutStage::Switching,
            over => *over = None,
        }
        Ok(())
    }
}

impl State {
    /// Checks the guard of an entry that a migration proposes.
    ///
    /// Errors: `Cancelled` for an old ticket; `InUse` if undoing a partly applied file would damage an older object.
    pub(crate) fn check_migration_guard(&self, role: &str, ticket: u64, op: &Op) -> Result<()> {
        let script = self.programs.roles.get(role).and_then(|role| role.running_migrations());
        let script = script.filter(|script| script.ticket == ticket).ok_or_else(stale_ticket_error)?;
        let parts = if let Op::SchemaPrepare { change, .. } = op { change.parts() } else { &[] };
        match parts.iter().find(|part| script.failed_step.is_some() && script.older.is_harmed_by(self, part)) {
            Some(part) => {
                let message = format!("cannot roll back: \"{}\" existed before the migration", part.object_name());
                Err(Error::new(Code::InUse, message))
            }
            None => Ok(()),
        }
    }

    /// Records that a migration's entry was applied.
    pub(crate) fn record_migration_step(&mut self, role: &str, op: &Op) {
        let receipt = match op {
            Op::GlobalWrite { .. } | Op::CommitGlobalRows { .. } => MigrationStepRecord::Rows(self.index),
            _ => self
                .schema
                .prepared
                .get(&self.index)
                .map_or(MigrationStepRecord::Applied, |id| MigrationStepRecord::Prepared(*id)),
        };
        let rollout = self.programs.make_mut().roles.get_mut(role).and_then(|role| role.make_mut().rollout.as_mut());
        if let Some(RolloutStage::Migrating(script)) = rollout.map(|rollout| &mut rollout.stage) {
            let requested = match op {
                Op::SchemaPrepare { change, .. } => change.requested_validations(),
                _ => Vec::new(),
            };
            // The change that ends a validation does not replace the receipt of the one that requested it.
            if script.validations.is_empty() || !requested.is_empty() {
                (script.receipt, script.validations) = (Some(receipt), requested);
            }
        }
    }
}

//! How far the migrations of a roll-out are. The Raft leader runs them step by step, and each step runs once:
//!
//! - Every entry that a step proposes carries the script's ticket, and leaves a receipt here as it is applied.
//! - A new leader first takes a new ticket, which voids what the old one has under way, and then reads the receipt.

use super::{Archive, Programs, Release, Role, Stage, Trouble};
use crate::op::Op;
use crate::schema::SchemaId;
use crate::state::State;
use model::{Alteration, Code, Error, InstanceName, Result, SchemaChange, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A file in a role's folder `migrations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub name: String,
    /// A hash of its statements up.
    pub digest: u64,
    pub has_down: bool,
}

/// That the present step has reached the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receipt {
    Applied,
    /// As this schema change, which may be aborted yet.
    Prepared(SchemaId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// A leader takes over.
    Resumed,
    Stepped,
    FileDone,
    Failed {
        instance: InstanceName,
        error: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    pub archive: Archive,
    pub is_down: bool,
    pub files: Vec<Migration>,
    /// The file that runs, and its step, from 0.
    pub file: usize,
    pub step: usize,
    pub ticket: u64,
    pub receipt: Option<Receipt>,
    /// Whether the file that runs down had not run up to its end: what it drops may not be there.
    pub is_partial: bool,
    /// The tables from before the file, with their numbers of columns.
    older: BTreeMap<TableId, usize>,
}

impl Script {
    fn new(state: &State, archive: Archive, is_down: bool, files: Vec<Migration>) -> Option<Script> {
        let (ticket, older) = (state.version, widths(state));
        let script =
            Script { archive, is_down, files, file: 0, step: 0, ticket, receipt: None, is_partial: false, older };
        (!script.files.is_empty()).then_some(script)
    }

    /// The migrations of a version that have not run. Errors: `AlreadyExists` for one that ran with other statements.
    pub(super) fn up(state: &State, release: &Release) -> Result<Option<Script>> {
        let migrated = state.programs.migrated.get(&release.manifest.name);
        let known = |file: &Migration| migrated?.iter().find(|known| known.name == file.name);
        let differs = |file: &&Migration| known(file).is_some_and(|known| known.digest != file.digest);
        if let Some(file) = release.migrations.iter().find(differs) {
            let error = Error::new(Code::AlreadyExists, format!("{} has run with other statements", file.name));
            return Err(error.with_hint("leave it as it was, and put the change into a new file"));
        }
        let files = release.migrations.iter().filter(|file| known(file).is_none());
        Ok(Script::new(state, release.archive, false, files.cloned().collect()))
    }

    /// The migrations that one version has beyond another, backwards. Errors: `Unsupported` for one without a way down.
    pub(super) fn down(state: &State, from: &Release, to: &Release) -> Result<Option<Script>> {
        let is_beyond = |file: &&Migration| to.migrations.iter().all(|kept| kept.name != file.name);
        let files: Vec<Migration> = from.migrations.iter().rev().filter(is_beyond).cloned().collect();
        if let Some(file) = files.iter().find(|file| !file.has_down) {
            let error = Error::new(Code::Unsupported, format!("{} has no part `-- down`", file.name));
            return Err(error.with_hint("roll back without down"));
        }
        Ok(Script::new(state, from.archive, true, files))
    }

    /// Turns round after a failure. Returns the file at which it will have to stop.
    fn reverse(&mut self) -> Option<Migration> {
        self.is_partial = self.step > 0;
        self.files.truncate(self.file + usize::from(self.is_partial));
        self.files.reverse();
        (self.is_down, self.file, self.step) = (true, 0, 0);
        let stuck = self.files.iter().position(|file| !file.has_down)?;
        self.files.drain(stuck..).next()
    }

    /// Whether a change drops what the file found there. Its statement to make that may be the one that failed.
    fn drops_older(&self, state: &State, change: &SchemaChange) -> bool {
        let Ok(table) = state.schema.table(change.subject()) else { return false };
        match (change, self.older.get(&table.id)) {
            (SchemaChange::DropTable { .. }, width) => width.is_some(),
            (SchemaChange::AlterTable { alteration: Alteration::DropColumn { column }, .. }, Some(width)) => {
                table.column_position(column).is_some_and(|position| position < *width)
            }
            _ => false,
        }
    }
}

fn widths(state: &State) -> BTreeMap<TableId, usize> {
    state.schema.tables.values().map(|table| (table.id, table.columns.len())).collect()
}

fn overtaken() -> Error {
    Error::new(Code::Cancelled, "another instance has taken the migration over")
}

impl Programs {
    pub(super) fn migrate(&mut self, state: &State, role: &mut Role, ticket: u64, progress: &Progress) -> Result<()> {
        let mut script = role.script().filter(|script| script.ticket == ticket).ok_or_else(overtaken)?.clone();
        let file = script.files.get(script.file).ok_or_else(overtaken)?.clone();
        script.ticket = state.version;
        let receipt = script.receipt.take();
        match progress {
            Progress::Resumed => script.receipt = receipt,
            Progress::Stepped => script.step += 1,
            Progress::FileDone => {
                let migrated = self.migrated.entry(role.name.clone()).or_default();
                migrated.retain(|known| known.name != file.name);
                migrated.extend((!script.is_down).then_some(file));
                script = Script { file: script.file + 1, step: 0, is_partial: false, older: widths(state), ..script };
            }
            Progress::Failed { instance, error } if script.is_down => {
                script.files.clear();
                let id = role.rollout.as_ref().map(|rollout| rollout.id);
                let step = format!("{} down", file.name);
                match role.failure.as_mut().filter(|failure| Some(failure.rollout) == id) {
                    Some(first) => first.trouble.error += &format!("; then {step} failed: {error}"),
                    None => role.note_failure(instance, Trouble { step, error: error.clone() }),
                }
            }
            Progress::Failed { instance, error } => {
                let left = script.reverse().map(|stuck| format!("; {} has no `-- down`, and stays", stuck.name));
                role.note_failure(
                    instance,
                    Trouble { step: file.name, error: error.clone() + &left.unwrap_or_default() },
                );
            }
        }
        match &mut role.rollout {
            Some(rollout) if script.file < script.files.len() => rollout.stage = Stage::Migrating(script),
            Some(rollout) if !script.is_down => rollout.stage = Stage::Switching,
            over => *over = None,
        }
        Ok(())
    }
}

impl State {
    /// The guard of an entry that a migration proposes.
    ///
    /// Errors: `Cancelled` for an old ticket; `InUse` when half a file would be undone beyond its beginning.
    pub(crate) fn check_ticket(&self, role: &str, ticket: u64, op: &Op) -> Result<()> {
        let script = self.programs.roles.get(role).and_then(|role| role.script());
        let script = script.filter(|script| script.ticket == ticket).ok_or_else(overtaken)?;
        let parts = if let Op::SchemaPrepare { change, .. } = op { change.parts() } else { &[] };
        match parts.iter().find(|part| script.is_partial && script.drops_older(self, part)) {
            Some(part) => Err(Error::new(Code::InUse, format!("\"{}\" is older than the migration", part.subject()))),
            None => Ok(()),
        }
    }

    /// Notes that such an entry was applied.
    pub(crate) fn write_receipt(&mut self, role: &str) {
        let receipt = self.schema.prepared.get(&self.index).map_or(Receipt::Applied, |id| Receipt::Prepared(*id));
        let rollout = self.programs.make_mut().roles.get_mut(role).and_then(|role| role.make_mut().rollout.as_mut());
        if let Some(Stage::Migrating(script)) = rollout.map(|rollout| &mut rollout.stage) {
            script.receipt = Some(receipt);
        }
    }
}

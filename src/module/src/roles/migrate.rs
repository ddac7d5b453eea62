//! Runs the migrations of roll-outs, on the Raft leader. `catalog::programs::migration` explains why each step runs
//! exactly once.

use super::loaded::role_error;
use super::package::Package;
use crate::host::session::{Session, SessionOrigin};
use crate::host::{Deadline, failpoint, fiber};
use crate::local::notes;
use crate::node::{Node, TIMEOUT_DEFAULT};
use crate::query::{self, MigrationStatementGuard};
use catalog::programs::migration::{MigrationProgress, MigrationScript, MigrationStepRecord};
use catalog::programs::{ProgramChange, RoleChange};
use catalog::{CasGuard, Op, Setting, State};
use migrations::files::RoleFiles;
use migrations::statements::LocatedStatement;
use migrations::steps::{MigrationStep, SchemaChanges, StatementKind};
use migrations::undo::{CreatedObjects, has_effect, select_partial_down_steps};
use model::access::ADMIN;
use model::validation::Validation;
use model::{Code, Error, Result};
use sql::syntax::parts::quoted_text;
use std::collections::BTreeMap;
use wire::message::encode;
use xxhash_rust::xxh3::xxh3_64;

const RETRY_S: f64 = 0.2;
/// Maximum attempts by one leader at a step that fails with a transient error or an unknown outcome.
const ATTEMPTS_MAX: usize = 5;
/// The reason for not running an empty down migration: it undoes nothing, and the next deploy would run the file again.
const EMPTY: &str = "has no statements";

pub fn start(node: &'static Node) -> Result<()> {
    fiber::spawn("pico_migrate", move || {
        let mut created = BTreeMap::<String, CreatedObjects>::new();
        while !fiber::is_cancelled() {
            let state = node.state();
            created.retain(|name, _| {
                state.programs.roles.get(name).is_some_and(|role| role.running_migrations().is_some())
            });
            let may_run = obstacle(&state).is_none();
            match state.programs.roles.values().find(|role| may_run && role.running_migrations().is_some()) {
                None => _ = node.catalog.changed.wait(Deadline::NEVER),
                Some(_) if !node.raft.is_leader() => _ = node.raft.changed.wait(Deadline::NEVER),
                Some(role) => {
                    let created = created.entry(role.name.clone()).or_default();
                    if let Err(error) =
                        MigrationRunner::take_over(node, &role.name).and_then(|runner| runner.run_file(created))
                    {
                        log::warn!("role {}: its migration is interrupted: {error}", role.name);
                        fiber::sleep(RETRY_S);
                    }
                }
            }
        }
    })
    .map(drop)
}

/// Returns the reason why no migration can run now: the tables of a relocation would reject their steps. The text names
/// no table, because every user can read the status of a role.
fn obstacle(state: &State) -> Option<&'static str> {
    let relocation = state.placement.relocation.as_ref()?;
    // Pausing a relocation stops its copying, but not the deletion of leftover rows after the switch.
    Some(match relocation.is_before_switch() && !state.settings.boolean(Setting::Balance) {
        true => "a move between tiers, which is paused; run `picodata balance on`",
        false => "a move between tiers; `picodata status` shows its progress",
    })
}

/// Returns the reason why the migrations of this role wait; None if it has none to run, or they can run.
pub(super) fn wait_reason(state: &State, role: &str) -> Option<&'static str> {
    state.programs.roles.get(role)?.running_migrations()?;
    obstacle(state)
}

struct MigrationRunner<'a> {
    node: &'static Node,
    role: &'a str,
    rollout: u64,
    /// The migration script as of this runner's last Raft entry, including its fencing token (ticket).
    script: MigrationScript,
}

impl<'a> MigrationRunner<'a> {
    fn take_over(node: &'static Node, role: &'a str) -> Result<Self> {
        let (rollout, script) = current_script(node, role)?;
        let mut runner = Self { node, role, rollout, script };
        runner.advance(MigrationProgress::Resumed).map(|()| runner)
    }

    /// Proposes a progress record, and returns the fencing token (ticket) for the next step.
    fn record_progress(&self, progress: MigrationProgress) -> Result<u64> {
        let change = RoleChange::Migrate { ticket: self.script.ticket, progress };
        let op = Op::Programs(ProgramChange::Role { name: self.role.to_owned(), change });
        Ok(self.node.propose(op, Deadline::after(TIMEOUT_DEFAULT))?.version - 1)
    }

    fn advance(&mut self, progress: MigrationProgress) -> Result<()> {
        let ticket = self.record_progress(progress)?;
        self.script = Some(current_script(self.node, self.role)?.1)
            .filter(|now| now.ticket == ticket)
            .ok_or_else(taken_over_error)?;
        Ok(())
    }

    fn run_file(mut self, created: &mut CreatedObjects) -> Result<()> {
        let file = self.script.files.get(self.script.file).ok_or_else(taken_over_error)?.name.clone();
        let state = self.node.state();
        created.reset_if_stale(self.rollout, self.node.raft.status().term);
        let text = Package::from_catalog(&state.programs, self.script.archive)?.read_migration(&file)?;
        let (up, down) = (text.up, text.down.unwrap_or_default());
        let steps = match self.script {
            MigrationScript { failed_step: Some(failed), .. } => {
                partial_down_steps(&Package::parse_steps(up, SchemaChanges::Joined)?, failed, down.clone())?
            }
            MigrationScript { is_down: true, .. } => Package::parse_steps(down.clone(), SchemaChanges::Joined)?,
            _ => Package::parse_steps(up, SchemaChanges::Joined)?,
        };
        // A file that ran to its end is undone completely or not at all.
        if let MigrationScript { is_down: true, failed_step: None, step: 0, receipt: None, .. } = self.script
            && state.programs.role(self.role)?.is_undoing_failed_migration()
            && let Some(reason) =
                created.reason_not_to_undo(&self.node.state(), &steps).or(steps.is_empty().then(|| EMPTY.into()))
        {
            return self.fail(format!("it is not run, as it {reason}; the file stays applied"));
        }
        while let Some(step) = steps.get(self.script.step) {
            let is_half_file = self.script.failed_step.is_some();
            let before = self.node.state();
            let is_skipped = is_half_file && created.reason_not_to_undo(&before, std::slice::from_ref(step)).is_some();
            let ran = if is_skipped { Ok(()) } else { self.run_until_known(&file, step.statements.text())? };
            if !self.script.is_down {
                created.record_step(step, &before, &self.node.state(), ran.is_ok());
            }
            match ran {
                Err(error) if !(is_half_file && finds_nothing(error.code)) => {
                    let remains = self.describe_leftovers(&steps, down, created)?;
                    return self.fail(role_error(&file, &step.statements.locate(error)).error + &remains);
                }
                _ => self.advance(MigrationProgress::Stepped)?,
            }
        }
        self.record_progress(MigrationProgress::FileDone).map(drop)
    }

    fn fail(&self, error: String) -> Result<()> {
        self.record_progress(MigrationProgress::Failed { instance: self.node.me.name.clone(), error }).map(drop)
    }

    /// Describes the parts of a failed file that will not be undone, for the error message.
    fn describe_leftovers(
        &self,
        steps: &[MigrationStep],
        down: Vec<LocatedStatement>,
        created: &CreatedObjects,
    ) -> Result<String> {
        let (state, at, mut text) = (self.node.state(), self.script.step, String::new());
        // Before the cluster has transactions, the statement that failed may be applied in part.
        let applied = &steps[..at + usize::from(!crate::host::logical_clock::cluster_has_transactions())];
        if has_effect(applied, StatementKind::Rows) && has_effect(&steps[at..], StatementKind::Rows) {
            text += "; rows that this file has changed may stay so: look at them before it runs again";
        }
        if !self.script.is_down
            && at > 0
            && let Some(reason) =
                partial_down_steps(steps, at, down)?.chunks(1).find_map(|step| created.reason_not_to_undo(&state, step))
        {
            text += &format!("; a part of its down migration is skipped, as it {reason}");
        }
        Ok(text)
    }

    /// Runs the current step, retrying transient errors, and returns its outcome. The outer error means that this
    /// runner cannot continue.
    fn run_until_known(&mut self, file: &str, text: &str) -> Result<Result<()>> {
        let mut attempts = 1;
        loop {
            failpoint::trigger("migration.step_begins");
            let ran = self.run_step(file, text);
            failpoint::trigger("migration.step_done");
            match ran {
                Err(error) if is_transient(error.code) && attempts < ATTEMPTS_MAX => {
                    self.advance(MigrationProgress::Resumed)?
                }
                ran => return Ok(ran),
            }
            attempts += 1;
        }
    }

    fn run_step(&self, file: &str, text: &str) -> Result<()> {
        let MigrationScript { ticket, receipt, is_down, step, .. } = self.script;
        let has_run = match receipt {
            Some(MigrationStepRecord::Prepared(id)) => {
                self.node.wait_for(Deadline::NEVER, "a schema change", |state| {
                    state.schema.is_finished(id).then(|| state.schema.finished.get(&id) == Some(&None))
                })?
            }
            Some(MigrationStepRecord::Rows(index)) => are_written(self.role, index)?,
            receipt => receipt.is_some(),
        };
        if has_run {
            return finish_validations(&self.script.validations);
        }
        let receipt = xxh3_64(&encode(&(self.rollout, file, is_down, step))?) as i64;
        let once =
            MigrationStatementGuard { guard: CasGuard::Migration { role: self.role.to_owned(), ticket }, receipt };
        query::run_internal(&Session::new(ADMIN, SessionOrigin::default()), text, &[], Some(once)).map(drop)
    }
}

/// Validates the constraints of a step that was interrupted after its schema change. Repeating this changes nothing, so
/// it needs no guard.
fn finish_validations(validations: &[Validation]) -> Result<()> {
    let run = |Validation { table, constraint, .. }: &Validation, action: &str| {
        let text = format!("ALTER TABLE {} {action} {}", quoted_text(table), quoted_text(constraint));
        query::run_internal(&Session::new(ADMIN, SessionOrigin::default()), &text, &[], None).map(drop)
    };
    match validations.iter().try_for_each(|validation| run(validation, "VALIDATE CONSTRAINT")) {
        Err(error) if !is_transient(error.code) => {
            let mut added = validations.iter().rev().filter(|validation| validation.is_new);
            added.try_for_each(|validation| run(validation, "DROP CONSTRAINT IF EXISTS")).and(Err(error))
        }
        result => result,
    }
}

/// Returns the down steps for a file that failed at step `failed`. They run one by one, because each may find nothing
/// to undo.
fn partial_down_steps(up: &[MigrationStep], failed: usize, down: Vec<LocatedStatement>) -> Result<Vec<MigrationStep>> {
    Ok(select_partial_down_steps(up, failed, Package::parse_steps(down, SchemaChanges::Separate)?))
}

/// The id of a role's roll-out, and its script.
fn current_script(node: &Node, role: &str) -> Result<(u64, MigrationScript)> {
    let state = node.state();
    let role = state.programs.role(role)?;
    role.rollout.as_ref().map(|rollout| rollout.id).zip(role.running_migrations().cloned()).ok_or_else(taken_over_error)
}

fn taken_over_error() -> Error {
    Error::new(Code::Cancelled, "another instance has taken the migration over")
}

/// Whether the Raft entry at `index` wrote its rows. Errors: `Unknown` when this instance received the rows in a
/// snapshot, or buffered them while their table was missing.
fn are_written(role: &str, index: u64) -> Result<bool> {
    let is_noted = |outcome: &bool| notes::read_number(&notes::migration_key(role, *outcome)) == Ok(index);
    let unknown = || Error::new(Code::Unknown, "the new Raft leader does not know whether the rows were written");
    [true, false].into_iter().find(is_noted).ok_or_else(unknown)
}

fn is_transient(code: Code) -> bool {
    code == Code::Unknown || code.is_retryable()
}

fn finds_nothing(code: Code) -> bool {
    use Code::{InUse, NoSuchColumn, NoSuchFunction, NoSuchIndex, NoSuchRole, NoSuchTable};
    matches!(code, NoSuchTable | NoSuchColumn | NoSuchIndex | NoSuchFunction | NoSuchRole | InUse | Code::AlreadyExists)
}

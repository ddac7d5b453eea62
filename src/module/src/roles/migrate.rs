//! On the Raft leader: runs the migrations of roll-outs. `catalog::programs::migration` says why each step runs once.

use super::loaded::trouble;
use super::package::{self, Effect, Package};
use crate::host::{Deadline, failpoint, fiber};
use crate::local::notes;
use crate::node::{Node, TIMEOUT_DEFAULT};
use crate::query::{self, Once};
use catalog::programs::migration::{Progress, Receipt, Script};
use catalog::programs::{ProgramChange, RoleChange};
use catalog::{Guard, Op};
use model::{Code, Error, Result};
use wire::message::encode;
use xxhash_rust::xxh3::xxh3_64;

const RETRY_S: f64 = 0.2;
/// How often one leader tries a step whose outcome is unknown, or that the state of the cluster has failed.
const ATTEMPTS_MAX: usize = 5;

pub fn start(node: &'static Node) -> Result<()> {
    fiber::spawn("pico_migrate", move || {
        while !fiber::is_cancelled() {
            let state = node.state();
            // Tables that change their tier would refuse its steps.
            let may_run = state.placement.relocation.is_none();
            match state.programs.roles.values().find(|role| may_run && role.script().is_some()) {
                None => _ = node.catalog.changed.wait(Deadline::NEVER),
                Some(_) if !node.raft.is_leader() => _ = node.raft.changed.wait(Deadline::NEVER),
                Some(role) => Runner::take_over(node, &role.name).and_then(Runner::run_file).unwrap_or_else(|error| {
                    log::warn!("role {}: its migration is interrupted: {error}", role.name);
                    fiber::sleep(RETRY_S);
                }),
            }
        }
    })
    .map(drop)
}

struct Runner<'a> {
    node: &'static Node,
    role: &'a str,
    rollout: u64,
    /// As of this runner's last entry: with its ticket.
    script: Script,
}

impl<'a> Runner<'a> {
    fn take_over(node: &'static Node, role: &'a str) -> Result<Self> {
        let (rollout, script) = present(node, role)?;
        let mut runner = Self { node, role, rollout, script };
        runner.go_on(Progress::Resumed).map(|()| runner)
    }

    /// Returns the next ticket.
    fn note(&self, progress: Progress) -> Result<u64> {
        let change = RoleChange::Migrate { ticket: self.script.ticket, progress };
        let op = Op::Programs(ProgramChange::Role { name: self.role.to_owned(), change });
        Ok(self.node.propose(op, Deadline::after(TIMEOUT_DEFAULT))?.version - 1)
    }

    fn go_on(&mut self, progress: Progress) -> Result<()> {
        let ticket = self.note(progress)?;
        self.script =
            Some(present(self.node, self.role)?.1).filter(|now| now.ticket == ticket).ok_or_else(overtaken)?;
        Ok(())
    }

    fn run_file(mut self) -> Result<()> {
        let file = self.script.files.get(self.script.file).ok_or_else(overtaken)?.name.clone();
        let (up, down) = Package::stored(&self.node.state().programs, self.script.archive)?.statements(&file)?;
        let steps = match self.script {
            Script { failed_step: Some(failed), .. } => {
                undoing(&package::steps(up, true)?, failed, down.unwrap_or_default())?
            }
            Script { is_down: true, .. } => package::steps(down.unwrap_or_default(), true)?,
            _ => package::steps(up, true)?,
        };
        let mut attempts = 1;
        while let Some((_, text)) = steps.get(self.script.step) {
            failpoint::reach("migration.step_begins");
            let ran = self.run_step(&file, text);
            failpoint::reach("migration.step_done");
            match ran {
                Err(error) if may_pass(error.code) && attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                    self.go_on(Progress::Resumed)?;
                }
                Err(error) if !(self.script.failed_step.is_some() && finds_nothing(error.code)) => {
                    let (instance, mut error) = (self.node.me.name.clone(), trouble(&file, &error).error);
                    let at = self.script.step;
                    if has(&steps[..=at], Effect::Rows) && has(&steps[at..], Effect::Rows) {
                        error += "; rows that this file has changed may stay so: look at them before it runs again";
                    }
                    return self.note(Progress::Failed { instance, error }).map(drop);
                }
                _ => {
                    attempts = 1;
                    self.go_on(Progress::Stepped)?;
                }
            }
        }
        self.note(Progress::FileDone).map(drop)
    }

    fn run_step(&self, file: &str, text: &str) -> Result<()> {
        let Script { ticket, receipt, is_down, step, .. } = self.script;
        let has_run = match receipt {
            Some(Receipt::Prepared(id)) => self.node.wait_for(Deadline::NEVER, "a schema change", |state| {
                let is_over = state.schema.finished_last() >= id;
                is_over.then(|| state.schema.finished.get(&id) == Some(&None))
            })?,
            Some(Receipt::Rows(index)) => are_written(self.role, index)?,
            receipt => receipt.is_some(),
        };
        if has_run {
            return Ok(());
        }
        let receipt = xxh3_64(&encode(&(self.rollout, file, is_down, step))?) as i64;
        let once = Once { guard: Guard::Migration { role: self.role.to_owned(), ticket }, receipt };
        query::run_own(&encode(&[text])?, Some(once)).map(drop)
    }
}

fn has(steps: &[(Effect, String)], effect: Effect) -> bool {
    steps.iter().any(|(its, _)| *its == effect)
}

/// The way down of a file that failed at a step. One by one, as each may find nothing to undo. Which statement answers
/// which is not known, so those on rows, and those on rights, run only if all of their kind ran up.
fn undoing(up: &[(Effect, String)], failed: usize, down: Vec<String>) -> Result<Vec<(Effect, String)>> {
    let (done, left) = up.split_at(failed.min(up.len()));
    let mut down = package::steps(down, false)?;
    down.retain(|(effect, _)| *effect == Effect::Schema || has(done, *effect) && !has(left, *effect));
    Ok(down)
}

/// The id of a role's roll-out, and its script.
fn present(node: &Node, role: &str) -> Result<(u64, Script)> {
    let state = node.state();
    let role = state.programs.role(role)?;
    role.rollout.as_ref().map(|rollout| rollout.id).zip(role.script().cloned()).ok_or_else(overtaken)
}

fn overtaken() -> Error {
    Error::new(Code::Cancelled, "another instance has taken it over")
}

/// Errors: `Unknown` when this instance got the rows from a snapshot, or held them for their table.
fn are_written(role: &str, index: u64) -> Result<bool> {
    let is_noted = |outcome: &bool| notes::read_number(&notes::migration_key(role, *outcome)) == Ok(index);
    let unknown = || Error::new(Code::Unknown, "the new Raft leader does not know whether the rows were written");
    [true, false].into_iter().find(is_noted).ok_or_else(unknown)
}

fn may_pass(code: Code) -> bool {
    code == Code::Unknown || code.is_retryable()
}

fn finds_nothing(code: Code) -> bool {
    use Code::{InUse, NoSuchColumn, NoSuchFunction, NoSuchIndex, NoSuchRole, NoSuchTable};
    matches!(code, NoSuchTable | NoSuchColumn | NoSuchIndex | NoSuchFunction | NoSuchRole | InUse | Code::AlreadyExists)
}

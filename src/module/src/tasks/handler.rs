//! Runs a task's handler in a subtransaction. Its writes, its follow-up tasks and the state `done` are committed
//! together; if it fails, only the failure is.

use super::batch::{Batch, Subtransaction};
use crate::crud::atomic;
use crate::host::lua::script::LuaError;
use crate::host::lua::watchdog;
use crate::query::handlers;
use crate::replication::acks;
use model::options::items;
use model::{Code, Result, RoleId};
use tasks::Task;
use tasks::rules::{self, TaskFailure};

pub fn to_task_failure(raised: LuaError) -> TaskFailure {
    let (retry_after_ms, is_final) = (raised.retry_after_ms, raised.gives_up);
    TaskFailure { retry_after_ms, is_final, is_postponed: retry_after_ms.is_some(), ..raised.error.into() }
}

/// The final transaction of an attempt, which runs the handler and records the outcome.
pub struct CompletionTransaction<'a> {
    /// The task's row as it is stored; `attempt` is the version that the handler sees.
    pub stored: &'a Task,
    pub attempt: Task,
    /// A MessagePack array of statements to run before the handler, and the user to run them as.
    pub statements: Option<(&'a [u8], RoleId)>,
    /// Whether the task is at-most-once, so that its handler must never be started again.
    pub is_irrevocable: bool,
}

impl CompletionTransaction<'_> {
    /// Runs the handler, which returns the task's result. Returns the updated task, done or failed.
    ///
    /// Errors: those of the statements, and of writing the row. Nothing is changed in that case.
    pub fn run(self, batch: &mut Batch<'_>, handler: impl FnOnce(&Task) -> Result<Vec<u8>, LuaError>) -> Result<Task> {
        acks::check_in_sync()?;
        let (id, blamed, mut raised) = (self.attempt.id(), &batch.effects.master.yielded_tasks, None);
        let ended = if blamed.borrow().contains(&id) {
            Err(raised.insert(LuaError::from(atomic::forbidden_in_task("the handler waited"))).error.clone())
        } else {
            batch.run_subtransaction(|part| {
                self.run_statements(part)?;
                self.handle(part, handler).map_err(|failure| raised.insert(failure).error.clone())
            })
        };
        // Do not count `QueueFull` as a failed attempt, unless the task runs at most once: lack of memory for its
        // result or follow-ups is not its fault.
        // Neither is a row that a transaction has locked.
        let counts =
            |raised: &LuaError| !matches!(raised.error.code, Code::QueueFull | Code::RowLocked) || self.is_irrevocable;
        match raised.filter(|raised| counts(raised) && !batch.effects.has_yielded) {
            Some(raised) => {
                batch.run_subtransaction(|part| rules::fail(part, self.stored, self.attempt, &to_task_failure(raised)))
            }
            None => ended,
        }
    }

    fn run_in_task<T>(&self, part: &mut Subtransaction<'_, '_>, body: impl FnOnce() -> T) -> Result<(T, Vec<Task>)> {
        let bucket = self.attempt.table.as_ref().map(|_| part.effects.bucket(self.attempt.id()));
        atomic::run_task_handler(part.steps, bucket, body)
    }

    fn run_statements(&self, part: &mut Subtransaction<'_, '_>) -> Result<()> {
        let Some((statements, by)) = self.statements else { return Ok(()) };
        let run = |args| self.run_in_task(part, || handlers::run_point_statement(args, by))?.0.map(drop);
        items(statements)?.into_iter().try_for_each(run)
    }

    fn handle(
        &self,
        part: &mut Subtransaction<'_, '_>,
        handler: impl FnOnce(&Task) -> Result<Vec<u8>, LuaError>,
    ) -> Result<Task, LuaError> {
        let id = self.attempt.id();
        part.effects.handled.push(id);
        part.effects.is_irrevocable = self.is_irrevocable;
        let Some(handled) = watchdog::without_yielding(|| self.run_in_task(part, || handler(&self.attempt))) else {
            part.effects.has_yielded = true;
            return Err(atomic::forbidden_in_task("the handler waited").into());
        };
        let (result, follow_ups) = handled?;
        let done = rules::complete(part, self.stored, self.attempt.clone(), result?)?;
        rules::submit_follow_ups(part, id, &follow_ups)?;
        Ok(done)
    }
}

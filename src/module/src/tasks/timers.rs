//! Time-based changes to task rows: tasks become due, expire, time out, and are deleted from history.

use super::batch::{self, RETRY_US, Subtransaction};
use super::master::{self, TaskMaster};
use crate::host::clock;
use catalog::Setting;
use catalog::programs::HandlerKind;
use model::Result;
use std::rc::Rc;
use tasks::rules::{self, Interruption, TaskStore};
use tasks::{SECOND_US, Task, TaskId, TaskState};

const HISTORY_US: i64 = 3_600 * SECOND_US;
const ROWS_MAX: usize = 512;

/// Takes the tasks whose timers have expired.
pub fn take_due_tasks(master: &TaskMaster, now_us: i64) -> Vec<TaskId> {
    master.index.borrow_mut().timers.take(now_us, ROWS_MAX)
}

/// Takes the finished tasks that are too old, or exceed the history limits. History is deleted before new tasks are
/// rejected.
pub fn expired_history(master: &TaskMaster, now_us: i64) -> Vec<TaskId> {
    let (state, mut index) = (master.node.state(), master.index.borrow_mut());
    let is_too_much = index.history.count() >= state.settings.integer_as_usize(Setting::TaskHistoryMax) + ROWS_MAX;
    let is_too_large = index.bytes() > master.task_rows_bytes_max(&state) / 4 * 3;
    // Keep a finished task for at least a second, so that waiting callers can read its result.
    index.history.take(now_us - if is_too_much || is_too_large { SECOND_US } else { HISTORY_US }, ROWS_MAX)
}

/// Runs a job for each task row, and sets a short retry timer for the rows that fail. Errors: the first failure.
pub fn run_for_each_task(
    master: &'static TaskMaster,
    ids: Vec<TaskId>,
    job: fn(&mut Subtransaction<'_, '_>, TaskId) -> Result<()>,
) -> Result<()> {
    let ids: Rc<[TaskId]> = ids.into();
    let shared = Rc::clone(&ids);
    let results =
        batch::run_jobs(master, ids.len(), move |batch, at| batch.run_subtransaction(|part| job(part, shared[at])))?;
    let (mut index, mut outcome) = (master.index.borrow_mut(), Ok(()));
    for (id, result) in ids.iter().zip(results) {
        if result.is_err() && index.owns(*id) {
            index.timers.set(clock::wall_us() + RETRY_US, *id);
            outcome = outcome.and(result);
        }
    }
    outcome
}

pub fn handle_due_task(part: &mut Subtransaction<'_, '_>, id: TaskId) -> Result<()> {
    let Some(task) = part.get(id)? else { return Ok(()) };
    let (master, before) = (part.effects.master, task.state);
    if before == TaskState::Running
        && task.token_holder().is_some_and(|worker| master::is_worker_dead(&part.effects.state, &worker))
    {
        let by = if was_stopped_with_master(part, &task) { Interruption::Released } else { Interruption::WorkerDied };
        return rules::interrupt(part, &task, by).map(drop);
    }
    if before == TaskState::Cursor && !super::timetable::schedule_exists(&part.effects.state, &task) {
        return part.write(Some(&task), None);
    }
    if let Some(task) = rules::apply_timers(part, task)?.filter(|task| task.state == before) {
        let is_due = task.state == TaskState::Waiting && task.at_us <= part.now_us();
        master.index.borrow_mut().restore_timers(&task, is_due);
        part.effects.due.extend(is_due.then_some(task));
    }
    Ok(())
}

/// Whether a `compute` was running at this instance's last graceful shutdown. Its worker may have stopped too and found
/// no master to report to, as when a whole cluster restarts.
fn was_stopped_with_master(part: &Subtransaction<'_, '_>, task: &Task) -> bool {
    let handler = part.effects.state.programs.handler(&task.name);
    handler.is_some_and(|handler| handler.kind == HandlerKind::Compute)
        && rules::compute_start_time_us(task) < part.effects.master.stopped_us
}

pub fn delete_finished(part: &mut Subtransaction<'_, '_>, id: TaskId) -> Result<()> {
    match part.get(id)? {
        Some(task)
            if task.state.is_finished()
                && task.kept_until_us().is_none()
                && task.follow_up_sender_row_id().is_none() =>
        {
            part.write(Some(&task), None)
        }
        _ => Ok(()),
    }
}

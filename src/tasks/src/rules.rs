//! State transitions of a task's row. Each function runs within one transaction on the master of the row's bucket. Its
//! result must not leave the master until all in-sync members have that transaction.

use crate::task::CRASHES_BEFORE_ISOLATION;
use crate::{MILLISECOND_US, SECOND_US, Task, TaskId, TaskState, TaskToken, Worker, payload};
use model::temporal::format_timestamp;
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The delay between attempts triples from the first value up to the maximum.
const PAUSE_FIRST_US: i64 = SECOND_US;
const PAUSE_MAX_US: i64 = 3_600 * SECOND_US;
/// The lease of an attempt if neither the worker nor the task specifies one.
pub const LEASE_MS_DEFAULT: u64 = 60_000;
/// An instance enforces an attempt's timeout itself, and has this much extra time to report it.
const REPORT_MS: u64 = 5_000;
/// Tarantool limits tuples to 1 MiB.
const ROW_BYTES_MAX: usize = 1_000 << 10;
const ERROR_BYTES_MAX: usize = 1_000;
const RECEIPT_S: u32 = 7 * 86_400;

/// A transaction over the rows of tasks.
pub trait TaskStore {
    fn now_us(&self) -> i64;
    fn random(&mut self) -> i64;
    /// Reads a task's row. Errors: `WrongBucket` and the like when the row is not this master's.
    fn get(&mut self, id: TaskId) -> Result<Option<Task>>;
    /// Replaces one version of a row with another; None means that the row is absent.
    fn write(&mut self, old: Option<&Task>, new: Option<&Task>) -> Result<()>;
    /// Checks the limits for a new waiting task and returns its arrival time. Errors: `QueueFull`.
    fn admit(&mut self, task: &Task) -> Result<i64>;
}

/// The error of a failed attempt, and the handler's instructions for retrying.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskFailure {
    pub message: String,
    pub retry_after_ms: Option<u64>,
    /// Whether the task must not be retried.
    pub is_final: bool,
    /// Nothing failed: the handler requests to run again after `retry_after_ms`. Sent from format 7 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_postponed: bool,
}

impl From<Error> for TaskFailure {
    fn from(error: Error) -> Self {
        Self { message: truncate_error(&format!("{}: {error}", error.code.name())), ..Self::default() }
    }
}

/// Truncates an error message to the length that a row stores.
pub fn truncate_error(message: &str) -> String {
    message[..message.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}

fn change(store: &mut impl TaskStore, old: &Task, edit: impl FnOnce(&mut Task)) -> Result<Task> {
    let mut new = old.clone();
    edit(&mut new);
    store.write(Some(old), Some(&new)).map(|()| new)
}

/// Reads a task. Errors: `NoSuchTask` if it does not exist.
pub fn find(store: &mut impl TaskStore, id: TaskId) -> Result<Task> {
    require_task(id, store.get(id)?)
}

/// Like `find`, for a row that was already read.
pub fn require_task(id: TaskId, row: Option<Task>) -> Result<Task> {
    row.filter(|task| task.state.name().is_some()).ok_or_else(|| {
        Error::new(Code::NoSuchTask, format!("there is no task {id}"))
            .with_hint("finished tasks are deleted after a while; an idempotency key keeps it for a day")
    })
}

/// Writes a new task, or finds the one that has its idempotency key.
///
/// Errors: `IdempotencyMismatch`, `QueueFull`.
pub fn submit(store: &mut impl TaskStore, task: &Task) -> Result<Task> {
    match store.get(task.id())? {
        None => {
            let task = Task { created_us: store.admit(task)?, ..task.clone() };
            store.write(None, Some(&task)).map(|()| task)
        }
        Some(known) if known.digest == task.digest && known.idempotency_key == task.idempotency_key => Ok(known),
        Some(known) => {
            let message = format!("the idempotency key belongs to task {}, which has other arguments", known.id());
            Err(Error::new(Code::IdempotencyMismatch, message).with_hint("use another key for another task"))
        }
    }
}

/// Submits follow-up tasks within a transaction in the bucket of `cause`, which submits them. Those that cannot be
/// submitted locally now are written to that bucket as outgoing rows with increasing timestamps, and delivered later.
pub fn submit_follow_ups(store: &mut impl TaskStore, cause: TaskId, tasks: &[Task]) -> Result<()> {
    let mut deferred = BTreeSet::new();
    for (created_us, task) in (store.now_us()..).zip(tasks) {
        // A task must not overtake an earlier, deferred one with the same key and queue.
        let line = (task.home, task.queue());
        if deferred.contains(&line) || submit(store, task).is_err() {
            deferred.insert(line);
            let beside = TaskId { home: cause.home, number: store.random() };
            let outgoing = Task { state: TaskState::Outgoing, created_us, ..task.clone() };
            store.write(None, Some(&outgoing.with_id(beside).with_linked_task(Some(task.id()))))?;
        }
    }
    Ok(())
}

/// Inserts a follow-up in its destination bucket. Idempotent, because the row is kept until `finish_delivery`.
///
/// Errors: `QueueFull`.
pub fn insert_follow_up_task(store: &mut impl TaskStore, outgoing: &Task) -> Result<()> {
    let id =
        outgoing.follow_up_sender_row_id().ok_or_else(|| Error::internal("a follow-up task has no destination id"))?;
    let task = Task { state: TaskState::Waiting, ..outgoing.clone() }.with_id(id).with_linked_task(Some(outgoing.id()));
    match submit(store, &task) {
        Err(error) if error.code == Code::IdempotencyMismatch => {
            let error = Some(TaskFailure::from(error).message);
            let dead = Task { number: outgoing.number, state: TaskState::Dead, at_us: store.now_us(), error, ..task };
            if store.get(dead.id())?.is_some() { Ok(()) } else { store.write(None, Some(&dead)) }
        }
        submitted => submitted.map(drop),
    }
}

/// Finishes the delivery of a follow-up task to another bucket. The source deletes its outbox row once the delivered
/// row is durable. The destination then clears that row's link to it, so that it can be deleted later.
pub fn finish_delivery(store: &mut impl TaskStore, id: TaskId) -> Result<()> {
    match store.get(id)? {
        Some(task) if task.state == TaskState::Outgoing => store.write(Some(&task), None),
        Some(task) => store.write(Some(&task), Some(&task.clone().with_linked_task(None))),
        None => Ok(()),
    }
}

/// Gives a waiting task to a worker under a new token. Without `lease_ms` the task's timeout is used.
pub fn start_attempt(
    store: &mut impl TaskStore,
    task: &Task,
    worker: &Worker,
    nonce: i64,
    lease_ms: Option<u64>,
) -> Result<Task> {
    let requested_ms = lease_ms.filter(|_| worker.incarnation.is_none());
    let lease_ms =
        lease_ms.or(task.timeout_ms).unwrap_or(LEASE_MS_DEFAULT) + worker.incarnation.map_or(0, |_| REPORT_MS);
    let until_us = store.now_us() + lease_ms as i64 * MILLISECOND_US;
    change(store, task, |task| {
        (task.state, task.at_us, task.nonce) = (TaskState::Running, until_us, Some(nonce));
        (task.worker, task.incarnation) = (Some(worker.name.clone()), worker.incarnation);
        task.attempt = task.attempt.saturating_add(1);
        task.edit_details(|details| details.lease_ms = requested_ms);
    })
}

/// The time at which an instance started the running `compute` of a task.
pub fn compute_start_time_us(task: &Task) -> i64 {
    task.at_us - (task.timeout_ms.unwrap_or(LEASE_MS_DEFAULT) + REPORT_MS) as i64 * MILLISECOND_US
}

/// Undoes a `start_attempt` whose result never reached a worker.
pub fn undo_start(store: &mut impl TaskStore, token: TaskToken) -> Result<()> {
    let task = find_by_token(store, token)?;
    if task.is_cancelling() {
        return cancel(store, task).map(drop);
    }
    let waiting = Task {
        state: TaskState::Waiting,
        at_us: 0,
        attempt: task.attempt.saturating_sub(1),
        ..as_attempt_without_claim(&task)
    };
    store.write(Some(&task), Some(&waiting))
}

/// Returns the task that a token belongs to, even if its lease has expired or this token has already completed it.
///
/// Errors: `StaleToken`.
pub fn find_by_token(store: &mut impl TaskStore, token: TaskToken) -> Result<Task> {
    store.get(token.id)?.filter(|task| task.nonce == Some(token.nonce)).ok_or_else(|| stale_token_error(token.id))
}

/// The error for a token that is no longer valid.
pub fn stale_token_error(id: TaskId) -> Error {
    Error::new(Code::StaleToken, format!("the token is no longer valid for task {id}"))
        .with_hint("the task has ended, was cancelled or was given to another worker: stop working on it")
}

/// Sets the lease of an attempt to expire `lease_ms` from now. Without `lease_ms` it is renewed for its previous
/// length.
///
/// Errors: `StaleToken` when the task has finished.
pub fn extend_lease(store: &mut impl TaskStore, task: &Task, lease_ms: Option<u64>) -> Result<Task> {
    if task.state.is_finished() {
        return Err(stale_token_error(task.id()));
    }
    let requested_ms = lease_ms.or(task.details.as_ref().and_then(|details| details.lease_ms));
    let until_us =
        store.now_us() + requested_ms.or(task.timeout_ms).unwrap_or(LEASE_MS_DEFAULT) as i64 * MILLISECOND_US;
    change(store, task, |task| {
        // Never shorten the lease on a plain renewal: a claim made by an older build did not store its lease duration.
        let until_us = if lease_ms.is_none() { until_us.max(task.at_us) } else { until_us };
        (task.state, task.at_us) = (TaskState::Running, until_us);
        task.edit_details(|details| details.lease_ms = requested_ms);
    })
}

/// A waiting task as its handler sees it when it runs without a claim. This version of the row is never written.
pub fn as_attempt_without_claim(task: &Task) -> Task {
    Task { attempt: task.attempt.saturating_add(1), nonce: None, worker: None, incarnation: None, ..task.clone() }
}

/// Marks a task as done, replacing the row `old`, in the same transaction as the attempt's writes.
///
/// Errors: those of `payload::check`.
pub fn complete(store: &mut impl TaskStore, old: &Task, attempt: Task, result: Vec<u8>) -> Result<Task> {
    payload::check("the result of the task", &result)?;
    let result = (result != [0xc0]).then(|| result.into());
    let mut done = Task { state: TaskState::Done, at_us: store.now_us(), result, error: None, crashes: 0, ..attempt };
    if done.bytes() > ROW_BYTES_MAX {
        done.args = None;
    }
    store.write(Some(old), Some(&done)).map(|()| done)
}

/// Records a failed attempt, replacing the row `old`. The task then waits for a retry, or becomes dead.
///
/// Errors: `StaleToken` when the task is already done.
pub fn fail(store: &mut impl TaskStore, old: &Task, attempt: Task, failure: &TaskFailure) -> Result<Task> {
    if old.state == TaskState::Done {
        return Err(stale_token_error(old.id()));
    }
    if old.is_cancelling() {
        return cancel(store, old.clone());
    }
    let failed = after_failure(store, Task { nonce: None, crashes: 0, ..attempt }, failure);
    store.write(Some(old), Some(&failed)).map(|()| failed)
}

/// Raises the task's `attempts_max` by one, because the last attempt did not fail.
fn with_attempt_refunded(mut task: Task) -> Task {
    task.attempts_max = task.attempts_max.saturating_add(1);
    task.edit_details(|details| details.uncounted = details.uncounted.saturating_add(1));
    task
}

fn after_failure(store: &mut impl TaskStore, mut task: Task, failure: &TaskFailure) -> Task {
    let (error, now_us, attempt) = (Some(truncate_error(&failure.message)), store.now_us(), task.attempt);
    if let Some(pause_ms) = failure.retry_after_ms.filter(|_| failure.is_postponed && !failure.is_final) {
        let at_us = now_us + pause_ms as i64 * MILLISECOND_US;
        return Task { state: TaskState::Waiting, at_us, error, ..with_attempt_refunded(task) };
    }
    task.edit_details(|details| details.record_error(attempt, now_us, &failure.message));
    if failure.is_final || task.at_most_once || task.attempt >= task.attempts_max {
        return Task { state: TaskState::Dead, at_us: now_us, error, ..task };
    }
    let failures = attempt.saturating_sub(task.uncounted_attempts());
    let backoff_us = PAUSE_FIRST_US.saturating_mul(3_i64.saturating_pow(failures.saturating_sub(1)));
    let backoff_us = backoff_us.min(PAUSE_MAX_US * 4 / 5);
    let jittered_us = backoff_us + store.random().rem_euclid(backoff_us / 4);
    let pause_us = failure.retry_after_ms.map_or(jittered_us, |pause_ms| pause_ms as i64 * MILLISECOND_US);
    Task { state: TaskState::Waiting, at_us: now_us + pause_us, error, ..task }
}

/// The reason why a running attempt was interrupted. Its token stays valid until another worker gets the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    LeaseExpired,
    /// The instance that ran it has died, perhaps because of the task.
    WorkerDied,
    /// The instance gave the task back to its queue without finishing it.
    Released,
}

/// Ends a running attempt whose outcome is unknown.
pub fn interrupt(store: &mut impl TaskStore, old: &Task, by: Interruption) -> Result<Task> {
    if old.is_cancelling() {
        return cancel(store, old.clone());
    }
    let what = match by {
        Interruption::LeaseExpired => "ran out of time",
        Interruption::WorkerDied => "lost its instance",
        Interruption::Released => "was interrupted",
    };
    let (now_us, worker) = (store.now_us(), old.worker.as_deref().unwrap_or_default());
    let message = format!("attempt {} on {worker} {what} at {}", old.attempt, format_timestamp(now_us, true));
    let strikes = old.crashes + u8::from(by == Interruption::WorkerDied);
    let task = Task { crashes: strikes, error: Some(message.clone()), ..old.clone() };
    let new = match by {
        _ if task.at_most_once => Task { state: TaskState::Lost, at_us: now_us, ..task },
        _ if strikes > CRASHES_BEFORE_ISOLATION => mark_dead(task, now_us),
        Interruption::LeaseExpired => {
            after_failure(store, task, &TaskFailure { message, retry_after_ms: Some(0), ..TaskFailure::default() })
        }
        // Refund the attempt: the task was interrupted and did not fail.
        _ => Task { state: TaskState::Waiting, at_us: 0, ..with_attempt_refunded(task) },
    };
    store.write(Some(old), Some(&new)).map(|()| new)
}

fn mark_dead(task: Task, now_us: i64) -> Task {
    let error = "the task ended or hung its process each time that it ran, at last when it ran alone";
    Task { state: TaskState::Dead, at_us: now_us, nonce: None, error: Some(error.into()), ..task }
}

/// Counts one crash for a task that may have been running without a claim when the previous master died.
pub fn count_previous_master_crash(store: &mut impl TaskStore, task: &Task) -> Result<Task> {
    if task.crashes > 0 { Ok(task.clone()) } else { change(store, task, |task| task.crashes = 1) }
}

/// Increments the crash count before running an `apply` that may have crashed the previous master. The count stays if
/// this master crashes too.
pub fn count_crash(store: &mut impl TaskStore, task: &Task) -> Result<Task> {
    let now_us = store.now_us();
    change(store, task, |task| match task.crashes {
        0..=CRASHES_BEFORE_ISOLATION => task.crashes = task.crashes.max(1) + 1,
        _ => *task = mark_dead(task.clone(), now_us),
    })
}

/// Restores the crash count: the attempt ended without crashing the process. Errors: `StaleToken`.
pub fn restore_crash_count(store: &mut impl TaskStore, token: TaskToken, strikes: u8) -> Result<Task> {
    find_by_token(store, token).and_then(|task| change(store, &task, |task| task.crashes = strikes))
}

/// Applies a due expiry, lease timeout or deletion to a row. Returns the row unless it was deleted.
pub fn apply_timers(store: &mut impl TaskStore, task: Task) -> Result<Option<Task>> {
    let now_us = store.now_us();
    let has_come = |time_us: Option<i64>| time_us.is_some_and(|time_us| time_us <= now_us);
    match task.state {
        TaskState::Waiting if has_come(task.expiry_us()) => {
            change(store, &task, |task| (task.state, task.at_us) = (TaskState::Expired, now_us)).map(Some)
        }
        TaskState::Running if task.at_us <= now_us => interrupt(store, &task, Interruption::LeaseExpired).map(Some),
        state if state.is_finished() && task.follow_up_sender_row_id().is_none() && has_come(task.kept_until_us()) => {
            store.write(Some(&task), None).map(|()| None)
        }
        _ => Ok(Some(task)),
    }
}

/// Cancels a task and invalidates its token. A done or expired task is left unchanged.
pub fn cancel(store: &mut impl TaskStore, task: Task) -> Result<Task> {
    if !matches!(task.state, TaskState::Waiting | TaskState::Running | TaskState::Dead | TaskState::Lost) {
        return Ok(task);
    }
    let now_us = store.now_us();
    change(store, &task, |task| {
        (task.state, task.at_us, task.nonce) = (TaskState::Cancelled, now_us, None);
        task.edit_details(|details| details.is_cancelling = false);
    })
}

/// Marks a running task to be cancelled when its attempt ends, in whatever way. Until then it keeps its place in an
/// ordered queue and under `running_max`.
pub fn begin_cancel(store: &mut impl TaskStore, task: &Task) -> Result<Task> {
    change(store, task, |task| task.edit_details(|details| details.is_cancelling = true))
}

/// Makes a task due at once. A finished task gets all its attempts back.
///
/// Errors: `InUse` for a running or done task; `QueueFull`.
pub fn retry(store: &mut impl TaskStore, task: &Task) -> Result<Task> {
    match task.state {
        TaskState::Waiting => change(store, task, |task| task.at_us = 0),
        TaskState::Dead | TaskState::Lost | TaskState::Cancelled | TaskState::Expired => {
            let created_us = store.admit(task)?;
            change(store, task, |task| {
                (task.state, task.at_us, task.created_us) = (TaskState::Waiting, 0, created_us);
                (task.attempt, task.crashes, task.nonce, task.expires_us) = (0, 0, None, None);
                task.attempts_max = task.attempts_max.saturating_sub(task.uncounted_attempts()).max(1);
                task.edit_details(|details| (details.uncounted, details.is_cancelling) = (0, false));
            })
        }
        state => {
            let message = format!("cannot retry: task {} is {}", task.id(), state.name().unwrap_or_default());
            Err(Error::new(Code::InUse, message)
                .with_hint("only a task that waits, has failed or was cancelled can be retried"))
        }
    }
}

/// Writes a receipt, the marker that a migration's statement has changed a bucket. Returns false if it already exists.
pub fn write_deduplication_receipt(store: &mut impl TaskStore, id: TaskId) -> Result<bool> {
    if store.get(id)?.is_some() {
        return Ok(false);
    }
    store.write(None, Some(&deduplication_receipt(id, store.now_us()))).map(|()| true)
}

/// Returns the row that says that a statement of a migration has been executed.
pub fn deduplication_receipt(id: TaskId, now_us: i64) -> Task {
    Task { state: TaskState::Receipt, at_us: now_us, remember_s: Some(RECEIPT_S), ..Task::default() }.with_id(id)
}

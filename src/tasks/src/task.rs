//! The stored row of a task, and its states.

use crate::{DEFAULT_QUEUE, SECOND_US, TaskDetails, TaskId, TaskToken};
use model::{BucketId, Code, Error, Result, RoleId, TableId};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

/// The retention time of failed tasks, which a user may want to retry.
const FAILED_KEPT_US: i64 = 7 * 86_400 * SECOND_US;
/// The memory of a row apart from its strings and payloads, including its entries in the primary and in-memory indexes.
const ROW_BYTES: usize = 128;
/// After this many crashes a task runs alone; after one more it is considered their cause.
pub(crate) const CRASHES_BEFORE_ISOLATION: u8 = 2;

/// The state of a task's row. The numeric values are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum TaskState {
    #[default]
    Waiting = 0,
    Running = 1,
    Done = 2,
    Dead = 3,
    Cancelled = 4,
    Expired = 5,
    Lost = 6,
    /// An undelivered follow-up task, stored in the bucket of the transaction that submitted it. `link` is its id at
    /// the destination.
    Outgoing = 7,
    /// A schedule's progress row, not a task: `at_us` is the time of its last period, and `link` is its last task.
    Cursor = 8,
    /// Not a task: records that a statement of a migration, or a part of an import, has been written.
    Receipt = 9,
}

impl TaskState {
    pub const ALL: [TaskState; 10] = {
        use TaskState::*;
        [Waiting, Running, Done, Dead, Cancelled, Expired, Lost, Outgoing, Cursor, Receipt]
    };

    /// The name that users see; None for rows that are not tasks.
    pub fn name(self) -> Option<&'static str> {
        Some(match self {
            TaskState::Waiting | TaskState::Outgoing => "waiting",
            TaskState::Running => "running",
            TaskState::Done => "done",
            TaskState::Dead => "dead",
            TaskState::Cancelled => "cancelled",
            TaskState::Expired => "expired",
            TaskState::Lost => "lost",
            TaskState::Cursor | TaskState::Receipt => return None,
        })
    }

    pub fn is_finished(self) -> bool {
        !matches!(self, TaskState::Waiting | TaskState::Running | TaskState::Outgoing | TaskState::Cursor)
    }
}

impl From<TaskState> for u8 {
    fn from(state: TaskState) -> u8 {
        state as u8
    }
}

impl TryFrom<u8> for TaskState {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<TaskState, Self::Error> {
        TaskState::ALL.get(usize::from(number)).copied().ok_or("unknown task state number")
    }
}

/// The instance or external worker that runs a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    pub name: String,
    /// The incarnation of an instance; None for an external worker, whose death the cluster cannot detect.
    pub incarnation: Option<u64>,
}

/// The fields of the stored tuple, in their order: see `table`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub bucket: BucketId,
    pub home: i64,
    pub number: i64,
    pub state: TaskState,
    /// The name of the task's handler.
    pub name: String,
    /// None for the default queue.
    pub queue: Option<String>,
    /// The table's name at the time of submission.
    pub table: Option<String>,
    /// The key that the task was submitted with, as a MessagePack array.
    pub key: Option<ByteBuf>,
    /// A MessagePack array; None if it was dropped so that the result fits in the row.
    pub args: Option<ByteBuf>,
    /// The user who submitted the task.
    pub owner: RoleId,
    /// The arrival time at its master; later than that of all earlier tasks.
    pub created_us: i64,
    /// Waiting: the due time, 0 for at once. Running: the end of its lease. Finished: the end time.
    pub at_us: i64,
    /// Attempts that have begun.
    pub attempt: u32,
    pub attempts_max: u32,
    pub priority: i8,
    pub at_most_once: bool,
    pub timeout_ms: Option<u64>,
    pub expires_us: Option<i64>,
    pub idempotency_key: Option<String>,
    /// A fingerprint of the handler and arguments; set only with an idempotency key.
    pub digest: Option<i64>,
    pub remember_s: Option<u32>,
    /// The nonce of the token that may finish the task.
    pub nonce: Option<i64>,
    pub worker: Option<String>,
    pub incarnation: Option<u64>,
    /// The number of consecutive times that its process died while it ran.
    #[serde(rename = "strikes")]
    pub crashes: u8,
    pub result: Option<ByteBuf>,
    /// The error of the last failed attempt.
    pub error: Option<String>,
    /// For a follow-up task that has been delivered: the id of the sender's `Outgoing` row, while that row may still
    /// exist.
    pub link_home: Option<i64>,
    pub link_number: Option<i64>,
    /// The table whose rows the task moves with. The name in `table` may refer to another table by now.
    pub table_id: Option<TableId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<TaskDetails>>,
}

impl Task {
    /// Decodes a task's stored row. Errors: `Corrupted`.
    pub fn from_tuple(tuple: &[u8]) -> Result<Task> {
        rmp_serde::from_slice(tuple)
            .map_err(|error| Error::new(Code::Corrupted, format!("cannot decode a task's row: {error}")))
    }

    /// Appends the task's row to `out` as a MessagePack tuple. Errors: `Internal`, only on a bug.
    pub fn write_tuple(&self, out: &mut Vec<u8>) -> Result<()> {
        rmp_serde::encode::write(out, self)
            .map_err(|error| Error::internal(format!("cannot encode a task's row: {error}")))
    }

    /// Returns the row as a backup stores it, if an instance is running the task. The restored cluster may have an
    /// instance of that name and incarnation, so the row names incarnation 0, which no process has.
    ///
    /// Errors: as `write_tuple`.
    pub fn tuple_for_backup_if_running(self) -> Result<Option<Vec<u8>>> {
        if self.state != TaskState::Running || self.incarnation.is_none() {
            return Ok(None);
        }
        let mut orphaned = Vec::new();
        Task { incarnation: Some(0), ..self }.write_tuple(&mut orphaned).map(|()| Some(orphaned))
    }

    pub fn id(&self) -> TaskId {
        TaskId { home: self.home, number: self.number }
    }

    pub fn with_id(self, id: TaskId) -> Task {
        Task { home: id.home, number: id.number, ..self }
    }

    pub fn follow_up_sender_row_id(&self) -> Option<TaskId> {
        Some(TaskId { home: self.link_home?, number: self.link_number? })
    }

    pub fn with_linked_task(self, link: Option<TaskId>) -> Task {
        Task { link_home: link.map(|id| id.home), link_number: link.map(|id| id.number), ..self }
    }

    /// Changes the details; a row without any has no such field.
    pub(crate) fn edit_details(&mut self, edit: impl FnOnce(&mut TaskDetails)) {
        let mut details = self.details.take().map_or_else(TaskDetails::default, |details| *details);
        edit(&mut details);
        self.details = (details != TaskDetails::default()).then(|| Box::new(details));
    }

    /// The number of attempts that were postponed or interrupted, and so do not count as failures.
    pub(crate) fn uncounted_attempts(&self) -> u32 {
        self.details.as_ref().map_or(0, |details| details.uncounted)
    }

    /// Whether the task has a pending cancellation, which takes effect once its `compute` function stops.
    pub fn is_cancelling(&self) -> bool {
        self.state == TaskState::Running && self.details.as_ref().is_some_and(|details| details.is_cancelling)
    }

    /// For the cursor of a schedule: whether the last period was skipped.
    pub fn skipped_last_period(&self) -> bool {
        let progress = self.details.as_ref().and_then(|details| details.progress.as_ref());
        progress.is_some_and(|progress| progress.last_skipped_us > progress.last_run_us)
    }

    /// The stable id of the table, and the key, that the task is colocated with.
    pub fn table_and_key(&self) -> Option<(TableId, &[u8])> {
        Some((self.table_id?, self.key.as_ref()?))
    }

    pub fn token(&self) -> Option<TaskToken> {
        self.nonce.map(|nonce| TaskToken { id: self.id(), nonce })
    }

    pub fn queue(&self) -> &str {
        self.queue.as_deref().unwrap_or(DEFAULT_QUEUE)
    }

    /// The worker that holds, or last held, the token.
    pub fn token_holder(&self) -> Option<Worker> {
        self.worker.clone().map(|name| Worker { name, incarnation: self.incarnation })
    }

    /// Whether the task is suspected of crashing its processes, and must run alone.
    pub fn is_crash_suspect(&self) -> bool {
        self.crashes >= CRASHES_BEFORE_ISOLATION
    }

    /// The deadline for starting; None once it has started.
    pub fn expiry_us(&self) -> Option<i64> {
        self.expires_us.filter(|_| self.attempt == 0)
    }

    /// Returns the time until which a finished task must be kept; None if it may be deleted at any time.
    pub fn kept_until_us(&self) -> Option<i64> {
        let remembered = self.remember_s.map(|seconds| i64::from(seconds) * SECOND_US);
        let has_failed = matches!(self.state, TaskState::Dead | TaskState::Lost);
        remembered.max(has_failed.then_some(FAILED_KEPT_US)).map(|kept| self.at_us + kept)
    }

    /// The approximate memory used by the row.
    pub fn bytes(&self) -> usize {
        let texts = [&self.queue, &self.table, &self.idempotency_key, &self.worker, &self.error];
        let payloads = [&self.key, &self.args, &self.result].into_iter().flatten().map(|bytes| bytes.len());
        let fixed = ROW_BYTES + self.name.len() + self.details.as_ref().map_or(0, |details| details.bytes());
        fixed + texts.into_iter().flatten().map(String::len).chain(payloads).sum::<usize>()
    }
}

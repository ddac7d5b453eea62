//! Requests that any instance sends to the master of a task's bucket.

use crate::rules::TaskFailure;
use crate::{Task, TaskId, TaskToken, Worker};
use model::{ReplicasetName, Timestamp};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeSet;

/// Selects the tasks that a worker can run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClaimFilter {
    /// The tasks of a queue that are meant for external workers.
    Outside { queue: String },
    /// The tasks of these `compute` handlers: with `suspects` only those suspected of crashing an instance, otherwise
    /// only the others.
    Compute { handlers: BTreeSet<String>, suspects: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub want: ClaimFilter,
    pub worker: Worker,
    pub count_max: usize,
    pub lease_ms: Option<u64>,
}

/// A request about tasks. Unless stated otherwise, the response is the task as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Submit(Box<Task>),
    Get(TaskId),
    Cancel(TaskId),
    Retry(TaskId),
    /// Returns an array of task rows from any buckets of the receiving master.
    Claim {
        claim: Claim,
        nonce: i64,
    },
    /// Undoes a claim whose response was lost. `at` routes the request to the master that got the claim. Returns nil.
    Unclaim {
        at: TaskId,
        nonce: i64,
    },
    /// A `lease_ms` of 0, from format 7 on, renews the lease for its previous length.
    Extend {
        token: TaskToken,
        lease_ms: u64,
    },
    /// Completes a claimed task with its result. `statements` is a MessagePack array of the arguments of
    /// `picodata.sql`.
    Finish {
        token: TaskToken,
        result: ByteBuf,
        statements: ByteBuf,
    },
    /// Runs the handler of a task that was claimed for the master itself.
    Run(TaskToken),
    Fail {
        token: TaskToken,
        failure: TaskFailure,
    },
    Release(TaskToken),
    /// An outgoing follow-up from the master of a replicaset in this term. Returns the receiver's logical clock if it
    /// brings the sender's, and nil otherwise.
    Deliver {
        outgoing: Box<Task>,
        from: ReplicasetName,
        term: u64,
        /// From format 10 on. The clocks order the three writes of a delivery, so that no snapshot has a later one
        /// without the earlier ones.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        clock: Option<Timestamp>,
    },
    /// Returns whether the row exists.
    Exists(TaskId),
    /// Runs an operation of `crud::wire` and submits follow-ups in one transaction. Returns the operation's result.
    Transact {
        at: TaskId,
        operation: ByteBuf,
        follow_ups: Vec<Task>,
    },
    /// Runs a row operation (`crud::wire`) at most once: it is skipped if its idempotency marker, the task row
    /// `receipt`, already exists. Returns whether it has run; nil on builds that had no imports.
    Once {
        receipt: TaskId,
        operation: ByteBuf,
    },
    /// Returns the `ScheduleStatus` of the schedule with this cursor. From format 7 on.
    ScheduleStatus(TaskId),
    /// Submits the task of the schedule with this cursor now. From format 7 on.
    RunSchedule(TaskId),
    /// Skips the periods that a paused schedule has missed, by advancing its progress row to the present. Returns nil.
    /// Requires catalog format 7.
    SkipPausedPeriods(TaskId),
}

impl Request {
    /// An id in the bucket that the request goes to.
    pub fn id(&self) -> TaskId {
        match self {
            Request::Submit(task) => task.id(),
            Request::Deliver { outgoing, .. } => outgoing.follow_up_sender_row_id().unwrap_or(outgoing.id()),
            Request::Get(id) | Request::Cancel(id) | Request::Retry(id) | Request::Exists(id) => *id,
            Request::ScheduleStatus(id) | Request::RunSchedule(id) | Request::SkipPausedPeriods(id) => *id,
            Request::Claim { .. } => TaskId::MIN,
            Request::Unclaim { at, .. } | Request::Transact { at, .. } | Request::Once { receipt: at, .. } => *at,
            Request::Extend { token, .. } | Request::Finish { token, .. } | Request::Fail { token, .. } => token.id,
            Request::Run(token) | Request::Release(token) => token.id,
        }
    }

    /// Whether it is safe to resend after a lost response.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Request::Submit(task) => task.idempotency_key.is_some(),
            Request::Claim { .. } | Request::Run(_) | Request::Transact { .. } | Request::RunSchedule(_) => false,
            // A repeat would find the task in a different state, because the first request changed it.
            Request::Retry(_) | Request::Fail { .. } => false,
            _ => true,
        }
    }
}

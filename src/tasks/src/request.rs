//! What any instance asks of the master of a task's bucket.

use crate::rules::Failure;
use crate::{Id, Task, Token, Worker};
use model::ReplicasetName;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeSet;

/// The tasks that a worker can do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Want {
    /// Those of a queue that are for workers outside the cluster.
    Outside { queue: String },
    /// Those of these handlers: the suspects, or the others.
    Compute { handlers: BTreeSet<String>, suspects: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub want: Want,
    pub worker: Worker,
    pub count_max: usize,
    pub lease_ms: Option<u64>,
}

/// Where nothing else is said, the answer is the task as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Submit(Box<Task>),
    Get(Id),
    Cancel(Id),
    Retry(Id),
    /// Answers an array of the rows of tasks, from any buckets of the master that is asked.
    Claim {
        claim: Claim,
        nonce: i64,
    },
    /// Takes back, at the master of `at`, a claim whose answer was lost. Answers nil.
    Unclaim {
        at: Id,
        nonce: i64,
    },
    /// A `lease_ms` of 0, from format 7 on, stands for the length that the lease had.
    Extend {
        token: Token,
        lease_ms: u64,
    },
    /// `statements` is a MessagePack array of the arguments of `picodata.sql`.
    Finish {
        token: Token,
        result: ByteBuf,
        statements: ByteBuf,
    },
    /// Runs the handler of a task that was claimed for the master itself.
    Run(Token),
    Fail {
        token: Token,
        failure: Failure,
    },
    Release(Token),
    /// An outgoing follow-up from the master of a replicaset in this term. Answers nil.
    Deliver {
        outgoing: Box<Task>,
        from: ReplicasetName,
        term: u64,
    },
    /// Answers whether the row is there.
    Exists(Id),
    /// An operation of `crud::wire` with follow-ups, in one transaction. Answers as the operation.
    Transact {
        at: Id,
        operation: ByteBuf,
        follow_ups: Vec<Task>,
    },
    /// An operation of `crud::wire`, unless its receipt is there. Answers nil.
    Once {
        receipt: Id,
        operation: ByteBuf,
    },
    /// Answers the `schedule::Status` of the schedule with this cursor. From format 7 on.
    ScheduleStatus(Id),
    /// Submits the task of the schedule with this cursor now. From format 7 on.
    RunSchedule(Id),
    /// Moves the cursor of a paused schedule to the present. Answers nil. From format 7 on.
    SkipPausedPeriods(Id),
}

impl Request {
    /// An id in the bucket that the request goes to.
    pub fn id(&self) -> Id {
        match self {
            Request::Submit(task) => task.id(),
            Request::Deliver { outgoing, .. } => outgoing.link().unwrap_or(outgoing.id()),
            Request::Get(id) | Request::Cancel(id) | Request::Retry(id) | Request::Exists(id) => *id,
            Request::ScheduleStatus(id) | Request::RunSchedule(id) | Request::SkipPausedPeriods(id) => *id,
            Request::Claim { .. } => Id::MIN,
            Request::Unclaim { at, .. } | Request::Transact { at, .. } | Request::Once { receipt: at, .. } => *at,
            Request::Extend { token, .. } | Request::Finish { token, .. } | Request::Fail { token, .. } => token.id,
            Request::Run(token) | Request::Release(token) => token.id,
        }
    }

    /// Whether it may be sent again when no answer came.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Request::Submit(task) => task.idempotency_key.is_some(),
            Request::Claim { .. } | Request::Run(_) | Request::Transact { .. } | Request::RunSchedule(_) => false,
            // The first one voids what the second would need.
            Request::Retry(_) | Request::Fail { .. } => false,
            _ => true,
        }
    }
}

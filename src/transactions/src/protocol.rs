//! The messages between coordinators and participants. All travel through one RPC, and carry the sender's clock.

use crate::commit::Holdings;
use crate::deadlock::Wait;
use model::DatabaseId;
use model::{BucketId, Code, Error, InstanceName, LockMode, LockWait, ReplicasetName, Result, TableId};
use model::{Timestamp, TransactionId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use sharding::BucketRange;

/// A snapshot that a coordinator has pinned on some instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRef {
    /// `TRANSACTION_SNAPSHOT`, or a number of a statement's snapshot that is unique in its transaction.
    pub number: u32,
    pub at: Timestamp,
}

/// The number of the snapshot of a whole transaction, at REPEATABLE READ and above.
pub const TRANSACTION_SNAPSHOT: u32 = 0;

/// Says for which transaction a request is made, and which rows it sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    pub id: TransactionId,
    /// Of the transactions in a deadlock, the one with the largest value fails.
    pub started_us: i64,
    pub command: u32,
    /// Whether the transaction already holds something on the receiver. If so, a receiver that does not know the
    /// transaction has lost its state, and must fail the request.
    pub is_member: bool,
    /// None for the newest rows.
    pub snapshot: Option<SnapshotRef>,
    pub is_serializable: bool,
    pub locks_reads: bool,
    /// If set, scans see the transaction's own rows as they were before this command. A query needs that once it has
    /// called functions, which exist from format 13 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads_before: Option<u32>,
}

/// Where a transaction's outcome is decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Home {
    Replicaset(ReplicasetName),
    /// The transaction changes global tables.
    RaftLog,
}

impl std::fmt::Display for Home {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Replicaset(name) => name.fmt(f),
            Self::RaftLog => f.write_str("the Raft log"),
        }
    }
}

/// How long a request waits for each lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockPolicy {
    pub wait: LockWait,
    pub timeout_ms: Option<u64>,
}

/// A part of a statement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Work {
    /// An operation of `crud::wire`, answered in its format.
    Operation(ByteBuf),
    /// A request of the light executor, answered in its format.
    Fragment(ByteBuf),
    /// The arguments of `picodata.peer.select`, answered with its result.
    Select(ByteBuf),
    Lock(RowLocks),
    /// Locks values of a cluster-wide unique index, or rows of a global table, each in the bucket of its key's hash.
    LockValues {
        table: TableId,
        index: u32,
        mode: LockMode,
        values: Vec<(BucketId, ByteBuf)>,
    },
    Probe(Probe),
    /// Replaces the receiver's copy of the transaction's uncommitted rows of global tables.
    SetGlobalRows(Vec<ChangedRow>),
    /// Adds to that copy. The answer is empty unless the receiver needs `SetGlobalRows` instead. Since format 14.
    AddGlobalRows(Vec<ChangedRow>),
}

/// Rows to lock, in order. The answer has, for each, its newest tuple, nil if it is absent, or false if it is skipped.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RowLocks {
    pub table: TableId,
    pub version: u64,
    /// Keys of the primary index, each with its mode.
    pub keys: Vec<(ByteBuf, LockMode)>,
    /// The number of locked rows after which the other keys are left out.
    pub count_max: usize,
    /// Whether only the locks are wanted, also of keys without a row. The answer is empty then.
    pub is_blind: bool,
}

/// Searches an index for the newest rows with given values, for a constraint. The answer has an array of tuples for
/// each search.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Probe {
    pub table: TableId,
    pub version: u64,
    pub index: u32,
    /// Prefixes of the index's key, as MessagePack arrays. For the primary index of a sharded table they lack the
    /// bucket.
    pub searches: Vec<(ByteBuf, Option<BucketId>)>,
    /// The buckets to search where a search names none, as pairs of the first and the last.
    pub buckets: Vec<(BucketId, BucketId)>,
    pub rows_max: usize,
    pub lock: Option<LockMode>,
    /// Whether the rows must also be in the transaction's snapshot, as parents must. One that only the snapshot still
    /// has is a serialization failure.
    pub requires_rows: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// With `commits`, the work is the whole transaction, which ends with it.
    Work {
        context: Context,
        policy: LockPolicy,
        work: Work,
        commits: bool,
    },
    /// Begins to keep old versions for a snapshot, of all tables if none are named. The answer's clock is a lower bound
    /// of the snapshot's timestamp.
    Pin {
        context: Context,
        number: u32,
        tables: Option<Vec<TableId>>,
        /// Whether the receiver must be a master that serves, because its clock stands for its replicaset.
        as_master: bool,
        /// Whether a snapshot of all tables lacks a replicaset, which may be the home of a prepared transaction.
        is_partial: bool,
    },
    SetTimestamp {
        id: TransactionId,
        snapshot: SnapshotRef,
    },
    Unpin {
        id: TransactionId,
        number: u32,
    },
    /// Undoes the commands from `command` on. Requests with numbers below the context's are refused afterwards.
    RollbackTo {
        context: Context,
        command: u32,
        keeps_locks: bool,
    },
    /// Ends a transaction here. One that is prepared stays if it may have committed: the receiver may have become the
    /// master of a participant since the coordinator last sent it something.
    Release {
        id: TransactionId,
        may_have_committed: bool,
    },
    /// Stores the intents durably. Without a home, the receiver is the home and only marks them.
    Prepare {
        id: TransactionId,
        home: Option<Home>,
    },
    /// Checks the locks and, with `validates`, the reads. Ends the transaction here unless it is prepared.
    Confirm {
        id: TransactionId,
        at: Timestamp,
        validates: bool,
    },
    /// Commits at the home, which answers with the timestamp. Without one, it chooses one above the message's clock.
    Decide {
        id: TransactionId,
        at: Option<Timestamp>,
        participants: Vec<ReplicasetName>,
    },
    /// Applies a prepared transaction.
    Finish {
        id: TransactionId,
        at: Timestamp,
    },
    /// Asks the home about a prepared transaction.
    Outcome {
        id: TransactionId,
    },
    /// Asks a coordinator which of these transactions it still runs.
    AreOpen(Vec<TransactionId>),
    /// Begins or continues the `drain` of a master. It times out unless that is complete, and is then sent again.
    Drain,
    Waits,
    /// Fails a wait, to break a deadlock.
    FailWait {
        id: TransactionId,
        number: u64,
    },
    /// Lists the locks, for operators.
    Locks,
    /// Lists the transactions that the receiver coordinates, for operators.
    Transactions,
    /// Ends a transaction that the receiver coordinates, if it belongs to the user or no user is named.
    Cancel {
        id: TransactionId,
        user: Option<u32>,
    },
    /// Fails the requests with numbers below `command`, also one that waits for a lock. Since format 11.
    Interrupt {
        id: TransactionId,
        command: u32,
    },
    /// Lists the transactions that the receiver's drain waits for. Since format 12.
    Awaited,
    /// Makes snapshots stop reading the rows of buckets that had moved away by the Raft entry `index`. Since format 12.
    ReleaseMovedRows {
        buckets: BucketRange,
        index: u64,
    },
    /// Gives a transaction the snapshot of its context, which `exporter` has pinned here. None is for the importer's own
    /// instance if that lacks the snapshot. Since format 18.
    ShareSnapshot {
        context: Context,
        exporter: Option<TransactionId>,
    },
}

/// The result of a part of a statement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WorkResult {
    /// The answer in the format of the work. It may be a refusal, after which the work has left no intents.
    pub answer: ByteBuf,
    /// The changed rows of tables with constraints between rows.
    pub events: Vec<ChangedRow>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangedRow {
    pub table: TableId,
    pub old: Option<ByteBuf>,
    pub new: Option<ByteBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Committed(Timestamp),
    Open,
    Aborted,
}

/// One row of `_pico_lock`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LockInfo {
    pub id: TransactionId,
    pub instance: InstanceName,
    pub table: String,
    pub key: String,
    pub mode: LockMode,
    /// None for a lock that is granted.
    pub blockers: Option<Vec<TransactionId>>,
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    pub database: DatabaseId,
}

/// One row of `_pico_transaction`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransactionInfo {
    pub id: TransactionId,
    pub coordinator: InstanceName,
    pub user: u32,
    pub isolation: model::IsolationLevel,
    pub state: String,
    pub started_us: i64,
    /// Only from format 12 on, because older builds cannot decode it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<StatementInfo>,
}

/// The running or the latest SQL statement of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatementInfo {
    pub client: Option<String>,
    pub text: String,
    pub started_us: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    Done,
    Work(WorkResult),
    Timestamp(Timestamp),
    Outcome(Outcome),
    Open(Vec<TransactionId>),
    Waits(Vec<Wait>),
    Locks(Vec<LockInfo>),
    Transactions(Vec<TransactionInfo>),
}

/// A response with the state that every response reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {
    pub clock: Timestamp,
    /// What the request's transaction holds on the receiver now.
    pub holdings: Holdings,
    pub response: Result<Response>,
}

impl Request {
    /// The transaction whose holdings the reply reports.
    pub fn holder(&self) -> Option<TransactionId> {
        match self {
            Self::Work { context, .. } | Self::RollbackTo { context, .. } => Some(context.id),
            _ => None,
        }
    }
}

pub fn unexpected_response() -> Error {
    Error::internal("another instance sent a response of the wrong kind")
}

/// Encodes a message without the names of its fields. All instances of a cluster with transactions have the same ones.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>> {
    /// Most messages fit. An empty buffer would grow five times for them.
    const USUAL_BYTES: usize = 256;
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    rmp_serde::encode::write(&mut bytes, message)
        .map_err(|error| Error::internal(format!("a message cannot be encoded: {error}")))?;
    Ok(bytes)
}

/// Decodes the output of `encode`. Errors: `Argument` when the bytes are something else.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    /// The decoder recurses on a fiber's small stack, even to skip an unknown field.
    const DEPTH_MAX: usize = 64;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer)
        .map_err(|error| Error::new(Code::Argument, format!("a message about a transaction cannot be read: {error}")))
}

//! What the steps of a commit need from the instance that runs them. Only the `async` methods may yield.

#![allow(async_fn_in_trait, reason = "steps never leave their thread, so their futures need not be Send")]

use super::delivery::Deliveries;
use super::recovery::{MaintenanceState, ObsoleteRecords};
use crate::participant::{Participants, Phase, TableIntents};
use crate::protocol::{Home, Request, Response};
use crate::record::Decision;
use model::{ReplicasetName, Result, Table, Timestamp, TransactionId};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

pub struct Timeouts {
    /// The interval at which a participant asks a transaction's coordinator whether it is still open. A prepared
    /// transaction waits this long before it asks its home for the outcome.
    pub check_ms: u64,
    /// How long a participant keeps a transaction after its coordinator has first failed to answer.
    pub silence_ms: u64,
    /// The pause between rounds of maintenance, and so between two questions to a home.
    pub round_ms: u64,
    /// How long one `Finish` is awaited. A large transaction goes on applying after that.
    pub finish_ms: u64,
}

/// The clocks and the network of an instance.
pub trait Host {
    /// Identifies an instance.
    type Address: Clone;
    /// A time of the monotonic clock.
    type Deadline: Copy + PartialOrd;
    const NEVER: Self::Deadline;
    const TIMEOUTS: Timeouts;

    fn after_ms(&self, timeout_ms: u64) -> Self::Deadline;

    /// Reads the logical clock.
    fn now(&self) -> Timestamp;
    /// Returns a timestamp above all that this instance has seen.
    fn tick(&self) -> Timestamp;
    fn observe(&self, at: Timestamp);

    /// Lets a test crash or delay the instance here.
    async fn failpoint(&self, name: &str);

    async fn ask(&self, to: &Self::Address, request: Request, deadline: Self::Deadline) -> Result<Response>;
    /// Sends requests concurrently, and returns their outcomes in the same order.
    async fn ask_all(
        &self,
        requests: Vec<(Self::Address, Request)>,
        deadline: Self::Deadline,
    ) -> Result<Vec<Result<Response>>>;
}

pub(super) fn earlier_deadline<D: PartialOrd>(one: D, other: D) -> D {
    if other < one { other } else { one }
}

/// An instance as a participant of transactions.
pub trait ParticipantHost: Host + 'static {
    /// Keeps the buckets that a commit has written from moving, and their readers waiting, until it is dropped.
    type Written;

    // Methods that run fibers.

    /// Starts a fiber, which runs after the caller has yielded.
    fn spawn(&self, name: &str, body: impl AsyncFnOnce(&Self) + 'static) -> Result<()>;
    async fn yield_now(&self);
    /// The number of rows or transactions that are handled between two yields.
    fn rows_per_slice(&self) -> usize;
    /// Makes the rounds of maintenance run, if they have stopped for lack of work.
    fn resume_maintenance(&self);

    // The transactions in memory.

    fn participants(&self) -> &RefCell<Participants>;
    fn deliveries(&self) -> &Deliveries;
    fn obsolete_records(&self) -> &ObsoleteRecords;
    /// Grows whenever all transactions are forgotten, so that a step that has waited can tell.
    fn epoch(&self) -> u64;
    /// Changes the maintenance state of a transaction, which it creates if needed.
    fn track(&self, id: TransactionId, change: impl FnOnce(&mut MaintenanceState<Self::Deadline>));
    /// Like `track`; None if the transaction has ended.
    fn if_tracked<T>(
        &self,
        id: TransactionId,
        change: impl FnOnce(&mut MaintenanceState<Self::Deadline>) -> T,
    ) -> Option<T>;
    /// Sets a transaction's phase. Errors: `Conflict` when the transaction has ended.
    fn set_phase(&self, id: TransactionId, phase: Phase) -> Result<()>;
    /// Waits until the transaction's phase is not `Writing`.
    async fn await_not_writing(&self, id: TransactionId, deadline: Self::Deadline) -> Result<()>;
    /// Makes barriers, such as the seal of a move between tiers, wait until the result is dropped.
    fn begin_in_flight(&self) -> Result<Rc<()>>;
    fn unpin_all(&self, id: TransactionId);
    /// Forgets a transaction and releases its locks.
    async fn end(&self, id: TransactionId);
    /// Sets the phase `Ending` unless a transaction is prepared, and makes it due in the next round of maintenance.
    fn abort_unprepared(&self, ids: Vec<TransactionId>);

    // Methods that check whether a transaction may commit here.

    /// Fails while this instance is starting.
    fn check_started(&self) -> Result<()>;
    fn is_master(&self) -> Result<bool>;
    /// Errors: `NoMaster` unless this instance is the master and has its lease.
    fn check_serving(&self) -> Result<()>;
    /// Errors: `Conflict` when the transaction's locks or intents are not valid for their tables any more.
    fn check_definitions(&self, id: TransactionId) -> Result<()>;
    /// Errors: `Conflict` when one of the tables is getting a unique index.
    fn check_no_new_unique_index(&self, tables: &[Arc<Table>]) -> Result<()>;
    /// Errors: `Conflict` when the transaction's reads would return other rows at this timestamp.
    fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()>;
    /// Does the part of `validate_reads` that may take long.
    async fn validate_most_reads(&self, id: TransactionId, at: Timestamp) -> Result<()>;

    // The local log. A write is visible at once, and returns when it is on the local disk.

    /// Reserves the memory of a transaction's rows until it ends, and writes the record of its locks and intents. An
    /// error may leave a part of the record.
    async fn write_prepared(&self, id: TransactionId, home: &Home, at: Timestamp) -> Result<()>;
    async fn delete_prepared(&self, id: TransactionId) -> Result<()>;
    fn read_decision(&self, id: TransactionId) -> Result<Option<Decision>>;
    async fn write_decision(&self, id: TransactionId, decision: &Decision) -> Result<()>;
    async fn delete_decisions(&self, ids: &[TransactionId]) -> Result<()>;
    fn begin_writing_rows(&self) -> Result<Self::Written>;
    /// Writes the rows and, if it names participants, the decision: all or nothing.
    async fn write_rows_with_decision(
        &self,
        id: TransactionId,
        intents: &[TableIntents],
        decision: &Decision,
        written: &mut Self::Written,
    ) -> Result<()>;
    /// Writes the rows and deletes the record. After a failure in between, all rows are written again.
    async fn apply_prepared(&self, id: TransactionId, at: Timestamp, written: &mut Self::Written) -> Result<()>;

    // Methods that check and await replication.

    /// Errors: `TooFewInSync` if the replicaset has too few members in sync to accept a write.
    fn check_in_sync(&self) -> Result<()>;
    /// Waits until the in-sync members have everything in the local log. Errors: `Unknown` if that is not confirmed.
    async fn await_in_sync(&self) -> Result<()>;
    /// Like `await_in_sync`, and ends the write of the rows.
    async fn await_rows_in_sync(&self, written: Self::Written) -> Result<()>;
    /// Like `await_in_sync`, also for the writes of other fibers that are visible but not yet in the log.
    async fn await_visible_in_sync(&self) -> Result<()>;

    // Methods that read or change the catalog.

    /// Observes a timestamp, and waits until this instance has applied the Raft entries up to it.
    async fn await_applied(&self, at: Timestamp, deadline: Self::Deadline) -> Result<()>;
    fn own_replicaset(&self) -> Result<ReplicasetName>;
    /// Returns the address of a replicaset's master. Errors: `NoMaster`, `NoSuchReplicaset`.
    fn master_of(&self, replicaset: &ReplicasetName) -> Result<Self::Address>;
    /// Whether a replicaset has an instance that is not expelled.
    fn has_members(&self, replicaset: &ReplicasetName) -> bool;
    fn coordinator_of(&self, id: TransactionId) -> Option<Self::Address>;
    /// The index of the applied entry that has committed a transaction whose home is the Raft log.
    fn commit_index(&self, id: TransactionId) -> Result<Option<u64>>;
    /// Proposes the entry after which the transaction cannot commit, and waits until it is applied here.
    async fn propose_abort(&self, id: TransactionId, deadline: Self::Deadline) -> Result<()>;

    // Callbacks that tell the host about the progress of a commit.

    /// The rows of a commit through the Raft log are about to be applied.
    fn on_raft_commit(&self, _at: Timestamp) {}
    fn on_failed_write(&self, _intents: &[TableIntents]) {}
    fn on_decisions_deleted(&self) {}
    /// A prepared transaction has asked its home. After an error it is in doubt.
    fn on_home_asked(&self, _id: TransactionId, _resolved: &Result<()>) {}
}

/// An instance as the coordinator of one transaction.
pub trait CoordinatorHost: Host {
    fn id(&self) -> TransactionId;
    /// Whether a client has opened the transaction with BEGIN.
    fn is_interactive(&self) -> bool;

    /// Sends a step, and repeats it while `coordinator::classify_attempt` returns a transient refusal.
    async fn send_step(&self, to: &Self::Address, request: &Request, deadline: Self::Deadline) -> Result<Response>;
    /// Sends steps concurrently. Errors: the first one, once all have ended.
    async fn send_steps(&self, steps: Vec<(Self::Address, Request)>, deadline: Self::Deadline) -> Result<()>;

    // Methods that control how the transaction is released after the commit.

    /// Records that the transaction may have committed, so that the release does not abort prepared participants.
    fn set_may_have_committed(&self);
    fn set_needs_release(&self, member: &Self::Address, needs_release: bool);
    /// Lets the release return before this member has answered.
    fn forget_locks(&self, member: &Self::Address);

    // Methods for transactions that use global tables.

    /// Whether the transaction has locked or changed global rows.
    fn has_global_rows(&self) -> bool;
    fn has_global_changes(&self) -> bool;
    /// Errors: `Conflict` when a global row that the transaction has locked has changed.
    async fn check_locked_global_rows(&self, deadline: Self::Deadline) -> Result<()>;
    fn applied_index(&self) -> Result<u64>;
    /// Proposes the entry that commits, and returns its index. `prepared_after` is the `applied_index` from before the
    /// prepares, if there were any.
    async fn propose_commit(&self, prepared_after: Option<u64>, deadline: Self::Deadline) -> Result<u64>;
    /// Starts a fiber that sends `Finish` to these replicasets, and then removes the outcome from the catalog.
    fn spawn_finish(&self, index: u64, replicasets: Vec<ReplicasetName>);
    /// Waits until no instance can read global tables without this entry.
    async fn await_known_everywhere(&self, index: u64, deadline: Self::Deadline) -> Result<()>;
}

//! Writing rows and tasks, and generating the values that new rows need.

use super::GroupWriter;
use async_trait::async_trait;
use crud::change::RowChange;
use model::{BucketId, Code, Error, LockMode, LockWait, Result, Sequence, Table, TransactionModes, Value, sqlstate};
use std::sync::Arc;
use std::time::Instant;

/// Writes rows as one user.
#[async_trait]
pub trait DataWriter: GroupWriter {
    /// Applies changes to one table in their order, on any replicasets, all or nothing. Returns the number of changed
    /// rows. Unless `begin_transaction` or `lock_rows` was called, it may commit at once, and must be the call's only
    /// write.
    ///
    /// Errors: `Conflict` when rows lack their expected values; they all stay locked. Those of constraints, which are
    /// checked at the end. `SchemaChanged` if the changes would fire a trigger: see `GroupWriter`.
    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64>;

    /// Like several calls of `write` that take effect all or not at all, with the constraints checked after the last.
    /// Returns the number of changed rows of each.
    ///
    /// Errors: as `write`; `NotReady` while the cluster is being upgraded to transactions.
    async fn write_together(&self, writes: Vec<TableChanges>, deadline: Instant) -> Result<Vec<u64>>;

    /// Adds insertions that `crud::change` has encoded, each with its bucket, to the call's transaction, all or none.
    /// Constraints between rows are checked when the call ends. Returns the number of rows.
    ///
    /// Errors: `DuplicateKey`, after which the call may go on; others as `write`.
    async fn stage(&self, table: &Arc<Table>, insertions: Vec<(BucketId, Vec<u8>)>, deadline: Instant) -> Result<u64>;

    /// Locks the rows with these primary keys until the transaction ends. Stops after `count_max` rows
    /// are `RowLock::Locked`, so the result may be shorter than `keys`. Keys must be coerced to the column types.
    ///
    /// Errors: `LockNotAvailable`, `Deadlock`; `Conflict` when a row has changed since the transaction's snapshot.
    async fn lock_rows(&self, request: LockRequest, deadline: Instant) -> Result<Vec<RowLock>>;

    /// While this is set, `write` and `lock_rows` fail with `LockNotAvailable` where they would wait, and the call may
    /// go on after that.
    fn avoid_lock_waits(&self, _avoids: bool) {}

    /// Makes all further reads and writes of this call one transaction, which commits when the call has succeeded.
    /// Without this, a `write` may commit by itself. In a client's open transaction it changes nothing.
    ///
    /// Errors: `NotReady` while the cluster is being upgraded; `InvalidStatement` for modes in an open transaction.
    async fn begin_transaction(&self, modes: TransactionModes, deadline: Instant) -> Result<()>;

    /// Defers the foreign keys with these names, or all, for the rest of the call's transaction, or checks them now.
    ///
    /// Errors: those of `model::constraints::check_settable`; `ForeignKeyViolation`.
    async fn set_constraints(&self, names: Option<Vec<String>>, is_deferred: bool, deadline: Instant) -> Result<()>;

    /// Undoes the uncommitted writes of this call and releases its locks, so that it can be executed again.
    ///
    /// Errors: the reason why the transaction cannot go on.
    async fn undo_call(&self, deadline: Instant) -> Result<()>;

    /// Runs operations in order, on any replicasets, as part of the call's transaction. Each sees the effects of the
    /// earlier ones, and the rows that they get are locked. Returns an array of their results.
    async fn transaction(&self, operations: Vec<Operation>, deadline: Instant) -> Result<Vec<u8>>;

    /// Like `transaction`, but also submits tasks, which are created only if it commits, and returns their ids. Each
    /// task is the MessagePack options of `picodata.task.submit`.
    async fn submit(
        &self,
        operations: Vec<Operation>,
        tasks: Vec<Vec<u8>>,
        deadline: Instant,
    ) -> Result<(Vec<u8>, Vec<String>)>;

    /// Allocates the next `count` values of a sequence. No other instance ever gets the same values.
    async fn next_sequence_values(&self, sequence: &Sequence, count: usize, deadline: Instant) -> Result<Vec<i64>>;

    /// Sixteen random bytes.
    fn random(&self) -> Result<[u8; 16]>;
}

/// A table, and changes of its rows.
pub type TableChanges = (Arc<Table>, Vec<RowChange>);

/// Rows of one table to lock.
#[derive(Clone, Debug)]
pub struct LockRequest {
    pub table: Arc<Table>,
    pub keys: Vec<Vec<Value>>,
    pub mode: LockMode,
    pub wait: LockWait,
    pub count_max: usize,
    /// Whether the rows must be locked in the order of `keys`, as they are if `count_max` is below their number.
    /// Otherwise they are locked by ascending key, like those of a write.
    pub is_ordered: bool,
}

/// The outcome of locking one row.
#[derive(Clone, Debug, PartialEq)]
pub enum RowLock {
    /// The newest version of the row, with all stored columns.
    Locked(Vec<Value>),
    /// There is no row with the key any more.
    Deleted,
    /// Another transaction holds the row, and the request says SKIP LOCKED.
    Skipped,
}

/// An operation on one key, encoded by `crud::wire`.
#[derive(Clone, Debug)]
pub struct Operation {
    pub table: Arc<Table>,
    /// The operation's bucket; 0 for a global table, which any replicaset can read.
    pub bucket: BucketId,
    pub bytes: Vec<u8>,
}

/// The error for an exhausted sequence.
pub fn sequence_exhausted(sequence: &Sequence) -> Error {
    let end = if sequence.increment > 0 { sequence.max } else { sequence.min };
    Error::new(Code::ValueOutOfRange, format!("the sequence has reached its limit, {end}"))
        .with_sqlstate(sqlstate::SEQUENCE_GENERATOR_LIMIT_EXCEEDED)
}

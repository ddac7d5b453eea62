//! Writing rows and tasks, and generating the values that new rows need.

use async_trait::async_trait;
use crud::change::RowChange;
use model::{BucketId, Code, Error, LockMode, LockWait, Result, Sequence, Table, TransactionModes, Value};
use std::sync::Arc;
use std::time::Instant;

/// Writes rows as one user.
#[async_trait]
pub trait DataWriter: Send + Sync {
    /// Whether all changes of a statement must be sent in one `write`, because a second would be treated as a retry.
    fn requires_single_write(&self) -> bool;

    /// Applies changes to one table, in one transaction per replicaset, with replicasets running in parallel. Returns
    /// the number of changed rows. If a replicaset fails, the error says which changes were applied where.
    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64>;

    /// Locks the rows with these primary keys, in their order, until the transaction ends. Stops after `count_max` rows
    /// are `RowLock::Locked`, so the result may be shorter than `keys`. Keys must be coerced to the column types.
    ///
    /// Errors: `LockNotAvailable`, `Deadlock`; `Conflict` when a row has changed since the transaction's snapshot.
    async fn lock_rows(&self, request: LockRequest, deadline: Instant) -> Result<Vec<RowLock>>;

    /// Makes all further reads and writes of this call one transaction, which commits when the call has succeeded.
    /// Without this, a `write` may commit by itself. In a client's open transaction it changes nothing.
    ///
    /// Errors: `NotReady` while the cluster is being upgraded; `InvalidStatement` for modes in an open transaction.
    async fn begin_transaction(&self, modes: TransactionModes, deadline: Instant) -> Result<()>;

    /// Undoes the uncommitted writes of this call and releases its locks, so that it can be executed again.
    ///
    /// Errors: the reason why the transaction cannot go on.
    async fn undo_call(&self, deadline: Instant) -> Result<()>;

    /// Changes a row's key to one in another bucket with the function `move_row`. Runs to completion even if the caller
    /// stops waiting.
    async fn move_row(&self, table: &Arc<Table>, old: RowChange, new: RowChange, deadline: Instant) -> Result<()>;

    /// Runs operations in order in one atomic transaction; each sees the effects of the earlier ones. Returns an array
    /// of their results.
    ///
    /// Errors: `InvalidStatement` when their buckets are not all on one replicaset.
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

/// Rows of one table to lock.
#[derive(Clone, Debug)]
pub struct LockRequest {
    pub table: Arc<Table>,
    pub keys: Vec<Vec<Value>>,
    pub mode: LockMode,
    pub wait: LockWait,
    pub count_max: usize,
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

/// Changes a row's key to one in another bucket, using `write` for each single change. The new row is inserted first,
/// so that the row is never missing, and is deleted again if the old row cannot be deleted.
///
/// Errors: those of `write` when nothing was changed; `Unknown` when the row may exist under both keys.
pub fn move_row(
    table: &Table,
    old: RowChange,
    new: RowChange,
    mut write: impl FnMut(RowChange) -> Result<u64>,
) -> Result<()> {
    let row: Vec<Value> = if let RowChange::Insert { row } = &new { row.clone() } else { Vec::new() };
    let value = |at: usize| row.get(at).cloned().unwrap_or(Value::Null);
    let others = (0..table.columns.len()).filter(|at| !table.primary_key.contains(at) && !table.columns[*at].hidden);
    let undo = RowChange::Delete {
        key: table.primary_key.iter().map(|at| value(*at)).collect(),
        expected: others.map(|at| (at, value(at))).collect(),
    };
    write(new)?;
    let Err(error) = write(old) else { return Ok(()) };
    let may_be_gone = error.code == Code::Unknown;
    match if may_be_gone { None } else { write(undo).ok() } {
        Some(_) => Err(error),
        None => {
            let message = format!("a row may exist under both its old and its new key: {}", error.message);
            Err(Error::new(Code::Unknown, message).with_hint("look up both keys and delete one of the rows"))
        }
    }
}

/// The error for an exhausted sequence.
pub fn sequence_exhausted(sequence: &Sequence) -> Error {
    let end = if sequence.increment > 0 { sequence.max } else { sequence.min };
    Error::new(Code::ValueOutOfRange, format!("the sequence has reached its limit, {end}"))
}

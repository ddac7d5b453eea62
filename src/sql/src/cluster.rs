//! The interfaces through which the `sql` crate reaches the cluster.
//!
//! `module` implements these traits over box, the bucket map and the connections; tests implement them in memory, so
//! that the same statements run on both.

use crate::columns::ColumnCacheEntry;
use crate::front::routine::ScriptInput;
use crate::front::statement::PlacementStatement;
use crate::result::StatementResult;
use async_trait::async_trait;
use futures::future::{BoxFuture, ready};
use model::{
    AccessChange, BucketId, Code, ColumnType, Error, InstanceName, PrivilegeTarget, ReplicasetName, RequiredRights,
    Result, Routine, SchemaChange, Sequence, Table, TableId, TierName, Value, View,
};
use std::sync::Arc;
use std::time::Instant;

pub use sharding::{BucketRange, OwnedRange};

/// The schema name under which internal queries see a table with its hidden columns.
pub const WHOLE_TABLE: &str = "pico$whole";

/// The standard SQL schema that describes tables.
pub const INFORMATION_SCHEMA: &str = "information_schema";

/// The names and types of a system table's columns.
pub type SystemColumns = &'static [(&'static str, ColumnType)];
/// The rows of a system table. A future, because they may have to be requested from other instances.
pub type SystemRows = BoxFuture<'static, Result<Vec<Vec<Value>>>>;

/// Computes the rights that a statement needs, with its names resolved in the given schema.
pub type RequiredPrivilegesFn<'a> = &'a dyn Fn(&dyn Schema) -> Result<Vec<RequiredRights>>;

/// One version of the schema and of the placement of data. It does not change while a statement holds it.
pub trait Schema: Send + Sync + std::fmt::Debug {
    /// The catalog version; plans are cached under it.
    fn version(&self) -> u64;
    /// The version of the table, view and routine definitions.
    fn definitions_version(&self) -> u64 {
        self.version()
    }
    /// An operable table by its exact name.
    fn table(&self, name: &str) -> Option<Arc<Table>>;
    /// A view by its exact name.
    fn view(&self, _name: &str) -> Option<Arc<View>> {
        None
    }
    /// The columns of a system table in `public` or `information_schema`.
    fn system_columns(&self, _schema: &str, _name: &str) -> Option<SystemColumns> {
        None
    }
    /// The rows of a system table that are visible to the caller.
    fn system_rows(&self, _schema: &str, _name: &str) -> SystemRows {
        Box::pin(ready(Ok(Vec::new())))
    }
    /// Whether all instances support batches of schema changes.
    fn supports_ddl_batches(&self) -> bool {
        true
    }
    /// Returns the schema as it would be if the caller made this change.
    ///
    /// Errors: those that would reject the change.
    fn with_change(&self, _change: &SchemaChange) -> Result<Arc<dyn Schema>> {
        Err(for_queries_only())
    }
    /// Errors: `AccessDenied` when the caller lacks one of the privileges in this schema.
    fn authorize(&self, needs: &[RequiredRights]) -> Result<()>;
    /// Errors: `AccessDenied` when the object exists and the user does not own it.
    fn require_ownership(&self, of: &PrivilegeTarget) -> Result<()>;
    /// Checks a privilege change as the user, without applying it.
    ///
    /// Errors: those that would reject the change.
    fn check_access_change(&self, change: &AccessChange) -> Result<()>;
    /// Whether any view exists.
    fn has_views(&self) -> bool {
        false
    }
    /// Looks up a sequence created by CREATE SEQUENCE.
    fn sequence(&self, _name: &str) -> Option<Sequence> {
        None
    }
    /// The names of the sequences created by CREATE SEQUENCE, for hints.
    fn sequence_names(&self) -> Vec<String> {
        Vec::new()
    }
    /// The names of all operable tables, for hints.
    fn table_names(&self) -> Vec<String>;
    /// The number of buckets in the tier; None when there is no such tier.
    fn bucket_count(&self, tier: &TierName) -> Option<u32>;
    /// The owners of all buckets of the tier, in order of buckets, without gaps.
    fn placement(&self, tier: &TierName) -> Vec<OwnedRange>;
    /// The owners of all buckets that a table can have rows in.
    fn owners(&self, table: &Table) -> Vec<OwnedRange> {
        table.tiers().into_iter().flat_map(|tier| self.placement(tier)).collect()
    }
    /// The replicaset that this instance is part of.
    fn local_replicaset(&self) -> Option<ReplicasetName>;
    /// The name of this instance, for EXPLAIN.
    fn local_instance(&self) -> InstanceName;
    /// A procedure or function by its exact name.
    fn routine(&self, _name: &str) -> Option<Arc<Routine>> {
        None
    }
    /// Whether any procedure or function exists.
    fn has_routines(&self) -> bool {
        false
    }
    /// The names of all procedures and functions, for hints.
    fn routine_names(&self) -> Vec<String> {
        Vec::new()
    }
    /// The name of the role that owns a routine.
    fn owner_of_routine(&self, name: &str) -> String;
    /// The objects that a role owns.
    fn owned_by(&self, role: &str) -> Vec<PrivilegeTarget>;
    /// The minimum length of a password, in characters.
    fn password_length_min(&self) -> usize;
    /// The estimated number of rows in the table across the cluster.
    fn row_count(&self, table: TableId) -> Option<u64>;
}

/// A range of an index: bounds on a prefix of its columns (without the bucket id), None where open. `bucket` is set
/// when the bounds confine the range to one bucket.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyRange {
    pub lower: Option<Bound>,
    pub upper: Option<Bound>,
    pub bucket: Option<BucketId>,
}

/// The stored tuples of one table that a scan reads, in this process.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    pub table: Arc<Table>,
    /// The number of the index; 0 is the primary one.
    pub index: u32,
    /// Restricts a sharded table to these buckets. The storage refuses with `WrongBucket` when it does not own one of
    /// them for reading, and keeps their rows until the scan is closed.
    pub buckets: Vec<BucketRange>,
    /// The index ranges to read, in index order and without overlaps. If there are several in the primary index of a
    /// sharded table, each has its bucket set.
    pub ranges: Vec<KeyRange>,
    pub descending: bool,
    /// An approximate limit on the number of rows to read.
    pub rows_max: Option<usize>,
    /// Whether only the number of rows is wanted: the storage may count them instead of copying them.
    pub count_only: bool,
    /// Positions of the columns that the scan needs. Other fields of a tuple are ignored.
    pub columns: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Bound {
    pub values: Vec<Value>,
    pub inclusive: bool,
}

/// Raw tuples as box stores them: `ends[i]` is where tuple i ends in `bytes`.
#[derive(Clone, Debug, Default)]
pub struct TupleBatch {
    pub bytes: Vec<u8>,
    pub ends: Vec<u32>,
    /// The number of additional rows that were counted but not copied.
    pub counted: usize,
    pub columnar: Option<CachedColumns>,
}

/// The storage's column cache entry for the rows of a batch.
#[derive(Clone, Debug)]
pub enum CachedColumns {
    /// All needed columns are cached, so the tuples were not read.
    Complete(Arc<ColumnCacheEntry>),
    /// Columns of these tuples, to be filled by the scan that decodes them.
    ToFill(Arc<ColumnCacheEntry>),
}

impl TupleBatch {
    /// The number of rows, excluding those that were only counted.
    pub fn rows(&self) -> usize {
        match &self.columnar {
            Some(CachedColumns::Complete(columns)) => columns.rows,
            _ => self.ends.len(),
        }
    }
}

/// Identifies a query in the cluster: the instance that received it, and its number on that instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueryKey {
    pub router: InstanceName,
    pub number: u64,
}

/// A snapshot of this process's storage: all scans that are opened in it see the tables as they were when the first of
/// them was opened. It ends when it is dropped.
pub struct ReadView {
    /// The snapshot's number in this process.
    pub number: u64,
    /// Every table that the snapshot's scans read.
    pub tables: Vec<TableId>,
    /// The number of scans in the snapshot. A single scan that is read in one step needs no old row versions.
    pub scans: usize,
    on_end: Box<dyn Fn(u64) + Send + Sync>,
}

impl ReadView {
    /// `on_end` is called with the snapshot's number when the snapshot ends.
    pub fn new(number: u64, tables: Vec<TableId>, scans: usize, on_end: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { number, tables, scans, on_end: Box::new(on_end) }
    }
}

impl Drop for ReadView {
    fn drop(&mut self) {
        (self.on_end)(self.number);
    }
}

impl std::fmt::Debug for ReadView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReadView({}, tables {:?})", self.number, self.tables)
    }
}

/// A running scan. Dropping it closes the scan on the storage.
#[async_trait]
pub trait Scan: Send {
    /// Returns the next batch of a few thousand tuples; None at the end.
    async fn next(&mut self) -> Result<Option<TupleBatch>>;
}

/// The maximum size of a frame. One such frame and a few small ones fit in a message between instances.
pub const FRAME_BYTES_MAX: usize = 254 << 20;

/// The output of a remote fragment, as frames that only the `sql` crate decodes. Dropping it cancels the fragment.
#[async_trait]
pub trait FragmentFrames: Send {
    async fn next(&mut self) -> Result<Option<Vec<u8>>>;
}

/// A change of one row, computed by a statement. Rows and keys are complete and already coerced to the column types.
#[derive(Clone, Debug, PartialEq)]
pub enum RowChange {
    /// Inserts a row; `DuplicateKey` when a row with the key is there.
    Insert {
        row: Vec<Value>,
    },
    /// Inserts a row whose key the statement found absent; `Conflict` when it exists now, so that the statement
    /// retries.
    InsertAbsent {
        row: Vec<Value>,
    },
    /// Inserts a row; counts as unchanged when a row with the key is there.
    InsertOrSkip {
        row: Vec<Value>,
    },
    Replace {
        row: Vec<Value>,
    },
    /// Changes the row at `key` when it still has the values of `expected` (column position, value): otherwise the
    /// whole request is refused with `Conflict` and the statement computes its changes again.
    Update {
        key: Vec<Value>,
        expected: Vec<(usize, Value)>,
        set: Vec<(usize, Value)>,
    },
    Delete {
        key: Vec<Value>,
        expected: Vec<(usize, Value)>,
    },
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

/// The error of a test cluster that supports only queries.
fn for_queries_only() -> Error {
    Error::new(Code::Unsupported, "this cluster supports only queries")
}

/// An operation on one key, encoded by `crud::wire`.
#[derive(Clone, Debug)]
pub struct Operation {
    pub table: Arc<Table>,
    /// The operation's bucket; 0 for a global table, which any replicaset can read.
    pub bucket: BucketId,
    pub bytes: Vec<u8>,
}

/// The cluster, accessed as one user. The authorization methods have no defaults, so no implementation can omit them.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    fn schema(&self) -> Arc<dyn Schema>;

    /// Whether all changes of a statement must be sent in one `write`, because a second would be treated as a retry.
    fn requires_single_write(&self) -> bool {
        false
    }

    /// The name of the calling user.
    fn user(&self) -> String;

    /// Whether the user may do everything.
    fn is_admin(&self) -> bool;

    /// Authorizes a statement. Name resolution, privilege checks and execution all use one version of the schema, which
    /// `schema` returns until the next statement is admitted. The statement may use only the tables that `needs`
    /// resolves to.
    ///
    /// Errors: `AccessDenied`; `NoSuchTable` when a named table does not exist.
    fn admit(&self, needs: RequiredPrivilegesFn<'_>) -> Result<()>;

    /// Checks additional privileges for the running statement.
    ///
    /// Errors: as `admit`.
    fn authorize(&self, needs: &[RequiredRights]) -> Result<()>;

    /// Checks the tables that a plan scans against those that the statement was authorized for.
    ///
    /// Errors: `AccessDenied`.
    fn check_scans(&self, tables: &[TableId]) -> Result<()>;

    /// Returns the same cluster with `role` as the caller; None when that makes no difference.
    ///
    /// Errors: `AccessDenied` when the role no longer exists.
    fn as_role(&self, role: &str) -> Result<Option<Arc<dyn Cluster>>>;

    /// Runs a procedure's script as one transaction on the replicaset that owns its rows, and returns the result. The
    /// number in `of` is the definitions version that the script was compiled for.
    ///
    /// Errors: those of `Script::run`; `SchemaChanged` when the definitions have changed since; `InvalidStatement` when
    /// its rows are on several replicasets.
    async fn run_script(
        &self,
        _of: (&Arc<Routine>, u64),
        _given: ScriptInput,
        _deadline: Instant,
    ) -> Result<StatementResult> {
        Err(for_queries_only())
    }

    /// Runs a Lua procedure on the instance that its definition selects. Returns a MessagePack array of rows, each an
    /// array of values. The number in `of` is the definitions version that the call was resolved in.
    ///
    /// Errors: those that the body raises; `LimitExceeded` when it runs too long without yielding; `SchemaChanged` when
    /// the definitions have changed since.
    async fn run_lua(&self, _of: (&Arc<Routine>, u64), _given: Vec<Value>, _deadline: Instant) -> Result<Vec<u8>> {
        Err(for_queries_only())
    }

    /// Errors: `Syntax` when the Lua body does not compile.
    async fn check_lua(&self, _routine: &Arc<Routine>) -> Result<()> {
        Err(for_queries_only())
    }

    /// Changes a row's key to one in another bucket with the function `move_row`. Runs to completion even if the caller
    /// stops waiting.
    async fn move_row(&self, _: &Arc<Table>, _old: RowChange, _new: RowChange, _deadline: Instant) -> Result<()> {
        Err(for_queries_only())
    }

    /// Changes users, roles or privileges as the caller; returns when every instance has applied the change.
    async fn change_access(&self, _change: AccessChange, _deadline: Instant) -> Result<()> {
        Err(for_queries_only())
    }

    /// Changes tiers or rules as the caller. Returns warnings, or the plan of a dry run.
    async fn change_placement(&self, _statement: PlacementStatement, _deadline: Instant) -> Result<Vec<String>> {
        Err(for_queries_only())
    }

    /// Whether this process is currently the replicaset's master, so that a fragment for it needs no connection.
    fn is_master_of(&self, replicaset: &ReplicasetName) -> bool;

    /// Opens a snapshot for `scans` scans of these tables. With a query key, returns the snapshot that the query
    /// already has in this process, or a new one that is kept until `end_query` or the deadline. The default suits a
    /// cluster that reads whole scans in one step.
    fn read_view(&self, tables: Vec<TableId>, scans: usize, _query: Option<(QueryKey, Instant)>) -> Arc<ReadView> {
        Arc::new(ReadView::new(0, tables, scans, |_| ()))
    }

    /// A key for a new query.
    fn query_key(&self) -> QueryKey {
        QueryKey { router: self.schema().local_instance(), number: 0 }
    }

    /// Ends the query's snapshots, here and at these replicasets. Does not wait.
    fn end_query(&self, _query: &QueryKey, _replicasets: Vec<ReplicasetName>) {}

    /// Opens a scan of this process's own storage.
    async fn scan(&self, request: ScanRequest, read_view: Arc<ReadView>) -> Result<Box<dyn Scan>>;

    /// Sends a fragment's bytes to the master of a replicaset, where `Engine::run_fragment` runs it.
    async fn fragment(
        &self,
        to: &ReplicasetName,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Box<dyn FragmentFrames>>;

    /// Returns the rows with these primary keys, in the order of the keys, with None for a missing row. Keys must be
    /// complete and coerced to the column types.
    async fn rows(
        &self,
        _table: &Arc<Table>,
        _keys: Vec<Vec<Value>>,
        _deadline: Instant,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        Err(for_queries_only())
    }

    /// Applies changes to one table, in one transaction per replicaset, with replicasets running in parallel. Returns
    /// the number of changed rows. If a replicaset fails, the error says which changes were applied where.
    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64>;

    /// Runs operations in order in one atomic transaction; each sees the effects of the earlier ones. Returns an array
    /// of their results.
    ///
    /// Errors: `InvalidStatement` when their buckets are not all on one replicaset.
    async fn transaction(&self, _operations: Vec<Operation>, _deadline: Instant) -> Result<Vec<u8>> {
        Err(for_queries_only())
    }

    /// Like `transaction`, but also submits tasks, which are created only if it commits, and returns their ids. Each
    /// task is the MessagePack options of `picodata.task.submit`.
    async fn submit(&self, _: Vec<Operation>, _tasks: Vec<Vec<u8>>, _: Instant) -> Result<(Vec<u8>, Vec<String>)> {
        Err(for_queries_only())
    }

    /// Applies a schema change; returns when every online instance has applied it.
    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()>;

    /// Allocates the next `count` values of a sequence. No other instance ever gets the same values.
    async fn next_sequence_values(&self, _sequence: &Sequence, _count: usize, _deadline: Instant) -> Result<Vec<i64>> {
        Err(for_queries_only())
    }

    /// Sixteen random bytes.
    fn random(&self) -> Result<[u8; 16]> {
        Err(for_queries_only())
    }

    /// Waits until this instance has applied everything that was committed before the call. Called before a statement
    /// fails because of a name that is unknown here.
    async fn catch_up(&self, deadline: Instant) -> Result<()>;

    /// Waits before a retry, until a bucket owner, a master or a connection changes. Always returns after a pause that
    /// grows with `attempt` (from 1), because the change may have happened before the call.
    ///
    /// Errors: when nothing will change, as in a cluster that has lost its majority.
    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()>;
}

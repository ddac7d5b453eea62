//! The edge of the `sql` crate: what it asks of the cluster around it.
//!
//! `module` implements these traits over box, the bucket map and the connections; tests implement them in memory, so
//! that the same statements run on both.

use crate::columns::Columns;
use crate::front::routine::Given;
use crate::front::statement::PlacementStatement;
use async_trait::async_trait;
use futures::future::{BoxFuture, ready};
use model::{
    AccessChange, BucketId, Code, ColumnType, Error, InstanceName, Need, ReplicasetName, Result, Routine, SchemaChange,
    Sequence, Table, TableId, Target, TierName, Value, View,
};
use std::sync::Arc;
use std::time::Instant;

pub use sharding::{BucketRange, OwnedRange};

/// The schema name under which queries of our own making see a table with its hidden columns.
pub const WHOLE_TABLE: &str = "pico$whole";

/// The schema that standard SQL describes tables in.
pub const INFORMATION_SCHEMA: &str = "information_schema";

/// Names and types.
pub type SystemColumns = &'static [(&'static str, ColumnType)];
/// Rows of a system table, for which other instances may have to be asked.
pub type SystemRows = BoxFuture<'static, Result<Vec<Vec<Value>>>>;

/// Computes the rights that a statement needs, with its names resolved in the given schema.
pub type NeedsIn<'a> = &'a dyn Fn(&dyn Schema) -> Result<Vec<Need>>;

/// One version of the schema and of the placement of data. It does not change while a statement holds it.
pub trait Schema: Send + Sync + std::fmt::Debug {
    /// The catalog version; plans are cached under it.
    fn version(&self) -> u64;
    /// The version of all definitions: of tables, views and routines.
    fn definitions(&self) -> u64 {
        self.version()
    }
    /// An operable table by its exact name.
    fn table(&self, name: &str) -> Option<Arc<Table>>;
    /// A view by its exact name.
    fn view(&self, _name: &str) -> Option<Arc<View>> {
        None
    }
    /// The columns of a table that the system fills, in `public` or `information_schema`.
    fn system_columns(&self, _schema: &str, _name: &str) -> Option<SystemColumns> {
        None
    }
    /// Its rows, as who asks may see them.
    fn system_rows(&self, _schema: &str, _name: &str) -> SystemRows {
        Box::pin(ready(Ok(Vec::new())))
    }
    /// Whether all instances know batches of changes.
    fn takes_batches(&self) -> bool {
        true
    }
    /// The schema as it would be if who asks made this change.
    ///
    /// Errors: what the change would be refused with.
    fn after(&self, _change: &SchemaChange) -> Result<Arc<dyn Schema>> {
        Err(for_queries_only())
    }
    /// Errors: `AccessDenied` when who asks lacks a right in this schema.
    fn judge(&self, needs: &[Need]) -> Result<()>;
    /// Errors: `AccessDenied` when the object exists and the user does not own it.
    fn require_ownership(&self, of: &Target) -> Result<()>;
    /// Tries a change of rights as the user, without making it.
    ///
    /// Errors: what the change would be refused with.
    fn check_access_change(&self, change: &AccessChange) -> Result<()>;
    /// Whether there are views at all.
    fn has_views(&self) -> bool {
        false
    }
    /// A sequence that CREATE SEQUENCE made.
    fn sequence(&self, _name: &str) -> Option<Sequence> {
        None
    }
    /// The names of such sequences, for hints.
    fn sequence_names(&self) -> Vec<String> {
        Vec::new()
    }
    /// The names of all operable tables, for hints.
    fn table_names(&self) -> Vec<String>;
    /// How many buckets the tier has; None when there is no such tier.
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
    /// Whether `routine` knows any.
    fn has_routines(&self) -> bool {
        false
    }
    /// The names of all procedures and functions, for hints.
    fn routine_names(&self) -> Vec<String> {
        Vec::new()
    }
    /// The name of the role that owns a routine.
    fn owner_of_routine(&self, name: &str) -> String;
    /// What a role owns.
    fn owned_by(&self, role: &str) -> Vec<Target>;
    /// Characters that a password has to have.
    fn password_length_min(&self) -> usize;
    /// About how many rows the table has in the whole cluster.
    fn row_count(&self, table: TableId) -> Option<u64>;
}

/// A part of an index: bounds on a prefix of its columns (without the bucket id), None where open; and the only bucket that
/// has rows of it, when its bounds say so.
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
    /// The ranges of the index. Of several, each lies behind those before it, and of a sharded table's primary index
    /// each has its bucket.
    pub ranges: Vec<KeyRange>,
    pub descending: bool,
    /// About how many rows to read at most.
    pub rows_max: Option<usize>,
    /// Whether only the number of rows is wanted: the storage may count them instead of copying them.
    pub count_only: bool,
    /// Positions of the table's columns that are wanted of each tuple: what else is in it is not looked at.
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
    /// Rows beside these that were counted only.
    pub counted: usize,
    pub columnar: Option<Columnar>,
}

/// What a storage keeps of the rows of a slice.
#[derive(Clone, Debug)]
pub enum Columnar {
    /// Columns that stand for the tuples, which were not read: all that are wanted.
    Whole(Arc<Columns>),
    /// Columns of these tuples, to be filled by the scan that decodes them.
    ToFill(Arc<Columns>),
}

impl TupleBatch {
    /// How many rows it has beside those that were counted only.
    pub fn rows(&self) -> usize {
        match &self.columnar {
            Some(Columnar::Whole(columns)) => columns.rows,
            _ => self.ends.len(),
        }
    }
}

/// Identifies a query among all that run in the cluster: the instance that was asked, and the query's number there.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueryKey {
    pub router: InstanceName,
    pub number: u64,
}

/// A snapshot of this process's storage: all scans that are opened in it see the tables as they were when the first of
/// them was opened. It ends when it is dropped.
pub struct Moment {
    /// The snapshot's number in this process.
    pub number: u64,
    /// Every table that the snapshot's scans read.
    pub tables: Vec<TableId>,
    /// How many scans are opened in the snapshot: a single one that is read at once needs nothing remembered.
    pub scans: usize,
    on_end: Box<dyn Fn(u64) + Send + Sync>,
}

impl Moment {
    /// `on_end` is told the number when the snapshot ends.
    pub fn new(number: u64, tables: Vec<TableId>, scans: usize, on_end: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { number, tables, scans, on_end: Box::new(on_end) }
    }
}

impl Drop for Moment {
    fn drop(&mut self) {
        (self.on_end)(self.number);
    }
}

impl std::fmt::Debug for Moment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Moment({}, tables {:?})", self.number, self.tables)
    }
}

/// A running scan. Dropping it closes the scan on the storage.
#[async_trait]
pub trait Scan: Send {
    /// The next slice of some thousand tuples; None at the end.
    async fn next(&mut self) -> Result<Option<TupleBatch>>;
}

/// The size of a frame at most: with some small ones it is a message between instances.
pub const FRAME_BYTES_MAX: usize = 254 << 20;

/// The answers of a remote fragment: opaque frames of the `sql` crate. Dropping it cancels the fragment.
#[async_trait]
pub trait Frames: Send {
    async fn next(&mut self) -> Result<Option<Vec<u8>>>;
}

/// A change of one row, computed by a statement. Rows and keys are complete and already coerced to the column types.
#[derive(Clone, Debug, PartialEq)]
pub enum RowChange {
    /// Inserts a row; `DuplicateKey` when a row with the key is there.
    Insert {
        row: Vec<Value>,
    },
    /// Inserts a row; `Conflict` when a row with the key is there: the statement has looked, and has to look again.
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

/// Gives a row a key on another bucket, with a function that writes one change. The new row comes first, so that none
/// is ever missing, and goes again when the old one can not be deleted.
///
/// Errors: those of `write` when nothing was done; `Unknown` when the row may be there under both keys.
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
            let message = format!("a row may be there under its old and its new key: {}", error.message);
            Err(Error::new(Code::Unknown, message).with_hint("look for it under both, and delete one"))
        }
    }
}

/// The error of a sequence that has no numbers left.
pub fn sequence_is_used_up(sequence: &Sequence) -> Error {
    let end = if sequence.increment > 0 { sequence.max } else { sequence.min };
    Error::new(Code::ValueOutOfRange, format!("the sequence has come to its end, {end}"))
}

/// The error of a cluster that serves queries alone, as some tests make them.
fn for_queries_only() -> Error {
    Error::new(Code::Unsupported, "this cluster answers queries only")
}

/// An operation on one key, as `crud::wire` has it.
#[derive(Clone, Debug)]
pub struct Operation {
    pub table: Arc<Table>,
    /// The operation's bucket; 0 for a global table, which any replicaset can read.
    pub bucket: BucketId,
    pub bytes: Vec<u8>,
}

/// The cluster as one user reaches it. The methods about rights have no defaults: each implementation decides itself.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    fn schema(&self) -> Arc<dyn Schema>;

    /// Whether all changes of a statement have to come in one `write`: a second one would be taken for a repetition.
    fn takes_one_write(&self) -> bool {
        false
    }

    /// The name of the user who asks.
    fn user(&self) -> String;

    /// Whether the user may do everything.
    fn is_admin(&self) -> bool;

    /// Authorizes a statement. Its names are resolved, its rights are checked and it runs in one version of the schema,
    /// which `schema` returns until the next statement is admitted. It may use only the tables that its needs resolve to.
    ///
    /// Errors: `AccessDenied`, and `NoSuchTable` for what it names and is not there.
    fn admit(&self, needs: NeedsIn<'_>) -> Result<()>;

    /// Authorizes more for the running statement.
    ///
    /// Errors: as `admit`.
    fn judge(&self, needs: &[Need]) -> Result<()>;

    /// Checks the tables that a plan scans against those that the statement was authorized for.
    ///
    /// Errors: `AccessDenied`.
    fn check_scans(&self, tables: &[TableId]) -> Result<()>;

    /// The same cluster, asked by a role; None when that makes no difference.
    ///
    /// Errors: `AccessDenied` when there is no such role any more.
    fn asked_by(&self, role: &str) -> Result<Option<Arc<dyn Cluster>>>;

    /// Runs a procedure's script where its rows are, as one transaction there. Returns its answer. The number is that
    /// of the definitions it was compiled for.
    ///
    /// Errors: those of `Script::run`; `SchemaChanged` when there are others by now; `InvalidStatement` when its rows
    /// are on several replicasets.
    async fn run_script(&self, _of: (&Arc<Routine>, u64), _given: Given, _deadline: Instant) -> Result<Vec<u8>> {
        Err(for_queries_only())
    }

    /// Runs a procedure in Lua where it belongs. Returns MessagePack with an array of rows, each an array of values. The
    /// number is that of the definitions that it was called by.
    ///
    /// Errors: what the body raises; `LimitExceeded` when it keeps others waiting; `SchemaChanged` when there are other
    /// definitions by now.
    async fn run_lua(&self, _of: (&Arc<Routine>, u64), _given: Vec<Value>, _deadline: Instant) -> Result<Vec<u8>> {
        Err(for_queries_only())
    }

    /// Errors: `Syntax` when a body in Lua does not compile.
    async fn check_lua(&self, _routine: &Arc<Routine>) -> Result<()> {
        Err(for_queries_only())
    }

    /// Gives a row a key on another bucket, as the function `move_row` has it, to its end even when nobody waits for
    /// it.
    async fn move_row(&self, _: &Arc<Table>, _old: RowChange, _new: RowChange, _deadline: Instant) -> Result<()> {
        Err(for_queries_only())
    }

    /// Changes users, roles or rights, as who asks; returns when every instance goes by it.
    async fn change_access(&self, _change: AccessChange, _deadline: Instant) -> Result<()> {
        Err(for_queries_only())
    }

    /// Changes tiers or rules, as who asks. Returns warnings, or the plan of a dry run.
    async fn change_placement(&self, _statement: PlacementStatement, _deadline: Instant) -> Result<Vec<String>> {
        Err(for_queries_only())
    }

    /// Whether this process is the replicaset's master just now, so that a fragment for it needs no connection.
    fn is_master_of(&self, replicaset: &ReplicasetName) -> bool;

    /// Begins a snapshot for `scans` scans of these tables. With a key, the snapshot that the query has in this process
    /// already, or a new one that is kept for it until `end_query` or the deadline. A cluster that reads whole scans at
    /// once has nothing to do.
    fn moment(&self, tables: Vec<TableId>, scans: usize, _query: Option<(QueryKey, Instant)>) -> Arc<Moment> {
        Arc::new(Moment::new(0, tables, scans, |_| ()))
    }

    /// A key for a new query.
    fn query_key(&self) -> QueryKey {
        QueryKey { router: self.schema().local_instance(), number: 0 }
    }

    /// Ends the query's snapshots, here and at these replicasets. Does not wait.
    fn end_query(&self, _query: &QueryKey, _replicasets: Vec<ReplicasetName>) {}

    /// Opens a scan of this process's own storage.
    async fn scan(&self, request: ScanRequest, moment: Arc<Moment>) -> Result<Box<dyn Scan>>;

    /// Sends a fragment's bytes to the master of a replicaset, where `Engine::run_fragment` runs it.
    async fn fragment(&self, to: &ReplicasetName, request: Vec<u8>, deadline: Instant) -> Result<Box<dyn Frames>>;

    /// The rows with these primary keys, None where there is none, in the order of the keys. Keys are complete and
    /// coerced.
    async fn rows(
        &self,
        _table: &Arc<Table>,
        _keys: Vec<Vec<Value>>,
        _deadline: Instant,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        Err(for_queries_only())
    }

    /// Applies changes to one table: all that belong to one replicaset in one transaction there, replicasets side by
    /// side. Returns how many rows changed. A failure on one replicaset is an error that says what was done where.
    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64>;

    /// Runs operations one after the other in one transaction, each seeing what those before it did, all or none.
    /// Returns an array with the answer of each.
    ///
    /// Errors: `InvalidStatement` when their buckets are not all on one replicaset.
    async fn transaction(&self, _operations: Vec<Operation>, _deadline: Instant) -> Result<Vec<u8>> {
        Err(for_queries_only())
    }

    /// The same with tasks, each as the MessagePack options of `picodata.task.submit`, which exist if it commits. Also
    /// returns their ids.
    async fn submit(&self, _: Vec<Operation>, _tasks: Vec<Vec<u8>>, _: Instant) -> Result<(Vec<u8>, Vec<String>)> {
        Err(for_queries_only())
    }

    /// Carries out a schema change; returns when every online instance has it.
    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()>;

    /// The next `count` numbers of a sequence: no other instance of the cluster gets them, now or ever.
    async fn numbers(&self, _sequence: &Sequence, _count: usize, _deadline: Instant) -> Result<Vec<i64>> {
        Err(for_queries_only())
    }

    /// Sixteen random bytes.
    fn random(&self) -> Result<[u8; 16]> {
        Err(for_queries_only())
    }

    /// Waits until this instance has applied everything that was committed before the call: asked before a statement
    /// fails for a name that is not known here.
    async fn catch_up(&self, deadline: Instant) -> Result<()>;

    /// Waits for something to change that a statement met: the owner of a bucket, a master, a connection. Returns after
    /// a pause that grows with `attempt` (from 1) in any case, because what it waits for may have come before.
    ///
    /// Errors: when nothing will change, as in a cluster that has lost its majority.
    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()>;
}

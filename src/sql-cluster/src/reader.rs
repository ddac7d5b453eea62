//! Reading rows: scans of the local storage, fragments on other instances, and lookups by key.

use super::{Authorizer, LightQuery, LightResult, Schema, SequenceCall, ServerCall};
use async_trait::async_trait;
use light::{Abort, Outcome};
use model::{BucketId, Code, Error, InstanceName, ReplicasetName, Result, Table, TableId, Value};
use sharding::BucketRange;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Instant;

/// Reads rows as one user. The query engine needs nothing else of the cluster.
#[async_trait]
pub trait DataReader: Authorizer + 'static {
    fn schema(&self) -> Arc<dyn Schema>;

    /// Whether this process runs the replicaset's fragments, so that they need no connection. That is its master, unless
    /// the statement reads replicas.
    fn is_read_here(&self, replicaset: &ReplicasetName) -> bool;

    /// Notes whether the statement is a query that changes nothing, so that its session may send it to replicas.
    fn permit_replicas(&self, _is_permitted: bool) {}

    /// Opens a snapshot for `scans` scans of these tables. With a query key, returns the snapshot that the query
    /// already has in this process, or a new one that is kept until `end_query` or the deadline.
    fn read_view(&self, tables: Vec<TableId>, scans: usize, query: Option<(QueryKey, Instant)>) -> Arc<ReadView>;

    /// Called before a query reads anything. All its scans and fragments then see one snapshot of the cluster.
    ///
    /// Errors: transient ones, after which the statement is retried.
    async fn begin_query(&self, _reads: QueryReads, _deadline: Instant) -> Result<()> {
        Ok(())
    }

    /// Makes the following queries, which read only these tables, see the snapshot of the first. None ends that.
    fn share_snapshot(&self, _tables: Option<Vec<TableId>>) {}

    /// A key for a new query.
    fn query_key(&self) -> QueryKey;

    /// Ends the query's snapshots, here and at these replicasets. Does not wait.
    fn end_query(&self, query: &QueryKey, replicasets: Vec<ReplicasetName>);

    /// Opens a scan of this process's own storage.
    async fn scan(&self, request: ScanRequest, read_view: Arc<ReadView>) -> Result<Box<dyn Scan>>;

    /// Whether a full scan would read a columnar copy instead of tuples. This is only a hint for choosing a plan.
    async fn is_columnar(&self, _scan: ScanRequest) -> Result<bool> {
        Ok(false)
    }

    /// Sends a fragment's bytes to the instance that reads a replicaset, where `Engine::run_fragment` runs it.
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
        table: &Arc<Table>,
        keys: Vec<Vec<Value>>,
        deadline: Instant,
    ) -> Result<Vec<Option<Vec<Value>>>>;

    /// Whether local rows were read that may not be replicated yet, so that a response must wait for the replicas.
    fn has_unreplicated_reads(&self) -> bool {
        false
    }

    /// Notes that such rows were taken from another stage in this process.
    fn note_unreplicated_reads(&self) {}

    /// Notes the rows that a query has read, for the statistics of its statement.
    fn count_rows_read(&self, _rows: u64) {}

    /// Samples those of these tables whose statistics are missing or outdated.
    async fn refresh_statistics(&self, _tables: &[Arc<Table>], _deadline: Instant) -> Result<()> {
        Ok(())
    }

    /// Makes all instances sample these tables now.
    async fn analyze(&self, _tables: Vec<TableId>, _deadline: Instant) -> Result<()> {
        Ok(())
    }

    /// Runs a query on the light executor. If that aborts, the statement can go on without it.
    async fn run_light(&self, _query: LightQuery, _deadline: Instant) -> Result<Outcome<LightResult>> {
        Ok(Err(Abort::evaluation(Error::new(Code::Unsupported, "the light executor is not available here"))))
    }

    /// Carries out a call of a function that acts on sessions or advisory locks. Returns whether it has succeeded.
    async fn call_server(&self, _call: ServerCall, _deadline: Instant) -> Result<bool> {
        Err(Error::new(Code::Unsupported, "sessions and advisory locks are not available here"))
    }

    /// Carries out `pg_export_snapshot`.
    async fn export_snapshot(&self, _deadline: Instant) -> Result<String> {
        Err(Error::new(Code::Unsupported, "a snapshot cannot be exported here"))
    }

    /// Checks the caller's privileges for a call of a function on sequences, and carries it out.
    async fn call_sequence(&self, _call: SequenceCall, _deadline: Instant) -> Result<i64> {
        Err(Error::new(Code::Unsupported, "the functions on sequences are not available here"))
    }

    /// Returns the pids of the sessions that wait for locks, each with those that block it.
    async fn blocking_pids(&self) -> Result<BTreeMap<i32, Vec<i32>>> {
        Ok(BTreeMap::new())
    }

    /// The index of the last Raft entry that this instance has applied. Writes to global tables raise it, unlike the
    /// schema's version.
    fn applied_index(&self) -> u64;

    /// Waits until this instance has applied everything that was committed before the call. Called before a statement
    /// fails because of a name that is unknown here.
    async fn catch_up(&self, deadline: Instant) -> Result<()>;

    /// Waits before a retry, until a bucket owner, a master or a connection changes. Always returns after a pause that
    /// grows with `attempt` (from 1), because the change may have happened before the call.
    ///
    /// Errors: when nothing will change, as in a cluster that has lost its majority.
    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()>;
}

/// What a query is about to read.
#[derive(Clone, Debug)]
pub struct QueryReads {
    pub tables: Vec<TableId>,
    /// None if later parts of the query are not planned yet, and may read any owner of the tables.
    pub replicasets: Option<Vec<ReplicasetName>>,
    /// Whether the router may scan its own storage outside any fragment.
    pub has_local_scans: bool,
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
    pub columnar: Option<ColumnarCopyState>,
}

/// The cached columns of a batch of rows. Only the query engine knows their format.
pub trait CachedColumns: Any + Debug + Send + Sync {
    fn rows(&self) -> usize;
}

/// The storage's column cache entry for the rows of a batch.
#[derive(Clone, Debug)]
pub enum ColumnarCopyState {
    /// All needed columns are cached, so the tuples were not read.
    Complete(Arc<dyn CachedColumns>),
    /// Columns of these tuples, to be filled by the scan that decodes them.
    ToFill(Arc<dyn CachedColumns>),
}

impl TupleBatch {
    /// The number of rows, excluding those that were only counted.
    pub fn rows(&self) -> usize {
        match &self.columnar {
            Some(ColumnarCopyState::Complete(columns)) => columns.rows(),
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

    /// The size at which a response to another instance takes no more frames. The sender has its own limit too.
    fn response_bytes(&self) -> usize {
        usize::MAX
    }
}

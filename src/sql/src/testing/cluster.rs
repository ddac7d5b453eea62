//! An in-memory cluster with one node per replicaset, all in this process.

use super::catalog::Catalog;
use super::light::{MemoryHost, MemoryPlanRunner};
use super::operations::ScriptRows;
use super::schema::MemorySchema;
use super::statistics::{StatisticsByTable, StatisticsQuality};
use super::store::{Store, check_global_unique};
use super::transactions::Journal;
use ::catalog::{ExistingRowsAction, PendingTableWork};
use async_trait::async_trait;
use futures::future::BoxFuture;
use model::{
    AccessChange, BucketId, Code, Error, ReplicasetName, Result, Routine, SchemaChange, Sequence, ShuffleChoice, Table,
    TransactionModes, Value,
};
use sql_cluster::result::StatementResult;
use sql_cluster::{
    BucketRange, CatalogWriter, Cluster, DataReader, DataWriter, FragmentFrames, GroupWriter, LightQuery, LightResult,
    LockRequest, Operation, OwnedRange, PathOverrides, PlacementStatement, ReadView, ReferentialWrite, RoutineRunner,
    RowChange, RowLock, Scan, ScanRequest, Schema, ScriptInput, SequenceCall, TableChanges, TupleBatch, WriteGroup,
    require_sequence,
};
use sql_front::prepared::PlanRunner;
use sql_front::routine::Procedure;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of buckets. It is small, so that small tables fill all buckets and pruning is visible.
pub(super) const BUCKET_COUNT: u32 = 60;

/// Runs a fragment at a node: `Engine::run_fragment`.
pub type FragmentRunner =
    Arc<dyn Fn(Arc<dyn DataReader>, Vec<u8>) -> BoxFuture<'static, Result<Box<dyn FragmentFrames>>> + Send + Sync>;

/// The state that the nodes share.
pub(super) struct Shared {
    replicasets: Vec<ReplicasetName>,
    pub placement: Vec<OwnedRange>,
    pub catalog: Mutex<Catalog>,
    pub stores: Vec<Mutex<Store>>,
    pub journal: Mutex<Journal>,
    pub statistics: Mutex<StatisticsByTable>,
    shuffle: Mutex<ShuffleChoice>,
    runner: OnceLock<FragmentRunner>,
    /// Loads the kernels of the light executor that are not the engine's.
    pub planner: OnceLock<Arc<dyn sql_engine::planning::Planner>>,
    counts: Counts,
}

/// Counters of scans and fragments, for tests that check for leaks.
#[derive(Default)]
struct Counts {
    scans_open: Mutex<usize>,
    scan_closed: Condvar,
    scans: AtomicUsize,
    fragments: AtomicUsize,
}

impl Counts {
    fn scans_open(&self) -> MutexGuard<'_, usize> {
        self.scans_open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cluster of `n` replicasets with one node each.
#[derive(Clone)]
pub struct MemoryCluster {
    shared: Arc<Shared>,
}

impl MemoryCluster {
    /// Replicasets `r1` to `rN` that share the buckets evenly.
    pub fn new(replicasets: usize) -> Self {
        assert!(replicasets > 0);
        crate::expression::register_planner();
        let names: Vec<ReplicasetName> = (1..=replicasets).map(|n| ReplicasetName(format!("r{n}"))).collect();
        let share = |n: usize| BUCKET_COUNT * n as u32 / replicasets as u32;
        let placement = names.iter().enumerate().map(|(n, name)| OwnedRange {
            buckets: BucketRange::new(share(n) + 1, share(n + 1)),
            replicaset: name.clone(),
            epoch: 1,
        });
        let shared = Shared {
            placement: placement.collect(),
            stores: names.iter().map(|_| Mutex::default()).collect(),
            journal: Mutex::default(),
            statistics: Mutex::default(),
            replicasets: names,
            catalog: Mutex::new(Catalog::new(BUCKET_COUNT)),
            shuffle: Mutex::default(),
            runner: OnceLock::new(),
            planner: OnceLock::new(),
            counts: Counts::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Sets the function that runs fragments. May be called only once.
    pub fn with_runner(self, runner: FragmentRunner) -> Self {
        assert!(self.shared.runner.set(runner).is_ok(), "the runner is set once");
        self
    }

    pub(super) fn set_planner(&self, planner: Arc<dyn sql_engine::planning::Planner>) {
        assert!(self.shared.planner.set(planner).is_ok(), "the planner is set once");
    }

    pub fn set_shuffle(&self, choice: ShuffleChoice) {
        *lock(&self.shared.shuffle) = choice;
    }

    /// The node of replicaset number `at`, from 0.
    pub fn node(&self, at: usize) -> Arc<dyn Cluster> {
        assert!(at < self.shared.replicasets.len());
        Arc::new(MemoryNode::new(&self.shared, at))
    }

    /// Commits the transaction of a statement, or rolls it back if the statement has failed.
    pub(super) fn end_call<T>(&self, result: Result<T>) -> Result<T> {
        self.shared.end_call(result)
    }

    pub(super) fn refresh_statistics(&self, quality: StatisticsQuality) {
        self.shared.refresh_statistics(quality);
    }

    /// The same node, as the light executor uses it.
    pub(super) fn host(&self, at: usize) -> MemoryHost<'_> {
        MemoryHost { shared: &self.shared, at }
    }

    pub(super) fn plan_runner(&self, at: usize) -> Arc<dyn PlanRunner> {
        Arc::new(MemoryPlanRunner { shared: Arc::clone(&self.shared), at })
    }

    /// Creates a table and fills it. Values are coerced to the column types.
    pub fn create(&self, table: Table, rows: Vec<Vec<Value>>) {
        let name = table.name.clone();
        self.shared.change_schema(SchemaChange::CreateTable { table }).expect("a new table");
        let table = lock(&self.shared.catalog).table(&name).expect("the table that was made");
        let coerced = rows.into_iter().map(|row| {
            row.into_iter().zip(&table.columns).map(|(v, c)| v.coerce(c.ty).expect("a value of the type")).collect()
        });
        let changes = coerced.map(|row| RowChange::Insert { row }).collect();
        self.shared.write(&table, changes).expect("rows with keys of their own");
    }

    /// Returns the number of scans that stay open, on all nodes. It waits for them to close, because the tasks of a
    /// query with LIMIT stop shortly after its result.
    pub fn leaked_scans(&self) -> usize {
        let counts = &self.shared.counts;
        let waited = counts.scan_closed.wait_timeout_while(counts.scans_open(), CLOSE_TIMEOUT, |open| *open > 0);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// Scans that were ever opened.
    pub fn scans(&self) -> usize {
        self.shared.counts.scans.load(Ordering::SeqCst)
    }

    /// Fragments that ever went from one node to another.
    pub fn fragments(&self) -> usize {
        self.shared.counts.fragments.load(Ordering::SeqCst)
    }
}

/// One instance, the master of its replicaset.
pub struct MemoryNode {
    pub(super) shared: Arc<Shared>,
    pub(super) at: usize,
    pub(super) trigger_depth: usize,
    pub(super) path_overrides: PathOverrides,
}

impl MemoryNode {
    fn new(shared: &Arc<Shared>, at: usize) -> Self {
        Self { shared: Arc::clone(shared), at, trigger_depth: 0, path_overrides: PathOverrides::default() }
    }
}

impl Shared {
    pub fn owner(&self, bucket: BucketId) -> usize {
        let range = self.placement.iter().find(|r| r.buckets.contains(bucket)).expect("ranges without gaps");
        self.replicasets.iter().position(|name| *name == range.replicaset).expect("an owner that exists")
    }

    fn bucket(&self, table: &Table, row: &[Value]) -> Result<BucketId> {
        let Some(key) = table.sharding_key() else { return Ok(0) };
        let hash = sharding::hash_values(key.iter().map(|at| &row[*at]))?;
        Ok(sharding::bucket_of(hash, BUCKET_COUNT))
    }

    /// The bucket of a primary key, which contains the sharding key.
    fn bucket_of_key(&self, table: &Table, key: &[Value]) -> Result<BucketId> {
        let mut row = vec![Value::Null; table.columns.len()];
        table.primary_key.iter().zip(key).for_each(|(at, value)| row[*at] = value.clone());
        self.bucket(table, &row)
    }

    /// Applies a schema change as the real cluster does: prepare, validate the existing rows, commit.
    fn change_schema(&self, change: SchemaChange) -> Result<()> {
        self.commit();
        let mut catalog = lock(&self.catalog);
        let Some(pending) = catalog.prepare(&change)? else { return Ok(()) };
        let (before, work) = (catalog.state.schema.clone(), catalog.state.pending_table_work());
        let worked_on = |store: &Mutex<Store>| {
            let mut next = lock(store).clone();
            work.iter().try_for_each(|work| next.apply_table_work(work)).map(|()| next)
        };
        let outcome = self.stores.iter().map(worked_on).collect::<Result<Vec<Store>>>();
        let outcome = outcome.and_then(|mut all| self.reshard(&work, &mut all).map(|()| all));
        let outcome = outcome.map(|all| self.stores.iter().zip(all).for_each(|(store, next)| *lock(store) = next));
        match &outcome {
            Ok(()) => catalog.commit(&pending)?,
            Err(error) => catalog.abort(&pending, error)?,
        }
        let after = catalog.state.schema.clone();
        for table in before.tables.values() {
            if after.table_by_id(table.id).is_none() || after.truncated.get(&table.id) == Some(&pending.id) {
                catalog.row_counts.remove(&table.id);
                self.stores.iter().for_each(|store| lock(store).truncate(table.id));
            }
        }
        for table in after.tables.values() {
            catalog.row_counts.entry(table.id).or_default();
            self.stores.iter().for_each(|store| lock(store).add_columns(table));
        }
        outcome.map_err(|error| {
            Error::new(Code::SchemaAborted, format!("the schema change was undone: {}", error.message))
        })
    }

    /// Copies the rows of tables that get a primary key into their successors.
    fn reshard(&self, work: &[PendingTableWork], stores: &mut [Store]) -> Result<()> {
        for new in work.iter().filter(|work| work.rows == ExistingRowsAction::Reshard) {
            let old = work.iter().find(|old| Some(old.table.id) == new.replaces).expect("the replaced table");
            let rows = stores.iter().map(|store| store.complete_rows(&old.table)).collect::<Result<Vec<_>>>()?;
            for row in rows.concat() {
                if let Some(at) = new.table.primary_key.iter().find(|at| row[**at].is_null()) {
                    return Err(crud::change::null_violation(&new.table, *at));
                }
                let bucket = self.bucket(&new.table, &row)?;
                stores[self.owner(bucket)].insert(&new.table, bucket, row)?;
            }
        }
        Ok(())
    }

    /// Applies changes atomically on each replicaset.
    pub fn write(&self, table: &Table, changes: Vec<RowChange>) -> Result<u64> {
        if lock(&self.catalog).state.schema.table_by_id(table.id).is_none_or(|now| now.version != table.version) {
            return Err(Error::new(Code::SchemaChanged, "the table was changed while the statement ran"));
        }
        self.before_write();
        let mut parts: BTreeMap<usize, Vec<(BucketId, RowChange)>> = BTreeMap::new();
        // A global unique index is checked against the rows of all replicasets.
        if !table.constraints.global_unique.is_empty() {
            parts.extend((0..self.stores.len()).map(|at| (at, Vec::new())));
        }
        let (mut split, mut insertions) = (Vec::new(), Vec::new());
        for change in changes {
            match change {
                RowChange::Rekey { key, expected, row } => {
                    split.push(RowChange::Delete { key, expected });
                    insertions.push(RowChange::Insert { row });
                }
                other => split.push(other),
            }
        }
        let rekeyed = insertions.len() as u64;
        for change in split.into_iter().chain(insertions) {
            let bucket = match &change {
                RowChange::Insert { row }
                | RowChange::InsertAbsent { row }
                | RowChange::InsertOrSkip { row }
                | RowChange::Rekey { row, .. }
                | RowChange::Replace { row } => self.bucket(table, row)?,
                RowChange::Update { key, .. } | RowChange::Delete { key, .. } => self.bucket_of_key(table, key)?,
            };
            if table.is_global() {
                (0..self.stores.len()).for_each(|at| parts.entry(at).or_default().push((0, change.clone())));
            } else {
                parts.entry(self.owner(bucket)).or_default().push((bucket, change));
            }
        }
        let copies = if table.is_global() { self.stores.len() as u64 } else { 1 };
        let (mut changed, mut delta) = (0, 0);
        let mut staged = Vec::new();
        for (at, part) in parts {
            let store = lock(&self.stores[at]);
            let mut next = store.clone();
            for (bucket, change) in part {
                let (count, rows) = apply(&mut next, table, bucket, change)?;
                changed += count;
                delta += rows;
            }
            staged.push((store, next));
        }
        check_global_unique(table, &staged.iter().map(|(_, next)| next).collect::<Vec<_>>())?;
        staged.into_iter().for_each(|(mut store, next)| *store = next);
        let mut catalog = lock(&self.catalog);
        let rows = catalog.row_counts.entry(table.id).or_default();
        *rows = rows.saturating_add_signed(delta / copies as i64);
        Ok(changed / copies - rekeyed)
    }

    pub fn row(&self, table: &Table, key: &[Value]) -> Result<Option<Vec<Value>>> {
        let bucket = self.bucket_of_key(table, key)?;
        let at = if table.is_global() { 0 } else { self.owner(bucket) };
        Ok(lock(&self.stores[at]).get(table, bucket, key).map(|row| row.to_vec()))
    }
}

/// Applies one change; returns how many rows changed and how many were added.
fn apply(store: &mut Store, table: &Table, bucket: BucketId, change: RowChange) -> Result<(u64, i64)> {
    let key_of = |row: &[Value]| table.primary_key.iter().map(|at| row[*at].clone()).collect::<Vec<_>>();
    match change {
        RowChange::Insert { row } => store.insert(table, bucket, row).map(|()| (1, 1)),
        RowChange::InsertAbsent { row } => match store.get(table, bucket, &key_of(&row)) {
            Some(_) => Err(Error::new(Code::Conflict, "a row was inserted while the statement ran")),
            None => store.insert(table, bucket, row).map(|()| (1, 1)),
        },
        RowChange::InsertOrSkip { row } => match store.insert(table, bucket, row) {
            Err(error) if error.code == Code::DuplicateKey => Ok((0, 0)),
            outcome => outcome.map(|()| (1, 1)),
        },
        RowChange::Replace { row } => {
            let old = store.remove(table, bucket, &key_of(&row));
            store.insert(table, bucket, row).map(|()| (1, i64::from(old.is_none())))
        }
        RowChange::Rekey { .. } => Err(Error::internal("a change of a key was not split")),
        RowChange::Update { key, expected, set } => {
            let Some(mut row) = take(store, table, bucket, &key, &expected)? else { return Ok((0, 0)) };
            set.into_iter().for_each(|(at, value)| row[at] = value);
            store.insert(table, bucket, row).map(|()| (1, 0))
        }
        RowChange::Delete { key, expected } => {
            Ok(if take(store, table, bucket, &key, &expected)?.is_some() { (1, -1) } else { (0, 0) })
        }
    }
}

/// Removes and returns the row if it has the expected values.
fn take(
    store: &mut Store,
    table: &Table,
    bucket: BucketId,
    key: &[Value],
    expected: &[(usize, Value)],
) -> Result<Option<Vec<Value>>> {
    let Some(row) = store.get(table, bucket, key) else { return Ok(None) };
    if expected.iter().any(|(at, value)| row[*at] != *value && super::store::compare(&row[*at], value).is_ne()) {
        return Err(Error::new(Code::Conflict, "a row changed while the statement ran"));
    }
    Ok(store.remove(table, bucket, key))
}

crate::testing::serves_admin!(MemoryNode);

#[async_trait]
impl DataReader for MemoryNode {
    crate::testing::scans_in_one_step!();

    async fn call_sequence(&self, call: SequenceCall, _deadline: Instant) -> Result<i64> {
        let schema = self.schema();
        match call {
            SequenceCall::Next { name } => {
                let sequence = require_sequence(&*schema, &name)?;
                Ok(lock(&self.shared.catalog).next_sequence_values(&sequence, 1)?[0])
            }
            SequenceCall::Set { name, value, is_called } => {
                let sequence = require_sequence(&*schema, &name)?;
                lock(&self.shared.catalog).set_sequence(&sequence, value, is_called).map(|()| value)
            }
            SequenceCall::Current { .. } | SequenceCall::Last => Err(unsupported("sessions")),
        }
    }

    fn schema(&self) -> Arc<dyn Schema> {
        let catalog = lock(&self.shared.catalog);
        Arc::new(MemorySchema {
            state: catalog.state.clone(),
            row_counts: catalog.row_counts.clone(),
            statistics: lock(&self.shared.statistics).clone(),
            placement: self.shared.placement.clone(),
            bucket_count: BUCKET_COUNT,
            replicaset: self.shared.replicasets[self.at].clone(),
            shuffle: *lock(&self.shared.shuffle),
            trigger_depth: self.trigger_depth,
            path_overrides: self.path_overrides.clone(),
        })
    }

    fn is_read_here(&self, replicaset: &ReplicasetName) -> bool {
        self.shared.replicasets[self.at] == *replicaset
    }

    async fn scan(&self, request: ScanRequest, _read_view: Arc<ReadView>) -> Result<Box<dyn Scan>> {
        let owned = &self.shared.placement[self.at].buckets;
        let foreign = request.buckets.iter().find(|range| range.first < owned.first || range.last > owned.last);
        if let (false, Some(range)) = (request.table.is_global(), foreign) {
            return Err(Error::new(Code::WrongBucket, format!("buckets {range} are not here")));
        }
        let slices = lock(&self.shared.stores[self.at]).scan(&request);
        self.shared.counts.scans.fetch_add(1, Ordering::SeqCst);
        *self.shared.counts.scans_open() += 1;
        Ok(Box::new(MemoryScan { slices: slices.into_iter(), shared: self.shared.clone() }))
    }

    async fn fragment(
        &self,
        to: &ReplicasetName,
        request: Vec<u8>,
        _deadline: Instant,
    ) -> Result<Box<dyn FragmentFrames>> {
        let at = self.shared.replicasets.iter().position(|name| name == to);
        let at = at.ok_or_else(|| Error::new(Code::NoSuchReplicaset, format!("no replicaset \"{to}\"")))?;
        let runner = self.shared.runner.get().ok_or_else(|| Error::internal("no fragment runner is set"))?;
        self.shared.counts.fragments.fetch_add(1, Ordering::SeqCst);
        runner(Arc::new(MemoryNode::new(&self.shared, at)), request).await
    }

    async fn rows(
        &self,
        table: &Arc<Table>,
        keys: Vec<Vec<Value>>,
        _deadline: Instant,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        let row = |key: Vec<Value>| {
            let bucket = self.shared.bucket_of_key(table, &key)?;
            let at = if table.is_global() { self.at } else { self.shared.owner(bucket) };
            Ok(lock(&self.shared.stores[at]).get(table, bucket, &key).map(<[Value]>::to_vec))
        };
        keys.into_iter().map(row).collect()
    }

    async fn run_light(&self, query: LightQuery, _deadline: Instant) -> Result<light::Outcome<LightResult>> {
        Ok(query.run(&MemoryHost { shared: &self.shared, at: self.at }))
    }

    fn applied_index(&self) -> u64 {
        0
    }

    async fn catch_up(&self, _deadline: Instant) -> Result<()> {
        Ok(())
    }

    async fn wait_for_change(&self, _attempt: u32, _deadline: Instant) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl DataWriter for MemoryNode {
    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, _deadline: Instant) -> Result<u64> {
        self.shared.write(table, changes)
    }

    async fn write_together(&self, writes: Vec<TableChanges>, _: Instant) -> Result<Vec<u64>> {
        let shared = &self.shared;
        let stores: Vec<Store> = shared.stores.iter().map(|store| lock(store).clone()).collect();
        let row_counts = lock(&shared.catalog).row_counts.clone();
        let counts: Result<Vec<u64>> =
            writes.into_iter().map(|(table, changes)| shared.write(&table, changes)).collect();
        if counts.is_err() {
            shared.stores.iter().zip(stores).for_each(|(store, before)| *lock(store) = before);
            lock(&shared.catalog).row_counts = row_counts;
        }
        counts
    }

    async fn stage(&self, _: &Arc<Table>, _: Vec<(BucketId, Vec<u8>)>, _: Instant) -> Result<u64> {
        Err(unsupported("COPY"))
    }

    /// Only reads the rows: there are no other transactions here.
    async fn lock_rows(&self, request: LockRequest, _: Instant) -> Result<Vec<RowLock>> {
        let (mut locks, mut count) = (Vec::new(), 0);
        for key in &request.keys {
            if count == request.count_max {
                break;
            }
            let row = self.shared.row(&request.table, key)?;
            count += usize::from(row.is_some());
            locks.push(row.map_or(RowLock::Deleted, RowLock::Locked));
        }
        Ok(locks)
    }

    async fn begin_transaction(&self, _: TransactionModes, _: Instant) -> Result<()> {
        self.shared.begin_transaction();
        Ok(())
    }

    async fn set_constraints(&self, _: Option<Vec<String>>, _: bool, _: Instant) -> Result<()> {
        Err(unsupported("SET CONSTRAINTS"))
    }

    async fn undo_call(&self, _: Instant) -> Result<()> {
        self.shared.roll_back_to(0);
        Ok(())
    }

    async fn transaction(&self, operations: Vec<Operation>, _: Instant) -> Result<Vec<u8>> {
        self.shared.begin_transaction();
        let mut responses = Vec::new();
        model::msgpack::write_array_len(&mut responses, operations.len());
        operations.iter().try_for_each(|it| self.shared.operate(&it.table, it.bucket, &it.bytes, &mut responses))?;
        Ok(responses)
    }

    async fn submit(&self, _: Vec<Operation>, _: Vec<Vec<u8>>, _: Instant) -> Result<(Vec<u8>, Vec<String>)> {
        Err(unsupported("tasks"))
    }

    async fn next_sequence_values(&self, sequence: &Sequence, count: usize, _deadline: Instant) -> Result<Vec<i64>> {
        lock(&self.shared.catalog).next_sequence_values(sequence, count)
    }

    fn random(&self) -> Result<[u8; 16]> {
        Ok(distinct_bytes())
    }
}

/// Stands in for random bytes: tests only need a different value each time.
pub(super) fn distinct_bytes() -> [u8; 16] {
    static LAST: AtomicUsize = AtomicUsize::new(0);
    let number = LAST.fetch_add(1, Ordering::Relaxed) as u128;
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes()
}

/// This cluster has neither foreign keys nor other transactions, so a group is only its writes.
#[async_trait]
impl GroupWriter for MemoryNode {
    async fn begin_group(&self, _: Instant) -> Result<WriteGroup> {
        Ok(WriteGroup(0))
    }

    async fn write_in_group(
        &self,
        _: WriteGroup,
        table: &Arc<Table>,
        changes: Vec<RowChange>,
        _: Instant,
    ) -> Result<u64> {
        self.shared.write(table, changes)
    }

    async fn reserve_keys(&self, _: &Arc<Table>, _: Vec<RowChange>, _: Instant) -> Result<()> {
        Ok(())
    }

    async fn check_group(&self, _: WriteGroup, _: Instant) -> Result<Option<ReferentialWrite>> {
        Ok(None)
    }
}

#[async_trait]
impl CatalogWriter for MemoryNode {
    async fn change_schema(&self, change: SchemaChange, _deadline: Instant) -> Result<()> {
        self.shared.change_schema(change)
    }

    async fn change_access(&self, change: AccessChange, _deadline: Instant) -> Result<()> {
        lock(&self.shared.catalog).change_access(change)
    }

    async fn change_placement(&self, _: PlacementStatement, _: Instant) -> Result<Vec<String>> {
        Err(unsupported("tiers"))
    }
}

#[async_trait]
impl RoutineRunner for MemoryNode {
    async fn run_script(
        &self,
        routine: &Arc<Routine>,
        _: u64,
        input: ScriptInput,
        _: Instant,
    ) -> Result<StatementResult> {
        let script = Procedure::compile(Arc::clone(routine), &*self.schema())?.script;
        let script = script.ok_or_else(|| Error::internal("the procedure has no script"))?;
        self.shared.begin_transaction();
        script.run(&input, &mut ScriptRows(&self.shared))
    }

    async fn run_lua(&self, _: &Arc<Routine>, _: u64, _: Vec<Value>, _: Instant) -> Result<Vec<u8>> {
        Err(unsupported("Lua procedures"))
    }

    async fn check_lua(&self, _: &Arc<Routine>) -> Result<()> {
        Err(unsupported("Lua procedures"))
    }
}

fn unsupported(feature: &str) -> Error {
    Error::new(Code::Unsupported, format!("the in-memory cluster does not support {feature}"))
}

struct MemoryScan {
    slices: std::vec::IntoIter<TupleBatch>,
    shared: Arc<Shared>,
}

#[async_trait]
impl Scan for MemoryScan {
    async fn next(&mut self) -> Result<Option<TupleBatch>> {
        Ok(self.slices.next())
    }
}

impl Drop for MemoryScan {
    fn drop(&mut self) {
        *self.shared.counts.scans_open() -= 1;
        self.shared.counts.scan_closed.notify_all();
    }
}

/// A test that panicked while it held the lock has failed already.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

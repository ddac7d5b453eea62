//! Implements the trait `Cluster` of the crate `sql` on top of the catalog, the storage, the router and the
//! connections.

use super::admission::Admission;
use super::{fragments, lua, lua_calls, read_views, scans, schema, scripts};
use crate::access::{self, Caller};
use crate::bridge;
use crate::host::Deadline;
use crate::host::audit::{self, Client};
use crate::host::context::{self, CallContext};
use crate::host::random;
use crate::node::schema_change;
use crate::node::sequences;
use crate::node::{self, propose};
use crate::router;
use crate::storage;
use async_trait::async_trait;
use catalog::{Guard, State};
use model::access::ADMIN;
use model::{
    AccessChange, Code, Durability, Error, InstanceName, ReplicasetName, RequiredRights, Result, Rights, RoleId,
    Routine, SchemaChange, Sequence, Table, TableId, Value,
};
use sql::cluster::{
    Cluster, FragmentFrames, Operation, QueryKey, ReadView, RequiredPrivilegesFn, RowChange, Scan, ScanRequest, Schema,
    move_row,
};
use sql::front::routine::ScriptInput;
use sql::front::statement::PlacementStatement;
use sql::result::StatementResult;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The first and the maximum pause before a statement is retried.
const PAUSE_FIRST_MS: u64 = 2;
const PAUSE_MAX_MS: u64 = 200;
/// The timeout for the remaining writes of a row that changes its bucket, whatever the statement's deadline.
const MOVE_MS: u64 = 10_000;
const WRITES: Rights = Rights::INSERT.with(Rights::UPDATE).with(Rights::DELETE);

/// The interface to the cluster for one SQL statement or fragment that runs on worker threads.
#[derive(Default)]
pub struct ModuleCluster {
    /// The user who sent the statement, and what it is authorized for.
    admission: Admission,
    /// The client to name in audit events.
    client: Option<Client>,
    has_read: UnsettledReads,
    /// The caller of the role's function that sent the statement: its tasks belong to that user.
    caller: Option<RoleId>,
    /// The key of the fragment, when running part of another instance's query.
    fragment: Option<QueryKey>,
    once: Option<ExactlyOnce>,
    /// Whether the statement has used sequence values or random numbers.
    has_generated_values: AtomicBool,
}

/// Prevents a statement of a migration from taking effect twice.
#[derive(Clone)]
pub struct ExactlyOnce {
    /// The guard for its Raft entries.
    pub guard: Guard,
    /// The receipt stored in each bucket that it changes.
    pub receipt: i64,
}

/// Whether the statement read local rows that may not be replicated yet, so that its response must wait.
#[derive(Clone, Default)]
pub struct UnsettledReads(Arc<AtomicBool>);

impl UnsettledReads {
    /// Waits until the rows that were read are replicated. Must run on a fiber of the tx thread.
    ///
    /// Errors: `Timeout`.
    pub fn settle(&self) -> Result<()> {
        if self.0.load(Ordering::Acquire) { storage::get()?.settle_all() } else { Ok(()) }
    }
}

impl ModuleCluster {
    pub fn for_caller(user: Option<Caller>) -> Self {
        Self { admission: Admission::of(user), client: audit::client(), caller: context::caller(), ..Self::default() }
    }

    pub fn for_fragment(key: QueryKey) -> Self {
        Self { fragment: Some(key), ..Self::default() }
    }

    pub fn internal(once: Option<ExactlyOnce>) -> Self {
        Self { once, ..Self::default() }
    }

    /// Runs a function that proposes a catalog change for the statement, on the tx thread.
    async fn propose<T: Send + 'static>(&self, change: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let (client, guard) = (self.client.clone(), self.once.clone().map(|once| once.guard));
        bridge::on_tx_fiber(move || audit::for_client(client, || propose::with_guard(guard, change))).await
    }

    fn role(&self) -> RoleId {
        self.admission.user().map_or(ADMIN, |user| user.identity.role)
    }

    pub fn has_read(&self) -> UnsettledReads {
        self.has_read.clone()
    }
}

#[async_trait]
impl Cluster for ModuleCluster {
    fn schema(&self) -> Arc<dyn Schema> {
        self.admission.schema()
    }

    fn requires_single_write(&self) -> bool {
        self.once.is_some()
    }

    fn user(&self) -> String {
        self.admission.user().map_or_else(|| "admin".into(), |user| user.name.clone())
    }

    fn is_admin(&self) -> bool {
        self.admission.is_admin()
    }

    fn admit(&self, needs: RequiredPrivilegesFn<'_>) -> Result<()> {
        self.admission.admit(needs)
    }

    fn authorize(&self, needs: &[RequiredRights]) -> Result<()> {
        self.admission.extend(needs)
    }

    fn check_scans(&self, tables: &[TableId]) -> Result<()> {
        // UPDATE and DELETE scan their table, and INSERT its unique indexes, without the right to SELECT.
        tables.iter().try_for_each(|table| self.admission.check(*table, Rights::ALL))
    }

    fn as_role(&self, role: &str) -> Result<Option<Arc<dyn Cluster>>> {
        let admission = self.admission.acting_as(role)?;
        let (client, has_read) = (self.client.clone(), self.has_read.clone());
        Ok(Some(Arc::new(Self { admission, client, has_read, ..Self::default() })))
    }

    async fn run_script(
        &self,
        of: (&Arc<Routine>, u64),
        given: ScriptInput,
        deadline: Instant,
    ) -> Result<StatementResult> {
        let (routine, definitions) = (Arc::clone(of.0), of.1);
        bridge::on_tx_fiber(move || scripts::run(&routine, definitions, &given, Deadline::at(deadline))).await
    }

    async fn run_lua(&self, of: (&Arc<Routine>, u64), given: Vec<Value>, deadline: Instant) -> Result<Vec<u8>> {
        let (routine, definitions, role) = (Arc::clone(of.0), of.1, self.role());
        let client = self.client.clone();
        let run = move || lua::run(&routine, definitions, &given, role, Deadline::at(deadline));
        lua_calls::run(move || audit::for_client(client, run)).await
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        let routine = Arc::clone(routine);
        bridge::on_tx_fiber(move || storage::programs::compile(&routine)).await
    }

    async fn change_access(&self, change: AccessChange, deadline: Instant) -> Result<()> {
        let by = self.role();
        let change = move || access::change::change(change, by, Deadline::at(deadline));
        self.propose(change).await
    }

    async fn change_placement(&self, statement: PlacementStatement, deadline: Instant) -> Result<Vec<String>> {
        let by = self.role();
        self.propose(move || super::placement::change(&statement, by, Deadline::at(deadline))).await
    }

    fn is_master_of(&self, replicaset: &ReplicasetName) -> bool {
        let is_master = |state: &State, me: &InstanceName| {
            state.topology.replicasets.get(replicaset).is_some_and(|record| record.master.as_ref() == Some(me))
        };
        schema::current().is_some_and(|schema| is_master(&schema.state, &schema.me))
    }

    fn read_view(&self, tables: Vec<TableId>, scans: usize, query: Option<(QueryKey, Instant)>) -> Arc<ReadView> {
        let is_wanted = || self.fragment.as_ref().is_none_or(fragments::is_known);
        read_views::begin(tables, scans, query, is_wanted)
    }

    fn query_key(&self) -> QueryKey {
        let router = schema::current().map_or_else(|| "".into(), |schema| schema.me.clone());
        QueryKey { router, number: read_views::next_query() }
    }

    fn end_query(&self, query: &QueryKey, replicasets: Vec<ReplicasetName>) {
        let others = replicasets.into_iter().filter(|replicaset| !self.is_master_of(replicaset));
        read_views::end_everywhere(query, others.collect());
    }

    async fn scan(&self, request: ScanRequest, read_view: Arc<ReadView>) -> Result<Box<dyn Scan>> {
        if !request.table.is_global() && request.table.durability == Durability::Replicated {
            self.has_read.0.store(true, Ordering::Release);
        }
        scans::open(request, read_view).await
    }

    async fn fragment(
        &self,
        to: &ReplicasetName,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Box<dyn FragmentFrames>> {
        fragments::start(to, request, deadline).await
    }

    async fn rows(
        &self,
        table: &Arc<Table>,
        keys: Vec<Vec<Value>>,
        deadline: Instant,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        self.admission.check(table.id, Rights::ALL)?;
        let table = Arc::clone(table);
        bridge::on_tx_fiber(move || router::get()?.get_rows(&table, keys, Deadline::at(deadline))).await
    }

    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64> {
        self.admission.check(table.id, WRITES)?;
        if self.once.is_some() && self.has_generated_values.load(Ordering::Relaxed) {
            check_repeatable(table, &changes)?;
        }
        let (table, once) = (Arc::clone(table), self.once.clone());
        bridge::on_tx_fiber(move || {
            let (router, deadline) = (router::get()?, shortly_before(deadline));
            match once {
                Some(once) if !table.is_global() => router.write_once(&table, &changes, once.receipt, deadline),
                once => {
                    propose::with_guard(once.map(|once| once.guard), || router.write_changes(&table, changes, deadline))
                }
            }
        })
        .await
    }

    async fn move_row(&self, table: &Arc<Table>, old: RowChange, new: RowChange, deadline: Instant) -> Result<()> {
        self.admission.check(table.id, Rights::UPDATE)?;
        if self.once.is_some() {
            let error = Error::new(Code::Unsupported, "a migration cannot change sharding keys");
            return Err(error.with_hint("insert the rows into a new table"));
        }
        let table = Arc::clone(table);
        bridge::on_tx_fiber(move || {
            let mut deadline = Deadline::at(deadline);
            let mut writes = 0;
            move_row(&table, old, new, |change| {
                writes += 1;
                // The definition may have changed since the row was read.
                let present = schema::current().and_then(|schema| schema.state.schema.table_by_id(table.id).cloned());
                // After a column conversion only the third write may proceed: it removes the new row again.
                let present = present.filter(|present| writes == 3 || present.check_request(table.version).is_ok());
                let written =
                    router::get()?.write_changes(present.as_deref().unwrap_or(&table), vec![change], deadline);
                // Once begun, the move must be completed, even past the statement's deadline.
                deadline = Deadline::after_ms(MOVE_MS);
                written
            })
        })
        .await
    }

    async fn transaction(&self, operations: Vec<Operation>, deadline: Instant) -> Result<Vec<u8>> {
        operations.iter().try_for_each(|operation| self.admission.check(operation.table.id, Rights::ALL))?;
        bridge::on_tx_fiber(move || router::get()?.transaction(operations, shortly_before(deadline))).await
    }

    async fn submit(
        &self,
        rows: Vec<Operation>,
        tasks: Vec<Vec<u8>>,
        until: Instant,
    ) -> Result<(Vec<u8>, Vec<String>)> {
        rows.iter().try_for_each(|operation| self.admission.check(operation.table.id, Rights::ALL))?;
        let (by, context) = (self.role(), CallContext::of_caller(self.caller));
        let submit = move || router::get()?.submit(&rows, &tasks, by, Deadline::at(until));
        bridge::on_tx_fiber(move || context.enter(submit)).await
    }

    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()> {
        let by = self.role();
        let change = move || schema_change::change(change, by, Deadline::at(deadline));
        self.propose(change).await?;
        // The rest of the statement may use the objects that it has just created.
        self.admission.renew()
    }

    async fn next_sequence_values(&self, sequence: &Sequence, count: usize, deadline: Instant) -> Result<Vec<i64>> {
        self.has_generated_values.store(true, Ordering::Relaxed);
        let sequence = sequence.clone();
        bridge::on_tx_fiber(move || sequences::take(&sequence, count, Deadline::at(deadline))).await
    }

    fn random(&self) -> Result<[u8; 16]> {
        self.has_generated_values.store(true, Ordering::Relaxed);
        random::bytes()
    }

    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()> {
        let pause_ms = (PAUSE_FIRST_MS << attempt.clamp(1, 16)).min(PAUSE_MAX_MS);
        bridge::on_tx_fiber(move || {
            if router::execute::has_no_leader() {
                return Err(Error::new(Code::NoLeader, "the cluster has no Raft leader that a majority follows"));
            }
            let until = Deadline::at(deadline).min(Deadline::after_ms(pause_ms));
            router::get()?.changed.wait(until);
            Ok(())
        })
        .await
    }

    async fn catch_up(&self, deadline: Instant) -> Result<()> {
        bridge::on_tx_fiber(move || node::get()?.catch_up(Deadline::at(deadline))).await
    }
}

/// Returns a deadline slightly before the statement's, so that a write's error says what it was waiting for.
fn shortly_before(deadline: Instant) -> Deadline {
    let margin = (deadline.saturating_duration_since(Instant::now()) / 10).min(Duration::from_millis(100));
    Deadline::at(deadline - margin)
}

/// Errors: `Unsupported` if a repeated migration would generate different keys for these rows, in buckets without a
/// receipt.
fn check_repeatable(table: &Table, changes: &[RowChange]) -> Result<()> {
    let model::Distribution::Sharded { key, .. } = &table.distribution else { return Ok(()) };
    let inserts = changes.iter().any(|change| !matches!(change, RowChange::Update { .. } | RowChange::Delete { .. }));
    if inserts && key.iter().any(|at| table.columns[*at].generated.is_some()) {
        let message = format!("a migration cannot generate the sharding keys of table \"{}\"", table.name);
        return Err(Error::new(Code::Unsupported, message).with_hint("give the keys, or run the statement by itself"));
    }
    Ok(())
}

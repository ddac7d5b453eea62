//! Reads rows for worker threads, from the local storage and from other instances.

use super::ClusterAdapter;
use super::snapshots::ReadLocation;
use crate::bridge;
use crate::host::Deadline;
use crate::node;
use crate::query::replicas::ReplicaChoice;
use crate::query::table_statistics::{self, Freshness};
use crate::query::{activity, fragments, read_views, scans, schema};
use crate::router;
use crate::storage::columns;
use async_trait::async_trait;
use catalog::State;
use model::{Code, Durability, Error, InstanceName, ReplicasetName, Result, Rights, Table, TableId, Value};
use sql::cluster::{
    DataReader, FragmentFrames, LightQuery, LightResult, QueryKey, QueryReads, ReadView, Scan, ScanRequest, Schema,
    SequenceCall, ServerCall,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The first and the maximum pause before a statement is retried.
const PAUSE_FIRST_MS: u64 = 2;
const PAUSE_MAX_MS: u64 = 200;

#[async_trait]
impl DataReader for ClusterAdapter {
    fn schema(&self) -> Arc<dyn Schema> {
        let mut schema = self.admission.schema();
        if let Some(snapshot) = self.call.snapshot_catalog()
            && schema::current().is_some_and(|committed| snapshot.replaces(&committed.state))
        {
            schema = Arc::new(schema.with_snapshot(snapshot));
        }
        match self.snapshot_owners().and_then(|owners| owners.applied_to(&schema.state)) {
            Some(state) => Arc::new(schema.with_state(state)),
            None => schema,
        }
    }

    fn is_read_here(&self, replicaset: &ReplicasetName) -> bool {
        if let Some(replica) = self.replicas.current().as_deref().and_then(|choice| choice.replica_of(replicaset)) {
            return schema::current().is_some_and(|schema| schema.me == *replica);
        }
        let is_master = |state: &State, me: &InstanceName| {
            state.topology.replicasets.get(replicaset).is_some_and(|record| record.master.as_ref() == Some(me))
        };
        schema::current().is_some_and(|schema| is_master(&schema.state, &schema.me))
    }

    fn permit_replicas(&self, is_permitted: bool) {
        self.replicas.permit(is_permitted);
    }

    fn read_view(&self, tables: Vec<TableId>, scans: usize, query: Option<(QueryKey, Instant)>) -> Arc<ReadView> {
        read_views::begin(tables, scans, query, self.fragment.as_ref())
    }

    async fn begin_query(&self, reads: QueryReads, deadline: Instant) -> Result<()> {
        self.pin_snapshot(reads, deadline).await
    }

    fn share_snapshot(&self, tables: Option<Vec<TableId>>) {
        self.set_shared_tables(tables);
    }

    fn query_key(&self) -> QueryKey {
        let router = schema::current().map_or_else(|| "".into(), |schema| schema.me.clone());
        QueryKey { router, number: read_views::next_query_number() }
    }

    fn end_query(&self, query: &QueryKey, replicasets: Vec<ReplicasetName>) {
        read_views::end_everywhere(query, replicasets, self.replicas.last());
    }

    async fn scan(&self, request: ScanRequest, read_view: Arc<ReadView>) -> Result<Box<dyn Scan>> {
        let is_chosen = |choice: &Arc<ReplicaChoice>| schema::current().is_some_and(|it| choice.includes(&it.me));
        let as_replica = self.replicas.current().filter(is_chosen);
        if as_replica.is_none() && !request.table.is_global() && request.table.durability == Durability::Replicated {
            self.note_unreplicated_reads();
        }
        let context = self.read_context_lookup(ReadLocation::Here(request.table.id));
        self.explain_read_error(scans::open(request, read_view, context, as_replica).await).await
    }

    async fn is_columnar(&self, scan: ScanRequest) -> Result<bool> {
        bridge::on_tx(move || Ok(columns::is_mostly_cached(scan.table.id, &scan.buckets, &scan.columns))).await
    }

    async fn fragment(
        &self,
        to: &ReplicasetName,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Box<dyn FragmentFrames>> {
        let context = self.read_context_lookup(ReadLocation::Master(to.clone()));
        let started =
            fragments::start(to, self.admission.database, request, context, self.replicas.current(), deadline);
        self.explain_read_error(started.await).await
    }

    async fn rows(
        &self,
        table: &Arc<Table>,
        keys: Vec<Vec<Value>>,
        deadline: Instant,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        self.admission.check(table.id, Rights::ALL)?;
        let table = Arc::clone(table);
        self.in_statement(move |statement| router::get()?.get_rows(statement, &table, keys, Deadline::at(deadline)))
            .await
    }

    fn has_unreplicated_reads(&self) -> bool {
        self.unreplicated_reads.0.load(Ordering::Acquire)
    }

    fn note_unreplicated_reads(&self) {
        self.unreplicated_reads.0.store(true, Ordering::Release);
    }

    fn count_rows_read(&self, rows: u64) {
        self.rows_read.fetch_add(rows, Ordering::Relaxed);
    }

    async fn refresh_statistics(&self, tables: &[Arc<Table>], deadline: Instant) -> Result<()> {
        let Some(schema) = schema::current() else { return Ok(()) };
        let is_due = |table: &&Arc<Table>| {
            table_statistics::freshness(table, schema.row_count(table.id).unwrap_or(0)) != Freshness::Current
        };
        let due: Vec<Arc<Table>> = tables.iter().filter(is_due).cloned().collect();
        if due.is_empty() {
            return Ok(());
        }
        bridge::on_tx_fiber(move || {
            due.iter().for_each(|table| table_statistics::refresh(table, Deadline::at(deadline)));
            Ok(())
        })
        .await
    }

    async fn analyze(&self, tables: Vec<TableId>, deadline: Instant) -> Result<()> {
        bridge::on_tx_fiber(move || table_statistics::analyze_everywhere(&tables, Deadline::at(deadline))).await
    }

    async fn run_light(&self, query: LightQuery, deadline: Instant) -> Result<light::Outcome<LightResult>> {
        self.run_light_query(query, deadline).await
    }

    async fn call_server(&self, call: ServerCall, deadline: Instant) -> Result<bool> {
        self.run_server_call(call, deadline).await
    }

    async fn export_snapshot(&self, deadline: Instant) -> Result<String> {
        use crate::interactive::connection::has_savepoints;
        let database = self.admission.database;
        self.on_own_fiber(move |it| {
            it.export_snapshot(database, has_savepoints(it.transaction.id), Deadline::at(deadline))
        })
        .await
    }

    async fn call_sequence(&self, call: SequenceCall, deadline: Instant) -> Result<i64> {
        self.run_sequence_call(call, deadline).await
    }

    async fn blocking_pids(&self) -> Result<BTreeMap<i32, Vec<i32>>> {
        bridge::on_tx_fiber(activity::views::blocking_pids).await
    }

    fn applied_index(&self) -> u64 {
        node::raft::applied::applied_index()
    }

    async fn catch_up(&self, deadline: Instant) -> Result<()> {
        bridge::on_tx_fiber(move || node::get()?.catch_up(Deadline::at(deadline))).await
    }

    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()> {
        self.replicas.stop();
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
}

//! Takes a query through its steps: the logical plan, the parts that must run first, the physical plan and the rows.
//!
//! `streaming` passes the rows on instead of collecting them, `calls` makes the calls that have effects, and
//! `light_rows` lets the light executor find the rows of a part.

mod calls;
mod interpreted_calls;
mod light_rows;
mod portions;
mod rerun;
mod sequence_calls;
mod server_calls;
mod short_subplans;
mod streaming;
mod subqueries;

use crate::distribution::DistributionOptions;
use crate::plan::semantics::materialize;
use crate::plan::server_calls::{has_effect, is_interpreted, is_notify, is_server_call, may_write, plan_calls};
use crate::plan::unnest;
use crate::resolve::Output;
use crate::run::cancellation::make_joins_cancellable;
use crate::run::frames::{ReadPartitionRequest, RunFragmentRequest};
use crate::run::read_views::SharedReadViews;
use crate::run::shuffle::ShuffleOutputs;
use crate::run::site::{ExecutionSite, query_pool};
use crate::run::spill::{ResultFile, SpillFolder};
use crate::run::{fragment, lookups, provider, read_views, spill, split_batches, unions};
use crate::session::{Purpose, Session};
use crate::{distribution, explain, lowering};
use datafusion::arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use futures::{FutureExt, StreamExt};
use model::budget::Budget;
use model::{Code, Error, Result, Table, TableId, Value};
use postgres::types::{Field, Type};
use sql_cluster::result::{ResultColumn, ResultType};
use sql_cluster::stop::StopFlag;
use sql_cluster::{DataReader, FragmentFrames, FunctionCaller, Schema};
use sql_functions::errors::{from_datafusion_error, is_memory_limit};
use sql_functions::functions::rounded_product::ProductScale;
use sql_functions::limits::memory::SharedPools;
use sql_functions::limits::{depth, function_memory};
use sql_functions::types;
use sql_syntax::parameter::Parameters;
use sql_syntax::qualified::QualifiedQuery;
use sqlparser::ast::Query;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// Plans and runs queries and fragments. There is one per instance, shared behind an `Arc`.
pub struct Engine {
    session: Session,
    pool: Arc<dyn MemoryPool>,
    spill_folder: Option<Arc<SpillFolder>>,
    shuffle_outputs: Arc<ShuffleOutputs>,
    shared_pools: SharedPools,
}

/// The resource limits of one query.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub rows_max: usize,
    pub memory_bytes_max: usize,
    pub deadline: Instant,
}

/// A query to run.
#[derive(Clone)]
pub struct QueryInput<'a> {
    pub query: Query,
    /// Values for the placeholders (`$1` and so on) that are still in the query.
    pub params: Vec<Value>,
    pub limits: Limits,
    /// Set if only so many rows are read. Functions need not be called for others, which may then be missing.
    pub rows_needed: Option<usize>,
    /// Cancels the query, even in the middle of a poll.
    pub stop: StopFlag,
    /// Whether the light executor may find some of the rows.
    pub may_use_light: bool,
    /// Whether wide products get their exact scale if they fit it, even where a smaller one would drop only zeros.
    pub prefers_exact_products: bool,
    /// Runs the interpreted functions that the query calls.
    pub caller: Option<&'a dyn FunctionCaller>,
}

/// The rows of a result, with the column names and types that users see.
#[derive(Clone, Debug)]
pub struct QueryOutput {
    pub columns: Vec<ResultColumn>,
    pub schema: SchemaRef,
    pub batches: Vec<RecordBatch>,
    /// The memory reservation of the batches; None if the engine did not produce them.
    pub(super) _reservation: Option<Arc<MemoryReservation>>,
}

impl QueryOutput {
    pub fn row_count(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }
}

/// Collected rows and their memory reservation.
struct CollectedRows {
    batches: Vec<RecordBatch>,
    reservation: MemoryReservation,
}

/// The state of a running query, shared by all its steps.
struct RunningQuery {
    site: Arc<ExecutionSite>,
    limits: Limits,
    /// All tables of the query, including those of subqueries.
    tables: Vec<Arc<Table>>,
    may_use_light: bool,
    /// The plan and the counts of the part that the light executor has run.
    light_rows: Option<(Arc<light::Plan>, light::RowCounts)>,
    /// The read views that the query's parts share; created once the query turns out to have several parts.
    read_views: OnceLock<Arc<SharedReadViews>>,
    /// Whether the cluster's snapshot covers the parts that are not planned yet.
    has_snapshot_for_all_parts: AtomicBool,
    /// The memory reservations of materialized rows that are embedded in the plan.
    reservations: Vec<MemoryReservation>,
    /// Whether the values of scalar subqueries have become literals of the plan.
    has_subquery_values: AtomicBool,
    calls: calls::MadeCalls,
    /// Only for a query with effects that may have to run again.
    rerun: Option<rerun::Rerun>,
    products: ProductScale,
    /// The most memory that one of its parts has reserved on this instance.
    peak_memory_bytes: AtomicUsize,
}

impl RunningQuery {
    /// Whether the plan may contain a value from a table that the user can read only through a view or a function.
    fn has_hidden_values(&self) -> bool {
        self.has_subquery_values.load(Ordering::Relaxed) && self.has_hidden_tables()
    }

    fn has_hidden_tables(&self) -> bool {
        !self.site.cluster.is_admin() && !self.site.schema.may_read_all(&self.tables)
    }

    fn table_ids(&self) -> Vec<TableId> {
        self.tables.iter().map(|table| table.id).collect()
    }

    /// Decides whether a failed plan may have relied on a wrong estimate. If so, returns the options for a more
    /// cautious one; otherwise the error.
    fn fall_back(
        &self,
        error: Error,
        logical: &LogicalPlan,
        options: DistributionOptions,
    ) -> Result<DistributionOptions> {
        if self.site.broadcast_failed.swap(false, Ordering::Relaxed) && options.allow_broadcast {
            return Ok(DistributionOptions { allow_broadcast: false });
        }
        // After an outdated sample, a join may hold its larger side in memory.
        if is_memory_limit(&error) && provider::ignore_statistics(logical).map_err(from_datafusion_error)? {
            return Ok(options);
        }
        Err(error)
    }

    /// Makes all later parts of the query use one read view on each replicaset.
    fn share_read_views(&self) {
        self.read_views.get_or_init(|| Arc::new(SharedReadViews::new(self.site.cluster.clone(), self.table_ids())));
    }

    /// Returns the context in which a plan of this query runs on this instance, with its read view.
    async fn site_for(&self, plan: &Arc<dyn ExecutionPlan>) -> Result<Arc<ExecutionSite>> {
        let has_later_parts = self.read_views.get().is_some();
        if !self.tables.is_empty() && !self.has_snapshot_for_all_parts.swap(has_later_parts, Ordering::Relaxed) {
            let reads = read_views::query_reads(plan, self.table_ids(), has_later_parts);
            self.site.cluster.begin_query(reads, self.site.deadline).await?;
        }
        if read_views::count_storage_readers(plan) > 1 {
            self.share_read_views();
        }
        let site = self.site.for_fragment(BTreeMap::new(), BTreeMap::new());
        Ok(Arc::new(ExecutionSite { shared_read_views: self.read_views.get().cloned(), ..site }.with_read_view(plan)))
    }
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        self.site.stop.set();
        self.site.cluster.count_rows_read(self.site.rows_read.load(Ordering::Relaxed));
    }
}

impl Engine {
    /// `memory_bytes_max` limits the memory of all queries of this instance together.
    pub fn new(memory_bytes_max: usize) -> Self {
        function_memory::propagate_to_spawned_tasks();
        let pool = Arc::new(GreedyMemoryPool::new(memory_bytes_max));
        Self {
            session: Session::new(),
            pool,
            spill_folder: None,
            shuffle_outputs: Arc::default(),
            shared_pools: SharedPools::default(),
        }
    }

    /// Lets another planner take the callers that it serves.
    pub fn with_planner(self, planner: Arc<dyn crate::planner::Planner>) -> Self {
        Self { session: Session::with_planner(Some(planner)), ..self }
    }

    /// Lets sorts, aggregates, joins and shuffles spill to a folder. Without one, they fail when they exceed their memory.
    pub fn with_spill_folder(self, folder: Option<SpillFolder>) -> Self {
        Self { spill_folder: folder.map(Arc::new), ..self }
    }

    /// Creates a temporary file for rows that wait for their reader. Must be called on a worker thread.
    ///
    /// Errors: `LimitExceeded` if this instance has no temporary files; `Storage`.
    pub fn create_result_file(&self) -> Result<ResultFile> {
        let folder = self.spill_folder.clone().ok_or_else(|| {
            Error::new(Code::LimitExceeded, "the unread rows of a query need a temporary file, but sql_spill_max is 0")
                .with_hint("fetch all rows or close the cursor before the next statement")
        })?;
        ResultFile::create(folder)
    }

    /// Returns the memory that all queries currently reserve.
    pub fn memory_bytes(&self) -> usize {
        self.pool.reserved()
    }

    /// Runs a query. Dropping the future cancels it everywhere.
    pub async fn query(&self, cluster: Arc<dyn DataReader>, input: QueryInput<'_>) -> Result<QueryOutput> {
        let query = async {
            let mut running = self.start(cluster, &input, false);
            Ok(self.run(&mut running, &input).await?.0)
        };
        with_budget(&input, query).await
    }

    /// Resolves the names of a query in place, and returns the columns of its result.
    ///
    /// Errors: see `resolve`.
    pub fn resolve(&self, schema: &dyn Schema, query: &mut Query) -> Result<Vec<Output>> {
        self.session.resolve(schema, query)
    }

    /// Plans a query without running it, and returns its columns with PostgreSQL's names for their types.
    ///
    /// Errors: name and type errors.
    pub fn fields(&self, schema: &Arc<dyn Schema>, query: &Query) -> Result<Vec<Field>> {
        depth::check_depth(query)?;
        let (plan, outputs) = ProductScale::first(&**schema).first_plan(|products| {
            let (plan, outputs, _) = self.session.logical_plan(schema, query, Purpose::Statement(&[]), products)?;
            Ok((self.session.coerce_types(plan)?, outputs))
        })?;
        let columns = outputs.into_iter().zip(plan.schema().fields());
        Ok(columns.map(|(output, field)| Field::new(output.name, types::postgres_type(field))).collect())
    }

    /// See `Planner::describe`.
    ///
    /// Errors: also `Internal` for a caller that no planner serves.
    pub fn describe(&self, schema: &dyn Schema, query: &Query, parameters: &mut [Type]) -> Result<Vec<Field>> {
        let planner = self.session.planner_for(schema).ok_or_else(|| Error::internal("the caller has no planner"))?;
        planner.describe(schema, query, parameters)
    }

    /// See `Planner::qualify`.
    ///
    /// Errors: also `Internal` for a caller that no planner serves.
    pub fn qualify(&self, schema: &dyn Schema, query: &mut Query) -> Result<QualifiedQuery> {
        let planner = self.session.planner_for(schema).ok_or_else(|| Error::internal("the caller has no planner"))?;
        planner.qualify(schema, query)
    }

    /// See `Planner::record_types`. The list is empty for a caller that no planner serves.
    pub fn record_types(&self, schema: &dyn Schema, query: &Query) -> Result<Vec<Option<sqlparser::ast::DataType>>> {
        self.session.planner_for(schema).map_or(Ok(Vec::new()), |planner| planner.record_types(schema, query))
    }

    /// Checks the query of a new view.
    ///
    /// Errors: name and type errors, also for a date such as `'today'`, which each reader would read differently.
    pub fn check_view(&self, schema: &Arc<dyn Schema>, query: &Query) -> Result<()> {
        if schema.has_postgres_types() {
            depth::check_depth(query)?;
            ProductScale::first(&**schema)
                .first_plan(|products| self.session.logical_plan(schema, query, Purpose::View, products))?;
        }
        Ok(())
    }

    /// Plans a query for the light executor, and returns it with its columns.
    ///
    /// Errors: name and type errors; `Unsupported` for what the light executor lacks.
    pub fn lower_query(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::planner::Query, Vec<ResultColumn>)> {
        if let Some(planner) = self.session.planner_for(&**schema) {
            return planner.lower_query(&**schema, query, parameters);
        }
        let (plan, columns) = self.typed_plan(schema, query, parameters)?;
        Ok((lowering::lower_query(&plan, parameters)?, columns))
    }

    /// Like `lower_query`, for the select list and the WHERE clause alone.
    pub fn lower_projection(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::Projection, Vec<ResultColumn>)> {
        if let Some(planner) = self.session.planner_for(&**schema) {
            return planner.lower_projection(&**schema, query, parameters);
        }
        let (plan, columns) = self.typed_plan(schema, query, parameters)?;
        Ok((lowering::lower_projection(&plan, parameters)?, columns))
    }

    /// Builds a logical plan with typed placeholders and all its casts.
    fn typed_plan(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(LogicalPlan, Vec<ResultColumn>)> {
        depth::check_depth(query)?;
        let (plan, outputs, shared) = ProductScale::first(&**schema)
            .first_plan(|products| self.session.logical_plan(schema, query, Purpose::Cache(parameters), products))?;
        if !shared.is_empty() || materialize::next_subplan(&plan).map_err(from_datafusion_error)?.is_some() {
            return Err(light::planner::unsupported("a part of it must be computed once and read several times"));
        }
        let plan = self.session.coerce_types(plan)?;
        let columns = result_columns(outputs, [plan.schema().as_arrow(); 2], &**schema);
        Ok((plan, columns))
    }

    /// Whether a query may return different rows when it runs again on the same tables.
    pub fn is_nondeterministic(&self, query: &Query) -> Result<bool> {
        materialize::is_nondeterministic(query)
    }

    /// Whether the function with this lower-case name is an aggregate.
    pub fn is_aggregate(&self, name: &str) -> bool {
        self.session.is_aggregate(name)
    }

    /// Describes the plan of a query. Its scalar subqueries do run, since the plan depends on their values.
    pub async fn explain(&self, cluster: Arc<dyn DataReader>, input: QueryInput<'_>) -> Result<Vec<String>> {
        let explain = async {
            let mut running = self.start(cluster, &input, false);
            running.calls.is_explained = true;
            let (logical, _) = self.logical_plan(&mut running, &input).await?;
            server_calls::check_explainable(&logical)?;
            let logical = match plan_calls(&logical, |call| is_interpreted(call) || is_notify(call)) {
                true => self.keep_calls(&running, logical).await?,
                false => self.run_first_parts(&mut running, logical, None, None).await?,
            };
            let (logical, _domains) = self.decorrelate(&running, &logical).await?;
            let plan = self.physical_plan(&running, &logical, DistributionOptions { allow_broadcast: true }).await?;
            let plan = lookups::enable_lookups_for_explain(plan, &running.site).map_err(from_datafusion_error)?;
            let planner = self.session.planner_for(&*running.site.schema);
            let lines = match running.has_hidden_values() {
                true => explain::redacted_lines(&plan),
                false => explain::with_printed_kernels(explain::plan_lines(&plan), &plan, planner),
            };
            Ok([lines, running.describe_light_rows()].concat())
        };
        with_budget(&input, explain).await
    }

    /// Runs a query and returns its plan with row counts and times, by stage and replicaset.
    pub async fn explain_analyze(&self, cluster: Arc<dyn DataReader>, input: QueryInput<'_>) -> Result<Vec<String>> {
        let began = Instant::now();
        let analyze = async {
            let mut running = self.start(cluster, &input, true);
            running.calls.is_explained = true;
            let (output, plan) = self.run(&mut running, &input).await?;
            let memory_bytes = running.peak_memory_bytes.load(Ordering::Relaxed);
            let mut lines = vec![explain::analyze_summary_line(output.row_count(), began.elapsed(), memory_bytes)];
            let planner = self.session.planner_for(&*running.site.schema);
            let analyzed = explain::with_printed_kernels(explain::analyzed_lines(&plan), &plan, planner);
            let is_redacted =
                running.has_hidden_values() || explain::may_quote_rows(&analyzed) && running.has_hidden_tables();
            lines.extend(if is_redacted { explain::redacted_lines(&plan) } else { analyzed });
            lines.extend(running.describe_light_rows());
            Ok(lines)
        };
        with_budget(&input, analyze).await
    }

    /// Starts a fragment on its storage, or the reading of a shuffle's partition. Errors during execution are returned
    /// as frames of the stream.
    pub async fn run_fragment(
        &self,
        cluster: Arc<dyn DataReader>,
        request: Vec<u8>,
        stop: StopFlag,
    ) -> Result<Box<dyn FragmentFrames>> {
        if let Some(request) = ReadPartitionRequest::decode(&request)? {
            return self.shuffle_outputs.open(request, cluster);
        }
        let request = RunFragmentRequest::decode(&request)?;
        let (folder, outputs) = (self.spill_folder.clone(), self.shuffle_outputs.clone());
        let site = Arc::new(fragment::execution_site_for(cluster, &request, folder, outputs, stop).await?);
        fragment::start(
            &request.plan,
            self.session.fragment_context(site.clone(), &self.pool),
            &site,
            &self.shared_pools,
        )
    }

    fn start(&self, cluster: Arc<dyn DataReader>, input: &QueryInput<'_>, analyze: bool) -> RunningQuery {
        let limits = input.limits;
        let site = ExecutionSite {
            schema: cluster.schema(),
            cluster,
            deadline: limits.deadline,
            memory_bytes_max: limits.memory_bytes_max,
            spill_folder: self.spill_folder.clone(),
            shuffle_outputs: self.shuffle_outputs.clone(),
            buckets: Default::default(),
            broadcasts: Default::default(),
            analyze,
            read_view: None,
            shared_read_views: None,
            broadcast_failed: Arc::default(),
            rows_read: Arc::default(),
            stop: input.stop.child(),
        };
        let mut products = ProductScale::first(&*site.schema);
        if input.prefers_exact_products {
            products.prefer_exact();
        }
        RunningQuery {
            products,
            site: Arc::new(site),
            limits,
            tables: Vec::new(),
            may_use_light: input.may_use_light,
            light_rows: None,
            read_views: OnceLock::new(),
            has_snapshot_for_all_parts: AtomicBool::new(false),
            reservations: Vec::new(),
            has_subquery_values: AtomicBool::new(false),
            calls: calls::MadeCalls::default(),
            rerun: None,
            peak_memory_bytes: AtomicUsize::new(0),
        }
    }

    /// Forgets all of a run but the scale of its products. A query with effects also keeps their results, and the
    /// snapshot that does not show them.
    fn restart(&self, running: &mut RunningQuery, input: &QueryInput<'_>) {
        if running.rerun.is_some() {
            running.calls = calls::MadeCalls::default();
            return;
        }
        let products = running.products.clone();
        *running = self.start(running.site.cluster.clone(), input, running.site.analyze);
        running.products = products;
    }

    /// Runs a query. If buckets or tables changed meanwhile, the caller may retry: no row has been returned yet.
    async fn run(
        &self,
        running: &mut RunningQuery,
        input: &QueryInput<'_>,
    ) -> Result<(QueryOutput, Arc<dyn ExecutionPlan>)> {
        loop {
            match self.run_once(running, input).await {
                Err(error) => running.products.fall_back(error)?,
                done => return done,
            }
            self.restart(running, input);
        }
    }

    async fn run_once(
        &self,
        running: &mut RunningQuery,
        input: &QueryInput<'_>,
    ) -> Result<(QueryOutput, Arc<dyn ExecutionPlan>)> {
        let (logical, outputs) = self.logical_plan(running, input).await?;
        let declared = Arc::clone(logical.schema().inner());
        let logical = self.run_first_parts(running, logical, input.caller, input.rows_needed).await?;
        let (rows, plan) = self.execute(running, &logical, running.limits.rows_max).await?;
        let schema = types::with_type_marks_of(&declared, &plan.schema());
        let columns = result_columns(outputs, [&declared, &schema], &*running.site.schema);
        Ok((
            QueryOutput { columns, schema, batches: rows.batches, _reservation: Some(Arc::new(rows.reservation)) },
            plan,
        ))
    }

    /// Builds the logical plan, with parameters replaced by literals, and shared WITH queries by their rows.
    async fn logical_plan(
        &self,
        running: &mut RunningQuery,
        input: &QueryInput<'_>,
    ) -> Result<(LogicalPlan, Vec<Output>)> {
        depth::check_depth(&input.query)?;
        let plan_with = |products: &ProductScale| {
            self.session.logical_plan(&running.site.schema, &input.query, Purpose::Statement(&input.params), products)
        };
        let (plan, outputs, shared) = match &mut running.rerun {
            Some(rerun) => rerun.next_plan()?,
            None => running.products.first_plan(plan_with)?,
        };
        let plan = running.make_early_calls(plan).await?;
        let has_effects = || plan_calls(&plan, |call| has_effect(call) || may_write(call));
        if running.rerun.is_none() && running.products.has_next() && has_effects() {
            running.rerun = Some(rerun::Rerun::new(running.products.clone(), plan_with));
            running.may_use_light = false;
            running.share_read_views();
        }
        let plans = shared.iter().map(|part| &part.plan).chain([&plan]);
        running.tables = provider::tables_of(plans).map_err(from_datafusion_error)?;
        running.site.cluster.check_scans(&running.table_ids())?;
        if plan_calls(&plan, is_server_call) {
            // The calls could store values that the query has read.
            running.site.cluster.permit_replicas(false);
        }
        let mut computed = Vec::new();
        for part in shared {
            running.share_read_views();
            running.may_use_light = false;
            let inner = materialize::replace_with_scans(part.plan.clone(), &computed).map_err(from_datafusion_error)?;
            let inner = self.materialize_shared_subplans(running, inner, None).await?;
            let inner = self.inline_scalar_subqueries(running, inner).await?;
            let rows = self.execute_part(running, &inner, usize::MAX).await?;
            computed.push(part.with_rows(&rows.batches).map_err(from_datafusion_error)?);
            running.reservations.push(rows.reservation);
        }
        Ok((materialize::replace_with_scans(plan, &computed).map_err(from_datafusion_error)?, outputs))
    }

    /// Runs shared subplans and uncorrelated scalar subqueries, and puts their results into the plan.
    async fn run_first_parts(
        &self,
        running: &mut RunningQuery,
        plan: LogicalPlan,
        caller: Option<&dyn FunctionCaller>,
        rows_needed: Option<usize>,
    ) -> Result<LogicalPlan> {
        let plan = self.with_light_rows(running, plan).await?;
        let plan = running.prepare_server_calls(plan).await?;
        let plan = self.materialize_shared_subplans(running, plan, caller).await?;
        let plan = self.inline_scalar_subqueries(running, plan).await?;
        let plan = self.defer_errors_of_guarded_subqueries(running, plan).await?;
        self.make_server_calls(running, plan, caller, rows_needed).await
    }

    /// Runs the nondeterministic subplans that are read several times, and replaces them with their rows.
    async fn materialize_shared_subplans(
        &self,
        running: &mut RunningQuery,
        mut plan: LogicalPlan,
        caller: Option<&dyn FunctionCaller>,
    ) -> Result<LogicalPlan> {
        while let Some(part) = materialize::next_subplan(&plan).map_err(from_datafusion_error)? {
            running.share_read_views();
            let inner = self.inline_scalar_subqueries(running, part.plan.clone()).await?;
            let inner = self.make_server_calls(running, inner, caller, None).await?;
            let CollectedRows { batches, reservation: held } = self.execute_part(running, &inner, usize::MAX).await?;
            running.reservations.push(held);
            plan = part
                .with_rows(&batches)
                .and_then(|rows| materialize::replace_with_scans(plan, &[rows]))
                .map_err(from_datafusion_error)?;
        }
        Ok(plan)
    }

    /// Turns correlated subqueries into joins, and materializes the domains (distinct outer values) whose subplans are
    /// too large to inline. Returns the plan and the memory reservations of those rows.
    async fn decorrelate(
        &self,
        running: &RunningQuery,
        logical: &LogicalPlan,
    ) -> Result<(LogicalPlan, Vec<MemoryReservation>)> {
        let schema = &running.site.schema;
        let or_null =
            self.session.scalar_function(unnest::PARTIAL_FUNCTION_OR_NULL).filter(|_| schema.supports_format_24());
        let (plan, mut domains) =
            unnest::unnest(logical.clone(), running.light_rows.is_some(), schema.supports_format_17(), or_null)
                .map_err(from_datafusion_error)?;
        unnest::clear_unused_columns(&plan, &mut domains, &|plan| self.session.optimize(plan, &**schema))
            .map_err(from_datafusion_error)?;
        let (mut computed, mut reservations) = (Vec::new(), Vec::new());
        for domain in domains {
            running.share_read_views();
            let inner =
                materialize::replace_with_scans(domain.plan.clone(), &computed).map_err(from_datafusion_error)?;
            let (rows, _) = self.execute_decorrelated(running, &inner, usize::MAX).await?;
            computed.push(domain.with_rows(&rows.batches).map_err(from_datafusion_error)?);
            reservations.push(rows.reservation);
        }
        Ok((materialize::replace_with_scans(plan, &computed).map_err(from_datafusion_error)?, reservations))
    }

    async fn physical_plan(
        &self,
        running: &RunningQuery,
        logical: &LogicalPlan,
        options: DistributionOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let plan = self.session.physical_plan(logical, &*running.site.schema).await?;
        self.session
            .check_plan(distribution::distribute(plan, &*running.site.schema, options).map_err(from_datafusion_error)?)
    }

    /// Builds the plan to execute: joins can be cancelled, nodes that copy values get small batches, sorts and
    /// aggregates can spill, and unions keep the order of their branches.
    async fn executable_plan(
        &self,
        running: &RunningQuery,
        logical: &LogicalPlan,
        options: DistributionOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let plan = split_batches::insert_split_nodes(self.physical_plan(running, logical, options).await?)
            .map_err(from_datafusion_error)?;
        let plan = make_joins_cancellable(plan).map_err(from_datafusion_error)?;
        spill::enable_spilling(plan, &running.site)
            .and_then(|plan| unions::read_branches_in_turn(plan, true))
            .map_err(from_datafusion_error)
    }

    async fn execute(
        &self,
        running: &RunningQuery,
        logical: &LogicalPlan,
        rows_max: usize,
    ) -> Result<(CollectedRows, Arc<dyn ExecutionPlan>)> {
        let (logical, _domains) = self.decorrelate(running, logical).await?;
        self.execute_decorrelated(running, &logical, rows_max).await
    }

    /// Runs a plan. If it fails by a wrong estimate, plans and runs it again.
    async fn execute_decorrelated(
        &self,
        running: &RunningQuery,
        logical: &LogicalPlan,
        rows_max: usize,
    ) -> Result<(CollectedRows, Arc<dyn ExecutionPlan>)> {
        let mut options = DistributionOptions { allow_broadcast: true };
        loop {
            let plan = self.executable_plan(running, logical, options).await?;
            match self.collect(running, plan.clone(), rows_max).await {
                Ok(rows) => return Ok((rows, plan)),
                Err(error) => options = running.fall_back(error, logical, options)?,
            }
        }
    }

    async fn collect(
        &self,
        running: &RunningQuery,
        plan: Arc<dyn ExecutionPlan>,
        rows_max: usize,
    ) -> Result<CollectedRows> {
        let context = self.session.task_context(running.site_for(&plan).await?, &self.pool);
        let pool = query_pool(&context).map_err(from_datafusion_error)?;
        let held = MemoryConsumer::new("result").register(context.memory_pool());
        let mut bytes = RecordBatchMemoryCounter::new();
        let mut stream = function_memory::execute_tracked(plan, context).map_err(from_datafusion_error)?;
        let (mut batches, mut rows) = (Vec::new(), 0);
        while let Some(batch) = stream.next().await {
            let batch = batch.map_err(from_datafusion_error)?;
            rows += batch.num_rows();
            if rows > rows_max {
                return Err(too_many_result_rows(rows_max));
            }
            held.try_grow(bytes.count_batch(&batch)).map_err(from_datafusion_error)?;
            batches.push(batch);
        }
        running.peak_memory_bytes.fetch_max(pool.peak_bytes(), Ordering::Relaxed);
        Ok(CollectedRows { batches, reservation: held })
    }
}

/// The error for a result above the limit on rows.
pub fn too_many_result_rows(rows_max: usize) -> Error {
    Error::new(Code::LimitExceeded, format!("the result has more than {rows_max} rows"))
        .with_hint("add LIMIT, or raise the limit on rows")
}

/// `declared` is the schema before optimization, which has all marks of the binder.
fn result_columns(
    outputs: Vec<Output>,
    [declared, result]: [&ArrowSchema; 2],
    schema: &dyn Schema,
) -> Vec<ResultColumn> {
    let types =
        declared.fields().iter().zip(result.fields()).map(|(declared, field)| match types::result_type(field) {
            ty if !schema.uses_binder() => ty,
            ResultType::Text if types::postgres_type(declared) == Type::BPCHAR => ResultType::ANY_CHAR,
            ty => ty.without_padding(),
        });
    outputs.into_iter().zip(types).map(|(output, ty)| ResultColumn { name: output.name, ty }).collect()
}

/// Stops `work` when it exceeds the query's budget, and turns a panic into an error.
async fn with_budget<T>(input: &QueryInput<'_>, work: impl Future<Output = Result<T>>) -> Result<T> {
    let Limits { deadline, memory_bytes_max, .. } = input.limits;
    let (budget, work) = (Budget { stop: input.stop.clone(), deadline, memory_bytes_max }, pin!(work));
    let work = budget.run_future(work);
    match tokio::time::timeout_at(deadline.into(), AssertUnwindSafe(work).catch_unwind()).await {
        Err(_) => Err(Error::new(Code::Timeout, "the query timed out")),
        Ok(Err(_)) => Err(Error::internal("the query engine panicked")),
        Ok(Ok(result)) => result?,
    }
}

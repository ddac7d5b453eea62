//! Implements the front end's `QueryEngine` with the engine.

use async_trait::async_trait;
use datafusion::arrow::datatypes::FieldRef;
use model::msgpack::Reader;
use model::{ColumnType, Error, ExecutorChoice, Result, Value};
use postgres::types::{Field, Type};
use sql_cluster::result::{ResultColumn, RowSet, RowSink};
use sql_cluster::{CallSeries, Cluster, FunctionCaller, Schema, ServerCall};
use sql_engine::{Engine, Limits, QueryInput, QueryOutput, encode};
use sql_front::exec::slots::{QuerySlot, QuerySlots};
use sql_front::queries::{QueryEngine, QueryRequest, RowStream};
use sql_functions::errors::from_datafusion_error;
use sql_functions::limits::value_size::rows_within_copy_limit;
use sql_functions::types::{is_vector, stored_type};
use sql_syntax::parameter::Parameters;
use sql_syntax::qualified::QualifiedQuery;
use sql_syntax::server_functions::has_side_effects_without_from;
use sqlparser::ast::{DataType, Query};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Instant;
use tokio::sync::Mutex;

/// Query limits that can be reconfigured at run time. A query uses the values in force when it begins.
#[derive(Debug)]
pub struct QueryLimits {
    pub rows_max: AtomicUsize,
    pub memory_bytes_max: AtomicUsize,
    /// The slots of queries that run at the same time.
    pub slots: QuerySlots,
}

impl QueryLimits {
    /// `memory_bytes_max` applies to one query on one instance.
    pub fn new(rows_max: usize, memory_bytes_max: usize, concurrent_max: usize) -> Self {
        Self {
            rows_max: rows_max.into(),
            memory_bytes_max: memory_bytes_max.into(),
            slots: QuerySlots::new(concurrent_max),
        }
    }
}

/// The query engine together with the limits that it applies to each query.
#[derive(Clone)]
pub struct EngineWithLimits {
    pub engine: Arc<Engine>,
    pub limits: Arc<QueryLimits>,
}

/// An engine that only plans. It has no memory and no slots to run a query.
pub fn planning_engine() -> &'static dyn QueryEngine {
    static PLANNER: LazyLock<EngineWithLimits> = LazyLock::new(|| only_for_planning(Engine::new(0)));
    &*PLANNER
}

/// Gives an engine limits within which no query runs.
pub fn only_for_planning(engine: Engine) -> EngineWithLimits {
    EngineWithLimits { engine: Arc::new(engine), limits: Arc::new(QueryLimits::new(0, 0, 0)) }
}

impl EngineWithLimits {
    fn input<'a>(&self, request: QueryRequest<'_>, caller: &'a dyn FunctionCaller) -> QueryInput<'a> {
        let limits = Limits {
            rows_max: request.rows_max.min(self.limits.rows_max.load(Ordering::Relaxed)),
            memory_bytes_max: request.memory_bytes_max.min(self.limits.memory_bytes_max.load(Ordering::Relaxed)),
            deadline: request.deadline,
        };
        // The light executor has its own limit on memory, which a lower one of the query would not bind.
        let may_use_light =
            request.executor != ExecutorChoice::DataFusion && limits.memory_bytes_max >= light::BYTES_MAX;
        QueryInput {
            query: *request.query,
            params: Vec::new(),
            limits,
            rows_needed: request.rows_needed,
            stop: request.stop,
            may_use_light,
            prefers_exact_products: request.prefers_exact_products,
            caller: Some(caller),
        }
    }

    /// Waits for the slot of a query.
    async fn admit(&self, cluster: &dyn Cluster, request: &QueryRequest<'_>) -> Result<HeldSlot<'_>> {
        // Releasing a lock or cancelling a query must be possible while all slots are taken.
        let slots =
            (!cluster.is_monitoring() && !has_side_effects_without_from(&request.query)?).then_some(&self.limits.slots);
        let held = HeldSlot { slots, slot: Mutex::new(None), deadline: request.deadline };
        held.take().await?;
        Ok(held)
    }
}

#[async_trait]
impl QueryEngine for EngineWithLimits {
    async fn query(&self, cluster: &Arc<dyn Cluster>, request: QueryRequest<'_>) -> Result<Box<dyn RowStream>> {
        let slot = self.admit(&**cluster, &request).await?;
        let caller = SlotReleasingCaller { caller: request.caller, slot: &slot };
        let output = self.engine.query(cluster.clone(), self.input(request, &caller)).await?;
        Ok(Box::new(Batches::new(output)))
    }

    async fn stream(
        &self,
        cluster: &Arc<dyn Cluster>,
        request: QueryRequest<'_>,
        sink: &dyn RowSink,
    ) -> Result<RowSet> {
        let (slot, rows_max) = (self.admit(&**cluster, &request).await?, request.rows_max);
        let caller = SlotReleasingCaller { caller: request.caller, slot: &slot };
        let sink = SlotReleasingSink { sink, slot: &slot };
        self.engine.stream(cluster.clone(), self.input(request, &caller), rows_max, &sink).await
    }

    fn resolve(&self, schema: &dyn Schema, query: &mut Query) -> Result<Vec<(String, String)>> {
        let outputs = self.engine.resolve(schema, query)?;
        Ok(outputs.into_iter().map(|output| (output.planned, output.name)).collect())
    }

    fn qualify(&self, schema: &dyn Schema, query: &mut Query) -> Result<QualifiedQuery> {
        self.engine.qualify(schema, query)
    }

    fn fields(&self, schema: &Arc<dyn Schema>, query: &Query) -> Result<Vec<Field>> {
        if schema.uses_binder() { self.describe(&**schema, query, &mut []) } else { self.engine.fields(schema, query) }
    }

    fn describe(&self, schema: &dyn Schema, query: &Query, parameters: &mut [Type]) -> Result<Vec<Field>> {
        self.engine.describe(schema, query, parameters)
    }

    fn record_types(&self, schema: &dyn Schema, query: &Query) -> Result<Vec<Option<DataType>>> {
        // Earlier builds cannot read the text of a record.
        if schema.supports_format_24() { self.engine.record_types(schema, query) } else { Ok(Vec::new()) }
    }

    fn check_view(&self, schema: &Arc<dyn Schema>, query: &Query) -> Result<()> {
        self.engine.check_view(schema, query)
    }

    fn lower_query(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::planner::Query, Vec<ResultColumn>)> {
        self.engine.lower_query(schema, query, parameters)
    }

    fn lower_projection(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::Projection, Vec<ResultColumn>)> {
        self.engine.lower_projection(schema, query, parameters)
    }

    fn is_nondeterministic(&self, query: &Query) -> Result<bool> {
        self.engine.is_nondeterministic(query)
    }

    fn is_aggregate(&self, name: &str) -> bool {
        self.engine.is_aggregate(name)
    }

    async fn explain(
        &self,
        cluster: &Arc<dyn Cluster>,
        request: QueryRequest<'_>,
        analyze: bool,
    ) -> Result<Vec<String>> {
        let slot = self.admit(&**cluster, &request).await?;
        let caller = SlotReleasingCaller { caller: request.caller, slot: &slot };
        let input = self.input(request, &caller);
        if analyze {
            self.engine.explain_analyze(cluster.clone(), input).await
        } else {
            self.engine.explain(cluster.clone(), input).await
        }
    }
}

/// The slot of a running query, which it gives up while it does no work of its own.
#[derive(Debug)]
struct HeldSlot<'s> {
    /// None for a query that needs no slot.
    slots: Option<&'s QuerySlots>,
    slot: Mutex<Option<QuerySlot<'s>>>,
    deadline: Instant,
}

impl HeldSlot<'_> {
    async fn take(&self) -> Result<()> {
        let mut slot = self.slot.lock().await;
        if let Some(slots) = self.slots
            && slot.is_none()
        {
            *slot = Some(slots.take(self.deadline).await?);
        }
        Ok(())
    }

    async fn release(&self) {
        *self.slot.lock().await = None;
    }
}

/// Frees a query's slot while its functions run or wait for a lock. Their queries, and those of the lock's holder,
/// take slots too, and could else wait for it forever.
struct SlotReleasingCaller<'a, 's> {
    caller: &'a dyn FunctionCaller,
    slot: &'a HeldSlot<'s>,
}

#[async_trait]
impl FunctionCaller for SlotReleasingCaller<'_, '_> {
    fn begin_calls(&self) -> Box<dyn CallSeries + '_> {
        self.caller.begin_calls()
    }

    fn before_notification(&self) {
        self.caller.before_notification();
    }

    fn after_server_call(&self, call: &ServerCall) {
        self.caller.after_server_call(call);
    }

    async fn pause_query(&self) {
        self.slot.release().await;
    }

    async fn resume_query(&self) -> Result<()> {
        self.slot.take().await
    }
}

/// Frees a query's slot while the query waits for its reader, so that idle cursors keep no other query from running.
#[derive(Debug)]
struct SlotReleasingSink<'a, 's> {
    sink: &'a dyn RowSink,
    slot: &'a HeldSlot<'s>,
}

#[async_trait]
impl RowSink for SlotReleasingSink<'_, '_> {
    async fn send(&self, rows: RowSet) -> Result<()> {
        self.slot.release().await;
        self.sink.send(rows).await?;
        self.slot.take().await
    }

    fn has_rows(&self) -> bool {
        self.sink.has_rows()
    }
}

/// A finished query result that is returned one batch at a time.
struct Batches {
    output: QueryOutput,
}

impl Batches {
    fn new(mut output: QueryOutput) -> Self {
        output.batches.reverse();
        Self { output }
    }
}

#[async_trait]
impl RowStream for Batches {
    fn columns(&self) -> &[ResultColumn] {
        &self.output.columns
    }

    fn stored_types(&self) -> Vec<Option<ColumnType>> {
        let stored = |field: &FieldRef| stored_type(field);
        self.output.schema.fields().iter().map(stored).collect()
    }

    fn is_vector(&self, column: usize) -> bool {
        self.output.schema.fields().get(column).is_some_and(|field| is_vector(field))
    }

    async fn next_encoded(&mut self, out: &mut Vec<u8>) -> Result<Option<usize>> {
        let Some(batch) = self.output.batches.pop() else { return Ok(None) };
        let (rows, fit) = (batch.num_rows(), rows_within_copy_limit(&batch).map_err(from_datafusion_error)?);
        if fit < rows {
            self.output.batches.push(batch.slice(fit, rows - fit));
        }
        encode::write_batch(&batch.slice(0, fit), &self.output.schema, out)?;
        Ok(Some(fit))
    }

    /// Converts through MessagePack, where each type already has the form that columns accept.
    async fn next_values(&mut self) -> Result<Option<Vec<Vec<Value>>>> {
        let mut encoded = Vec::new();
        let Some(count) = self.next_encoded(&mut encoded).await? else { return Ok(None) };
        let mut reader = Reader::new(&encoded);
        let row = |_| match reader.value()? {
            Value::Array(row) => Ok(row),
            other => Err(Error::internal(format!("the query engine returned {} instead of a row", other.kind()))),
        };
        (0..count).map(row).collect::<Result<_>>().map(Some)
    }
}

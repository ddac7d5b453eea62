//! Runs a join in memory if its left input fits, and otherwise in parts from temporary files.
//!
//! DataFusion's joins cannot change their mind once they have begun. So the left input is collected here first.

use super::join_node::JoinNode;
use super::join_parts::JoinParts;
use super::{Batches, SpillFolder, StartedInputs};
use crate::run::long_arrays::{copies_max, has_arrays};
use crate::run::site::{context_without_functions, query_pool};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::limit::LimitStream;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricBuilder};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, TryStreamExt, stream};
use sql_functions::limits::check_budget;
use sql_functions::limits::memory::QueryPool;
use std::sync::Arc;

/// The share of the free memory, in percent, beyond which a join spills, and the share of each of its parts.
const WHOLE_SHARE_PERCENT: usize = 75;
const PART_SHARE_PERCENT: usize = 50;
/// The limit on a round of partitioning, and on its fraction of the query's memory.
const ROUND_BYTES_MAX: usize = 4 << 20;
const ROUNDS_IN_MEMORY: usize = 16;

/// One execution of a join that may spill.
pub struct SpillingJoin {
    pub plan: Arc<dyn ExecutionPlan>,
    pub node: JoinNode,
    pub folder: Arc<SpillFolder>,
    pub context: Arc<TaskContext>,
    /// They stay empty unless the join spills.
    pub metrics: ExecutionPlanMetricsSet,
}

impl SpillingJoin {
    pub async fn start(self, [left, right]: [Batches; 2]) -> DfResult<Batches> {
        let (pool, mut left) = (query_pool(&self.context)?, left.fuse());
        let memory = MemoryConsumer::new("input of a join").register(self.context.memory_pool());
        let (mut batches, mut buffers, mut rows, mut bytes) = (Vec::new(), RecordBatchMemoryCounter::new(), 0, 0);
        while let Some(batch) = left.try_next().await? {
            (rows, bytes) = (rows + batch.num_rows(), bytes + buffers.count_batch(&batch));
            batches.push(batch);
            let bytes_max = self.share(pool.free_bytes().saturating_add(memory.size()), WHOLE_SHARE_PERCENT);
            // A single row cannot be divided.
            if rows > 1 && self.node.memory_for(rows, bytes) > bytes_max || memory.try_resize(bytes).is_err() {
                return self.spill([release_in_turn(batches, memory).chain(left).boxed(), right], pool).await;
            }
        }
        if rows > 0 && [0, 1].iter().any(|side| has_arrays(&self.node.input_schema(*side), &[])) {
            return self.start_with_arrays(batches, right).await;
        }
        // The join reserves the memory again, in the same poll.
        execute(&self.plan, [stream::iter(batches).map(Ok).boxed(), right], &self.context)
    }

    /// Starts the join with batches that are small enough for the arrays of the left rows and of the first right ones.
    async fn start_with_arrays(self, left: Vec<RecordBatch>, right: Batches) -> DfResult<Batches> {
        let mut right = right.try_filter(|batch| std::future::ready(batch.num_rows() > 0)).fuse();
        let (first, config) = (right.try_next().await?, self.context.session_config().clone());
        let rows_max = left.iter().chain(&first).map(copies_max).fold(config.batch_size(), usize::min);
        let split = move |batch: RecordBatch| {
            let rows = batch.num_rows();
            let part = move |at: usize| check_budget().map(|()| batch.slice(at, rows_max.min(rows - at)));
            stream::iter((0..rows).step_by(rows_max).map(part))
        };
        let right = stream::iter(first.map(Ok)).chain(right).map_ok(split).try_flatten().boxed();
        let context = context_without_functions(config.with_batch_size(rows_max), self.context.runtime_env());
        let joined = execute(&self.plan, [stream::iter(left).map(Ok).boxed(), right], &context)?;
        Ok(joined.map(|batch| check_budget().and(batch)).boxed())
    }

    fn share(&self, free_bytes: usize, percent: usize) -> usize {
        (free_bytes / 100 * percent).min(self.folder.join_bytes_max())
    }

    async fn spill(self, inputs: [Batches; 2], pool: Arc<QueryPool>) -> DfResult<Batches> {
        let round_bytes = ROUND_BYTES_MAX.min(pool.bytes_max() / ROUNDS_IN_MEMORY).min(self.folder.join_bytes_max());
        let spilled_bytes = MetricBuilder::new(&self.metrics).spilled_bytes(0);
        let part_count = MetricBuilder::new(&self.metrics).counter("parts", 0);
        let mut parts = JoinParts::new(self.folder.clone(), round_bytes.max(1), spilled_bytes);
        parts.add(&self.node, inputs, 0).await?;
        let (schema, fetch, metrics) = (self.plan.schema(), self.plan.fetch(), BaselineMetrics::new(&self.metrics, 0));
        let joins = stream::try_unfold((self, parts, pool), async |(join, mut parts, pool)| {
            let bytes_max = join.share(pool.free_bytes(), PART_SHARE_PERCENT);
            let Some((part, kept)) = parts.next(bytes_max).await? else { return Ok::<_, DataFusionError>(None) };
            let rows = execute(&part.join.plan_keeping(kept)?, part.inputs.map(|rows| rows.read()), &join.context)?;
            Ok(Some((rows.map(move |batch| part.join.output(&batch?)), (join, parts, pool))))
        });
        let rows = RecordBatchStreamAdapter::new(schema, joins.inspect_ok(move |_| part_count.add(1)).try_flatten());
        Ok(LimitStream::new(Box::pin(rows), 0, fetch, metrics).boxed())
    }
}

/// Returns collected batches, and frees their reservation as they are taken.
fn release_in_turn(batches: Vec<RecordBatch>, memory: MemoryReservation) -> Batches {
    let mut left = batches.len();
    let release = move |batch| {
        memory.shrink(memory.size() / left);
        left -= 1;
        Ok(batch)
    };
    stream::iter(batches).map(release).boxed()
}

fn execute(join: &Arc<dyn ExecutionPlan>, inputs: [Batches; 2], query: &TaskContext) -> DfResult<Batches> {
    let config = query.session_config().clone().with_extension(StartedInputs::new(inputs));
    Ok(join.execute(0, Arc::new(context_without_functions(config, query.runtime_env())))?.boxed())
}

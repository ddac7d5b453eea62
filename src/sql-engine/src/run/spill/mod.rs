//! Lets sorts, grouped aggregates and joins write to temporary files when they do not fit in memory.
//!
//! DataFusion writes the sorted runs of the first two and merges them. Spilling is not enabled for a whole plan, because
//! a nested loop join would spill too: it then executes its input twice and loses unmatched rows (DataFusion's issues
//! 24676 and 24745). Instead, each operator that may spill runs between `SpillExec` nodes, in a task context of its own:
//!
//! | module        | provides                                                                  |
//! |---------------|---------------------------------------------------------------------------|
//! | `memory`      | the operator's share of memory, which decides when it spills              |
//! | `files`       | temporary files, within the instance's limit                              |
//! | `batches`     | batches of bounded size, whose memory DataFusion measures correctly       |
//! | `lists`       | an `array_agg` that counts the strings which spilling would have to copy  |
//! | `join`        | the choice between a join in memory and one in parts                      |
//! | `join_parts`  | the division of a join into parts that fit                                |
//! | `join_node`   | DataFusion's joins, for running those parts                               |
//! | `stored_rows` | their inputs                                                              |
//!
//! A sort with a limit does not spill. `limited_sorts` keeps its memory small instead.
//!
//! The branches of a UNION run one after another if several of them can spill. Otherwise one could take the memory that
//! another needs to write or merge its runs.
//!
//! The nodes are added where a plan runs, so fragments do not contain them.

pub mod batches;
mod files;
mod join;
mod join_node;
mod join_parts;
mod limited_sorts;
mod lists;
mod memory;
mod stored_rows;

use crate::plan::physical::inputs::with_children;
use crate::run::gather::transform_local_nodes;
use crate::run::site::{ExecutionSite, query_pool};
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties};
pub use files::{ResultFile, SpillFolder};
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use join::SpillingJoin;
use join_node::JoinNode;
use limited_sorts::LimitedSortInput;
use memory::OperatorPool;
use model::Error;
use sql_functions::errors::to_datafusion_error;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// The query's memory limit divided by the intended size of a batch. A merge reserves four batches for each run, so it
/// can read 32 runs with half of the memory.
const BATCHES_IN_MEMORY: usize = 256;
/// The assumed size of one group's state in an aggregate such as `sum` or `avg`.
const STATE_BYTES: usize = 24;
/// The number of groups in a batch if their size depends on the number of their rows, as with `array_agg`.
const GROWING_GROUPS_MAX: usize = 128;

type Batches = BoxStream<'static, DfResult<RecordBatch>>;

/// Puts `SpillExec` nodes around the local operators that can spill. Does nothing if spilling is disabled.
pub fn enable_spilling(plan: Arc<dyn ExecutionPlan>, site: &ExecutionSite) -> DfResult<Arc<dyn ExecutionPlan>> {
    let Some(folder) = &site.spill_folder else { return Ok(plan) };
    transform_local_nodes(plan, &mut |node| {
        if let Some(limit) = node.fetch().filter(|_| node.is::<SortExec>()) {
            let position = Position::BelowLimitedSort(limit);
            let input = SpillExec { child: node.children()[0].clone(), position };
            return with_children(&node, vec![Arc::new(input)]);
        }
        let position = match OperatorKind::of(&*node) {
            Some(kind) => Position::Above(kind, folder.clone()),
            None if JoinNode::of(&node).is_some() => Position::AboveJoin(folder.clone(), Default::default()),
            None => return Ok(node),
        };
        let below = |(at, input): (usize, &Arc<dyn ExecutionPlan>)| -> Arc<dyn ExecutionPlan> {
            Arc::new(SpillExec { child: input.clone(), position: Position::Below(at) })
        };
        let inputs = node.children().into_iter().enumerate().map(below).collect();
        let operator = with_children(&lists::with_array_agg_memory_accounting(node)?, inputs)?;
        Ok(Arc::new(SpillExec { child: operator, position }))
    })
}

/// Whether a plan has a sort or an aggregate that can spill.
pub fn can_spill(node: &Arc<dyn ExecutionPlan>) -> bool {
    node.downcast_ref::<SpillExec>().is_some_and(|it| matches!(it.position, Position::Above(..)))
        || node.children().into_iter().any(can_spill)
}

/// The operators that can release memory on demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperatorKind {
    Sort,
    Aggregate,
    /// Emits its groups early instead of writing them to disk.
    PartialAggregate,
}

impl OperatorKind {
    fn of(node: &dyn ExecutionPlan) -> Option<Self> {
        if node.is::<SortExec>() {
            return Some(Self::Sort);
        }
        let aggregate = node.downcast_ref::<AggregateExec>()?;
        if aggregate.group_expr().is_empty() || *aggregate.input_order_mode() != InputOrderMode::Linear {
            return None;
        }
        Some(if *aggregate.mode() == AggregateMode::Partial { Self::PartialAggregate } else { Self::Aggregate })
    }
}

/// A node directly above or below an operator that may spill.
#[derive(Debug)]
pub struct SpillExec {
    child: Arc<dyn ExecutionPlan>,
    position: Position,
}

#[derive(Clone, Debug)]
enum Position {
    /// Starts the operator's input in the query's context, and the operator in its own.
    Above(OperatorKind, Arc<SpillFolder>),
    /// The same for a join. The metrics describe its spilling.
    AboveJoin(Arc<SpillFolder>, ExecutionPlanMetricsSet),
    /// Returns this one of the inputs that the node above has started.
    Below(usize),
    /// Prepares the input of a sort that keeps this many rows.
    BelowLimitedSort(usize),
}

/// The started inputs of an operator, as an extension of its context.
struct StartedInputs(Mutex<Vec<Option<Batches>>>);

impl StartedInputs {
    fn new(inputs: impl IntoIterator<Item = Batches>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(inputs.into_iter().map(Some).collect())))
    }

    fn take(context: &TaskContext, at: usize) -> DfResult<Batches> {
        let inputs = context.session_config().get_extension::<Self>();
        let input = inputs.and_then(|it| it.0.lock().unwrap_or_else(PoisonError::into_inner).get_mut(at)?.take());
        input.ok_or_else(|| to_datafusion_error(Error::internal("an operator executed its input twice")))
    }
}

impl SpillExec {
    pub const NAME: &str = "SpillExec";
}

impl DisplayAs for SpillExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.metrics().is_some() { "Join in parts" } else { Self::NAME })
    }
}

impl ExecutionPlan for SpillExec {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.child.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.child]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let child = children.pop().unwrap_or_else(|| self.child.clone());
        Ok(Arc::new(Self { child, position: self.position.clone() }))
    }

    /// Only a join that has spilled has metrics, and only that is shown in EXPLAIN ANALYZE.
    fn metrics(&self) -> Option<MetricsSet> {
        let Position::AboveJoin(_, metrics) = &self.position else { return None };
        Some(metrics.clone_inner()).filter(|metrics| metrics.iter().next().is_some())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let rows = match &self.position {
            Position::Above(kind, folder) => {
                let below = self.child.children()[0];
                let input = below.children()[0].execute(partition, context.clone())?;
                let operator = Operator { plan: self.child.clone(), kind: *kind, folder: folder.clone(), partition };
                stream::once(operator.start(input, context)).try_flatten().boxed()
            }
            Position::AboveJoin(folder, metrics) => {
                let node = JoinNode::of(&self.child);
                let node = node.ok_or_else(|| to_datafusion_error(Error::internal("a join was replaced")))?;
                let start = |side: usize| self.child.children()[side].children()[0].execute(0, context.clone());
                let inputs = [start(0)?.boxed(), start(1)?.boxed()];
                let (plan, folder, metrics) = (self.child.clone(), folder.clone(), metrics.clone());
                stream::once(SpillingJoin { plan, node, folder, context, metrics }.start(inputs)).try_flatten().boxed()
            }
            Position::Below(at) => StartedInputs::take(&context, *at)?,
            Position::BelowLimitedSort(limit) => {
                let mut input = LimitedSortInput::new(*limit, query_pool(&context)?);
                self.child.execute(partition, context)?.map_ok(move |batch| input.prepare(batch)).try_flatten().boxed()
            }
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

/// One execution of an operator that may spill.
struct Operator {
    plan: Arc<dyn ExecutionPlan>,
    kind: OperatorKind,
    folder: Arc<SpillFolder>,
    partition: usize,
}

impl Operator {
    /// Waits for the first input rows, whose width determines the size of batches, and then starts the operator.
    async fn start(self, input: SendableRecordBatchStream, query: Arc<TaskContext>) -> DfResult<Batches> {
        let has_lists = input.schema().fields().iter().any(|field| field.data_type().is_nested());
        let mut input = input.try_filter(|batch| ready(batch.num_rows() > 0)).fuse();
        let first = input.try_next().await?;

        let query_pool = query_pool(&query)?;
        let (bytes_max, usual_rows) = (query_pool.bytes_max(), query.session_config().batch_size());
        let batch_bytes = bytes_max / BATCHES_IN_MEMORY;
        let batch_rows = self.batch_rows(first.as_ref(), batch_bytes)?.clamp(1, usual_rows);

        let input = stream::iter(first.map(Ok)).chain(input);
        let input = match self.kind {
            OperatorKind::Sort => {
                let parts = move |batch| {
                    let parts = batches::split(batch, batch_rows, batch_bytes);
                    stream::iter(parts).map(move |part| batches::copy_if_memory_differs_from_data(part, bytes_max))
                };
                input.map_ok(parts).try_flatten().boxed()
            }
            // `array_agg` keeps all elements behind a slice of lists, and counts a frame once for each buffer in it.
            _ if has_lists => input.map(move |batch| batches::copy_if_fits(batch?, bytes_max)).boxed(),
            _ => input.boxed(),
        };
        let pool = Arc::new(OperatorPool::new(query_pool, self.kind));
        let context = self.context(&query, pool.clone(), pool.observe(input), batch_rows)?;
        let output = self.plan.execute(self.partition, Arc::new(context))?;
        // These batches point into the buffers of many others, which the next operator would count for each of them.
        Ok(match self.kind == OperatorKind::Sort || batch_rows < usual_rows {
            true => output.map(|batch| batches::compact(batch?)).boxed(),
            false => output.boxed(),
        })
    }

    /// Estimates how many of the rows that the operator spills fit in `batch_bytes`.
    fn batch_rows(&self, sample: Option<&RecordBatch>, batch_bytes: usize) -> DfResult<usize> {
        let Some(sample) = sample.filter(|_| self.kind != OperatorKind::PartialAggregate) else {
            return Ok(usize::MAX);
        };
        let (mut row_bytes, mut rows_max) = (batches::data_bytes(sample) / sample.num_rows(), usize::MAX);
        for function in self.plan.downcast_ref::<AggregateExec>().map_or(&[][..], AggregateExec::aggr_expr) {
            row_bytes += STATE_BYTES;
            // The state of `string_agg` is a large string.
            let grows = |ty: &DataType| ty.is_nested() || *ty == DataType::LargeUtf8;
            if function.state_fields()?.iter().any(|field| grows(field.data_type())) {
                rows_max = GROWING_GROUPS_MAX;
            }
        }
        Ok(rows_max.min(batch_bytes / row_bytes.max(1)))
    }

    /// Creates the operator's context. It has no registry of functions, which only the decoding of plans needs.
    fn context(
        &self,
        query: &TaskContext,
        pool: Arc<OperatorPool>,
        input: Batches,
        batch_rows: usize,
    ) -> DfResult<TaskContext> {
        let input = StartedInputs::new([input]);
        // The pool leaves room for merging, in proportion to what the sort holds.
        let mut config = query.session_config().clone().with_extension(input).with_sort_spill_reservation_bytes(0);
        if batch_rows < config.batch_size() {
            // Otherwise a sort concatenates small batches, and counts all their strings for each batch of the result.
            config = config.with_batch_size(batch_rows).with_sort_in_place_threshold_bytes(0);
        }
        let disk_manager = Arc::new(files::disk_manager(self.folder.clone(), pool.clone())?);
        let runtime =
            Arc::new(RuntimeEnv { memory_pool: pool, disk_manager, ..RuntimeEnv::clone(&query.runtime_env()) });
        let (task, session) = (query.task_id(), query.session_id());
        Ok(TaskContext::new(
            task,
            session,
            config,
            HashMap::new(),
            HashMap::new(),
            HashMap::new(),
            HashMap::new(),
            runtime,
        ))
    }
}

//! The boundary between the router and the storages. The fragment below a gather runs on every replicaset that owns
//! buckets it needs; the plan above it runs on the router.
//!
//! A gather first collects the rows to broadcast, then sets up the stages that feed the fragment's shuffles, and then
//! runs the fragment. The frames of each replicaset are decoded by a separate task, so that no storage waits for
//! another. Dropping the stream stops the tasks and the stages, which cancels the calls.

use crate::plan::physical::inputs::with_children;
use crate::run::broadcast::collect_broadcast;
use crate::run::dispatch::{Broadcasts, Dispatcher};
use crate::run::frames::FragmentSummary;
use crate::run::shuffle::split_into_stages;
use crate::run::site::{ExecutionSite, query_pool};
use crate::run::spill::batches::data_bytes;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, LexOrdering, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::limit::LimitStream;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::sorts::streaming_merge::StreamingMergeBuilder;
use datafusion::physical_plan::stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use model::{Error, ReplicasetName};
use sql_cluster::BucketRange;
use sql_functions::errors::to_datafusion_error;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// The number of batches that may be queued between a storage's task and the plan that reads them.
pub const BATCHES_WAITING_MAX: usize = 2;
/// The query's memory limit divided by the intended size of a merged batch.
const MERGED_BATCHES_IN_MEMORY: usize = 64;

/// Transforms, bottom-up, the nodes of a plan that run in this process. Skips the fragments of gathers.
pub fn transform_local_nodes(
    plan: Arc<dyn ExecutionPlan>,
    change: &mut dyn FnMut(Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>>,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    model::budget::checkpoint();
    let elsewhere = usize::from(plan.is::<GatherExec>());
    let below = plan.children().into_iter().cloned().enumerate();
    let children: Vec<Arc<dyn ExecutionPlan>> = below
        .map(|(at, child)| if at < elsewhere { Ok(child) } else { transform_local_nodes(child, change) })
        .collect::<DfResult<_>>()?;
    let is_same = plan.children().iter().zip(&children).all(|(old, new)| Arc::ptr_eq(old, new));
    change(if is_same { plan } else { with_children(&plan, children)? })
}

/// A replicaset that a fragment runs on, and the buckets of each scan there.
#[derive(Clone, Debug, PartialEq)]
pub struct GatherTarget {
    pub replicaset: ReplicasetName,
    pub buckets: BTreeMap<u32, Vec<BucketRange>>,
}

impl GatherTarget {
    pub fn new(replicaset: ReplicasetName) -> Self {
        Self { replicaset, buckets: BTreeMap::new() }
    }
}

/// Statistics of one run of a fragment on a replicaset, for EXPLAIN ANALYZE.
#[derive(Clone, Debug)]
pub struct FragmentRunStats {
    pub replicaset: ReplicasetName,
    pub is_local: bool,
    pub summary: FragmentSummary,
}

/// Runs a fragment on its targets and combines their rows.
#[derive(Debug, Clone)]
pub struct GatherExec {
    fragment: Arc<dyn ExecutionPlan>,
    targets: Arc<Vec<GatherTarget>>,
    /// The order of each target's rows, by which they are merged. With None, rows are returned as they arrive.
    order: Option<LexOrdering>,
    fetch: Option<usize>,
    /// Plans that run here first. Their rows are broadcast to the `BroadcastExec` with the same id.
    broadcasts: Vec<(u32, Arc<dyn ExecutionPlan>)>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
    finished_fragment_runs: Arc<Mutex<Vec<FragmentRunStats>>>,
}

impl GatherExec {
    pub fn new(
        fragment: Arc<dyn ExecutionPlan>,
        targets: Vec<GatherTarget>,
        order: Option<LexOrdering>,
        fetch: Option<usize>,
        shipped: Vec<(u32, Arc<dyn ExecutionPlan>)>,
    ) -> Self {
        let mut equivalences = EquivalenceProperties::new(fragment.schema());
        if let Some(order) = &order {
            equivalences.add_ordering(order.iter().cloned());
        }
        let properties = PlanProperties::new(
            equivalences,
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self {
            fragment,
            targets: Arc::new(targets),
            order,
            fetch,
            broadcasts: shipped,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
            finished_fragment_runs: Arc::default(),
        }
    }

    /// Returns the replicasets that run the fragment.
    pub fn replicasets(&self) -> impl Iterator<Item = &ReplicasetName> {
        self.targets.iter().map(|target| &target.replicaset)
    }

    /// Returns the order by which the rows of the targets are merged.
    pub fn order(&self) -> Option<&LexOrdering> {
        self.order.as_ref()
    }

    /// Returns the statistics of the finished runs, sorted by replicaset.
    pub fn finished_fragment_runs(&self) -> Vec<FragmentRunStats> {
        let mut runs = self.finished_fragment_runs.lock().unwrap_or_else(PoisonError::into_inner).clone();
        runs.sort_by(|a, b| a.replicaset.cmp(&b.replicaset));
        runs
    }

    /// Runs the broadcast inputs concurrently and collects their rows.
    async fn collect_broadcasts(&self, context: &Arc<TaskContext>) -> DfResult<Broadcasts> {
        let all = self.broadcasts.iter().map(|(id, plan)| async move {
            Ok::<_, DataFusionError>((*id, collect_broadcast(plan.clone(), context).await?))
        });
        Ok(try_join_all(all).await?.into_iter().collect())
    }

    /// Starts all stages on their targets; returns the rows of the last.
    async fn start(self, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let site = ExecutionSite::of(&context)?;
        let broadcasts = self.collect_broadcasts(&context).await?;
        let (fragment, shuffles) = split_into_stages(self.fragment.clone(), &*site.cluster)?;
        let dispatcher = Dispatcher { site, context: context.clone(), broadcasts };
        let mut producers = Vec::new();
        for shuffle in shuffles {
            let sources = shuffle.sources();
            producers.extend(dispatcher.tasks(Arc::new(shuffle), &sources)?);
        }
        // All of them exist before a consumer asks for rows, so a missing one has failed.
        let producers = try_join_all(producers.into_iter().map(|task| task.start_producer())).await?;
        let rows = self.read_targets(&dispatcher, fragment, &context).await?;
        let rows = futures::stream::unfold((rows, producers), |(mut rows, producers)| async {
            Some((rows.next().await?, (rows, producers)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.fuse())))
    }

    /// Runs the last stage on all targets, and combines their rows.
    async fn read_targets(
        &self,
        dispatcher: &Dispatcher,
        fragment: Arc<dyn ExecutionPlan>,
        context: &TaskContext,
    ) -> DfResult<SendableRecordBatchStream> {
        let schema = self.schema();
        let mut streams = Vec::new();
        let mut together = RecordBatchReceiverStream::builder(schema.clone(), BATCHES_WAITING_MAX);
        for task in dispatcher.tasks(fragment, &self.targets)? {
            let (runs, shown) = (self.finished_fragment_runs.clone(), self.fragment.clone());
            let run = |rows| async move {
                let run = task.run(rows, &shown).await?;
                runs.lock().unwrap_or_else(PoisonError::into_inner).extend(run);
                Ok(())
            };
            if self.order.is_some() {
                let mut alone = RecordBatchReceiverStream::builder(schema.clone(), BATCHES_WAITING_MAX);
                alone.spawn(run(alone.tx()));
                streams.push(alone.build());
            } else {
                together.spawn(run(together.tx()));
            }
        }
        let metrics = BaselineMetrics::new(&self.metrics, 0);
        match &self.order {
            // A merge requires at least one stream.
            Some(_) if streams.is_empty() => Ok(together.build()),
            Some(order) => StreamingMergeBuilder::new()
                .with_batch_size(merged_batch_rows(&mut streams, context).await?)
                .with_streams(streams)
                .with_schema(schema)
                .with_expressions(order)
                .with_metrics(metrics)
                .with_fetch(self.fetch)
                .with_reservation(MemoryConsumer::new("merge of replicasets").register(context.memory_pool()))
                .build(),
            None if self.fetch.is_some() => Ok(Box::pin(LimitStream::new(together.build(), 0, self.fetch, metrics))),
            None => Ok(together.build()),
        }
    }
}

/// Chooses the size of merged batches by the width of each stream's first rows. A merge holds all batches that have a
/// part in the one that it is building.
async fn merged_batch_rows(streams: &mut Vec<SendableRecordBatchStream>, context: &TaskContext) -> DfResult<usize> {
    let peek = async |mut rows: SendableRecordBatchStream| {
        let first = rows.try_next().await?;
        let row_bytes = first.as_ref().map_or(0, |batch| data_bytes(batch) / batch.num_rows().max(1));
        let (schema, rows) = (rows.schema(), futures::stream::iter(first.map(Ok)).chain(rows.fuse()));
        Ok::<_, DataFusionError>((Box::pin(RecordBatchStreamAdapter::new(schema, rows)) as _, row_bytes))
    };
    let widths: Vec<usize>;
    (*streams, widths) = try_join_all(streams.drain(..).map(peek)).await?.into_iter().unzip();
    let batch_bytes = query_pool(context)?.bytes_max() / MERGED_BATCHES_IN_MEMORY;
    let rows = batch_bytes / widths.into_iter().fold(1, usize::max);
    Ok(rows.clamp(1, context.session_config().batch_size()))
}

impl DisplayAs for GatherExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.targets.iter().map(|target| target.replicaset.as_str()).collect();
        write!(f, "Gather from [{}]", names.join(", "))?;
        if let Some(order) = &self.order {
            write!(f, ", merged by [{order}]")?;
        }
        match self.fetch {
            Some(fetch) => write!(f, ", fetch={fetch}"),
            None => Ok(()),
        }
    }
}

impl ExecutionPlan for GatherExec {
    fn name(&self) -> &str {
        "GatherExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        std::iter::once(&self.fragment).chain(self.broadcasts.iter().map(|(_, plan)| plan)).collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        let mut children = children.into_iter();
        let fragment =
            children.next().ok_or_else(|| to_datafusion_error(Error::internal("a gather node has no fragment")))?;
        let shipped = self.broadcasts.iter().zip(children).map(|((id, _), plan)| (*id, plan)).collect();
        Ok(Arc::new(Self { fragment, broadcasts: shipped, ..Self::clone(&self) }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let stream = futures::stream::once(self.clone().start(context)).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream.boxed())))
    }
}

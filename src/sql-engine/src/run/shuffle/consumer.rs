//! Reads this replicaset's partition of a shuffle from all producers.

use super::unordered_rows;
use crate::run::dispatch::next_frame;
use crate::run::frames::{Frame, FrameDecoder, ProducerRun, ReadPartitionRequest};
use crate::run::gather::BATCHES_WAITING_MAX;
use crate::run::site::ExecutionSite;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{TryStreamExt, stream};
use model::{ReplicasetName, Result};
use sql_cluster::{FragmentFrames, QueryKey};
use sql_functions::errors::to_datafusion_error;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::Sender;

/// The number of producers that a consumer waits for at once. Each call takes a fiber there, and an instance serves
/// only so many calls at a time, however large the cluster.
const CALLS_MAX: usize = 8;

/// The leaf that takes the place of a shuffle in the stage above it.
#[derive(Clone, Debug)]
pub struct ShuffleReadExec {
    pub(super) number: u32,
    pub(super) execution: QueryKey,
    pub(super) sources: Vec<ReplicasetName>,
    pub(super) destinations: Vec<ReplicasetName>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
    /// The statistics that producers have sent here, on their way to the router.
    producer_runs: Arc<Mutex<Vec<ProducerRun>>>,
}

impl ShuffleReadExec {
    pub fn new(
        number: u32,
        execution: QueryKey,
        schema: SchemaRef,
        sources: Vec<ReplicasetName>,
        destinations: Vec<ReplicasetName>,
    ) -> Self {
        let (properties, metrics) = (unordered_rows(schema), ExecutionPlanMetricsSet::new());
        Self { number, execution, sources, destinations, properties, metrics, producer_runs: Arc::default() }
    }

    pub fn take_producer_runs(&self) -> Vec<ProducerRun> {
        std::mem::take(&mut self.producer_runs.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn start(self, site: Arc<ExecutionSite>) -> DfResult<SendableRecordBatchStream> {
        let here = site.replicaset().map_err(to_datafusion_error)?;
        let mut rows = RecordBatchReceiverStream::builder(self.schema(), BATCHES_WAITING_MAX);
        // A stage also runs where other inputs of a UNION have rows.
        let Some(partition) = self.destinations.iter().position(|name| *name == here) else { return Ok(rows.build()) };
        let mut sources = self.sources.clone();
        // Consumers begin with different producers.
        sources.rotate_left(partition % self.sources.len().max(1));
        let consumer = Arc::new(Consumer { node: self, site, here, partition, calls: Semaphore::new(CALLS_MAX) });
        for source in sources {
            let (consumer, sender) = (consumer.clone(), rows.tx());
            rows.spawn(async move { consumer.read(source, sender).await.map_err(to_datafusion_error) });
        }
        Ok(rows.build())
    }
}

/// The shared state of the tasks that read the producers.
struct Consumer {
    node: ShuffleReadExec,
    site: Arc<ExecutionSite>,
    here: ReplicasetName,
    partition: usize,
    calls: Semaphore,
}

impl Consumer {
    async fn read(&self, source: ReplicasetName, rows: Sender<DfResult<RecordBatch>>) -> Result<()> {
        // A producer reports to its own replicaset, or else to the first.
        let wants_summary = source == self.here || self.partition == 0 && !self.node.destinations.contains(&source);
        let mut frames = self.in_turn(self.open(&source, wants_summary)).await?;
        let mut decoder = FrameDecoder::new(self.node.schema());
        let summary = loop {
            match self.in_turn(next_frame(&mut *frames, &mut decoder, &source)).await? {
                Frame::End(summary) => break summary,
                Frame::Batch(batch) => {
                    if rows.send(Ok(batch)).await.is_err() {
                        return Ok(());
                    }
                }
            }
        };
        if wants_summary {
            self.site.rows_read.fetch_add(summary.rows_read, Ordering::Relaxed);
            let run = ProducerRun { shuffle: self.node.number, replicaset: source, summary };
            self.node.producer_runs.lock().unwrap_or_else(PoisonError::into_inner).push(run);
        }
        Ok(())
    }

    async fn in_turn<T>(&self, call: impl Future<Output = T>) -> T {
        let _turn = self.calls.acquire().await;
        call.await
    }

    async fn open(&self, source: &ReplicasetName, wants_summary: bool) -> Result<Box<dyn FragmentFrames>> {
        let (execution, partition) = (self.node.execution.clone(), self.partition as u32);
        let request = ReadPartitionRequest { execution, source: source.clone(), partition, wants_summary };
        match *source == self.here {
            true => self.site.shuffle_outputs.open(request, self.site.cluster.clone()),
            false => self.site.cluster.fragment(source, request.encode(), self.site.deadline).await,
        }
    }
}

impl DisplayAs for ShuffleReadExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rows of shuffle {}", self.number)
    }
}

impl ExecutionPlan for ShuffleReadExec {
    fn name(&self) -> &str {
        "ShuffleReadExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let (node, site) = (self.clone(), ExecutionSite::of(&context)?);
        let count = BaselineMetrics::new(&self.metrics, partition).output_rows().clone();
        // The producers start with the first poll: a join does not need its probe side before then.
        let rows = stream::once(async move { node.start(site) }).try_flatten();
        let rows = rows.inspect_ok(move |batch| count.add(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

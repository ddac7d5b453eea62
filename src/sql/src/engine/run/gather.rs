//! The boundary between the router and the storages. The fragment below a gather runs on every replicaset that owns
//! buckets it needs; the plan above it runs on the router.
//!
//! If this process is the master of a replicaset, that fragment runs here without being serialised. Every other
//! replicaset gets one call, whose frames are decoded by a separate task, so that no storage waits for another.
//! Dropping the stream stops the tasks, which cancels the calls.

use crate::cluster::BucketRange;
use crate::engine::errors::{from_datafusion_error, to_datafusion_error};
use crate::engine::limits::value_size::text_bytes;
use crate::engine::plan::physical::inputs::with_children;
use crate::engine::run::fragment::{prepare_fragment, serialize_plan};
use crate::engine::run::frames::{
    FragmentSummary, Frame, FrameDecoder, RunFragmentRequest, decode_broadcast, encode_broadcast,
    has_too_many_dataless_rows,
};
use crate::engine::run::scan::ScanExec;
use crate::engine::run::site::{ExecutionSite, context_with_site};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::display::DisplayableExecutionPlan;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::limit::LimitStream;
use datafusion::physical_plan::memory::MemoryStream;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::sorts::streaming_merge::StreamingMergeBuilder;
use datafusion::physical_plan::stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
};
use futures::{StreamExt, TryStreamExt};
use generics::Tree;
use model::msgpack::{Reader, write_array_len, write_bin, write_uint};
use model::{Code, Error, ReplicasetName, Result};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tokio::sync::mpsc::Sender;

/// The number of batches that may be queued between a storage's task and the router's plan.
const BATCHES_WAITING_MAX: usize = 2;
/// The limit on the actual size of a broadcast input.
const BROADCAST_BYTES_MAX: usize = 32 << 20;

/// Transforms, bottom-up, the nodes of a plan that run in this process. Skips the fragments of gathers.
pub fn transform_local_nodes(
    plan: Arc<dyn ExecutionPlan>,
    change: &mut dyn FnMut(Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>>,
) -> DfResult<Arc<dyn ExecutionPlan>> {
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
    async fn collect_broadcasts(&self, context: &Arc<TaskContext>) -> DfResult<BTreeMap<u32, BroadcastRows>> {
        let all = self.broadcasts.iter().map(|(id, plan)| async move {
            Ok::<_, DataFusionError>((*id, collect_broadcast(plan.clone(), context).await?))
        });
        Ok(futures::future::try_join_all(all).await?.into_iter().collect())
    }

    /// Starts all targets; returns their rows.
    async fn start(self, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let site = ExecutionSite::of(&context)?;
        let shipped = self.collect_broadcasts(&context).await?;
        let is_local = |target: &GatherTarget| site.cluster.is_master_of(&target.replicaset);
        let mut remote = None;
        if !self.targets.iter().all(is_local) {
            remote = Some(self.request(&site, &shipped)?);
        }
        let schema = self.schema();
        let mut streams = Vec::new();
        let mut together = RecordBatchReceiverStream::builder(schema.clone(), BATCHES_WAITING_MAX);
        for target in self.targets.iter() {
            let work =
                self.task_for(target, &site, &context, &shipped, remote.clone().filter(|_| !is_local(target)))?;
            if self.order.is_some() {
                let mut alone = RecordBatchReceiverStream::builder(schema.clone(), BATCHES_WAITING_MAX);
                let rows = alone.tx();
                alone.spawn(work.run(rows));
                streams.push(alone.build());
            } else {
                let rows = together.tx();
                together.spawn(work.run(rows));
            }
        }
        let metrics = BaselineMetrics::new(&self.metrics, 0);
        match self.order {
            // A merge requires at least one stream.
            Some(_) if streams.is_empty() => Ok(together.build()),
            Some(order) => StreamingMergeBuilder::new()
                .with_streams(streams)
                .with_schema(schema)
                .with_expressions(&order)
                .with_metrics(metrics)
                .with_batch_size(context.session_config().batch_size())
                .with_fetch(self.fetch)
                .with_reservation(MemoryConsumer::new("merge of replicasets").register(context.memory_pool()))
                .build(),
            None if self.fetch.is_some() => Ok(Box::pin(LimitStream::new(together.build(), 0, self.fetch, metrics))),
            None => Ok(together.build()),
        }
    }

    /// Builds the request that all remote targets get, without their buckets.
    fn request(&self, site: &ExecutionSite, shipped: &BTreeMap<u32, BroadcastRows>) -> DfResult<RunFragmentRequest> {
        let encoded = shipped.iter().map(|(id, rows)| {
            let stream = encode_broadcast(&rows.schema, &rows.batches).map_err(to_datafusion_error)?;
            Ok((*id, Arc::new(stream)))
        });
        let is_global = |scan: &ScanExec| scan.table.is_global();
        let reads_global_tables = self.fragment.exists(&mut |node| Ok(node.downcast_ref().is_some_and(is_global)))?;
        Ok(RunFragmentRequest {
            catalog_version: site.schema.version(),
            time_left_ms: 0,
            memory_bytes_max: site.memory_bytes_max as u64,
            analyze: site.analyze,
            query: site.shared_read_views.as_ref().map(|shared| (shared.key.clone(), shared.tables.clone())),
            buckets: BTreeMap::new(),
            broadcasts: encoded.collect::<DfResult<_>>()?,
            plan: serialize_plan(self.fragment.clone())?,
            applied_index: if reads_global_tables { site.cluster.applied_index() } else { 0 },
        })
    }

    fn task_for(
        &self,
        target: &GatherTarget,
        site: &Arc<ExecutionSite>,
        context: &Arc<TaskContext>,
        shipped: &BTreeMap<u32, BroadcastRows>,
        remote: Option<RunFragmentRequest>,
    ) -> DfResult<FragmentTask> {
        let shipped = shipped.iter().map(|(id, rows)| (*id, rows.batches.clone())).collect();
        if let Some(shared) = &site.shared_read_views {
            shared.add_replicaset(&target.replicaset);
        }
        let (context, fragment) = match remote {
            Some(_) => (context.clone(), self.fragment.clone()),
            None => {
                let here = site.for_fragment(target.buckets.clone(), shipped);
                let fragment = prepare_fragment(self.fragment.clone(), &here)?;
                (context_with_site(context, here.with_read_view(&fragment)), fragment)
            }
        };
        Ok(FragmentTask {
            target: target.clone(),
            is_prepared: !Arc::ptr_eq(&fragment, &self.fragment),
            fragment,
            site: site.clone(),
            context,
            remote,
            runs: self.finished_fragment_runs.clone(),
        })
    }
}

/// The collected rows of a broadcast input.
struct BroadcastRows {
    schema: SchemaRef,
    batches: Arc<Vec<RecordBatch>>,
}

/// Collects a broadcast input. If it is too large, flags the query to be planned again without broadcasting.
async fn collect_broadcast(plan: Arc<dyn ExecutionPlan>, context: &Arc<TaskContext>) -> DfResult<BroadcastRows> {
    let schema = plan.schema();
    let mut stream = execute_stream(plan, context.clone())?;
    // The columns of a frame share one buffer, which must count once.
    let mut buffers = RecordBatchMemoryCounter::new();
    let (mut batches, mut bytes, mut rows) = (Vec::new(), 0, 0);
    while let Some(batch) = stream.try_next().await? {
        bytes += buffers.count_batch(&batch).max(text_bytes(&batch));
        rows += batch.num_rows();
        if bytes > BROADCAST_BYTES_MAX || has_too_many_dataless_rows(&schema, rows) {
            ExecutionSite::of(context)?.broadcast_failed.store(true, Ordering::Relaxed);
            return Err(to_datafusion_error(Error::new(
                Code::LimitExceeded,
                "too many rows to broadcast with a fragment",
            )));
        }
        batches.push(batch);
    }
    Ok(BroadcastRows { schema, batches: Arc::new(batches) })
}

/// The task that runs one fragment on one replicaset.
struct FragmentTask {
    target: GatherTarget,
    fragment: Arc<dyn ExecutionPlan>,
    /// Whether this is a prepared copy of the gather's fragment, which has its own metrics.
    is_prepared: bool,
    site: Arc<ExecutionSite>,
    context: Arc<TaskContext>,
    /// The request for another instance; None runs the fragment in this process.
    remote: Option<RunFragmentRequest>,
    runs: Arc<Mutex<Vec<FragmentRunStats>>>,
}

type BatchSender = Sender<DfResult<RecordBatch>>;

impl FragmentTask {
    async fn run(mut self, rows: BatchSender) -> DfResult<()> {
        let remote = self.remote.take();
        let is_local = remote.is_none();
        let summary = match remote {
            Some(request) => self.run_remote(request, &rows).await.map_err(|error| self.with_tiering_rule(error))?,
            None => self.run_local(&rows).await?,
        };
        if let Some(summary) = summary {
            self.site.rows_read.fetch_add(summary.rows_read, Ordering::Relaxed);
            let run = FragmentRunStats { replicaset: self.target.replicaset, is_local, summary };
            self.runs.lock().unwrap_or_else(PoisonError::into_inner).push(run);
        }
        Ok(())
    }

    /// Adds to an error the tiering rule, if any, that keeps the scanned rows on this target.
    fn with_tiering_rule(&self, error: DataFusionError) -> DataFusionError {
        let mut ruled = None;
        // The visitor cannot fail.
        let _ = self.fragment.apply(&mut |node| {
            let scan = node.downcast_ref::<ScanExec>().filter(|scan| scan.table.location.present.is_some());
            ruled = scan.and_then(|scan| Some((scan.table.clone(), self.target.buckets.get(&scan.id)?.first()?.first)));
            Ok(if ruled.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        });
        match ruled {
            Some((table, bucket)) => to_datafusion_error(table.add_tier_context(bucket, from_datafusion_error(error))),
            None => error,
        }
    }

    /// Runs the fragment in this process; None if the receiver was dropped.
    async fn run_local(&self, rows: &BatchSender) -> DfResult<Option<FragmentSummary>> {
        let began = Instant::now();
        let mut stream = execute_stream(self.fragment.clone(), self.context.clone())?;
        let mut summary = FragmentSummary::default();
        while let Some(batch) = stream.try_next().await? {
            summary.rows += batch.num_rows() as u64;
            if rows.send(Ok(batch)).await.is_err() {
                return Ok(None);
            }
        }
        summary.elapsed_us = began.elapsed().as_micros() as u64;
        let shown = || DisplayableExecutionPlan::with_metrics(&*self.fragment).indent(false).to_string();
        summary.plan = (self.is_prepared && self.site.analyze).then(shown);
        Ok(Some(summary))
    }

    async fn run_remote(
        &self,
        mut request: RunFragmentRequest,
        rows: &BatchSender,
    ) -> DfResult<Option<FragmentSummary>> {
        let deadline = self.site.deadline;
        request.buckets = self.target.buckets.clone();
        request.time_left_ms = deadline.saturating_duration_since(Instant::now()).as_millis() as u64;
        let replicaset = &self.target.replicaset;
        let mut frames =
            self.site.cluster.fragment(replicaset, request.encode(), deadline).await.map_err(to_datafusion_error)?;
        let mut decoder = FrameDecoder::new(self.fragment.schema());
        while let Some(frame) = frames.next().await.map_err(to_datafusion_error)? {
            match decoder.decode(frame).map_err(to_datafusion_error)? {
                Frame::Batch(batch) => {
                    if rows.send(Ok(batch)).await.is_err() {
                        return Ok(None);
                    }
                }
                Frame::End(summary) => return Ok(Some(summary)),
            }
        }
        let message = format!("the response of replicaset \"{replicaset}\" ended unexpectedly");
        Err(to_datafusion_error(Error::new(Code::Unreachable, message)))
    }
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

/// Reads the rows that were broadcast with the fragment.
#[derive(Clone, Debug)]
pub struct BroadcastExec {
    pub id: u32,
    properties: Arc<PlanProperties>,
}

impl BroadcastExec {
    pub fn new(id: u32, schema: SchemaRef) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { id, properties: Arc::new(properties) }
    }

    /// Declares the order of the rows. Only instances of earlier builds send one, and their windows rely on it.
    fn with_order(self, order: Option<LexOrdering>) -> Self {
        let Some(order) = order else { return self };
        let mut known = EquivalenceProperties::new(self.schema());
        known.add_ordering(order);
        Self { properties: Arc::new(PlanProperties::clone(&self.properties).with_eq_properties(known)), ..self }
    }

    pub fn encode(&self, out: &mut Vec<u8>) -> DfResult<()> {
        write_uint(out, self.id.into());
        write_bin(out, &encode_broadcast(&self.schema(), &[]).map_err(to_datafusion_error)?);
        // The encoding has a list of sort keys, which is now always empty.
        write_array_len(out, 0);
        Ok(())
    }

    pub fn decode(reader: &mut Reader<'_>) -> DfResult<Self> {
        let decode = |reader: &mut Reader<'_>| -> Result<_> {
            let id = u32::try_from(reader.uint()?)
                .map_err(|_| Error::new(Code::Argument, "the id of a broadcast input is out of range"))?;
            let schema = decode_broadcast(reader.bin()?)?.0;
            let mut order = Vec::new();
            for _ in 0..reader.array_len()? {
                let at = usize::try_from(reader.uint()?).ok().filter(|at| *at < schema.fields().len());
                let at = at.ok_or_else(|| {
                    Error::new(Code::Argument, "broadcast rows are sorted by a column that does not exist")
                })?;
                let options = SortOptions { descending: reader.bool()?, nulls_first: reader.bool()? };
                order.push(PhysicalSortExpr::new(Arc::new(Column::new(schema.field(at).name(), at)), options));
            }
            Ok((id, schema, LexOrdering::new(order)))
        };
        let (id, schema, order) = decode(reader).map_err(to_datafusion_error)?;
        Ok(Self::new(id, schema).with_order(order))
    }
}

impl DisplayAs for BroadcastExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rows sent along, number {}", self.id)
    }
}

impl ExecutionPlan for BroadcastExec {
    fn name(&self) -> &str {
        "ShippedExec"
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

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let site = ExecutionSite::of(&context)?;
        let batches = site.broadcasts.get(&self.id).cloned();
        let batches = batches.ok_or_else(|| {
            to_datafusion_error(Error::new(Code::Argument, "a fragment request lacks its broadcast rows"))
        })?;
        Ok(Box::pin(MemoryStream::try_new(batches.to_vec(), self.schema(), None)?))
    }
}

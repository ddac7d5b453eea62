//! Starts a fragment on each of its replicasets, from the router.
//!
//! If this process serves the replicaset, the fragment runs here without being serialised. Every other replicaset gets
//! one call.

use crate::run::broadcast::{BroadcastExec, BroadcastRows};
use crate::run::fragment::{prepare_fragment, serialize_plan, summarize};
use crate::run::frames::{FragmentSummary, Frame, FrameDecoder, RunFragmentRequest, encode_broadcast};
use crate::run::gather::{FragmentRunStats, GatherTarget};
use crate::run::scan::ScanExec;
use crate::run::shuffle::{Producer, ShuffleExec};
use crate::run::site::{ExecutionSite, context_for_stage, context_with_site, query_pool};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::TaskContext;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::TryStreamExt;
use generics::Tree;
use model::{Code, Error, ReplicasetName, Result};
use sql_cluster::FragmentFrames;
use sql_functions::errors::{from_datafusion_error, to_datafusion_error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::sync::mpsc::Sender;

/// The collected broadcast inputs of a gather, by their ids.
pub type Broadcasts = BTreeMap<u32, BroadcastRows>;

type BatchSender = Sender<DfResult<RecordBatch>>;

/// The context and the broadcast rows of all stages of a gather.
pub struct Dispatcher {
    pub site: Arc<ExecutionSite>,
    pub context: Arc<TaskContext>,
    pub broadcasts: Broadcasts,
}

impl Dispatcher {
    /// Prepares a fragment for each of its targets.
    pub fn tasks(&self, fragment: Arc<dyn ExecutionPlan>, targets: &[GatherTarget]) -> DfResult<Vec<FragmentTask>> {
        let is_local = |target: &GatherTarget| self.site.cluster.is_read_here(&target.replicaset);
        let request = (!targets.iter().all(is_local)).then(|| self.request(&fragment)).transpose()?;
        let task = |target: &GatherTarget| self.task(&fragment, target, request.as_ref().filter(|_| !is_local(target)));
        targets.iter().map(task).collect()
    }

    /// Builds the request that all remote targets get, without their buckets.
    fn request(&self, fragment: &Arc<dyn ExecutionPlan>) -> DfResult<RunFragmentRequest> {
        let (site, mut broadcasts, mut reads_global_tables) = (&self.site, BTreeMap::new(), false);
        fragment.apply(&mut |node| {
            reads_global_tables |= node.downcast_ref::<ScanExec>().is_some_and(|scan| scan.table.is_global());
            let input = node.downcast_ref::<BroadcastExec>().and_then(|leaf| self.broadcasts.get_key_value(&leaf.id));
            if let Some((id, rows)) = input {
                let stream = encode_broadcast(&rows.schema, &rows.batches).map_err(to_datafusion_error)?;
                broadcasts.insert(*id, Arc::new(stream));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(RunFragmentRequest {
            catalog_version: site.schema.version(),
            time_left_ms: 0,
            memory_bytes_max: site.memory_bytes_max as u64,
            analyze: site.analyze,
            query: site.shared_read_views.as_ref().map(|shared| (shared.key.clone(), shared.tables.clone())),
            buckets: BTreeMap::new(),
            broadcasts,
            plan: serialize_plan(fragment.clone())?,
            applied_index: if reads_global_tables { site.cluster.applied_index() } else { 0 },
        })
    }

    fn task(
        &self,
        fragment: &Arc<dyn ExecutionPlan>,
        target: &GatherTarget,
        request: Option<&RunFragmentRequest>,
    ) -> DfResult<FragmentTask> {
        if let Some(shared) = &self.site.shared_read_views {
            shared.add_replicaset(&target.replicaset);
        }
        let (target, site) = (target.clone(), self.site.clone());
        if let Some(request) = request {
            let place = Place::Remote(RunFragmentRequest { buckets: target.buckets.clone(), ..request.clone() });
            return Ok(FragmentTask { target, fragment: fragment.clone(), site, place });
        }
        let broadcasts = self.broadcasts.iter().map(|(id, rows)| (*id, rows.batches.clone())).collect();
        let mut here = site.for_fragment(target.buckets.clone(), broadcasts);
        if fragment.is::<ShuffleExec>() {
            // As on the other replicasets, a producer reports the rows that it has read to a consumer.
            here.rows_read = Arc::default();
        }
        let context = context_for_stage(&self.context, query_pool(&self.context)?);
        let fragment = prepare_fragment(fragment.clone(), &here)?;
        let place = Place::Local(context_with_site(&context, here.with_read_view(&fragment)));
        Ok(FragmentTask { target, fragment, site, place })
    }
}

/// One fragment on one replicaset.
pub struct FragmentTask {
    target: GatherTarget,
    fragment: Arc<dyn ExecutionPlan>,
    site: Arc<ExecutionSite>,
    place: Place,
}

enum Place {
    Local(Arc<TaskContext>),
    Remote(RunFragmentRequest),
}

impl FragmentTask {
    /// Sets up the producer of a shuffle, which lives until the result is dropped.
    pub async fn start_producer(self) -> DfResult<Box<dyn FragmentFrames>> {
        let start = async {
            let mut producer: Box<dyn FragmentFrames> = match &self.place {
                Place::Local(context) => Box::new(Producer::start(&self.fragment, context.clone())?),
                Place::Remote(request) => self.call(request).await.map_err(to_datafusion_error)?,
            };
            let mut decoder = FrameDecoder::new(self.fragment.schema());
            next_frame(&mut *producer, &mut decoder, &self.target.replicaset).await.map_err(to_datafusion_error)?;
            Ok(producer)
        };
        start.await.map_err(|error| self.with_tiering_rule(error))
    }

    /// Sends the fragment's rows to `rows`; returns None if their receiver was dropped. `shown` is the plan that
    /// EXPLAIN shows below the gather.
    pub async fn run(self, rows: BatchSender, shown: &Arc<dyn ExecutionPlan>) -> DfResult<Option<FragmentRunStats>> {
        let summary = match &self.place {
            Place::Local(context) => self.run_local(context, &rows, shown).await?,
            Place::Remote(request) => {
                let summary = self.run_remote(request, &rows).await;
                summary.map_err(|error| self.with_tiering_rule(to_datafusion_error(error)))?
            }
        };
        let (replicaset, is_local) = (self.target.replicaset, matches!(self.place, Place::Local(_)));
        Ok(summary.map(|summary| FragmentRunStats { replicaset, is_local, summary }))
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

    async fn run_local(
        &self,
        context: &Arc<TaskContext>,
        rows: &BatchSender,
        shown: &Arc<dyn ExecutionPlan>,
    ) -> DfResult<Option<FragmentSummary>> {
        let (began, mut count) = (Instant::now(), 0);
        let mut stream = execute_stream(self.fragment.clone(), context.clone())?;
        while let Some(batch) = stream.try_next().await? {
            count += batch.num_rows() as u64;
            if rows.send(Ok(batch)).await.is_err() {
                return Ok(None);
            }
        }
        let summary = summarize(&self.fragment, context, began)?;
        // A prepared copy of the fragment has its own metrics.
        let plan = summary.plan.filter(|_| !Arc::ptr_eq(&self.fragment, shown));
        Ok(Some(FragmentSummary { rows: count, plan, ..summary }))
    }

    async fn call(&self, request: &RunFragmentRequest) -> Result<Box<dyn FragmentFrames>> {
        let deadline = self.site.deadline;
        let time_left_ms = deadline.saturating_duration_since(Instant::now()).as_millis() as u64;
        let request = RunFragmentRequest { time_left_ms, ..request.clone() };
        self.site.cluster.fragment(&self.target.replicaset, request.encode(), deadline).await
    }

    async fn run_remote(&self, request: &RunFragmentRequest, rows: &BatchSender) -> Result<Option<FragmentSummary>> {
        let (mut frames, mut decoder) = (self.call(request).await?, FrameDecoder::new(self.fragment.schema()));
        loop {
            match next_frame(&mut *frames, &mut decoder, &self.target.replicaset).await? {
                Frame::Batch(batch) => {
                    if rows.send(Ok(batch)).await.is_err() {
                        return Ok(None);
                    }
                }
                Frame::End(summary) => {
                    self.site.rows_read.fetch_add(summary.rows_read, Ordering::Relaxed);
                    return Ok(Some(summary));
                }
            }
        }
    }
}

/// Reads and decodes the next frame from a replicaset.
///
/// Errors: the fragment's own; `Unreachable` if there is none, since every stream has an end frame.
pub async fn next_frame(
    frames: &mut dyn FragmentFrames,
    decoder: &mut FrameDecoder,
    from: &ReplicasetName,
) -> Result<Frame> {
    let ended = || Error::new(Code::Unreachable, format!("the response of replicaset \"{from}\" ended unexpectedly"));
    decoder.decode(frames.next().await?.ok_or_else(ended)?)
}

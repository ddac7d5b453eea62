//! Runs a fragment on its storage: turns the bytes of a request into a stream of frames.

use crate::run::cancellation::make_joins_cancellable;
use crate::run::codec::PlanCodec;
use crate::run::frames::{Encoder, FragmentSummary, RunFragmentRequest, decode_broadcast, error_frame};
use crate::run::lookups;
use crate::run::read_views::SharedReadViews;
use crate::run::shuffle::{Producer, ShuffleExec, ShuffleOutputs, ShuffleReadExec};
use crate::run::site::{ExecutionSite, context_for_stage, context_with_site, query_pool};
use crate::run::spill::{self, SpillFolder};
use crate::run::split_batches;
use async_trait::async_trait;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::display::DisplayableExecutionPlan;
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_proto_converter, physical_plan_to_bytes_with_extension_codec,
};
use futures::StreamExt;
use generics::Tree;
use model::{Code, Error, Result};
use sql_cluster::stop::StopFlag;
use sql_cluster::{DataReader, FRAME_BYTES_MAX, FragmentFrames};
use sql_functions::errors::{from_datafusion_error, to_datafusion_error};
use sql_functions::limits::function_memory;
use sql_functions::limits::memory::SharedPools;
use sql_functions::limits::value_size::rows_within_copy_limit;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Serialises a fragment's plan.
pub fn serialize_plan(plan: Arc<dyn ExecutionPlan>) -> DfResult<Vec<u8>> {
    Ok(physical_plan_to_bytes_with_extension_codec(plan, &PlanCodec)?.to_vec())
}

/// Builds the execution context of a fragment from its request. Waits for the catalog version that it was planned on,
/// and for the global rows that its router has.
pub async fn execution_site_for(
    cluster: Arc<dyn DataReader>,
    request: &RunFragmentRequest,
    spill_folder: Option<Arc<SpillFolder>>,
    shuffle_outputs: Arc<ShuffleOutputs>,
    stop: StopFlag,
) -> Result<ExecutionSite> {
    let deadline = Instant::now() + Duration::from_millis(request.time_left_ms);
    let mut schema = cluster.schema();
    if schema.version() < request.catalog_version || cluster.applied_index() < request.applied_index {
        cluster.catch_up(deadline).await?;
        schema = cluster.schema();
    }
    let mut shipped = BTreeMap::new();
    for (leaf, stream) in &request.broadcasts {
        shipped.insert(*leaf, Arc::new(decode_broadcast(stream)?.1));
    }
    Ok(ExecutionSite {
        cluster,
        schema,
        deadline,
        memory_bytes_max: usize::try_from(request.memory_bytes_max).unwrap_or(usize::MAX),
        spill_folder,
        shuffle_outputs,
        buckets: request.buckets.clone(),
        broadcasts: shipped,
        analyze: request.analyze,
        read_view: None,
        shared_read_views: request
            .query
            .clone()
            .map(|(key, tables)| Arc::new(SharedReadViews::from_request(key, tables))),
        broadcast_failed: Arc::default(),
        rows_read: Arc::default(),
        stop,
    })
}

/// Prepares a fragment for execution: adds index lookups to joins, batch splitting, cancellation checks and spilling.
pub fn prepare_fragment(plan: Arc<dyn ExecutionPlan>, site: &ExecutionSite) -> DfResult<Arc<dyn ExecutionPlan>> {
    let plan = split_batches::insert_split_nodes(lookups::enable_lookups(plan, site)?)?;
    let plan = make_joins_cancellable(plan)?;
    crate::run::unions::read_branches_in_turn(spill::enable_spilling(plan, site)?, false)
}

/// Decodes a fragment's plan and starts it.
///
/// Errors: `Argument` or `SchemaChanged` if the plan cannot be decoded on this instance.
pub fn start(
    plan: &[u8],
    context: Arc<TaskContext>,
    site: &ExecutionSite,
    pools: &SharedPools,
) -> Result<Box<dyn FragmentFrames>> {
    let start = || -> DfResult<Box<dyn FragmentFrames>> {
        let plan = physical_plan_from_bytes_with_proto_converter(plan, &context, &PlanCodec, &PlanCodec)?;
        let plan = prepare_fragment(plan, site)?;
        let mut context = context_with_site(&context, site.with_read_view(&plan));
        if let Some(shared) = &site.shared_read_views
            && plan.exists(&mut |node| Ok(node.is::<ShuffleExec>() || node.is::<ShuffleReadExec>()))?
        {
            context = context_for_stage(&context, pools.get_or(&shared.key, query_pool(&context)?));
        }
        if plan.is::<ShuffleExec>() {
            return Ok(Box::new(Producer::start(&plan, context)?));
        }
        let rows = function_memory::execute_tracked(plan.clone(), context.clone())?;
        let encoder = Encoder::new(&plan.schema()).map_err(to_datafusion_error)?;
        let running = Some(Box::new(RunningFragment { plan, context, rows, rest: None, encoder }));
        Ok(Box::new(FrameStream { running, began: Instant::now(), deadline: site.deadline }))
    };
    site.budget().run(start)?.map_err(from_datafusion_error)
}

/// Returns the statistics of a fragment that has ended in this process, without its rows and bytes.
pub fn summarize(plan: &Arc<dyn ExecutionPlan>, context: &TaskContext, began: Instant) -> DfResult<FragmentSummary> {
    let site = ExecutionSite::of(context)?;
    let mut summary = FragmentSummary { rows_read: site.rows_read.load(Ordering::Relaxed), ..Default::default() };
    if !site.analyze {
        return Ok(summary);
    }
    summary.elapsed_us = began.elapsed().as_micros() as u64;
    summary.plan = Some(DisplayableExecutionPlan::with_metrics(&**plan).indent(false).to_string());
    summary.instance = site.schema.local_instance().to_string();
    summary.memory_bytes = query_pool(context)?.peak_bytes() as u64;
    plan.apply(&mut |node| {
        for mut run in node.downcast_ref().map(ShuffleReadExec::take_producer_runs).unwrap_or_default() {
            summary.producers.append(&mut run.summary.producers);
            summary.producers.push(run);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(summary)
}

/// The rows of a fragment as frames. Dropping it closes its scans. Ends with an end frame or an error frame.
struct FrameStream {
    /// The running plan; None after the last frame.
    running: Option<Box<RunningFragment>>,
    began: Instant,
    deadline: Instant,
}

struct RunningFragment {
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
    rows: SendableRecordBatchStream,
    /// Rows that did not fit the last frame.
    rest: Option<RecordBatch>,
    encoder: Encoder,
}

impl FrameStream {
    /// Produces the next frame. `next` turns its errors into error frames.
    async fn advance(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(running) = &mut self.running else { return Ok(None) };
        let RunningFragment { plan, context, rows, rest, encoder } = &mut **running;
        let batch = match rest.take() {
            Some(batch) => Some(Ok(batch)),
            None => tokio::time::timeout_at(self.deadline.into(), rows.next())
                .await
                .map_err(|_| Error::new(Code::Timeout, "the query timed out on a storage"))?,
        };
        match batch {
            Some(batch) => {
                let batch = batch.map_err(from_datafusion_error)?;
                let fit = rows_within_copy_limit(&batch).map_err(from_datafusion_error)?;
                *rest = (fit < batch.num_rows()).then(|| batch.slice(fit, batch.num_rows() - fit));
                let frame = encoder.batch(&batch.slice(0, fit))?;
                check_frame(frame.len()).map(|()| Some(frame))
            }
            None => {
                let end = encoder.end(summarize(plan, context, self.began).map_err(from_datafusion_error)?);
                self.running = None;
                Ok(Some(end))
            }
        }
    }
}

/// Rejects an oversized frame. Only a single row can cause one: frames of several rows are much smaller.
pub fn check_frame(bytes: usize) -> Result<()> {
    if bytes <= FRAME_BYTES_MAX {
        return Ok(());
    }
    let message = format!("a row exceeds the limit of {} MiB for transfer between replicasets", FRAME_BYTES_MAX >> 20);
    Err(Error::new(Code::LimitExceeded, message).with_hint("select fewer columns or shorter values"))
}

#[async_trait]
impl FragmentFrames for FrameStream {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.advance().await.unwrap_or_else(|error| {
            self.running = None;
            Some(error_frame(&error))
        }))
    }
}

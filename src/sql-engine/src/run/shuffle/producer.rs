//! Runs the stage below a shuffle on one replicaset, and puts its rows into a queue for each destination.

use super::ShuffleExec;
use super::queues::{PartitionQueues, Registration};
use crate::run::fragment::{check_frame, summarize};
use crate::run::frames::{Encoder, FragmentSummary, empty_frame};
use crate::run::partitioner::partition_rows;
use crate::run::site::ExecutionSite;
use async_trait::async_trait;
use datafusion::common::runtime::SpawnedTask;
use datafusion::error::Result as DfResult;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::ExecutionPlan;
use futures::{FutureExt, StreamExt, TryStreamExt};
use model::{Error, Result};
use sql_cluster::FragmentFrames;
use sql_functions::errors::{from_datafusion_error, to_datafusion_error};
use sql_functions::limits::function_memory;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

/// The size of a round for each partition, and the limit on its total as a fraction of the stage's memory.
const PARTITION_ROUND_BYTES: usize = 128 << 10;
const ROUNDS_IN_MEMORY: usize = 32;

/// The router's handle of a stage. Its only frame says that the consumers may start. Dropping it stops the stage, and
/// frees the rows that nobody has read.
pub struct Producer {
    _task: SpawnedTask<()>,
    _registration: Registration,
    is_announced: bool,
}

impl Producer {
    /// Sets up a stage, whose root is a `ShuffleExec`. It does nothing until a consumer asks for rows.
    pub fn start(stage: &Arc<dyn ExecutionPlan>, context: Arc<TaskContext>) -> DfResult<Self> {
        let site = ExecutionSite::of(&context)?;
        let started = stage.downcast_ref::<ShuffleExec>().and_then(|it| Some((it.clone(), it.execution.clone()?)));
        let (shuffle, execution) =
            started.ok_or_else(|| to_datafusion_error(Error::internal("a producer has no shuffle")))?;
        let queues = Arc::new(PartitionQueues::new(shuffle.destinations.replicasets.len(), &site, &context));
        let source = site.replicaset().map_err(to_datafusion_error)?;
        let registration = site.shuffle_outputs.register(execution, source, queues.clone());
        let task = SpawnedTask::spawn(async move {
            let outcome = match AssertUnwindSafe(produce(shuffle, context, &queues)).catch_unwind().await {
                Ok(outcome) => outcome.map_err(from_datafusion_error),
                Err(_) => Err(Error::internal("the query engine panicked")),
            };
            queues.finish(outcome);
        });
        Ok(Self { _task: task, _registration: registration, is_announced: false })
    }
}

async fn produce(
    shuffle: ShuffleExec,
    context: Arc<TaskContext>,
    queues: &PartitionQueues,
) -> DfResult<FragmentSummary> {
    queues.wait_for_demand().await;
    let (began, partitions) = (Instant::now(), shuffle.destinations.replicasets.len());
    let encoders: Result<Vec<_>> = (0..partitions).map(|_| Encoder::new(&shuffle.schema())).collect();
    let mut encoders = encoders.map_err(to_datafusion_error)?;
    let memory_bytes_max = ExecutionSite::of(&context)?.memory_bytes_max;
    let round_bytes = (partitions * PARTITION_ROUND_BYTES).min(memory_bytes_max / ROUNDS_IN_MEMORY).max(1);
    let rows = function_memory::execute_tracked(shuffle.input.clone(), context.clone())?.boxed();
    let mut rounds = partition_rows(rows, partitions, round_bytes, shuffle.destinations.router(shuffle.keys));
    while let Some(round) = rounds.try_next().await? {
        for (partition, batch) in round {
            let frame = encoders[partition].batch(&batch).map_err(to_datafusion_error)?;
            check_frame(frame.len()).map_err(to_datafusion_error)?;
            queues.push(partition, frame)?;
        }
        queues.wait_for_demand().await;
    }
    let (rows, bytes) = (encoders.iter().map(Encoder::rows).sum(), encoders.iter().map(Encoder::bytes).sum());
    Ok(FragmentSummary { rows, bytes, ..summarize(&shuffle.input, &context, began)? })
}

#[async_trait]
impl FragmentFrames for Producer {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        Ok((!std::mem::replace(&mut self.is_announced, true)).then(empty_frame))
    }

    fn response_bytes(&self) -> usize {
        1
    }
}

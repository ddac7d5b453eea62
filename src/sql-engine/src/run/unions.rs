//! Returns the branches of a UNION ALL one after another, as PostgreSQL does. Queries such as
//! `SELECT ... UNION ALL SELECT 'fallback' LIMIT 1` rely on that.
//!
//! DataFusion passes on the rows of whichever branch is ready. Here too all branches start at once if they read from
//! storages, so that their waits overlap, but each holds its first rows until those before it have ended. Only the
//! router keeps the order; `distribution` keeps a union there if its order can be seen.
//!
//! Operators that can spill would compete for the query's memory, so their branches run one by one everywhere.

use crate::run::gather::{GatherExec, transform_local_nodes};
use crate::run::spill::can_spill;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};
use std::fmt;
use std::sync::Arc;

/// Puts a `BranchesInTurnExec` above each local union that needs one. It must follow `enable_spilling`.
pub fn read_branches_in_turn(plan: Arc<dyn ExecutionPlan>, keeps_order: bool) -> DfResult<Arc<dyn ExecutionPlan>> {
    transform_local_nodes(plan, &mut |node| {
        let merge = node.downcast_ref::<CoalescePartitionsExec>().filter(|merge| merge.fetch().is_none());
        let Some(union) = merge.map(CoalescePartitionsExec::input) else { return Ok(node) };
        let spills = union.children().into_iter().filter(|branch| can_spill(branch)).count() > 1;
        // Branches that only compute have no wait to overlap, and their first rows would all take memory at once.
        let starts_all = !spills && reads_from_storages(union);
        Ok(if keeps_order || spills { Arc::new(BranchesInTurnExec { merge: node, starts_all }) } else { node })
    })
}

/// Reads the partitions in turn, instead of the node below, which would mix them.
#[derive(Debug)]
pub struct BranchesInTurnExec {
    merge: Arc<dyn ExecutionPlan>,
    /// Whether the later branches start before the first has ended.
    starts_all: bool,
}

impl BranchesInTurnExec {
    pub const NAME: &str = "BranchesInTurnExec";
}

impl DisplayAs for BranchesInTurnExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAME)
    }
}

impl ExecutionPlan for BranchesInTurnExec {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.merge.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.merge]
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
        Ok(Arc::new(Self { merge: children.pop().unwrap_or_else(|| self.merge.clone()), ..*self }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let Some(union) = self.merge.downcast_ref::<CoalescePartitionsExec>().map(CoalescePartitionsExec::input) else {
            return self.merge.execute(partition, context);
        };
        let branches = 0..union.output_partitioning().partition_count();
        if !self.starts_all {
            let union = union.clone();
            let rows = stream::iter(branches).map(move |branch| union.execute(branch, context.clone())).try_flatten();
            return Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)));
        }
        let started: Vec<_> = branches.map(|branch| start(union.clone(), branch, context.clone())).collect();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::iter(started).flatten())))
    }
}

fn reads_from_storages(node: &Arc<dyn ExecutionPlan>) -> bool {
    node.is::<GatherExec>() || node.children().into_iter().any(reads_from_storages)
}

/// Runs a branch in a task of its own, which ends when the stream is dropped.
fn start(union: Arc<dyn ExecutionPlan>, branch: usize, context: Arc<TaskContext>) -> SendableRecordBatchStream {
    let mut builder = RecordBatchReceiverStream::builder(union.schema(), 1);
    let output = builder.tx();
    builder.spawn(async move {
        let mut batches = union.execute(branch, context)?;
        while let Some(batch) = batches.next().await {
            let has_failed = batch.is_err();
            if output.send(batch).await.is_err() || has_failed {
                break;
            }
        }
        Ok(())
    });
    builder.build()
}

//! Makes every node of a physical plan read one partition. UNION ALL has one per input, so they are coalesced directly
//! above it.

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use generics::Tree;
use std::sync::Arc;

/// Coalesces the partitions of each node that has several.
#[derive(Debug)]
pub struct CoalesceToOnePartition;

impl PhysicalOptimizerRule for CoalesceToOnePartition {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(plan.transform_up(&mut |node| Ok(Transformed::yes(to_one_partition(node))))?.data)
    }

    fn name(&self) -> &str {
        "one_partition"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Coalesces the output of a plan into one partition.
pub fn to_one_partition(plan: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    match plan.output_partitioning().partition_count() {
        1 => plan,
        _ => Arc::new(CoalescePartitionsExec::new(plan)),
    }
}

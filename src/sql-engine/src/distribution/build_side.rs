//! Makes the smaller input of each join its left one, which the join keeps in memory.
//!
//! A wrong choice can make the join spill, or exceed its memory limit. Selectivities that are only
//! guessed are therefore trusted up to a factor of `SHRINK_MAX` here.

use super::estimates::{estimate, row_bytes};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use generics::Tree;
use std::sync::Arc;

const SHRINK_MAX: f64 = 8.0;

#[derive(Debug)]
pub struct ChooseBuildSides;

impl PhysicalOptimizerRule for ChooseBuildSides {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let chosen = plan.transform_up(&mut |node| {
            Ok(swapped_if_better(&*node)?.map_or_else(|| Transformed::no(node.clone()), Transformed::yes))
        })?;
        Ok(chosen.data)
    }

    fn name(&self) -> &str {
        "choose_build_sides"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn swapped_if_better(plan: &dyn ExecutionPlan) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
    let is_left_larger = || match plan.children()[..] {
        [left, right] => build_bytes(&**left).zip(build_bytes(&**right)).is_some_and(|(left, right)| left > right),
        _ => false,
    };
    let swapped = if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let may_swap = join.join_type().supports_swap() && !join.null_aware;
        (may_swap && is_left_larger()).then(|| join.swap_inputs(*join.partition_mode()))
    } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        (join.join_type().supports_swap() && is_left_larger()).then(|| join.swap_inputs())
    } else {
        plan.downcast_ref::<CrossJoinExec>().filter(|_| is_left_larger()).map(CrossJoinExec::swap_inputs)
    };
    swapped.transpose()
}

fn build_bytes(input: &dyn ExecutionPlan) -> Option<f64> {
    let size = estimate(input, &[])?;
    Some(size.planned_rows().max(size.unfiltered_rows / SHRINK_MAX) * row_bytes(input))
}

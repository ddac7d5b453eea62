//! Limits the nesting of `CooperativeExec` nodes, at which a plan yields to other tasks.
//!
//! There is one above each scan and each join, and each holds one unit of its tokio task's budget while it polls its
//! input. The budget is 128 units, so with deeper nesting the leaves are never polled: a join of 150 tables would time
//! out without a row.

use crate::plan::physical::inputs::with_new_inputs;
use datafusion::common::config::ConfigOptions;
use datafusion::error::Result as DfResult;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use std::sync::Arc;

/// The maximum nesting depth of `CooperativeExec` (yield) nodes, not counting those directly above scans.
const NESTED_MAX: usize = 32;

/// An optimizer rule that removes `CooperativeExec` (yield) nodes that are nested too deeply. Runs after the rule that
/// inserts them.
#[derive(Debug)]
pub struct LimitYieldNesting;

impl PhysicalOptimizerRule for LimitYieldNesting {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        remove_deep_yields(plan, 0)
    }

    fn name(&self) -> &str {
        "YieldsApart"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn remove_deep_yields(plan: Arc<dyn ExecutionPlan>, mut above: usize) -> DfResult<Arc<dyn ExecutionPlan>> {
    if plan.is::<CooperativeExec>()
        && let Some(below) = plan.children().first().copied().filter(|below| !below.children().is_empty())
    {
        if above == NESTED_MAX {
            return remove_deep_yields(below.clone(), above);
        }
        above += 1;
    }
    with_new_inputs(plan, &mut |input| remove_deep_yields(input, above))
}

//! Keeps the branches of a CASE in a join condition from being evaluated early.
//!
//! DataFusion's projection pushdown evaluates the parts of a join condition that use only one side before the join, for
//! every row of that side. This includes CASE branches, which may fail for rows where they are not chosen: `a JOIN b ON
//! CASE WHEN a.x < b.y THEN 10 / b.y > 1 END`.

use crate::plan::workarounds::projection_pushdown;
use datafusion::common::config::ConfigOptions;
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::CaseExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::NestedLoopJoinExec;
use generics::Tree;
use std::sync::Arc;

/// Wraps DataFusion's projection pushdown. Uses our restricted version if the plan has such a join, or a projection
/// that is unsafe to push down.
#[derive(Debug)]
pub struct GuardedProjectionPushdown(pub Arc<dyn PhysicalOptimizerRule + Send + Sync>);

impl PhysicalOptimizerRule for GuardedProjectionPushdown {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let (pushed, is_held) = projection_pushdown::push_down_safely(Arc::clone(&plan))?;
        match is_held || plan.exists(&mut |node| has_case(&**node))? {
            true => Ok(pushed),
            false => self.0.optimize(plan, config),
        }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

fn has_case(node: &dyn ExecutionPlan) -> DfResult<bool> {
    let filter = node.downcast_ref::<NestedLoopJoinExec>().and_then(NestedLoopJoinExec::filter);
    let Some(filter) = filter else { return Ok(false) };
    filter.expression().exists(&mut |part| Ok(part.is::<CaseExpr>()))
}

//! Joins whose conditions have a CASE.
//!
//! The engine computes the parts of a condition that are about one side of a join once for each row of that side, before the
//! join; also the branches of a CASE, which may fail where the CASE does not choose them.

use crate::engine::plan::projections;
use datafusion::common::config::ConfigOptions;
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::CaseExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::NestedLoopJoinExec;
use generics::Tree;
use std::sync::Arc;

/// The engine's rule that pushes projections down, without those parts where a plan has such a join.
#[derive(Debug)]
pub struct BranchesStay(pub Arc<dyn PhysicalOptimizerRule + Send + Sync>);

impl PhysicalOptimizerRule for BranchesStay {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let (pushed, is_held) = projections::pushed_safely(Arc::clone(&plan))?;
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

//! Prevents join elimination in a plan with volatile functions: `SELECT DISTINCT t.a, random() FROM t LEFT JOIN u ON
//! ...`.
//!
//! Below DISTINCT, DataFusion's rule removes a join that only repeats rows. But with `random()` in between, the
//! repeated rows are not duplicates.

use crate::plan::semantics::shared_values::is_volatile;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

/// A wrapper that applies DataFusion's join elimination rule only to plans without volatile functions. The rule takes a
/// whole plan at once.
#[derive(Debug)]
pub struct GuardedJoinElimination(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for GuardedJoinElimination {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        if is_volatile(&plan) { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

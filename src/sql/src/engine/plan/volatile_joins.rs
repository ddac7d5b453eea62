//! Joins stay in a plan with volatile functions.
//!
//! Below DISTINCT, DataFusion's rule removes a join that only repeats rows. With `random()` in between, the repeated rows
//! are not duplicates.

use crate::engine::plan::calls::is_volatile;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

/// That rule, which takes a whole plan, for plans without such functions.
#[derive(Debug)]
pub struct UnlessVolatile(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for UnlessVolatile {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        if is_volatile(&plan) { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

//! Keeps all keys of ORDER BY, as in `SELECT ... FROM (SELECT a FROM t GROUP BY a) s JOIN u USING (a) ORDER BY a, b`.
//!
//! DataFusion's rule that removes repeated expressions also removes sort keys that it believes earlier keys determine.
//! But its functional dependencies do not hold above joins, or for NULL keys.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use std::sync::Arc;

/// Restricts DataFusion's rule that removes repeated expressions to GROUP BY. The physical plan drops repeated sort
/// keys by itself.
#[derive(Debug)]
pub struct KeepSortKeys(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for KeepSortKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        match plan {
            LogicalPlan::Sort(_) => Ok(Transformed::no(plan)),
            plan => self.0.rewrite(plan, config),
        }
    }
}

//! DataFusion adds an OFFSET to its LIMIT when it pushes them down, and the sum can overflow into a negative count.
//! Clients write the largest BIGINT for "no limit", so counts that no result can reach are cut first.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, LogicalPlan, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::scalar::ScalarValue;

/// More rows than a query can produce, and few enough for the sum of all counts in a plan.
const ROWS_MAX: i64 = 1 << 48;

#[derive(Debug)]
pub struct CutLargeLimits;

fn is_large(count: &Expr) -> bool {
    matches!(count.as_literal(), Some(ScalarValue::Int64(Some(count))) if *count > ROWS_MAX)
}

impl OptimizerRule for CutLargeLimits {
    fn name(&self) -> &str {
        "cut_large_limits"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, node: LogicalPlan, _: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        let LogicalPlan::Limit(mut limit) = node else { return Ok(Transformed::no(node)) };
        let mut is_cut = limit.fetch.take_if(|count| is_large(count)).is_some();
        if let Some(count) = limit.skip.as_deref_mut().filter(|count| is_large(count)) {
            (*count, is_cut) = (lit(ROWS_MAX), true);
        }
        Ok(Transformed::new_transformed(LogicalPlan::Limit(limit), is_cut))
    }
}

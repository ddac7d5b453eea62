//! Passes the row count of a LIMIT to a filter or join directly below it. The LIMIT itself stays in place.
//!
//! In `SELECT * FROM t WHERE a > 0 LIMIT 1`, the filter would otherwise fill a whole batch before returning a row.
//! Scans and sorts already got the count from the logical plan. DataFusion's own rules push limits too far, even below
//! windows that need the rows after the limit.

use crate::plan::physical::inputs::with_new_inputs;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use generics::Tree;
use sql_functions::limits::ROW_LIMIT_MAX;
use std::sync::Arc;

/// Lets filters and joins stop early.
#[derive(Debug)]
pub struct StopAtLimits;

impl PhysicalOptimizerRule for StopAtLimits {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let limited = plan.transform_up(&mut |node| {
            let limit = node.downcast_ref::<GlobalLimitExec>();
            match limit.and_then(|limit| limit.fetch()?.checked_add(limit.skip())) {
                Some(rows) => with_new_inputs(node, &mut |input| with_row_limit(input, rows)).map(Transformed::yes),
                None => Ok(Transformed::no(node)),
            }
        })?;
        Ok(limited.data)
    }

    fn name(&self) -> &str {
        "stop_at_limits"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn with_row_limit(node: Arc<dyn ExecutionPlan>, rows: usize) -> DfResult<Arc<dyn ExecutionPlan>> {
    // The planner copies the limit to each partition of a union, but by now there is only one partition.
    if let Some(copy) = node.downcast_ref::<LocalLimitExec>() {
        return with_row_limit(copy.input().clone(), rows);
    }
    if node.is::<ProjectionExec>() {
        return with_new_inputs(node, &mut |input| with_row_limit(input, rows));
    }
    if rows <= ROW_LIMIT_MAX && (node.is::<FilterExec>() || node.is::<HashJoinExec>()) {
        return Ok(node.with_fetch(Some(rows)).unwrap_or(node));
    }
    Ok(node)
}

//! LIMIT in a physical plan: it stays where it is, and tells a filter or join right below it how many rows are needed.
//!
//! Those would otherwise fill a whole batch before they return a row. The logical plan has given the number to scans and
//! sorts already. DataFusion's own rules take limits further, also below windows that need the rows behind the limit.

use crate::engine::run::gather::with_new_inputs;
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
use std::sync::Arc;

/// Lets filters and joins stop early.
#[derive(Debug)]
pub struct StopAtLimits;

impl PhysicalOptimizerRule for StopAtLimits {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let limited = plan.transform_up(&mut |node| {
            let limit = node.downcast_ref::<GlobalLimitExec>();
            match limit.and_then(|limit| limit.fetch()?.checked_add(limit.skip())) {
                Some(rows) => with_new_inputs(node, &mut |input| stopping_at(input, rows)).map(Transformed::yes),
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

fn stopping_at(node: Arc<dyn ExecutionPlan>, rows: usize) -> DfResult<Arc<dyn ExecutionPlan>> {
    // The planner's copy of the limit for each partition of a union, which has only one by now.
    if let Some(copy) = node.downcast_ref::<LocalLimitExec>() {
        return stopping_at(copy.input().clone(), rows);
    }
    if node.is::<ProjectionExec>() {
        return with_new_inputs(node, &mut |input| stopping_at(input, rows));
    }
    if node.is::<FilterExec>() || node.is::<HashJoinExec>() {
        return Ok(node.with_fetch(Some(rows)).unwrap_or(node));
    }
    Ok(node)
}

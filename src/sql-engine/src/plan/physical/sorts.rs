//! Places the sorts of a physical plan: the query's own stay where they were written, and each window gets its own.
//!
//! DataFusion's rule for this, `EnsureRequirements`, moves and removes sorts based on the row order that it infers. It
//! sorts below an OFFSET by the order above it, and its inferences are wrong around outer joins, grouping sets and
//! running aggregates. They would save little here, because scans are unordered. `distribution::order` removes
//! redundant sorts.

use crate::plan::physical::inputs::with_new_inputs;
use datafusion::common::config::ConfigOptions;
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, WindowExpr};
use std::sync::Arc;

/// Adds the sorts that windows need, and removes those whose order nothing reads.
#[derive(Debug)]
pub struct PlaceSorts;

impl PhysicalOptimizerRule for PlaceSorts {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        with_sorts(plan, true)
    }

    fn name(&self) -> &str {
        "plan_sorts"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// `is_order_read` says whether the order of the node's rows matters to the node above it, or to the client.
fn with_sorts(node: Arc<dyn ExecutionPlan>, is_order_read: bool) -> DfResult<Arc<dyn ExecutionPlan>> {
    if let Some(sort) = node.downcast_ref::<SortExec>()
        && !is_order_read
        && sort.fetch().is_none()
    {
        return with_sorts(sort.input().clone(), false);
    }
    if let Some(sort) = node.downcast_ref::<SortExec>()
        && sort.fetch().is_some()
        && has_nested_key(sort)
    {
        // A sort with a limit skips rows by comparing them with its last one. That comparison puts NULL elements first
        // even if the sort puts them last, and so would lose rows.
        let whole = with_sorts(Arc::new(sort.with_fetch(None)), true)?;
        return Ok(Arc::new(GlobalLimitExec::new(whole, 0, sort.fetch())));
    }
    let window = window_functions(&*node).and_then(<[_]>::first);
    let needed = window.and_then(|function| input_order(&**function));
    let reads_order = match window {
        // A window without keys, `OVER ()`, processes rows in input order, so that order matters.
        Some(_) => needed.is_none(),
        None if node.is::<ProjectionExec>() || node.is::<FilterExec>() || node.is::<UnionExec>() => is_order_read,
        None => node.is::<GlobalLimitExec>() || node.is::<LocalLimitExec>(),
    };
    with_new_inputs(node, &mut |input| {
        let input = with_sorts(input, reads_order)?;
        Ok(match &needed {
            Some(order) => Arc::new(SortExec::new(order.clone(), input)),
            None => input,
        })
    })
}

fn has_nested_key(sort: &SortExec) -> bool {
    let schema = sort.input().schema();
    sort.expr().iter().any(|key| key.expr.data_type(&schema).is_ok_and(|ty| ty.is_nested()))
}

/// Returns the functions of a window node, which all have the same partitions and order. None for other nodes.
pub fn window_functions(node: &dyn ExecutionPlan) -> Option<&[Arc<dyn WindowExpr>]> {
    let bounded = node.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
    bounded.or_else(|| node.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr))
}

fn input_order(function: &dyn WindowExpr) -> Option<LexOrdering> {
    // Use the direction of a plain ORDER BY, so that an ORDER BY on the same columns needs no second sort.
    let partitions = function.partition_by().iter();
    let partitions = partitions.map(|key| PhysicalSortExpr::new_default(key.clone()).asc().nulls_last());
    LexOrdering::new(partitions.chain(function.order_by().iter().cloned()))
}

//! Tracks the order of rows in a distributed plan.
//!
//! Rows count as ordered only above a sort, and only through nodes that pass them on one by one. Any order that
//! DataFusion infers beyond that (from constants, equalities, joins, groups and window functions) is often wrong, and
//! nothing may rely on it.

use crate::plan::physical::inputs::with_new_inputs;
use crate::plan::physical::sorts::window_functions;
use crate::plan::workarounds::hide_properties::HidePropertiesExec;
use crate::run::gather::GatherExec;
use crate::run::scan::ScanExec;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use generics::Tree;
use sql_functions::limits::ROW_LIMIT_MAX;
use std::sync::Arc;

/// Returns the order that a fragment's rows must keep on their way to the router. The order of a window's own sort is
/// not needed above the window.
pub(super) fn required_order(plan: &dyn ExecutionPlan) -> Option<LexOrdering> {
    order_of(plan, false)
}

/// Removes sorts of rows that are already sorted. Hides the input properties of other sorts and of groupings, which
/// would skip work based on DataFusion's inferences.
pub(super) fn finalize_sorts(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    let finished = plan.transform_up(&mut |node| {
        if let Some(sort) = node.downcast_ref::<SortExec>()
            && sort.fetch().is_none_or(|rows| rows <= ROW_LIMIT_MAX)
            && is_redundant(sort)?
        {
            let input = sort.input().clone();
            return Ok(Transformed::yes(match sort.fetch() {
                Some(rows) => Arc::new(LocalLimitExec::new(input, rows)),
                None => input,
            }));
        }
        let is_grouping = node.downcast_ref::<AggregateExec>().is_some_and(|node| !node.group_expr().is_empty());
        if !is_grouping && !node.is::<SortExec>() {
            return Ok(Transformed::no(node));
        }
        let hidden = with_new_inputs(node, &mut |input| match input.is::<ScanExec>() {
            true => Ok(input),
            false => Ok(Arc::new(HidePropertiesExec::new(input))),
        });
        hidden.map(Transformed::yes)
    })?;
    Ok(finished.data)
}

fn is_redundant(sort: &SortExec) -> DfResult<bool> {
    let (input, wanted) = (sort.input(), sort.expr());
    let is_sorted = order_of(&**input, true).is_some_and(|order| order.starts_with(wanted));
    let is_stable = !wanted.iter().any(|key| is_volatile(&key.expr));
    // A window above the sort finds its partitions from the order that DataFusion knows.
    Ok(is_sorted && is_stable && input.equivalence_properties().ordering_satisfy(wanted.clone())?)
}

fn order_of(node: &dyn ExecutionPlan, through_windows: bool) -> Option<LexOrdering> {
    if let Some(sort) = node.downcast_ref::<SortExec>() {
        return Some(sort.expr().clone());
    }
    if let Some(gather) = node.downcast_ref::<GatherExec>() {
        return gather.order().cloned();
    }
    let of_input = || order_of(&***node.children().first()?, through_windows);
    if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
        let order = of_input()?;
        let outputs: Vec<_> = projection.expr().iter().map(|output| output.expr.clone()).collect();
        return project_order(&order, &outputs, node);
    }
    if let Some(filter) = node.downcast_ref::<FilterExec>() {
        let order = of_input()?;
        let Some(kept) = filter.projection().as_deref() else { return Some(order) };
        let input = filter.input().schema();
        let column = |at: &usize| Arc::new(Column::new(input.field(*at).name(), *at)) as Arc<dyn PhysicalExpr>;
        return project_order(&order, &kept.iter().map(column).collect::<Vec<_>>(), node);
    }
    let keeps_order = node.is::<CooperativeExec>()
        || node.is::<GlobalLimitExec>()
        || node.is::<LocalLimitExec>()
        || (through_windows && window_functions(node).is_some());
    keeps_order.then(of_input)?
}

/// Expresses an input order in terms of the node's output columns, `outputs`. None if a sort key is dropped.
fn project_order(
    order: &LexOrdering,
    outputs: &[Arc<dyn PhysicalExpr>],
    node: &dyn ExecutionPlan,
) -> Option<LexOrdering> {
    let schema = node.schema();
    let mut is_lost = false;
    let mut keys = Vec::with_capacity(order.len());
    for key in order.iter() {
        let moved = key.expr.clone().transform_down(&mut |part| {
            let Some(at) = outputs.iter().position(|output| output.eq(&part) && !is_volatile(output)) else {
                is_lost |= part.is::<Column>();
                return Ok(Transformed::no(part));
            };
            let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(schema.field(at).name(), at));
            Ok(Transformed::new(column, true, TreeNodeRecursion::Jump))
        });
        keys.push(PhysicalSortExpr::new(moved.ok()?.data, key.options));
    }
    LexOrdering::new(keys).filter(|_| !is_lost)
}

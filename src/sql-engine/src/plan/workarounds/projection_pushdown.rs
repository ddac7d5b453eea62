//! Expressions of a select list are computed only for the rows that filters and limits let through.
//!
//! DataFusion moves a projection below a filter or a sort with a limit whenever that makes rows narrower, also one that
//! may fail: `SELECT (a + b) / n, n FROM t WHERE n <> 0` would divide by zero, and errors would show what a view hides.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::{ProjectionExec, remove_unnecessary_projections};
use generics::Tree;
use std::sync::Arc;

/// Pushes projections down as far as is safe. Also returns whether one had to stay in place.
pub fn push_down_safely(plan: Arc<dyn ExecutionPlan>) -> DfResult<(Arc<dyn ExecutionPlan>, bool)> {
    let mut is_held = false;
    let pushed = plan.transform_down(&mut |node| {
        let pushed = remove_unnecessary_projections(Arc::clone(&node))?;
        if computes_expressions(&*node) && (pushed.data.is::<FilterExec>() || pushed.data.fetch().is_some()) {
            is_held = true;
            return Ok(Transformed::no(node));
        }
        Ok(pushed)
    })?;
    Ok((pushed.data, is_held))
}

/// Whether a node is a projection that computes an expression, or a chain of projections with one that does. A chain is
/// moved as a whole.
pub fn computes_expressions(node: &dyn ExecutionPlan) -> bool {
    node.downcast_ref::<ProjectionExec>().is_some_and(|projection| {
        let is_plain = projection.expr().iter().all(|item| item.expr.is::<Column>() || item.expr.is::<Literal>());
        !is_plain || computes_expressions(&**projection.input())
    })
}

//! Makes `greatest` and `least` compare computed intervals by length, in plans that need no other part of this pass.
//! DataFusion compares the months first, then the days, and then the time.

use super::expressions::extreme_by_sort_key;
use crate::plan::replace::rewrite_expressions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, LogicalPlan};
use generics::{Plan, Tree};
use sql_cluster::Schema;

/// The old rules keep DataFusion's order, because rows were checked and indexed with it. So do clusters before
/// format 11, whose instances may lack the functions for sort keys.
pub(super) fn compare_by_length(plan: LogicalPlan, schema: &dyn Schema) -> DfResult<LogicalPlan> {
    if schema.has_old_rules() || !schema.supports_jsonb() {
        return Ok(plan);
    }
    let mut has_call = false;
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            has_call = has_call || expr.exists(&mut |part| Ok(extreme_call(part).is_some()))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if !has_call {
        return Ok(plan);
    }
    rewrite_expressions(plan, &|expr, columns| {
        extreme_call(expr).map_or(Ok(None), |call| extreme_by_sort_key(call, columns))
    })
}

fn extreme_call(expr: &Expr) -> Option<&ScalarFunction> {
    let Expr::ScalarFunction(call) = expr else { return None };
    matches!(call.name(), "greatest" | "least").then_some(call)
}

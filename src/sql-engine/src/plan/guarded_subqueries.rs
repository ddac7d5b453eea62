//! Uncorrelated IN, ANY, ALL and EXISTS in the branches of a CASE.
//!
//! PostgreSQL runs such a subquery when a row first takes its branch. Here it becomes a join, which always runs. So one
//! that may fail is tried first, and if it does, it is replaced by an expression that raises the error in that branch.

use crate::plan::replace::rewrite_expressions;
use crate::plan::semantics::materialize::is_self_contained;
use crate::plan::server_calls::{first_rows, is_server_call, plan_calls};
use crate::plan::unnest::{ShortCircuit, has_fallible_expr, subquery_of};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use generics::Plan;
use model::Error;
use sql_functions::functions::deferred_error::deferred_error;

/// Returns the expressions that have such a subquery. Those in other subqueries come first.
pub fn find(plan: &LogicalPlan) -> DfResult<Vec<Expr>> {
    let mut found = Vec::new();
    plan.apply_deep(&mut |node| node.apply_exprs(&mut |expr| collect(expr, false, &mut found)))?;
    found.reverse();
    Ok(found)
}

fn collect(expr: &Expr, is_guarded: bool, found: &mut Vec<Expr>) -> DfResult<TreeNodeRecursion> {
    if let Some(inner) = subquery_of(expr).filter(|_| is_guarded && !matches!(expr, Expr::ScalarSubquery(_)))
        && is_self_contained(&inner.subquery)?
        && !plan_calls(&inner.subquery, is_server_call)
        && has_fallible_expr(&inner.subquery)?
        && !found.contains(expr)
    {
        found.push(expr.clone());
    }
    // The operands of AND and OR have no promised order.
    let has_branches = matches!(expr, Expr::Case(_)) || matches!(ShortCircuit::of(expr), ShortCircuit::WhileNull);
    let mut is_first = true;
    expr.apply_children(|operand| collect(operand, is_guarded || has_branches && !std::mem::take(&mut is_first), found))
}

/// Returns a plan with at most one row that fails if the subquery of an expression does.
pub fn trial(expr: &Expr, subquery: &LogicalPlan) -> DfResult<LogicalPlan> {
    if matches!(expr, Expr::Exists(_)) {
        return first_rows(subquery.clone(), 1);
    }
    let counts = subquery.schema().columns().into_iter().map(|column| count(Expr::Column(column)));
    LogicalPlanBuilder::from(subquery.clone()).aggregate(Vec::<Expr>::new(), counts)?.build()
}

pub fn replace_with_error(plan: LogicalPlan, failed: &Expr, error: &Error) -> DfResult<LogicalPlan> {
    rewrite_expressions(plan, &|expr, _| {
        (expr == failed).then(|| deferred_error(error, &DataType::Boolean)).transpose()
    })
}

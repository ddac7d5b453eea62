//! Finds the expressions with calls that have one value for the whole query. They become scalar subqueries, which run
//! first and are replaced by their values.
//!
//! - A cell of VALUES, or the count of a LIMIT, has no input rows for a round of calls.
//! - An operand of a condition, as in `WHERE id = f(1)`, can then choose an index. PostgreSQL evaluates it while it
//!   plans the query, so this raises no error that it would not.

use super::{columns_read, has_calls, has_effect, is_interpreted, may_write, node_has_calls};
use crate::plan::unnest::ShortCircuit;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue, Spans};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Expr, ExprSchemable, Filter, LogicalPlan, LogicalPlanBuilder, Projection, Subquery, lit,
};
use generics::{Plan, Tree};
use std::sync::Arc;

/// Returns the plan with subqueries in place of such expressions, and these subqueries in their order.
pub fn constants_as_subqueries(plan: LogicalPlan) -> DfResult<(LogicalPlan, Vec<Subquery>)> {
    let mut constants = Constants { found: Vec::new() };
    let changed = plan.transform_up(&mut |node| match node {
        _ if !node_has_calls(&node) => Ok(Transformed::no(node)),
        LogicalPlan::Values(_) | LogicalPlan::Limit(_) => node.map_exprs(&mut |cell| {
            if has_calls(&cell) && is_uncorrelated(&cell) {
                return constants.subquery(cell, None).map(Transformed::yes);
            }
            Ok(Transformed::no(cell))
        }),
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => {
            node.map_exprs(&mut |condition| constants.in_condition(condition).map(Transformed::yes))
        }
        _ => Ok(Transformed::no(node)),
    })?;
    Ok((changed.data, constants.found))
}

/// Replaces the cells of VALUES and the counts of LIMIT that have calls with NULL, in a plan that is only shown. The
/// physical planner would evaluate them.
pub fn without_calls_in_cells(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let mut without_calls = |cell: Expr| -> DfResult<Transformed<Expr>> {
        if !has_calls(&cell) {
            return Ok(Transformed::no(cell));
        }
        Ok(Transformed::yes(lit(ScalarValue::try_new_null(&cell.get_type(&DFSchema::empty())?)?)))
    };
    let changed = plan.transform_up_deep(&mut |node| match node {
        LogicalPlan::Values(_) | LogicalPlan::Limit(_) => node.map_exprs(&mut without_calls),
        _ => Ok(Transformed::no(node)),
    })?;
    Ok(changed.data)
}

fn is_uncorrelated(expr: &Expr) -> bool {
    !expr.contains_outer() && columns_read(expr).is_ok_and(|read| read.is_empty())
}

/// Whether an expression has the same value for all rows. A subquery runs once, whatever it calls.
pub(super) fn is_constant(expr: &Expr) -> bool {
    let is_volatile = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if may_write(call) || has_effect(call));
    is_uncorrelated(expr) && !expr.is_volatile() && !expr.exists(&mut |part| Ok(is_volatile(part))).unwrap_or(true)
}

/// Whether an expression may leave an operand unevaluated.
pub(super) fn is_lazy(expr: &Expr) -> bool {
    matches!(expr, Expr::Case(_)) || !matches!(ShortCircuit::of(expr), ShortCircuit::Never)
}

struct Constants {
    found: Vec<Subquery>,
}

impl Constants {
    fn in_condition(&mut self, condition: Expr) -> DfResult<Expr> {
        let conjuncts = split_conjunction_owned(condition);
        // In a recursive function, `n > 0 AND id = f(n - 1)` must end with its first condition.
        let guard = conjunction(conjuncts.iter().filter(|it| is_constant(it) && !has_calls(it)).cloned());
        let mut replace = |operand: Expr| -> DfResult<Transformed<Expr>> {
            if has_calls(&operand) && is_constant(&operand) {
                return self.subquery(operand, guard.clone()).map(Transformed::yes);
            }
            Ok(Transformed::no(operand))
        };
        let mut changed = Vec::with_capacity(conjuncts.len());
        for conjunct in conjuncts {
            let is_call = matches!(&conjunct, Expr::ScalarFunction(call) if is_interpreted(call));
            let is_whole = is_call || is_lazy(&conjunct) || is_constant(&conjunct);
            changed.push(if is_whole { replace(conjunct)?.data } else { conjunct.map_children(&mut replace)?.data });
        }
        Ok(conjunction(changed).unwrap_or_else(|| lit(true)))
    }

    /// Builds `(SELECT value WHERE guard)`.
    fn subquery(&mut self, value: Expr, guard: Option<Expr>) -> DfResult<Expr> {
        let mut row = LogicalPlanBuilder::empty(true).build()?;
        if let Some(guard) = guard {
            row = LogicalPlan::Filter(Filter::try_new(guard, Arc::new(row))?);
        }
        let plan = LogicalPlan::Projection(Projection::try_new(vec![value.unalias().alias("value")], Arc::new(row))?);
        let subquery = Subquery { subquery: Arc::new(plan), outer_ref_columns: Vec::new(), spans: Spans::new() };
        if !self.found.contains(&subquery) {
            self.found.push(subquery.clone());
        }
        Ok(Expr::ScalarSubquery(subquery))
    }
}

//! Recognises the subqueries that DataFusion's own rules decorrelate correctly. They are left to those rules, which
//! give shorter plans.

use crate::plan::unnest::groups::is_zero_when_empty;
use crate::plan::unnest::outer_refs::{outer_columns_of, subquery_of};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, JoinType};
use datafusion::logical_expr::expr::InSubquery;
use datafusion::logical_expr::utils::{merge_schema, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator};
use generics::Tree;
use std::collections::HashSet;

/// The name under which a `Planner` calls anything that fails for some values.
pub const PARTIAL_FUNCTION: &str = "evaluate";
/// The same function, with NULL in place of an error.
pub const PARTIAL_FUNCTION_OR_NULL: &str = "evaluate_or_null";
/// The same function, for anything that fails at most by an overflow.
pub const TOTAL_FUNCTION: &str = "evaluate_total";

/// Whether an expression contains a subquery.
pub fn has_subquery(expr: &Expr) -> bool {
    expr.exists(&mut |part| Ok(subquery_of(part).is_some())).unwrap_or(true)
}

/// Matches `x IN (uncorrelated subquery)` as a conjunct of WHERE. A semi join computes it correctly, whatever the
/// subquery contains. The subquery's own subqueries must be decorrelated first.
pub fn as_uncorrelated_in(expr: &Expr) -> Option<&InSubquery> {
    let Expr::InSubquery(membership) = expr else { return None };
    let has_columns = !membership.expr.column_refs().is_empty() && !has_subquery(&membership.expr);
    (has_columns && !membership.negated && !is_correlated(&membership.subquery.subquery)).then_some(membership)
}

/// Whether a conjunct of WHERE can be left to DataFusion: EXISTS and IN over plain selections, NOT IN of a plain
/// column, and comparisons with aggregates that are correlated by equality.
pub fn is_simple_conjunct(expr: &Expr) -> bool {
    match expr {
        Expr::Exists(exists) => is_correlated(&exists.subquery.subquery) && is_selection(&exists.subquery.subquery),
        Expr::Not(inner) => matches!(&**inner, Expr::Exists(_)) && is_simple_conjunct(inner),
        Expr::InSubquery(membership) => {
            let plan = &membership.subquery.subquery;
            let has_columns = !membership.expr.column_refs().is_empty();
            let handles_nulls = !membership.negated || !is_correlated(plan) && is_column(&membership.expr);
            let is_plain = handles_nulls && !has_subquery(&membership.expr) && is_selection(plan);
            has_columns && is_plain && have_unique_names(plan, Some(plan))
        }
        other => has_only_simple_subqueries(other),
    }
}

/// Whether all subqueries of an expression are aggregates that are correlated by equality.
pub fn has_only_simple_subqueries(expr: &Expr) -> bool {
    let mut easy = true;
    let walked = expr.apply(&mut |part| {
        easy &= match part {
            Expr::ScalarSubquery(subquery) => {
                let plan = &subquery.subquery;
                is_equality_correlated_aggregate(plan) && have_unique_names(plan, None)
            }
            part => subquery_of(part).is_none(),
        };
        Ok(TreeNodeRecursion::Continue)
    });
    easy && walked.is_ok()
}

/// Whether an expression is a column, possibly cast. DataFusion's NOT IN is wrong for anything else: it misses that
/// NULLIF of non-nullable columns can be NULL, and it ignores NULLs on the right if the left folds to a constant, as
/// `NULL || a` does.
fn is_column(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => is_column(&cast.expr),
        expr => matches!(expr, Expr::Column(_)),
    }
}

fn is_correlated(plan: &LogicalPlan) -> bool {
    outer_columns_of(plan).map_or(true, |outer| !outer.is_empty())
}

/// Whether a plan only joins, filters and projects tables, and only its filters are correlated.
fn is_selection(plan: &LogicalPlan) -> bool {
    is_selection_with(plan, &|predicate| !has_subquery(predicate)) && have_unique_names(plan, None)
}

/// Whether the subquery's columns that are compared with outer columns have unique names among its outputs and those of
/// its inner projections. DataFusion gives them all one qualifier, and would confuse `x.id` with `y.id` or with the
/// outer `x.id`. `compared` is the plan whose output is compared too, as in IN.
fn have_unique_names(plan: &LogicalPlan, compared: Option<&LogicalPlan>) -> bool {
    let Ok(outer) = outer_columns_of(plan) else { return false };
    let mut compared_columns: HashSet<Column> = compared.iter().flat_map(|plan| plan.schema().columns()).collect();
    let mut others: HashSet<Column> = plan.schema().columns().into_iter().collect();
    let walked = plan.apply(&mut |node| {
        match node {
            LogicalPlan::Filter(filter) => {
                let conjuncts = split_conjunction(&filter.predicate).into_iter();
                let compares = conjuncts.filter(|conjunct| conjunct.contains_outer());
                compared_columns.extend(compares.flat_map(Expr::column_refs).cloned());
            }
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => others.extend(node.schema().columns()),
            _ => {}
        }
        Ok(TreeNodeRecursion::Continue)
    });
    let is_clear = |compared_column: &Column| {
        let mut namesakes = compared_columns.iter().chain(&others).filter(|other| other.name == compared_column.name);
        namesakes.all(|other| other == compared_column) && !outer.iter().any(|(_, column)| column == compared_column)
    };
    walked.is_ok() && compared_columns.iter().all(is_clear)
}

fn is_selection_with(plan: &LogicalPlan, filter: &dyn Fn(&Expr) -> bool) -> bool {
    let inner = |plan: &LogicalPlan| is_selection_with(plan, filter);
    match plan {
        LogicalPlan::TableScan(_) => true,
        // DataFusion pulls a correlated filter out of a derived table, and loses the columns that it reads.
        LogicalPlan::SubqueryAlias(alias) => !is_correlated(&alias.input) && inner(&alias.input),
        LogicalPlan::Projection(projection) => {
            projection.expr.iter().all(is_uncorrelated_expr) && inner(&projection.input)
        }
        LogicalPlan::Filter(node) => filter(&node.predicate) && inner(&node.input),
        LogicalPlan::Join(join) => {
            join.join_type == JoinType::Inner
                && join.filter.iter().all(is_uncorrelated_expr)
                && !is_correlated(&join.left)
                && !is_correlated(&join.right)
                && inner(&join.left)
                && inner(&join.right)
        }
        _ => false,
    }
}

/// Whether an expression has neither subqueries nor outer references.
fn is_uncorrelated_expr(expr: &Expr) -> bool {
    !has_subquery(expr) && !expr.contains_outer()
}

/// Whether a node divides by a column or parses a string. DataFusion computes a subquery for all rows of its tables, so
/// these could fail for rows that match no outer row.
fn has_partial_function(node: &LogicalPlan) -> bool {
    let schema = merge_schema(&node.inputs());
    let is_text = |expr: &Expr| expr.get_type(&schema).is_ok_and(|ty| ty.is_string());
    let is_partial = |part: &Expr| match part {
        Expr::BinaryExpr(BinaryExpr { op: Operator::Divide | Operator::Modulo, right, .. }) => right.any_column_refs(),
        Expr::Cast(cast) => is_text(&cast.expr) && !is_text(part),
        Expr::ScalarFunction(call) => match (call.func.name(), &call.args[..]) {
            ("decimal_divide" | "float_divide", [_, divisor]) => divisor.any_column_refs(),
            (PARTIAL_FUNCTION, _) => true,
            ("convert_to", [value, ..]) => is_text(value) && !is_text(part),
            _ => false,
        },
        _ => false,
    };
    node.expressions().iter().any(|expr| expr.exists(&mut |part| Ok(is_partial(part))).unwrap_or(true))
}

/// Whether a plan is one aggregate without GROUP BY, over a selection that is correlated only by equalities.
fn is_equality_correlated_aggregate(plan: &LogicalPlan) -> bool {
    if has_partial_function(plan) {
        return false;
    }
    match plan {
        LogicalPlan::Projection(projection) => {
            // DataFusion computes only the last projection for an outer row that has no group.
            let is_null_without_group = match &*projection.input {
                LogicalPlan::Projection(inner) => inner.expr.iter().all(is_null_for_nulls),
                _ => true,
            };
            is_null_without_group
                && projection.expr.iter().all(is_uncorrelated_expr)
                && is_equality_correlated_aggregate(&projection.input)
        }
        LogicalPlan::Aggregate(aggregate) => {
            aggregate.group_expr.is_empty()
                && !aggregate.aggr_expr.iter().any(is_zero_when_empty)
                && aggregate.aggr_expr.iter().all(is_uncorrelated_expr)
                && is_selection_with(&aggregate.input, &|predicate| {
                    split_conjunction(predicate).into_iter().all(is_equality_correlation)
                })
        }
        _ => false,
    }
}

/// Whether an expression is sure to be NULL if all its columns are.
fn is_null_for_nulls(expr: &Expr) -> bool {
    match expr {
        Expr::Column(_) => true,
        Expr::Alias(alias) => is_null_for_nulls(&alias.expr),
        Expr::Cast(cast) => is_null_for_nulls(&cast.expr),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_numerical_operators() => {
            is_null_for_nulls(left) || is_null_for_nulls(right)
        }
        Expr::ScalarFunction(call) => call.func.inner().is_strict() && call.args.iter().any(is_null_for_nulls),
        _ => false,
    }
}

/// Whether a condition is uncorrelated, or is an equality of an outer and an inner column.
fn is_equality_correlation(predicate: &Expr) -> bool {
    match predicate {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            let is_outer = |expr: &Expr| matches!(expr, Expr::OuterReferenceColumn(..));
            let is_column = |expr: &Expr| matches!(expr, Expr::Column(_));
            is_uncorrelated_expr(predicate) || is_outer(left) && is_column(right) || is_outer(right) && is_column(left)
        }
        other => is_uncorrelated_expr(other),
    }
}

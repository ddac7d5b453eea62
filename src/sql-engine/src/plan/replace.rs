//! Helpers that replace subexpressions in a plan while keeping the names of its columns.

use crate::plan::unnest::{subquery_of, with_subquery};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use generics::{Plan, Tree};

/// Maps the expressions of a node, keeping their names.
pub fn map_keeping_names(node: LogicalPlan, change: &mut dyn FnMut(Expr) -> DfResult<Expr>) -> DfResult<LogicalPlan> {
    let (names, is_sort) = (NamePreserver::new(&node), matches!(node, LogicalPlan::Sort(_)));
    let mut named = |expr: Expr| {
        let name = names.save(&expr);
        change(expr).map(|expr| Transformed::yes(if is_sort { expr } else { name.restore(expr) }))
    };
    let changed = node.map_exprs(&mut |expr| match expr {
        // The members of a grouping set have names, but the set itself has none.
        Expr::GroupingSet(_) => expr.map_children(&mut named),
        expr => named(expr),
    })?;
    Ok(changed.data)
}

/// Replaces the outermost subexpressions for which `other` returns a replacement.
pub fn replace_exprs(expr: Expr, other: &dyn Fn(&Expr) -> Option<Expr>) -> DfResult<Expr> {
    let changed = expr.transform_down(&mut |part| {
        Ok(other(&part).map_or(Transformed::no(part), |new| Transformed::new(new, true, TreeNodeRecursion::Jump)))
    })?;
    Ok(changed.data)
}

/// Applies `replace_exprs` in the subqueries of an expression, at any depth.
pub fn replace_in_subqueries(expr: Expr, other: &dyn Fn(&Expr) -> Option<Expr>) -> DfResult<Expr> {
    let changed = expr.transform_up(&mut |part| {
        let Some(subquery) = subquery_of(&part) else { return Ok(Transformed::no(part)) };
        let plan = replace_in_plan(subquery.subquery.as_ref().clone(), other)?;
        Ok(Transformed::yes(with_subquery(part, plan)))
    })?;
    Ok(changed.data)
}

/// Applies `replace_exprs` in all nodes of a plan and of its subqueries.
pub fn replace_in_plan(plan: LogicalPlan, other: &dyn Fn(&Expr) -> Option<Expr>) -> DfResult<LogicalPlan> {
    let changed = plan.transform_up(&mut |node| {
        let node = map_keeping_names(node, &mut |expr| replace_exprs(replace_in_subqueries(expr, other)?, other))?;
        node.recompute_schema().map(Transformed::yes)
    })?;
    Ok(changed.data)
}

/// Returns the replacement of an expression, given the columns that it reads; None to keep it.
pub type ExprRule<'r> = &'r dyn Fn(&Expr, &DFSchema) -> DfResult<Option<Expr>>;

/// Applies a rule to each expression of a plan and of its subqueries, after its operands.
pub fn rewrite_expressions(plan: LogicalPlan, rule: ExprRule<'_>) -> DfResult<LogicalPlan> {
    let mut is_changed = false;
    let changed = plan.transform_up_deep(&mut |node| {
        let schema = merge_schema(&node.inputs());
        let node = map_keeping_names(node, &mut |expr| {
            let expr = expr
                .transform_up(&mut |part| Ok(rule(&part, &schema)?.map_or(Transformed::no(part), Transformed::yes)))?;
            is_changed |= expr.transformed;
            Ok(expr.data)
        })?;
        if is_changed { node.recompute_schema().map(Transformed::yes) } else { Ok(Transformed::no(node)) }
    })?;
    Ok(changed.data)
}

//! Finds the outer columns that a plan references, through any number of subquery levels.
//!
//! DataFusion's own list in a `Subquery` covers only one level, and misses a reference that skips a level.

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Spans};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, Join, LogicalPlan, Subquery};
use generics::{Plan, Tree};
use std::sync::Arc;

/// A column of an outer query.
pub type OuterColumn = (FieldRef, Column);

/// Returns the subquery of an EXISTS, IN, ANY, ALL or scalar subquery expression.
pub fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::ScalarSubquery(subquery) => Some(subquery),
        Expr::Exists(exists) => Some(&exists.subquery),
        Expr::InSubquery(membership) => Some(&membership.subquery),
        Expr::SetComparison(comparison) => Some(&comparison.subquery),
        _ => None,
    }
}

/// Replaces the subquery of an expression with another plan.
pub fn with_subquery(expr: Expr, plan: LogicalPlan) -> Expr {
    let subquery =
        Subquery { outer_ref_columns: plan.all_out_ref_exprs(), subquery: Arc::new(plan), spans: Spans::new() };
    match expr {
        Expr::ScalarSubquery(_) => Expr::ScalarSubquery(subquery),
        Expr::Exists(exists) => Expr::Exists(datafusion::logical_expr::expr::Exists { subquery, ..exists }),
        Expr::InSubquery(membership) => {
            Expr::InSubquery(datafusion::logical_expr::expr::InSubquery { subquery, ..membership })
        }
        Expr::SetComparison(comparison) => {
            Expr::SetComparison(datafusion::logical_expr::expr::SetComparison { subquery, ..comparison })
        }
        other => other,
    }
}

/// Returns the right side of a join if it is a lateral subquery, with or without an alias.
pub fn lateral_subquery_of(join: &Join) -> Option<&Subquery> {
    match &*join.right {
        LogicalPlan::Subquery(subquery) => Some(subquery),
        LogicalPlan::SubqueryAlias(alias) => match &*alias.input {
            LogicalPlan::Subquery(subquery) => Some(subquery),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the distinct outer columns that `plan` references.
pub fn outer_columns_of(plan: &LogicalPlan) -> DfResult<Vec<OuterColumn>> {
    let mut found = Vec::new();
    collect(plan, &mut found)?;
    Ok(found)
}

/// Returns the outer columns that the subqueries of an expression read.
pub fn columns_read_by_subqueries(expr: &Expr) -> DfResult<Vec<Column>> {
    let mut read = Vec::new();
    expr.apply(&mut |part| {
        if let Some(subquery) = subquery_of(part) {
            read.extend(outer_columns_of(&subquery.subquery)?.into_iter().map(|(_, column)| column));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(read)
}

fn collect(plan: &LogicalPlan, found: &mut Vec<OuterColumn>) -> DfResult<()> {
    let here = merge_schema(&plan.inputs());
    plan.apply_exprs(&mut |expr| {
        expr.apply(&mut |part| {
            if let Expr::OuterReferenceColumn(field, column) = part {
                add(found, (field.clone(), column.clone()));
            } else if let Some(subquery) = subquery_of(part) {
                let inner = outer_columns_of(&subquery.subquery)?;
                inner.into_iter().filter(|(_, column)| !here.has_column(column)).for_each(|outer| add(found, outer));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    match plan {
        LogicalPlan::Join(join) if lateral_subquery_of(join).is_some() => {
            collect(&join.left, found)?;
            let right = outer_columns_of(&join.right)?;
            let beside = right.into_iter().filter(|(_, column)| !join.left.schema().has_column(column));
            beside.for_each(|outer| add(found, outer));
            Ok(())
        }
        plan => plan.inputs().into_iter().try_for_each(|input| collect(input, found)),
    }
}

fn add(found: &mut Vec<OuterColumn>, outer: OuterColumn) {
    if !found.iter().any(|(_, column)| *column == outer.1) {
        found.push(outer);
    }
}

/// Renames the outer references of a plan for which `rename` returns a column, at all levels that see the same column.
pub fn rename_outer_columns(
    plan: LogicalPlan,
    rename: &dyn Fn(&Column) -> Option<OuterColumn>,
) -> DfResult<LogicalPlan> {
    let renamed = plan.transform_up(&mut |node| {
        let here = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let node = node.map_exprs(&mut |expr| {
            let name = names.save(&expr);
            let expr = expr.transform_up(&mut |part| rename_part(part, &here, rename))?;
            Ok(expr.update_data(|expr| name.restore(expr)))
        })?;
        node.map_data(LogicalPlan::recompute_schema)
    })?;
    Ok(renamed.data)
}

fn rename_part(
    part: Expr,
    here: &DFSchema,
    rename: &dyn Fn(&Column) -> Option<OuterColumn>,
) -> DfResult<Transformed<Expr>> {
    if let Expr::OuterReferenceColumn(_, column) = &part {
        return Ok(match rename(column) {
            Some((field, column)) => Transformed::yes(Expr::OuterReferenceColumn(field, column)),
            None => Transformed::no(part),
        });
    }
    let Some(subquery) = subquery_of(&part) else { return Ok(Transformed::no(part)) };
    let inner = subquery.subquery.as_ref().clone();
    let beyond = |column: &Column| if here.has_column(column) { None } else { rename(column) };
    let inner = rename_outer_columns(inner, &beyond)?;
    Ok(Transformed::yes(with_subquery(part, inner)))
}

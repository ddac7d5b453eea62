//! Gives correlated subqueries the outer columns that they read. DataFusion's planner does not look inside a subquery
//! when it works out what an expression reads, so it leaves three things undone:
//!
//! | query                                           | completed by                                         |
//! |-------------------------------------------------|------------------------------------------------------|
//! | `FROM t, LATERAL (SELECT (SELECT t.a))`         | marking the join as a lateral one                    |
//! | `SELECT id FROM t ORDER BY (SELECT t.a)`        | passing `t.a` through the select list to the sort    |
//! | `SELECT price(t.a % 3) FROM t GROUP BY t.a % 3` | reading the group's key in the query of the function |

use crate::plan::replace::{map_keeping_names, replace_exprs, replace_in_subqueries};
use crate::plan::unnest::{
    columns_read_by_subqueries, has_subquery, lateral_subquery_of, outer_columns_of, subquery_of,
};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, ExprSchema, JoinType, Spans};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, Expr, Join, LogicalPlan, Projection, Sort, Subquery};
use generics::{Plan, Tree};
use std::sync::Arc;

/// The name prefix of the column that the query of a user-defined function returns.
pub const UDF_RESULT_COLUMN_PREFIX: &str = "__call_";

/// Fixes the planner's output so that each subquery finds its outer columns in the input of its node.
pub fn expose_outer_columns(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let search = plan.apply_deep(&mut |node| match node {
        LogicalPlan::Subquery(_) => Ok(TreeNodeRecursion::Stop),
        _ => Ok(TreeNodeRecursion::Continue),
    })?;
    if search != TreeNodeRecursion::Stop {
        return Ok(plan);
    }
    let completed = plan.transform_up_deep(&mut |node| {
        let node = match node {
            LogicalPlan::Join(join) => LogicalPlan::Join(mark_lateral(join)?),
            node if node.expressions().iter().any(has_subquery) => match reference_group_keys(node)? {
                LogicalPlan::Sort(sort) => with_sort_columns(sort)?,
                node => node,
            },
            node => node,
        };
        Ok(Transformed::yes(node))
    })?;
    Ok(completed.data)
}

fn mark_lateral(mut join: Join) -> DfResult<Join> {
    if lateral_subquery_of(&join).is_some() || !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
        return Ok(join);
    }
    let outer = outer_columns_of(&join.right)?;
    if outer.iter().any(|(_, column)| join.left.schema().has_column(column)) {
        let outer_ref_columns = outer.into_iter().map(|(field, column)| Expr::OuterReferenceColumn(field, column));
        let lateral =
            Subquery { subquery: join.right, outer_ref_columns: outer_ref_columns.collect(), spans: Spans::new() };
        join.right = Arc::new(LogicalPlan::Subquery(lateral));
    }
    Ok(join)
}

fn with_sort_columns(sort: Sort) -> DfResult<LogicalPlan> {
    let LogicalPlan::Projection(list) = &*sort.input else { return Ok(LogicalPlan::Sort(sort)) };
    let mut exprs = list.expr.clone();
    for key in &sort.expr {
        for column in columns_read_by_subqueries(&key.expr)? {
            let is_dropped = list.input.schema().has_column(&column) && !list.schema.has_column(&column);
            let column = Expr::Column(column);
            if is_dropped && !exprs.contains(&column) {
                exprs.push(column);
            }
        }
    }
    if exprs.len() == list.expr.len() {
        return Ok(LogicalPlan::Sort(sort));
    }
    let shown = list.schema.columns().into_iter().map(Expr::Column).collect();
    let input = Arc::new(LogicalPlan::Projection(Projection::try_new(exprs, Arc::clone(&list.input))?));
    Projection::try_new(shown, Arc::new(LogicalPlan::Sort(Sort { input, ..sort }))).map(LogicalPlan::Projection)
}

/// A GROUP BY expression, as seen by the subqueries above the aggregate.
struct GroupKey {
    /// The expression as it appears in a subquery.
    written: Expr,
    /// The reference to the aggregate's output column for this GROUP BY key.
    reference: Expr,
    /// Whether the columns in this GROUP BY expression are grouping keys too. If so, a user-written subquery reads
    /// those columns, as in PostgreSQL; with grouping sets that gives different values from reading the expression.
    columns_are_keys: bool,
}

fn reference_group_keys(node: LogicalPlan) -> DfResult<LogicalPlan> {
    let keys = groups_below(&node).map(computed_keys).transpose()?.unwrap_or_default();
    if keys.is_empty() {
        return Ok(node);
    }
    let mut in_subquery = |part: Expr| {
        let Some(subquery) = subquery_of(&part) else { return Ok(Transformed::no(part)) };
        let is_call =
            subquery.subquery.schema().fields().iter().any(|field| field.name().starts_with(UDF_RESULT_COLUMN_PREFIX));
        let reference = |inner: &Expr| {
            let key = keys.iter().find(|key| (is_call || !key.columns_are_keys) && key.written == *inner)?;
            Some(key.reference.clone())
        };
        replace_in_subqueries(part, &reference).map(Transformed::yes)
    };
    map_keeping_names(node, &mut |expr| Ok(expr.transform_up(&mut in_subquery)?.data))
}

/// Returns the aggregate of the SELECT that a node belongs to, if there is one.
fn groups_below(node: &LogicalPlan) -> Option<&Aggregate> {
    let input = *node.inputs().first()?;
    match input {
        LogicalPlan::Aggregate(aggregate) => Some(aggregate),
        LogicalPlan::Filter(_) | LogicalPlan::Window(_) => groups_below(input),
        LogicalPlan::Projection(_) if matches!(node, LogicalPlan::Sort(_)) => groups_below(input),
        _ => None,
    }
}

fn computed_keys(groups: &Aggregate) -> DfResult<Vec<GroupKey>> {
    let as_outer = |part: &Expr| {
        let column = part.try_as_col()?;
        let field = groups.input.schema().field_from_column(column).ok()?;
        Some(Expr::OuterReferenceColumn(Arc::clone(field), column.clone()))
    };
    let mut keys = Vec::new();
    for (at, key) in grouping_set_to_exprlist(&groups.group_expr)?.into_iter().enumerate() {
        let mut read = columns_read_by_subqueries(key)?;
        read.extend(key.column_refs().into_iter().cloned());
        if read.is_empty() || matches!(key, Expr::Column(_)) {
            continue;
        }
        let (qualifier, field) = groups.schema.qualified_field(at);
        keys.push(GroupKey {
            written: replace_exprs(key.clone(), &as_outer)?,
            reference: Expr::OuterReferenceColumn(Arc::clone(field), Column::from((qualifier, field))),
            columns_are_keys: read.iter().all(|column| groups.schema.has_column(column)),
        });
    }
    Ok(keys)
}

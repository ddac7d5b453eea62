//! Orders arrays as PostgreSQL does: a NULL element is greater than all others, wherever NULL arrays go.
//!
//! Arrow applies NULLS FIRST and NULLS LAST to the elements too. So where these clauses are not the default of their
//! direction, a key `array IS NULL` places the NULL arrays, and the array follows it with the default.

use crate::plan::replace::map_keeping_names;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, SortExpr};
use generics::{Plan, Tree};
use std::mem::take;
use std::sync::Arc;

/// Rewrites the sort keys of queries, aggregates and windows.
pub fn order_null_elements_last(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    Ok(plan.transform_up_deep(&mut |node| rewrite_node(node).map(Transformed::yes))?.data)
}

fn rewrite_node(node: LogicalPlan) -> DfResult<LogicalPlan> {
    let Some(schema) = node.inputs().first().map(|input| Arc::clone(input.schema())) else { return Ok(node) };
    match node {
        LogicalPlan::Sort(mut sort) => {
            split_keys(&mut sort.expr, &schema);
            Ok(LogicalPlan::Sort(sort))
        }
        LogicalPlan::Distinct(Distinct::On(mut on)) => {
            if let Some(order) = &mut on.sort_expr {
                // The keys of DISTINCT ON must stay the first sort keys.
                let distinct_count = on.on_expr.len().min(order.len());
                for at in (0..distinct_count).rev().filter(|at| needs_split(&order[*at], &schema)) {
                    on.on_expr.insert(at, order[at].expr.clone().is_null());
                }
                split_keys(order, &schema);
            }
            Ok(LogicalPlan::Distinct(Distinct::On(on)))
        }
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => map_keeping_names(node, &mut |expr| {
            Ok(expr.transform_up(&mut |part| Ok(Transformed::yes(rewrite_call(part, &schema))))?.data)
        }),
        other => Ok(other),
    }
}

fn rewrite_call(mut call: Expr, schema: &DFSchema) -> Expr {
    match &mut call {
        // With DISTINCT or WITHIN GROUP, the only sort key is also an argument.
        Expr::AggregateFunction(it) if !it.params.distinct && !it.func.supports_within_group_clause() => {
            split_keys(&mut it.params.order_by, schema);
        }
        Expr::WindowFunction(it) => split_keys(&mut it.params.order_by, schema),
        _ => {}
    }
    call
}

fn needs_split(key: &SortExpr, schema: &DFSchema) -> bool {
    key.asc == key.nulls_first && matches!(key.expr.get_type(schema), Ok(DataType::List(_))) && !key.expr.is_volatile()
}

fn split_keys(order: &mut Vec<SortExpr>, schema: &DFSchema) {
    for mut key in take(order) {
        if needs_split(&key, schema) {
            order.push(SortExpr::new(key.expr.clone().is_null(), !key.nulls_first, false));
            key.nulls_first = !key.nulls_first;
        }
        order.push(key);
    }
}

//! Turns the arguments of `grouping` into columns, as in `SELECT grouping(a + 1) FROM t GROUP BY ROLLUP (a + 1)`.
//!
//! DataFusion matches an argument with its grouping key by comparing expressions, but our rewrites may change the two
//! differently. Columns stay equal, so such keys are computed in a projection below the aggregate.

use crate::engine::plan::replace::{map_keeping_names, replace_exprs};
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection};
use datafusion::prelude::ident;
use generics::Plan;
use std::sync::Arc;

/// Rewrites the planner's output so that all arguments of `grouping` are columns.
pub fn arguments_to_columns(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let rewritten = plan.transform_up_deep(&mut |node| match node {
        LogicalPlan::Aggregate(groups) if groups.aggr_expr.iter().any(|expr| call_of(expr).is_some()) => {
            with_key_columns(groups).map(Transformed::yes)
        }
        node => Ok(Transformed::no(node)),
    })?;
    Ok(rewritten.data)
}

fn call_of(expr: &Expr) -> Option<&AggregateFunction> {
    match expr {
        Expr::Alias(alias) => call_of(&alias.expr),
        Expr::AggregateFunction(call) if call.func.name() == "grouping" => Some(call),
        _ => None,
    }
}

fn with_key_columns(mut groups: Aggregate) -> DfResult<LogicalPlan> {
    let named: Vec<&Expr> = groups.aggr_expr.iter().filter_map(call_of).flat_map(|call| &call.params.args).collect();
    let mut keys: Vec<(Expr, String)> = Vec::new();
    for (key, field) in grouping_set_to_exprlist(&groups.group_expr)?.into_iter().zip(groups.schema.fields()) {
        let key = key.clone().unalias();
        if !matches!(key, Expr::Column(_)) && named.contains(&&key) {
            keys.push((key, field.name().clone()));
        }
    }
    if keys.is_empty() {
        return Ok(LogicalPlan::Aggregate(groups));
    }
    let columns = groups.input.schema().columns().into_iter().map(Expr::Column);
    let exprs = columns.chain(keys.iter().map(|(key, name)| key.clone().alias(name))).collect();
    groups.input = Arc::new(LogicalPlan::Projection(Projection::try_new(exprs, groups.input)?));
    let column = |expr: &Expr| keys.iter().find(|(key, _)| key == expr).map(|(_, name)| ident(name));
    let node = map_keeping_names(LogicalPlan::Aggregate(groups), &mut |expr| match call_of(&expr) {
        Some(_) => replace_exprs(expr, &column),
        None => Ok(column(&expr.clone().unalias()).unwrap_or(expr)),
    })?;
    node.recompute_schema()
}

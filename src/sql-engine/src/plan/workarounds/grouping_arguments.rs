//! Turns the arguments of `grouping` into columns, as in `SELECT grouping(a + 1) FROM t GROUP BY ROLLUP (a + 1)`.
//!
//! DataFusion matches an argument with its grouping key by comparing expressions, but our rewrites may change the two
//! differently. Columns stay equal, so such keys are computed in a projection below the aggregate.

use crate::plan::replace::replace_exprs;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, Expr, GroupingSet, LogicalPlan, Projection};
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

fn with_key_columns(groups: Aggregate) -> DfResult<LogicalPlan> {
    let named: Vec<&Expr> = groups.aggr_expr.iter().filter_map(call_of).flat_map(|call| &call.params.args).collect();
    let mut keys = Vec::new();
    for (key, field) in grouping_set_to_exprlist(&groups.group_expr)?.into_iter().zip(groups.schema.fields()) {
        let key = key.clone().unalias();
        if !matches!(key, Expr::Column(_)) && named.contains(&&key) {
            keys.push(ComputedKey { value: key.clone(), key, name: field.name().clone() });
        }
    }
    with_computed_keys(groups, &keys)
}

/// A grouping key, and the column that takes its place.
pub struct ComputedKey {
    pub key: Expr,
    pub value: Expr,
    pub name: String,
}

/// Computes columns below an aggregate, and puts them in place of keys, also in grouping sets and in `grouping`.
pub fn with_computed_keys(groups: Aggregate, keys: &[ComputedKey]) -> DfResult<LogicalPlan> {
    if keys.is_empty() {
        return Ok(LogicalPlan::Aggregate(groups));
    }
    let columns = groups.input.schema().columns().into_iter().map(Expr::Column);
    let exprs = columns.chain(keys.iter().map(|key| key.value.clone().alias(&key.name))).collect();
    let input = Arc::new(LogicalPlan::Projection(Projection::try_new(exprs, groups.input)?));
    let column = |expr: &Expr| keys.iter().find(|key| key.key == *expr).map(|key| ident(&key.name));
    let replace_key = |key: &mut Expr| {
        if let Some(column) = column(&key.clone().unalias()) {
            *key = column;
        }
    };
    let (mut group_expr, mut calls) = (groups.group_expr, groups.aggr_expr);
    for expr in &mut group_expr {
        match expr {
            Expr::GroupingSet(GroupingSet::Rollup(set) | GroupingSet::Cube(set)) => {
                set.iter_mut().for_each(replace_key)
            }
            Expr::GroupingSet(GroupingSet::GroupingSets(sets)) => sets.iter_mut().flatten().for_each(replace_key),
            key => replace_key(key),
        }
    }
    for call in calls.iter_mut().filter(|call| call_of(call).is_some()) {
        let name = call.schema_name().to_string();
        *call = replace_exprs(std::mem::take(call), &column)?.alias_if_changed(name)?;
    }
    Aggregate::try_new(input, group_expr, calls).map(LogicalPlan::Aggregate)
}

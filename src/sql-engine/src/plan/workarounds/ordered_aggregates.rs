//! Rewrites ORDER BY inside aggregates, as in `array_agg(a ORDER BY b)`, so that no aggregate needs sorted input:
//!
//! | aggregate                              | its ORDER BY                                                        |
//! |----------------------------------------|---------------------------------------------------------------------|
//! | `array_agg`, `string_agg`, `nth_value` | values are collected with their sort keys, and sorted for each group |
//! | `first_value`, `last_value`            | stays, with each key once: they compare the keys themselves          |
//! | with WITHIN GROUP                      | stays: it names the argument                                         |
//! | all others                             | is dropped, since it does not change the result                      |
//!
//! DataFusion would sort the input by one order for all aggregates of a node, and refuse a second one. It panics on an
//! order that is not needed, and on a key that is repeated.

use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::r#struct;
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_nested::expr_fn::array_element;
use datafusion::logical_expr::expr::{AggregateFunction, AggregateFunctionParams, NullTreatment};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, Projection, SortExpr};
use datafusion::prelude::ident;
use generics::Tree;
use model::{Code, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::sorted::{sorted_list, sorted_string_agg};
use std::sync::Arc;

const COLLECTING_AGGREGATES: [&str; 3] = ["array_agg", "string_agg", "nth_value"];
const KEY_COMPARING_AGGREGATES: [&str; 2] = ["first_value", "last_value"];

/// Rewrites the aggregates of an optimised plan so that they accept rows in any order.
///
/// Errors: `InvalidStatement` for DISTINCT with an order by anything but the argument; `Unsupported` for a separator or
/// a position that is not a constant.
pub fn without_input_order(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let rewritten = plan.transform_up(&mut |node| match node {
        LogicalPlan::Aggregate(aggregate) if aggregate.aggr_expr.iter().any(|expr| as_ordered_call(expr).is_some()) => {
            rewrite_aggregate(aggregate).map(Transformed::yes)
        }
        node => Ok(Transformed::no(node)),
    })?;
    Ok(rewritten.data)
}

/// Returns the expression as an aggregate call, if it is one with an ORDER BY.
fn as_ordered_call(expr: &Expr) -> Option<&AggregateFunction> {
    match expr {
        Expr::Alias(alias) => as_ordered_call(&alias.expr),
        Expr::AggregateFunction(call) if !call.params.order_by.is_empty() => Some(call),
        _ => None,
    }
}

fn rewrite_aggregate(aggregate: Aggregate) -> DfResult<LogicalPlan> {
    let Aggregate { input, group_expr, aggr_expr, schema, .. } = aggregate;
    let columns = schema.columns();
    let first = columns.len() - aggr_expr.len();
    let (mut calls, mut lists) = (Vec::new(), Vec::new());
    for (at, expr) in (first..).zip(aggr_expr) {
        let Some(mut call) = as_ordered_call(&expr).cloned() else {
            calls.push(expr);
            continue;
        };
        call.params.order_by = without_repeats(call.params.order_by, input.schema())?;
        if COLLECTING_AGGREGATES.contains(&call.func.name()) {
            let name = format!("__entries_{at}");
            calls.push(collect_entries(&call)?.alias(&name));
            lists.push((at, result_from_entries(&call, ident(name))?));
            continue;
        }
        if !KEY_COMPARING_AGGREGATES.contains(&call.func.name()) && !call.func.supports_within_group_clause() {
            call.params.order_by.clear();
        }
        calls.push(Expr::AggregateFunction(call).alias_qualified(columns[at].relation.clone(), &columns[at].name));
    }
    let unordered = LogicalPlan::Aggregate(Aggregate::try_new(input, group_expr, calls)?);
    if lists.is_empty() {
        return Ok(unordered);
    }
    let mut outputs: Vec<Expr> = columns.iter().cloned().map(Expr::Column).collect();
    for (at, list) in lists {
        // Cast to the aggregate's original type, which the parent nodes expect.
        let list = list.cast_to(schema.field(at).data_type(), unordered.schema())?;
        outputs[at] = list.alias_qualified(columns[at].relation.clone(), &columns[at].name);
    }
    Projection::try_new(outputs, Arc::new(unordered)).map(LogicalPlan::Projection)
}

/// Removes repeated sort keys. Ignores aliases and casts to the same type, which the physical plan drops.
fn without_repeats(keys: Vec<SortExpr>, input: &DFSchema) -> DfResult<Vec<SortExpr>> {
    let mut kept: Vec<SortExpr> = Vec::with_capacity(keys.len());
    for key in keys {
        let plain = key.expr.transform_up(&mut |part| match part {
            Expr::Alias(alias) => Ok(Transformed::yes(*alias.expr)),
            Expr::Cast(cast) if cast.expr.get_type(input)? == *cast.field.data_type() => {
                Ok(Transformed::yes(*cast.expr))
            }
            part => Ok(Transformed::no(part)),
        })?;
        if kept.iter().all(|known| known.expr != plain.data) {
            kept.push(SortExpr::new(plain.data, key.asc, key.nulls_first));
        }
    }
    Ok(kept)
}

/// Builds the aggregate that collects the values of a call with their sort keys.
fn collect_entries(call: &AggregateFunction) -> DfResult<Expr> {
    let AggregateFunctionParams { args, distinct, filter, order_by, null_treatment } = &call.params;
    let value = args.first().cloned().unwrap_or_default();
    let keys: Vec<Expr> = order_by.iter().map(|key| key.expr.clone()).collect();
    if *distinct && keys.iter().any(|key| strip_casts(key) != strip_casts(&value)) {
        let message = format!("{} with DISTINCT can be ordered by its argument only", call.func.name());
        return Err(to_datafusion_error(Error::new(Code::InvalidStatement, message)));
    }
    let not_null = (*null_treatment == Some(NullTreatment::IgnoreNulls)).then(|| value.clone().is_not_null());
    let filter = conjunction(filter.as_deref().cloned().into_iter().chain(not_null)).map(Box::new);
    let entry = r#struct(std::iter::once(value).chain(keys).collect());
    let collected = AggregateFunction::new_udf(array_agg_udaf(), vec![entry], *distinct, filter, Vec::new(), None);
    Ok(Expr::AggregateFunction(collected))
}

/// Strips the aliases and casts that the optimiser put around an expression.
pub fn strip_casts(expr: &Expr) -> &Expr {
    match expr {
        Expr::Alias(alias) => strip_casts(&alias.expr),
        Expr::Cast(cast) => strip_casts(&cast.expr),
        expr => expr,
    }
}

/// Builds the expression that computes the result of a call from its collected entries.
fn result_from_entries(call: &AggregateFunction, entries: Expr) -> DfResult<Expr> {
    let order = &call.params.order_by;
    match (call.func.name(), call.params.args.get(1).cloned()) {
        (_, None) => Ok(sorted_list(entries, order)),
        (name, Some(second)) if second.any_column_refs() => {
            let message = format!("the second argument of {name} has to be a constant");
            Err(to_datafusion_error(Error::new(Code::Unsupported, message)))
        }
        ("string_agg", Some(separator)) => Ok(sorted_string_agg(entries, order, separator)),
        (_, Some(position)) => Ok(array_element(sorted_list(entries, order), position)),
    }
}

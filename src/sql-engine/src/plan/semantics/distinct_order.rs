//! Sorts the values that an aggregate with DISTINCT collects. PostgreSQL finds the duplicates by sorting, and queries
//! rely on that order.
//!
//! The values are collected in any order, and the list of each group is sorted afterwards:
//!
//! | aggregate                                     | becomes                                                          |
//! |-----------------------------------------------|------------------------------------------------------------------|
//! | `array_agg(DISTINCT a)`                       | `array_sort(array_agg(DISTINCT a))`                              |
//! | `string_agg(DISTINCT a, ',')`                 | `array_to_string` of the same                                    |
//! | `array_agg(DISTINCT json_value(a))`, for JSON | a list of `(json_value(a), a)` sorted by `a`, so 9 precedes 10   |
//!
//! `marked_types` has put a sort key before the values whose texts have another order, such as enums.

use crate::plan::semantics::evaluation_order::guard_with_case;
use crate::plan::workarounds::ordered_aggregates::strip_casts;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::{coalesce, r#struct};
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_nested::expr_fn::{array_element, array_sort, array_to_string};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, Projection, SortExpr, cast, lit, when};
use datafusion::prelude::ident;
use generics::Plan;
use sql_functions::functions::json_build::{JSON, JSON_MEMBER_FUNCTION, JSON_VALUE_FUNCTION};
use sql_functions::functions::sort_keys::{sort_key, stored_type_of_expr};
use sql_functions::functions::sorted::sorted_list;
use std::sync::Arc;

/// Must precede the optimiser, which turns some of these aggregates into plain ones over a GROUP BY.
pub fn sort_distinct_values(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let rewritten = plan.transform_up_deep(&mut |node| match node {
        LogicalPlan::Aggregate(aggregate) if aggregate.aggr_expr.iter().any(|it| as_distinct_call(it).is_some()) => {
            rewrite_aggregate(aggregate).map(Transformed::yes)
        }
        node => Ok(Transformed::no(node)),
    })?;
    Ok(rewritten.data)
}

fn as_distinct_call(expr: &Expr) -> Option<&AggregateFunction> {
    match expr {
        Expr::Alias(alias) => as_distinct_call(&alias.expr),
        Expr::AggregateFunction(call) if call.params.distinct => {
            matches!(call.func.name(), "array_agg" | "string_agg").then_some(call)
        }
        _ => None,
    }
}

fn rewrite_aggregate(aggregate: Aggregate) -> DfResult<LogicalPlan> {
    let Aggregate { input, group_expr, mut aggr_expr, schema, .. } = aggregate;
    let columns = schema.columns();
    let mut outputs: Vec<Expr> = columns.iter().cloned().map(Expr::Column).collect();
    for (at, expr) in (columns.len() - aggr_expr.len()..).zip(&mut aggr_expr) {
        let Some(call) = as_distinct_call(expr).cloned() else { continue };
        let name = format!("__distinct_{at}");
        let result = match (&call.params.args[..], json_order(&call, input.schema())) {
            ([value], Some(order)) => {
                let keys = order.iter().map(|key| key.expr.clone());
                *expr = collect(&call, r#struct(std::iter::once(value.clone()).chain(keys).collect())).alias(&name);
                sorted_list(ident(name), &order)
            }
            _ if !call.params.order_by.is_empty() => continue,
            // The front end sorts the rows of a user's aggregate.
            ([value], None) if !matches!(value.get_type(input.schema())?, DataType::Struct(_)) => {
                ascending(outputs[at].clone())
            }
            ([value, separator], None) if !separator.any_column_refs() => {
                *expr = collect(&call, cast(value.clone(), DataType::Utf8View)).alias(&name);
                cast(joined(ascending(ident(name)), separator.clone())?, schema.field(at).data_type().clone())
            }
            _ => continue,
        };
        outputs[at] = result.alias_qualified(columns[at].relation.clone(), &columns[at].name);
    }
    // The internal column of grouping sets is removed before the plan runs.
    outputs.retain(|output| output.try_as_col().is_none_or(|column| column.name != Aggregate::INTERNAL_GROUPING_ID));
    let unsorted = LogicalPlan::Aggregate(Aggregate::try_new(input, group_expr, aggr_expr)?);
    Projection::try_new(outputs, Arc::new(unsorted)).map(LogicalPlan::Projection)
}

/// Builds `array_agg(DISTINCT value)` with the FILTER of a call.
fn collect(call: &AggregateFunction, value: Expr) -> Expr {
    let filter = call.params.filter.clone();
    Expr::AggregateFunction(AggregateFunction::new_udf(array_agg_udaf(), vec![value], true, filter, Vec::new(), None))
}

fn ascending(list: Expr) -> Expr {
    array_sort(list, lit("ASC"), lit("NULLS LAST"))
}

/// Joins a sorted list as `string_agg` does: the result is NULL without a string, but not for a NULL separator.
fn joined(list: Expr, separator: Expr) -> DfResult<Expr> {
    let separator = coalesce(vec![cast(separator, DataType::Utf8), lit("")]);
    when(array_element(list.clone(), lit(1_i64)).is_not_null(), array_to_string(list, separator)).end()
}

/// Returns the order of `json_agg` or `json_object_agg`: its ORDER BY, and then its arguments. Returns None for any
/// other call, and if ORDER BY has something else than the arguments, or these cannot be evaluated twice.
fn json_order(call: &AggregateFunction, input: &DFSchema) -> Option<Vec<SortExpr>> {
    let [value] = &call.params.args[..] else { return None };
    let (Expr::ScalarFunction(builder), guard) = without_guard(value, call) else { return None };
    let mut order = call.params.order_by.clone();
    for key in order.iter_mut().filter(|key| !builder.args.contains(&key.expr)) {
        key.expr = without_guard(&key.expr, call).0.clone();
    }
    let is_argument = |key: &SortExpr| builder.args.iter().any(|it| strip_casts(it) == strip_casts(&key.expr));
    if ![JSON_VALUE_FUNCTION, JSON_MEMBER_FUNCTION].contains(&builder.name())
        || value.is_volatile()
        || !order.iter().all(is_argument)
    {
        return None;
    }
    let arguments = builder.args.iter().map(|argument| match argument {
        Expr::Cast(to_json) if *to_json.field.data_type() == JSON => &*to_json.expr,
        other => other,
    });
    order.extend(arguments.map(|argument| SortExpr::new(argument.clone(), true, false)));
    order.retain(|key| key.expr.any_column_refs());
    for key in &mut order {
        if let Some(ty) = stored_type_of_expr(&key.expr, input) {
            key.expr = sort_key(std::mem::take(&mut key.expr), ty);
        }
        if let Some(filter) = guard {
            key.expr = guard_with_case(filter.clone(), std::mem::take(&mut key.expr), None);
        }
    }
    (!order.is_empty()).then_some(order)
}

/// Takes apart the CASE that keeps an operand from failing for the rows that the call's FILTER rejects.
fn without_guard<'e>(operand: &'e Expr, call: &AggregateFunction) -> (&'e Expr, Option<&'e Expr>) {
    if let Expr::Case(case) = operand
        && let ([(condition, value)], None) = (&case.when_then_expr[..], &case.else_expr)
        && call.params.filter.is_some()
        && case.expr.as_deref() == Some(&lit(true))
    {
        return (value, Some(condition));
    }
    (operand, None)
}

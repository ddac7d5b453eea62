//! Rewrites the operators of a plan that compare rows, or whose columns lack their marks.
//!
//! Sorts and joins use sort keys. Rows are grouped by sort keys too, and a group shows one of its equal values.

use super::arrays::element_mark;
use super::expressions::{order_by_keys, prepare_operand, replace_with_sort_key, type_compared_by_key};
use super::{mark_of, mark_of_field, marks};
use crate::plan::workarounds::grouping_arguments::{ComputedKey, with_computed_keys};
use datafusion::arrow::datatypes::{Field, FieldRef, Fields};
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::expr_fn::min;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, LogicalPlan, Operator, Projection, RecursiveQuery, SortExpr, Union, Unnest, Values,
    Window, lit, when,
};
use datafusion::prelude::ident;
use model::ColumnType;
use sql_functions::functions::arrays::dimensions_and_element_type;
use sql_functions::functions::convert::convert_to;
use sql_functions::functions::json_build::JSON_VALUE_FUNCTION;
use sql_functions::functions::jsonb::{Operation, is_jsonb};
use sql_functions::functions::sort_keys::{
    equal_values_may_differ, equality_key, supports_sort_key_prefix, with_sort_key, without_sort_key,
};
use sql_functions::types::{arrow_type, stored_type, with_type_mark};
use std::collections::HashMap;
use std::sync::Arc;

pub(super) fn rewrite(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    Ok(match plan {
        LogicalPlan::Sort(mut sort) => {
            order_by_keys(&mut sort.expr, sort.input.schema());
            LogicalPlan::Sort(sort)
        }
        LogicalPlan::Distinct(Distinct::On(mut on)) => {
            let sorted = on.sort_expr.iter_mut().flatten().map(|key| &mut key.expr);
            on.on_expr.iter_mut().chain(sorted).for_each(|key| replace_with_sort_key(key, on.input.schema()));
            LogicalPlan::Distinct(Distinct::On(on))
        }
        LogicalPlan::Distinct(Distinct::All(input))
            if input.schema().fields().iter().any(|it| stored_type(it).is_some_and(equal_values_may_differ)) =>
        {
            let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
            // The node stays, because it tells INTERSECT and EXCEPT from their forms with ALL.
            LogicalPlan::Distinct(Distinct::All(Arc::new(group(Aggregate::try_new(input, columns, Vec::new())?)?)))
        }
        LogicalPlan::Join(mut join) => {
            for (left, right) in &mut join.on {
                if let Some(ty) = type_compared_by_key(left, join.left.schema())
                    .or_else(|| type_compared_by_key(right, join.right.schema()))
                {
                    prepare_operand(left, ty, Operator::Eq, join.left.schema())?;
                    prepare_operand(right, ty, Operator::Eq, join.right.schema())?;
                }
            }
            LogicalPlan::Join(join)
        }
        LogicalPlan::Aggregate(aggregate) => group(aggregate)?,
        LogicalPlan::Window(window) => mark_windows(window)?,
        LogicalPlan::Union(union) => LogicalPlan::Union(unite(union)?),
        LogicalPlan::RecursiveQuery(query) => LogicalPlan::RecursiveQuery(recurse(query)?),
        LogicalPlan::Values(values) => LogicalPlan::Values(mark_values(values)?),
        LogicalPlan::Unnest(unnest) => mark_elements(unnest)?,
        other => other,
    })
}

/// Adds a projection that converts strings and their arrays, so that the columns have exactly the `wanted` marks.
pub(super) fn convert_to_type_marks(plan: LogicalPlan, wanted: &[Option<ColumnType>]) -> DfResult<LogicalPlan> {
    if wanted.len() != plan.schema().fields().len() || marks(plan.schema()) == wanted {
        return Ok(plan);
    }
    let targets = plan.schema().fields().iter().zip(wanted).map(|(field, wanted)| {
        let (depth, element) = dimensions_and_element_type(field.data_type());
        let ty = wanted.unwrap_or(if depth > 0 { ColumnType::Text.array() } else { ColumnType::Text });
        let fits = (element.is_string() || element.is_null()) && depth <= usize::from(ty.element().is_some());
        (fits && mark_of_field(field) != *wanted).then_some(ty)
    });
    let targets: Vec<Option<ColumnType>> = targets.collect();
    convert_columns(Arc::new(plan), &targets)
}

/// Adds a projection that converts each column that has a target type.
fn convert_columns(plan: Arc<LogicalPlan>, targets: &[Option<ColumnType>]) -> DfResult<LogicalPlan> {
    let columns = plan.schema().iter().zip(targets).map(|((table, field), target)| {
        let column = Expr::Column(Column::new(table.cloned(), field.name()));
        match target {
            Some(ty) => convert_to(column, *ty).alias_qualified(table.cloned(), field.name()),
            None => column,
        }
    });
    let columns: Vec<Expr> = columns.collect();
    Projection::try_new(columns, plan).map(LogicalPlan::Projection)
}

fn group(aggregate: Aggregate) -> DfResult<LogicalPlan> {
    let (input, columns) = (Arc::clone(aggregate.input.schema()), aggregate.schema.columns());
    let keys = grouping_set_to_exprlist(&aggregate.group_expr)?;
    let mut calls = aggregate.aggr_expr.clone();
    let mut outputs: Vec<Expr> = columns.iter().cloned().map(Expr::Column).collect();
    let show = |at: usize, value: Expr| value.alias_qualified(columns[at].relation.clone(), &columns[at].name);
    for (at, call) in (columns.len() - calls.len()..).zip(&mut calls) {
        let name = format!("__marked_values_{at}");
        if let Some((collected, distinct)) = collect_distinct(call, ident(&name), &input) {
            (*call, outputs[at]) = (collected.alias(name), show(at, distinct));
        } else if let Some(result) = with_marked_result(call, &name, &input) {
            outputs[at] = show(at, result);
        }
    }
    let mut sort_keys = Vec::new();
    for (at, key) in keys.into_iter().enumerate() {
        let Some(ty) = type_compared_by_key(key, &input).filter(|ty| equal_values_may_differ(*ty)) else { continue };
        let (key, key_name, name) =
            (key.clone().unalias(), format!("__marked_key_{at}"), format!("__marked_value_{at}"));
        calls.push(min(key.clone()).alias(&name));
        // A grouping set without this key has NULL for it, although its rows have values.
        outputs[at] = show(at, convert_to(when(ident(&key_name).is_not_null(), ident(name)).end()?, ty));
        sort_keys.push(ComputedKey { value: equality_key(key.clone(), &input), key, name: key_name });
    }
    if calls == aggregate.aggr_expr {
        return Ok(LogicalPlan::Aggregate(aggregate));
    }
    let grouped = with_computed_keys(Aggregate::try_new(aggregate.input, aggregate.group_expr, calls)?, &sort_keys)?;
    // The internal column of grouping sets is removed before the plan runs.
    outputs.retain(|output| output.try_as_col().is_none_or(|column| column.name != Aggregate::INTERNAL_GROUPING_ID));
    Projection::try_new(outputs, Arc::new(grouped)).map(LogicalPlan::Projection)
}

/// Rewrites an aggregate or a window function that returns values of its argument, and gives it a new name. Returns
/// the expression that computes its result from that column; None if the call stays.
fn with_marked_result(call: &mut Expr, name: &str, input: &DFSchema) -> Option<Expr> {
    let mut new = call.clone().unalias_nested().data;
    let is_distinct = matches!(&new, Expr::AggregateFunction(it) if it.params.distinct);
    let (function, args, order): (&str, _, &mut [SortExpr]) = match &mut new {
        Expr::AggregateFunction(it) => (it.func.name(), &mut it.params.args, &mut it.params.order_by),
        Expr::WindowFunction(it) => (it.fun.name(), &mut it.params.args, &mut []),
        _ => return None,
    };
    let value = args.first_mut()?;
    let ty = type_compared_by_key(value, input).filter(|ty| *ty != ColumnType::Jsonb)?;
    // With DISTINCT the argument is the order, whether or not ORDER BY repeats it, so it gets the sort key too.
    let is_ordered_by_value = (is_distinct || !order.is_empty()) && order.iter().all(|key| key.expr == *value);
    let (result, needs_keys) = match function {
        "min" | "max" => (ty, true),
        "array_agg" if ty.element().is_none() => (ty.array(), is_ordered_by_value),
        "first_value" | "last_value" | "nth_value" | "lag" | "lead" | "any_value" => (ty, false),
        _ => return None,
    };
    let has_keys = needs_keys && supports_sort_key_prefix(ty);
    if has_keys {
        *value = with_sort_key(value.clone(), ty);
        order.iter_mut().for_each(|key| key.expr = value.clone());
    }
    *call = new.alias(name);
    Some(if has_keys { without_sort_key(ident(name), result) } else { convert_to(ident(name), result) })
}

fn mark_windows(window: Window) -> DfResult<LogicalPlan> {
    let (columns, mut calls) = (window.schema.columns(), window.window_expr.clone());
    let mut outputs: Vec<Expr> = columns.iter().cloned().map(Expr::Column).collect();
    for (at, call) in (columns.len() - calls.len()..).zip(&mut calls) {
        if let Some(result) = with_marked_result(call, &format!("__marked_window_{at}"), window.input.schema()) {
            outputs[at] = result.alias(&columns[at].name);
        }
    }
    if calls == window.window_expr {
        return Ok(LogicalPlan::Window(window));
    }
    let window = LogicalPlan::Window(Window::try_new(calls, window.input)?);
    Projection::try_new(outputs, Arc::new(window)).map(LogicalPlan::Projection)
}

/// Splits `array_agg(DISTINCT value)` of `jsonb`, which `jsonb_agg` also uses. Returns the aggregate that collects the
/// different texts, and the expression that computes the result from its column, `collected`.
fn collect_distinct(call: &Expr, collected: Expr, input: &DFSchema) -> Option<(Expr, Expr)> {
    let Expr::AggregateFunction(mut call) = call.clone().unalias() else { return None };
    if call.func.name() != "array_agg" || !call.params.distinct {
        return None;
    }
    let (value, is_for_json) = match call.params.args.first()? {
        Expr::ScalarFunction(inner) if inner.name() == JSON_VALUE_FUNCTION => (inner.args.first()?.clone(), true),
        value => (value.clone(), false),
    };
    let order = std::mem::take(&mut call.params.order_by);
    if !is_jsonb(&value, input) || order.iter().any(|key| key.expr != value) {
        return None;
    }
    let (is_ascending, has_nulls_first) = order.first().map_or((true, false), |key| (key.asc, key.nulls_first));
    call.params.args = vec![value];
    let args = vec![collected, lit(is_ascending), lit(has_nulls_first), lit(is_for_json)];
    Some((Expr::AggregateFunction(call), Operation::DistinctValues.call(args)))
}

/// Gives a column of a UNION a type mark in all inputs, if it has that mark in any.
fn unite(union: Union) -> DfResult<Union> {
    let (before, each) = (marks(&union.schema), union.inputs.iter().map(|input| marks(input.schema())));
    let each: Vec<Vec<_>> = each.collect();
    if each.iter().any(|input| input.len() != before.len()) || each.iter().all(|input| *input == before) {
        return Ok(union);
    }
    let wanted: Vec<_> = (0..before.len()).map(|at| each.iter().find_map(|input| input[at])).collect();
    let convert = |input: Arc<LogicalPlan>| convert_to_type_marks(Arc::unwrap_or_clone(input), &wanted).map(Arc::new);
    Union::try_new_with_loose_types(union.inputs.into_iter().map(convert).collect::<DfResult<_>>()?)
}

/// Gives the recursive term the marks of the first one. UNION compares normal texts, because
/// DataFusion's operator compares all columns.
fn recurse(query: RecursiveQuery) -> DfResult<RecursiveQuery> {
    let wanted = marks(query.static_term.schema());
    let recursive_term = Arc::new(convert_to_type_marks(Arc::unwrap_or_clone(query.recursive_term), &wanted)?);
    if wanted.iter().all(Option::is_none) {
        return Ok(RecursiveQuery { recursive_term, ..query });
    }
    // DataFusion requires equal marks in both terms after optimisation. Only the result of a call is sure to keep one.
    let [first, next] = [query.static_term, recursive_term].map(|term| convert_columns(term, &wanted).map(Arc::new));
    RecursiveQuery::try_new(query.name, first?, next?, query.is_distinct)
}

/// Gives a column of VALUES a mark if one of its cells has it.
fn mark_values(mut values: Values) -> DfResult<Values> {
    let no_columns = DFSchema::empty();
    let mut fields: Vec<FieldRef> = values.schema.fields().iter().cloned().collect();
    let mut is_changed = false;
    for (at, field) in
        fields.iter_mut().enumerate().filter(|(_, field)| dimensions_and_element_type(field.data_type()).1.is_string())
    {
        let plain = Field::new(field.name(), field.data_type().clone(), true);
        if let Some(ty) = values.values.iter().find_map(|row| mark_of(&row[at], &no_columns)) {
            for row in values.values.iter_mut().filter(|row| mark_of(&row[at], &no_columns) != Some(ty)) {
                row[at] = convert_to(std::mem::take(&mut row[at]).unalias(), ty);
            }
            (*field, is_changed) = (Arc::new(with_type_mark(plain.with_data_type(arrow_type(ty)), ty)), true);
        } else if mark_of_field(field).is_some() {
            (*field, is_changed) = (Arc::new(plain), true);
        }
    }
    if is_changed {
        values.schema = Arc::new(DFSchema::from_unqualified_fields(Fields::from(fields), HashMap::new())?);
    }
    Ok(values)
}

/// Converts the rows of `unnest` to the marked type of the elements.
fn mark_elements(unnest: Unnest) -> DfResult<LogicalPlan> {
    let mut wanted = marks(&unnest.schema);
    if let LogicalPlan::Projection(arrays) = &*unnest.input {
        for (mark, source) in wanted.iter_mut().zip(&unnest.dependency_indices) {
            if unnest.list_type_columns.iter().any(|(at, _)| at == source) {
                *mark = arrays.expr.get(*source).and_then(|array| element_mark(array, arrays.input.schema()));
            }
        }
    }
    convert_to_type_marks(LogicalPlan::Unnest(unnest), &wanted)
}

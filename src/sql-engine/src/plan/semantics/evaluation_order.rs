//! Evaluates expressions that may fail last, and only for rows that the other conditions do not decide. So `WHERE m <>
//! 0 AND 10 / m > 5` does not divide by zero, even if one condition comes from a derived table.
//!
//! DataFusion evaluates all conditions of a filter for all rows, in any order, and merges the filters of a query and
//! its derived tables. So after optimisation filters are split here, and AND and OR become CASE if their right side may
//! fail.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{AggregateFunction, Case, Cast, ScalarFunction, WindowFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, lit};
use generics::{Plan, Tree};
use std::sync::Arc;

/// Functions that never fail, whatever their arguments.
pub const INFALLIBLE_FUNCTIONS: [&str; 24] = [
    "apart",
    "as_written",
    "btrim",
    "character_length",
    "coalesce",
    "concat",
    "concatenate",
    "date_part",
    "date_trunc",
    "evaluate_or_null",
    "exact_add",
    "exact_multiply",
    "exact_subtract",
    "greatest",
    "json_part",
    "json_part_text",
    "least",
    "lower",
    "ltrim",
    "nullif",
    "octet_length",
    "rtrim",
    "trim_padding",
    "upper",
];

/// Whether an expression may raise an error for some row.
pub fn may_fail(expr: &Expr, schema: &DFSchema) -> bool {
    expr.exists(&mut |part| Ok(may_fail_by_itself(part, schema))).unwrap_or(true)
}

/// Like `may_fail`, without looking at the operands.
pub fn may_fail_by_itself(part: &Expr, schema: &DFSchema) -> bool {
    match part {
        Expr::BinaryExpr(BinaryExpr { op, .. }) => !op.supports_propagation() && !op.is_logic_operator(),
        Expr::Cast(Cast { expr, field }) => {
            !expr.get_type(schema).is_ok_and(|from| can_represent(field.data_type(), &from))
        }
        Expr::ScalarFunction(ScalarFunction { func, .. }) => !INFALLIBLE_FUNCTIONS.contains(&func.name()),
        Expr::Negative(_) => true,
        _ => false,
    }
}

/// Whether type `ty` can represent every value of type `from`.
pub fn can_represent(ty: &DataType, from: &DataType) -> bool {
    let digits = |ty: &DataType| match ty {
        DataType::Int8 => Some(3),
        DataType::Int16 => Some(5),
        DataType::Int32 => Some(10),
        DataType::Int64 => Some(19),
        DataType::Decimal128(precision, scale) => Some(i16::from(*precision) - i16::from(*scale)),
        _ => None,
    };
    match (digits(ty), digits(from)) {
        (Some(wide), Some(narrow)) => wide >= narrow,
        (None, Some(_)) => ty.is_floating() || ty.is_string(),
        _ if from == ty || from.is_null() => true,
        _ if ty.is_string() => true,
        _ if ty.is_temporal() => from.is_temporal(),
        _ => *ty == DataType::Float64 && from.is_floating(),
    }
}

/// Builds a CASE that evaluates `value` only where the condition is true, and gives `other` or NULL elsewhere.
/// DataFusion does not simplify a CASE of this form.
pub fn guard_with_case(condition: Expr, value: Expr, other: Option<Expr>) -> Expr {
    let branches = vec![(Box::new(condition), Box::new(value))];
    Expr::Case(Case::new(Some(Box::new(lit(true))), branches, other.map(Box::new)))
}

/// Makes an aggregate evaluate its arguments only for the rows that pass its FILTER.
pub fn guard_aggregate_arguments(mut call: AggregateFunction, schema: &DFSchema) -> AggregateFunction {
    let Some(filter) = call.params.filter.as_deref() else { return call };
    let guarded = |arg: Expr| filtered_argument(arg, filter, schema);
    call.params.args = call.params.args.into_iter().map(guarded).collect();
    call.params.order_by.iter_mut().for_each(|key| key.expr = guarded(std::mem::take(&mut key.expr)));
    call
}

/// Makes a window aggregate evaluate its arguments only for the rows that pass its FILTER.
pub fn guard_window_arguments(mut call: Box<WindowFunction>, schema: &DFSchema) -> Box<WindowFunction> {
    let Some(filter) = call.params.filter.clone() else { return call };
    call.params.args.iter_mut().for_each(|arg| *arg = filtered_argument(std::mem::take(arg), &filter, schema));
    call
}

fn filtered_argument(arg: Expr, filter: &Expr, schema: &DFSchema) -> Expr {
    let is_guarded = matches!(&arg, Expr::Case(Case { when_then_expr, .. }) if *when_then_expr[0].0 == *filter);
    if is_guarded || !may_fail(&arg, schema) { arg } else { guard_with_case(filter.clone(), arg, None) }
}

/// Rewrites an optimised plan so that conditions which may fail are evaluated last.
pub fn evaluate_fallible_last(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let rewritten = plan.transform_up(&mut |node| {
        if !has_conditions(&node)? {
            return Ok(Transformed::no(node));
        }
        if let LogicalPlan::Filter(filter) = node {
            return split_filter(filter);
        }
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let node = node.map_exprs(&mut |expr| {
            let name = names.save(&expr);
            Ok(short_circuit(expr, &schema)?.update_data(|expr| name.restore(expr)))
        })?;
        if node.transformed { node.map_data(LogicalPlan::recompute_schema) } else { Ok(node) }
    })?;
    Ok(rewritten.data)
}

fn has_conditions(node: &LogicalPlan) -> DfResult<bool> {
    let mut found = false;
    node.apply_exprs(&mut |expr| {
        found |= expr.exists(&mut |part| Ok(connective(part).is_some()))?;
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

fn connective(expr: &Expr) -> Option<Operator> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::And | Operator::Or), .. }) => Some(*op),
        _ => None,
    }
}

/// Makes AND and OR evaluate their right side only where the left side does not decide the result.
fn short_circuit(expr: Expr, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    expr.transform_up(&mut |part| {
        let (Some(op), Expr::BinaryExpr(both)) = (connective(&part), &part) else { return Ok(Transformed::no(part)) };
        if !may_fail(&both.right, schema) {
            return Ok(Transformed::no(part));
        }
        let left = both.left.as_ref().clone();
        Ok(Transformed::yes(match op {
            Operator::Or => guard_with_case(left, lit(true), Some(part)),
            _ => guard_with_case(left.is_false(), lit(false), Some(part)),
        }))
    })
}

/// Splits a filter into one for all safe conditions and, above it, one for each condition that may fail.
fn split_filter(filter: Filter) -> DfResult<Transformed<LogicalPlan>> {
    let schema = filter.input.schema().clone();
    let conjuncts = split_conjunction_owned(filter.predicate);
    let conjuncts = conjuncts.into_iter().map(|expr| Ok(short_circuit(expr, &schema)?.data));
    let conjuncts = conjuncts.collect::<DfResult<Vec<Expr>>>()?;
    let (risky, safe): (Vec<Expr>, Vec<Expr>) = conjuncts.into_iter().partition(|expr| may_fail(expr, &schema));
    let mut plan = filter.input;
    for predicate in conjunction(safe).into_iter().chain(risky) {
        plan = Arc::new(LogicalPlan::Filter(Filter::try_new(predicate, plan)?));
    }
    Ok(Transformed::yes(Arc::unwrap_or_clone(plan)))
}

//! Judges the conditions of a physical plan by their form alone: how many rows they keep, and whether they can fail.

use crate::plan::semantics::evaluation_order::{INFALLIBLE_FUNCTIONS, can_represent};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal, NotExpr,
};
use datafusion::physical_expr::{PhysicalExpr, PhysicalExprRef, ScalarFunctionExpr};
use generics::Tree;
use std::sync::Arc;

/// The selectivities of an equality or a pattern, of an inequality, and of any other condition.
const EQUAL: f64 = 0.1;
const LESS: f64 = 1.0 / 3.0;
const UNKNOWN: f64 = 0.5;

/// Guesses the share of rows for which a condition holds.
pub(super) fn selectivity(condition: &dyn PhysicalExpr) -> f64 {
    let negated_if = |is_negated: bool, share: f64| if is_negated { 1.0 - share } else { share };
    if let Some(binary) = condition.downcast_ref::<BinaryExpr>() {
        let operands = || (selectivity(&**binary.left()), selectivity(&**binary.right()));
        match (binary.op(), matches!(binary.op(), Operator::And | Operator::Or).then(operands)) {
            (Operator::And, Some((a, b))) => a * b,
            (_, Some((a, b))) => a + b - a * b,
            (Operator::Eq | Operator::IsNotDistinctFrom, _) => EQUAL,
            (Operator::NotEq | Operator::IsDistinctFrom, _) => 1.0 - EQUAL,
            (Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq, _) => LESS,
            _ => UNKNOWN,
        }
    } else if let Some(list) = condition.downcast_ref::<InListExpr>() {
        negated_if(list.negated(), UNKNOWN.min(EQUAL * list.list().len() as f64))
    } else if let Some(like) = condition.downcast_ref::<LikeExpr>() {
        negated_if(like.negated(), EQUAL)
    } else if let Some(not) = condition.downcast_ref::<NotExpr>() {
        1.0 - selectivity(&**not.arg())
    } else if condition.is::<IsNullExpr>() || condition.is::<IsNotNullExpr>() {
        negated_if(condition.is::<IsNotNullExpr>(), EQUAL)
    } else {
        UNKNOWN
    }
}

/// Whether an expression may be evaluated for any row: it cannot fail, and has no effects.
pub(super) fn is_infallible(expr: &dyn PhysicalExpr, schema: &Schema) -> bool {
    let is_safe = if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        binary.op().supports_propagation() || binary.op().is_logic_operator()
    } else if let Some(cast) = expr.downcast_ref::<CastExpr>() {
        cast.expr().data_type(schema).is_ok_and(|from| can_represent(cast.cast_type(), &from))
    } else if let Some(like) = expr.downcast_ref::<LikeExpr>() {
        like.pattern().is::<Literal>()
    } else if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
        INFALLIBLE_FUNCTIONS.contains(&call.name())
    } else {
        let is_test = expr.is::<IsNullExpr>() || expr.is::<IsNotNullExpr>() || expr.is::<InListExpr>();
        is_test || expr.is::<NotExpr>() || expr.is::<Column>() || expr.is::<Literal>()
    };
    is_safe && expr.children().into_iter().all(|operand| is_infallible(&**operand, schema))
}

/// Returns the positions of the columns that expressions read, in ascending order.
pub(super) fn columns_of<'e>(exprs: impl IntoIterator<Item = &'e PhysicalExprRef>) -> Vec<usize> {
    let (mut columns, mut unread) = (Vec::new(), Vec::from_iter(exprs));
    while let Some(expr) = unread.pop() {
        columns.extend(expr.downcast_ref::<Column>().map(Column::index));
        unread.extend(expr.children());
    }
    columns.sort_unstable();
    columns.dedup();
    columns
}

/// Replaces each column of an expression, given its position.
pub(super) fn with_columns(
    expr: &PhysicalExprRef,
    new: &dyn Fn(usize) -> DfResult<Column>,
) -> DfResult<PhysicalExprRef> {
    let replaced = Arc::clone(expr).transform_up(&mut |part| match part.downcast_ref::<Column>() {
        Some(column) => Ok(Transformed::yes(Arc::new(new(column.index())?) as PhysicalExprRef)),
        None => Ok(Transformed::no(part)),
    })?;
    Ok(replaced.data)
}

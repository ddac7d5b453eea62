//! String literals as operands of other types: `1 + '2'`, `is_open = 't'`. As in PostgreSQL, the literal is parsed as a
//! value of the other operand's type.

use crate::errors::to_datafusion_error;
use crate::functions::arithmetic::is_comparison;
use crate::functions::convert::convert_to;
use datafusion::arrow::datatypes::{DataType, IntervalUnit, TimeUnit};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::{Expr, cast, lit};
use datafusion::scalar::ScalarValue;
use model::text::invalid_input;
use model::{ColumnType, Decimal};
use sqlparser::ast::BinaryOperator;

/// Converts the string literal of a binary operator to the other side's type; None unless exactly one side is one.
pub fn coerce_literal(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> DfResult<Option<RawBinaryExpr>> {
    Ok(match (text_of(&expr.left), text_of(&expr.right)) {
        (None, Some(text)) => literal_for(text, left, &expr.op)?.map(|right| RawBinaryExpr {
            right,
            left: expr.left.clone(),
            op: expr.op.clone(),
        }),
        (Some(text), None) => literal_for(text, right, &expr.op)?.map(|left| RawBinaryExpr {
            left,
            right: expr.right.clone(),
            op: expr.op.clone(),
        }),
        _ => None,
    })
}

fn text_of(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text)), _) => Some(text),
        _ => None,
    }
}

/// Converts a string to the type that the operator expects with an operand of type `other`.
fn literal_for(text: &str, other: &DataType, op: &BinaryOperator) -> DfResult<Option<Expr>> {
    let is_minus = *op == BinaryOperator::Minus;
    Ok(match other {
        DataType::Int16 | DataType::Int32 => Some(convert_to(lit(text), ColumnType::Integer)),
        DataType::Int64 | DataType::UInt64 => Some(convert_to(lit(text), ColumnType::BigInt)),
        DataType::Float32 | DataType::Float64 => Some(convert_to(lit(text), ColumnType::Double)),
        DataType::Decimal128(..) => {
            let ty = ColumnType::Decimal { precision: 38, scale: 0 };
            let Decimal { unscaled, scale } =
                text.trim().parse().map_err(|_| to_datafusion_error(invalid_input(text, ty)))?;
            let digits = unscaled.unsigned_abs().checked_ilog10().map_or(1, |log| log as u8 + 1);
            Some(lit(ScalarValue::Decimal128(Some(unscaled), digits.max(scale).max(1), scale as i8)))
        }
        DataType::Boolean => Some(convert_to(lit(text), ColumnType::Boolean)),
        DataType::Interval(_) if is_comparison(op) => {
            Some(cast(lit(text), DataType::Interval(IntervalUnit::MonthDayNano)))
        }
        DataType::Date32 if is_minus => Some(convert_to(lit(text), ColumnType::Date)),
        DataType::Time64(_) if is_minus => Some(convert_to(lit(text), ColumnType::Time)),
        DataType::Timestamp(_, Some(_)) if is_minus => Some(convert_to(lit(text), ColumnType::TimestampTz)),
        DataType::Timestamp(..) if is_minus => Some(convert_to(lit(text), ColumnType::Timestamp)),
        DataType::Timestamp(TimeUnit::Microsecond, _) if *op == BinaryOperator::Plus => {
            Some(cast(lit(text), DataType::Interval(IntervalUnit::MonthDayNano)))
        }
        _ => None,
    })
}

//! The product of decimals whose exact scale would leave too few digits before the point.
//!
//! A column of a result has one scale, and 38 digits. The scales of factors add up, so three NUMERIC columns would leave
//! 8 digits before the point, and four none. Such a product is computed exactly, and then rounded to a smaller scale.

use crate::errors::to_datafusion_error;
use crate::functions::arithmetic::{as_decimal, rounded_quotient};
use crate::functions::{Function, nullable, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, AsArray, Decimal128Array};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Field, i256};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, Error};
use std::sync::{Arc, LazyLock};

pub(super) const NAME: &str = "decimal_multiply";
/// The digits before the point that a product keeps, if its factors can fill them.
const WHOLE_DIGITS_MIN: i8 = 14;
/// The least unscaled value of a rounded product: it has six significant digits.
const ROUNDED_MIN: u128 = 100_000;

static FUNCTION: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new(NAME, coerce, returns, run).operator("*").udf());

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![FUNCTION.clone()]
}

/// Returns the scale of a product, and how many digits of its exact value that drops; None unless both are exact numbers.
fn scale_and_dropped_digits(left: &DataType, right: &DataType) -> Option<(i8, u8)> {
    let (DataType::Decimal128(p1, s1 @ 0..), DataType::Decimal128(p2, s2 @ 0..)) =
        (as_decimal(left)?, as_decimal(right)?)
    else {
        return None;
    };
    let whole = (p1 as i8 - s1 + (p2 as i8 - s2)).min(WHOLE_DIGITS_MIN);
    let scale = (DECIMAL_PRECISION_MAX as i8 - whole).max(s1).max(s2).min(s1 + s2);
    Some((scale, (s1 + s2 - scale).unsigned_abs()))
}

/// Returns the function for a product of these types; None if the exact product leaves enough digits.
pub(super) fn function_for(left: &DataType, right: &DataType) -> Option<&'static Arc<ScalarUDF>> {
    // DataFusion would give NULL the type of the other factor.
    let (left, right) = (if left.is_null() { right } else { left }, if right.is_null() { left } else { right });
    scale_and_dropped_digits(left, right).filter(|(_, dropped)| *dropped > 0).map(|_| &*FUNCTION)
}

/// Replaces an exact product whose factors have got larger scales since it was planned.
pub fn limit_scale(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Multiply, right }) = &expr
        && let (Ok(l), Ok(r)) = (left.get_type(schema), right.get_type(schema))
        && let Some(function) = function_for(&l, &r)
    {
        return Transformed::yes(function.call(vec![left.as_ref().clone(), right.as_ref().clone()]));
    }
    Transformed::no(expr)
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let decimals = types.iter().map(as_decimal).collect::<Option<Vec<_>>>();
    decimals.filter(|types| types.len() == 2).map_or_else(|| wrong_types_error(NAME), Ok)
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let [left, right] = args.arg_fields else { return wrong_types_error(NAME) };
    match scale_and_dropped_digits(left.data_type(), right.data_type()) {
        Some((scale, _)) => Ok(nullable(DataType::Decimal128(DECIMAL_PRECISION_MAX, scale))),
        None => wrong_types_error(NAME),
    }
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [left, right] = [0, 1].map(|at| args[at].as_primitive_opt::<Decimal128Type>());
    let (Some(left), Some(right), DataType::Decimal128(precision, scale)) = (left, right, call.return_type()) else {
        return wrong_types_error(NAME);
    };
    let Ok(dropped) = u32::try_from(left.scale() + right.scale() - scale) else { return wrong_types_error(NAME) };
    let unit = i256::from_i128(10).wrapping_pow(dropped);
    let products = left.iter().zip(right).map(|(a, b)| a.zip(b).map(|(a, b)| product(a, b, unit)).transpose());
    Ok(Arc::new(products.collect::<DfResult<Decimal128Array>>()?.with_precision_and_scale(*precision, *scale)?))
}

/// Returns `left * right / unit`, rounded half away from zero.
///
/// Errors: `ValueOutOfRange` if it has too many digits, or if rounding leaves too few.
fn product(left: i128, right: i128, unit: i256) -> DfResult<i128> {
    let exact = i256::from_i128(left).wrapping_mul(i256::from_i128(right));
    let rounded = rounded_quotient(exact, unit)?;
    if rounded.unsigned_abs() < ROUNDED_MIN && i256::from_i128(rounded).wrapping_mul(unit) != exact {
        let error = Error::new(Code::ValueOutOfRange, "a product is too close to zero for the scale of its type");
        let hint = "cast its factors to types with at most 38 digits together, such as numeric(19,18)";
        return Err(to_datafusion_error(error.with_hint(hint)));
    }
    Ok(rounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_product_that_may_not_fit_loses_digits() {
        let of =
            |p1, s1, p2, s2| scale_and_dropped_digits(&DataType::Decimal128(p1, s1), &DataType::Decimal128(p2, s2));
        assert_eq!(of(38, 10, 38, 10), Some((20, 0)));
        assert_eq!(of(19, 18, 19, 18), Some((36, 0)));
        assert_eq!(of(38, 30, 10, 0), Some((30, 0)));
        assert_eq!(of(38, 20, 38, 16), Some((24, 12)));
        assert_eq!(of(38, 38, 38, 38), Some((38, 38)));
    }

    #[test]
    fn a_product_is_rounded_unless_too_little_of_it_remains() {
        let tenth = |left, right| product(left, right, i256::from_i128(10)).ok();
        assert_eq!([tenth(1_000_001, 5), tenth(1_000_001, -5)], [Some(500_001), Some(-500_001)]);
        assert_eq!([tenth(2, 5), tenth(0, 7), tenth(3, 5)], [Some(1), Some(0), None]);
        assert_eq!([tenth(10_i128.pow(37), 90), tenth(10_i128.pow(37), 100)], [Some(9 * 10_i128.pow(37)), None]);
    }
}

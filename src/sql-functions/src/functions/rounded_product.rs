//! The product of decimals whose exact scale would leave too few digits before the point.
//!
//! A column of a result has one scale, and 38 digits. The scales of factors add up, so three NUMERIC columns would leave
//! 8 digits before the point, and four none. No scale suits all values of such a *wide* product, so a plan that fails
//! with one is made again with the next. Digits are rounded only after the exact scale has overflowed.

use crate::errors::to_datafusion_error;
use crate::functions::arithmetic::{as_decimal, rounded_quotient};
use crate::functions::{Function, nullable, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, ListArray};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Field, i256};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, Error, Result};
use sql_cluster::Schema;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

const NAME: &str = "decimal_multiply";
/// The digits before the point that a product keeps, if its factors can fill them.
const WHOLE_DIGITS: i8 = 14;
/// The same for `Scale::Coarse`: as many as a quotient has.
const COARSE_WHOLE_DIGITS: i8 = 22;
/// The least unscaled value of a rounded product: it has six significant digits.
const ROUNDED_MIN: u128 = 100_000;

static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 4]> = LazyLock::new(|| {
    [
        Function::new("decimal_multiply_checked", coerce, returns::<0>, |args, call| run(args, call, u128::MAX)),
        Function::new("decimal_multiply_trimmed", coerce, returns::<WHOLE_DIGITS>, |args, call| {
            run(args, call, u128::MAX)
        }),
        Function::new(NAME, coerce, returns::<WHOLE_DIGITS>, |args, call| run(args, call, ROUNDED_MIN)),
        Function::new("decimal_multiply_coarse", coerce, returns::<COARSE_WHOLE_DIGITS>, |args, call| {
            run(args, call, ROUNDED_MIN)
        }),
    ]
    .map(|function| function.operator("*").udf())
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.to_vec()
}

pub(super) fn is_product(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if FUNCTIONS.contains(&call.func))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scale {
    /// The sum of the factors' scales.
    Exact,
    /// The same up to 38. Unlike DataFusion's operator it never returns 39 digits, which casts cannot handle.
    Checked,
    /// Leaves `WHOLE_DIGITS`, and fails unless only zeros are dropped.
    Trimmed,
    /// Leaves `WHOLE_DIGITS`.
    Rounded,
    /// Leaves `COARSE_WHOLE_DIGITS`.
    Coarse,
}

/// The scale of the wide products of one query or expression.
#[derive(Clone, Debug)]
pub struct ProductScale {
    current: Scale,
    untried: &'static [Scale],
    /// Whether planning has met a wide product.
    is_used: Arc<AtomicBool>,
}

impl ProductScale {
    pub fn first(schema: &dyn Schema) -> Self {
        let (current, untried): (Scale, &'static [Scale]) =
            match (schema.supports_format_17(), schema.has_postgres_types()) {
                (false, _) => (Scale::Exact, &[]),
                // Over IPROTO and Lua the scale is part of a result's type.
                (true, false) => (Scale::Exact, &[Scale::Rounded, Scale::Coarse]),
                (true, true) => (Scale::Trimmed, &[Scale::Checked, Scale::Rounded, Scale::Coarse]),
            };
        Self { current, untried, is_used: Arc::default() }
    }

    /// Skips the scale that only drops zeros.
    pub fn prefer_exact(&mut self) {
        if self.current == Scale::Trimmed {
            (self.current, self.untried) = (self.untried[0], &self.untried[1..]);
        }
    }

    /// Whether another scale is left that would change the plan.
    pub fn has_next(&self) -> bool {
        !self.untried.is_empty() && self.is_used.load(Ordering::Relaxed)
    }

    /// Goes to the next scale. Returns false if there is none.
    pub fn advance(&mut self) -> bool {
        let has_next = self.has_next();
        if has_next {
            (self.current, self.untried) = (self.untried[0], &self.untried[1..]);
        }
        has_next
    }

    /// Goes to the next scale if that may avoid the error, which is otherwise returned.
    pub fn fall_back(&mut self, error: Error) -> Result<()> {
        // DataFusion reports a wrong type for a scale above 38, and for a value that overflows in an implicit cast.
        let may_help = matches!(error.code, Code::ValueOutOfRange | Code::WrongType);
        if may_help && self.advance() { Ok(()) } else { Err(error) }
    }

    /// Returns the first plan that can be made, and stays at its scale.
    pub fn first_plan<T>(&mut self, plan: impl Fn(&Self) -> Result<T>) -> Result<T> {
        loop {
            match plan(self) {
                Err(error) => self.fall_back(error)?,
                planned => return planned,
            }
        }
    }

    /// Keeps the current scale, for a run that cannot be repeated.
    pub fn make_final(&mut self) {
        self.untried = &[];
    }

    /// Returns the function for a product of these types; None for DataFusion's operator.
    pub(super) fn function_for(&self, left: &DataType, right: &DataType) -> Option<&'static Arc<ScalarUDF>> {
        // DataFusion would give NULL the type of the other factor.
        let (left, right) = (if left.is_null() { right } else { left }, if right.is_null() { left } else { right });
        let whole_digits = if self.current == Scale::Coarse { COARSE_WHOLE_DIGITS } else { WHOLE_DIGITS };
        scale_and_dropped_digits(left, right, whole_digits).filter(|(_, dropped)| *dropped > 0)?;
        self.is_used.store(true, Ordering::Relaxed);
        let [checked, trimmed, rounded, coarse] = &*FUNCTIONS;
        match self.current {
            Scale::Exact => None,
            Scale::Checked => Some(checked),
            Scale::Trimmed => Some(trimmed),
            Scale::Rounded => Some(rounded),
            Scale::Coarse => Some(coarse),
        }
    }

    /// Replaces an exact product whose factors have got larger scales since it was planned.
    pub fn apply(&self, expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
        if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Multiply, right }) = &expr
            && let (Ok(l), Ok(r)) = (left.get_type(schema), right.get_type(schema))
            && let Some(function) = self.function_for(&l, &r)
        {
            return Transformed::yes(function.call(vec![left.as_ref().clone(), right.as_ref().clone()]));
        }
        Transformed::no(expr)
    }
}

/// Returns the scale of a product, and how many digits of its exact value that drops; None unless both are exact numbers.
fn scale_and_dropped_digits(left: &DataType, right: &DataType, whole_digits: i8) -> Option<(i8, u8)> {
    let (DataType::Decimal128(p1, s1 @ 0..), DataType::Decimal128(p2, s2 @ 0..)) =
        (as_decimal(left)?, as_decimal(right)?)
    else {
        return None;
    };
    let whole = (p1 as i8 - s1 + (p2 as i8 - s2)).min(whole_digits);
    let scale = (DECIMAL_PRECISION_MAX as i8 - whole).max(s1).max(s2).min(s1 + s2);
    Some((scale, (s1 + s2 - scale).unsigned_abs()))
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let decimals = types.iter().map(as_decimal).collect::<Option<Vec<_>>>();
    decimals.filter(|types| types.len() == 2).map_or_else(|| wrong_types_error(NAME), Ok)
}

fn returns<const WHOLE: i8>(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let [left, right] = args.arg_fields else { return wrong_types_error(NAME) };
    match scale_and_dropped_digits(left.data_type(), right.data_type(), WHOLE) {
        Some((scale, _)) => Ok(nullable(DataType::Decimal128(DECIMAL_PRECISION_MAX, scale))),
        None => wrong_types_error(NAME),
    }
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs, rounded_min: u128) -> DfResult<ArrayRef> {
    let [left, right] = [0, 1].map(|at| args[at].as_primitive_opt::<Decimal128Type>());
    let (Some(left), Some(right), DataType::Decimal128(precision, scale)) = (left, right, call.return_type()) else {
        return wrong_types_error(NAME);
    };
    let Ok(dropped) = u32::try_from(left.scale() + right.scale() - scale) else { return wrong_types_error(NAME) };
    let unit = i256::from_i128(10).wrapping_pow(dropped);
    let products =
        left.iter().zip(right).map(|(a, b)| a.zip(b).map(|(a, b)| product(a, b, unit, rounded_min)).transpose());
    Ok(Arc::new(products.collect::<DfResult<Decimal128Array>>()?.with_precision_and_scale(*precision, *scale)?))
}

/// Gives values the type that they have with another scale of products, and rounds them as a product would.
pub fn rescale(values: &ArrayRef, ty: &DataType) -> DfResult<ArrayRef> {
    if let (Some(lists), DataType::List(element)) = (values.as_list_opt::<i32>(), ty) {
        let (offsets, elements) = (lists.offsets().clone(), rescale(lists.values(), element.data_type())?);
        return Ok(Arc::new(ListArray::try_new(Arc::clone(element), offsets, elements, lists.nulls().cloned())?));
    }
    let (Some(decimals), DataType::Decimal128(precision, scale)) = (values.as_primitive_opt::<Decimal128Type>(), ty)
    else {
        return Ok(cast_with_options(values, ty, &CastOptions { safe: false, ..CastOptions::default() })?);
    };
    let power = |digits: i8| 10_i128.pow(u32::try_from(digits).unwrap_or(0));
    let (factor, unit) = (power(scale - decimals.scale()), i256::from_i128(power(decimals.scale() - scale)));
    let rescaled: Decimal128Array = decimals.try_unary(|value| product(value, factor, unit, ROUNDED_MIN))?;
    Ok(Arc::new(rescaled.with_precision_and_scale(*precision, *scale)?))
}

/// Returns `left * right / unit`, rounded half away from zero.
///
/// Errors: `ValueOutOfRange` if it has too many digits, or is inexact and below `rounded_min`.
fn product(left: i128, right: i128, unit: i256, rounded_min: u128) -> DfResult<i128> {
    let exact = i256::from_i128(left).wrapping_mul(i256::from_i128(right));
    let rounded = rounded_quotient(exact, unit)?;
    if rounded.unsigned_abs() < rounded_min && i256::from_i128(rounded).wrapping_mul(unit) != exact {
        let error = Error::new(Code::ValueOutOfRange, "a product needs more digits after the point than its type has");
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
        let of = |p1, s1, p2, s2| {
            scale_and_dropped_digits(&DataType::Decimal128(p1, s1), &DataType::Decimal128(p2, s2), WHOLE_DIGITS)
        };
        assert_eq!(of(38, 10, 38, 10), Some((20, 0)));
        assert_eq!(of(19, 18, 19, 18), Some((36, 0)));
        assert_eq!(of(38, 30, 10, 0), Some((30, 0)));
        assert_eq!(of(38, 20, 38, 16), Some((24, 12)));
        assert_eq!(of(38, 38, 38, 38), Some((38, 38)));
    }

    #[test]
    fn a_tiny_element_of_an_array_is_not_rounded_to_zero() {
        let array_of = |value| -> ArrayRef {
            Arc::new(ListArray::from_iter_primitive::<Decimal128Type, _, _>([Some([Some(value)])]))
        };
        let whole = DataType::new_list(DataType::Decimal128(38, 0), true);
        assert_eq!([1, 10_i128.pow(10)].map(|value| rescale(&array_of(value), &whole).is_ok()), [false, true]);
    }

    #[test]
    fn a_product_is_rounded_unless_too_little_of_it_remains() {
        let tenth = |left, right| product(left, right, i256::from_i128(10), ROUNDED_MIN).ok();
        assert_eq!([tenth(1_000_001, 5), tenth(1_000_001, -5)], [Some(500_001), Some(-500_001)]);
        assert_eq!([tenth(2, 5), tenth(0, 7), tenth(3, 5)], [Some(1), Some(0), None]);
        assert_eq!([tenth(10_i128.pow(37), 90), tenth(10_i128.pow(37), 100)], [Some(9 * 10_i128.pow(37)), None]);
    }
}

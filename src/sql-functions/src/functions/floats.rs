//! PostgreSQL's rules for mixing REAL and DOUBLE PRECISION with other numbers, as in `real_column = 0.1`.
//!
//! DataFusion would cast a float that meets a decimal to DECIMAL(14,7) or DECIMAL(30,15), where small values become 0
//! and large ones fail. It would also cast an integer to REAL, which may lose digits.
//!
//! | where                                                    | type, as in PostgreSQL               |
//! |----------------------------------------------------------|--------------------------------------|
//! | comparisons, BETWEEN, joins, IN (subquery)               | DOUBLE PRECISION                     |
//! | CASE, COALESCE, GREATEST, LEAST, ARRAY, VALUES, set operations, IN a list of several constants | the widest float among them |

use crate::functions::arrays::{array_of, dimensions_and_element_type, rewrite_cast};
use crate::functions::casts::to_nearest_double;
use crate::functions::convert::convert_to;
use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::{Expr, cast, lit};
use model::ColumnType;

/// Returns the widest float among numeric types; None if there is no float, or if a type is not numeric.
pub fn common_type<'t>(types: impl IntoIterator<Item = &'t DataType>) -> Option<DataType> {
    let mut widest: Option<&DataType> = None;
    for ty in types {
        match ty {
            ty if ty.is_floating() => {
                widest = widest.filter(|other| other.primitive_width() >= ty.primitive_width()).or(Some(ty));
            }
            ty if ty.is_numeric() || ty.is_null() => {}
            _ => return None,
        }
    }
    widest.cloned()
}

/// Like `common_type`, but also for arrays of floats beside arrays of decimals with as many dimensions.
pub fn common_type_with_arrays<'t>(types: impl IntoIterator<Item = &'t DataType>) -> Option<DataType> {
    let leaves: Vec<(usize, &DataType)> =
        types.into_iter().filter(|ty| !ty.is_null()).map(dimensions_and_element_type).collect();
    let depth = leaves.first()?.0;
    let float = common_type(leaves.iter().map(|(_, leaf)| *leaf))?;
    let is_needed = depth == 0 || leaves.iter().any(|(_, leaf)| leaf.is_decimal());
    (is_needed && leaves.iter().all(|(other, _)| *other == depth)).then(|| array_of(float, depth))
}

/// Whether one type is a float and the other is an exact number.
pub fn is_float_and_exact(a: &DataType, b: &DataType) -> bool {
    a.is_floating() != b.is_floating() && a.is_numeric() && b.is_numeric()
}

/// Converts a number of type `from` to the float type `to`, or an array of them to an array of floats. A constant is
/// converted at once, so that an index can be used.
pub fn as_float(number: Expr, from: &DataType, to: &DataType) -> Expr {
    let constant = if let Expr::Literal(value, _) = &number { to_nearest_double(value) } else { None };
    match (constant, to) {
        (Some(double), DataType::Float32) => lit(double as f32),
        (Some(double), _) => lit(double),
        _ if from == to => number,
        _ if from.is_null() || matches!(&number, Expr::Literal(value, _) if value.is_null()) => {
            cast(number, to.clone())
        }
        _ if !dimensions_and_element_type(from).1.is_decimal() => cast(number, to.clone()),
        (_, DataType::List(_)) => rewrite_cast(&number, from, to).unwrap_or_else(|| cast(number, to.clone())),
        (_, DataType::Float32) => convert_to(number, ColumnType::Real),
        _ => convert_to(number, ColumnType::Double),
    }
}

/// Converts a number of type `from` for comparison with a float of type `other`. A constant becomes a REAL if that is
/// exact.
pub fn coerce_for_comparison(number: Expr, from: &DataType, other: &DataType) -> Expr {
    match as_float(number, from, &DataType::Float64) {
        Expr::Literal(value, metadata) => match to_nearest_double(&value).map(|double| (double, double as f32)) {
            Some((double, single)) if *other == DataType::Float32 && f64::from(single) == double => lit(single),
            _ => Expr::Literal(value, metadata),
        },
        number => number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::scalar::ScalarValue;

    const DECIMAL: DataType = DataType::Decimal128(8, 2);

    #[test]
    fn the_common_type_is_the_widest_float() {
        assert_eq!(common_type([&DataType::Float32, &DECIMAL, &DataType::Null]), Some(DataType::Float32));
        assert_eq!(common_type([&DataType::Float32, &DataType::Float64, &DataType::Int64]), Some(DataType::Float64));
        assert_eq!(common_type([&DECIMAL, &DataType::Int64]), None);
        assert_eq!(common_type([&DataType::Float32, &DataType::Utf8View]), None);
    }

    #[test]
    fn a_constant_compared_with_a_real_becomes_a_real_if_exact() {
        let decimal = |unscaled| lit(ScalarValue::Decimal128(Some(unscaled), 8, 2));
        assert_eq!(coerce_for_comparison(decimal(150), &DECIMAL, &DataType::Float32), lit(1.5_f32));
        assert_eq!(coerce_for_comparison(decimal(10), &DECIMAL, &DataType::Float32), lit(0.1_f64));
        assert_eq!(
            coerce_for_comparison(lit(16_777_217_i64), &DataType::Int64, &DataType::Float32),
            lit(16_777_217.0_f64)
        );
    }
}

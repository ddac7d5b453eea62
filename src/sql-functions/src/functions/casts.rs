//! CAST between numeric types. DataFusion's own truncates digits and lets results exceed their precision, and its
//! optimiser removes it in comparisons with constants as if it changed no value.
//!
//! | from                      | to          |                                                        |
//! |---------------------------|-------------|--------------------------------------------------------|
//! | any                       | integers    | rounded; out of range is an error                      |
//! | any                       | DECIMAL     | rounded half away from zero; too many digits are an error |
//! | REAL, DOUBLE PRECISION    | DECIMAL     | from their first 6 and 15 digits, as in PostgreSQL     |
//! | DECIMAL                   | floats      | the nearest one                                        |

use crate::errors::to_datafusion_error;
use crate::functions::{out_of_range, wrong_types_error};
use crate::types::arrow_type;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Float64Array, Int64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float32Type, Float64Type, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::scalar::ScalarValue;
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Decimal, Value};
use std::sync::Arc;

/// The largest integer and the largest power of ten up to which a double is exact.
const EXACT_INTEGER_MAX: u128 = 1 << 53;
const EXACT_POWER_MAX: u8 = 22;

/// Whether the cast preserves every value, in which case DataFusion's own CAST is correct.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn is_lossless(from: &DataType, to: ColumnType) -> bool {
    use ColumnType as T;
    let whole_digits = |precision: u8, scale: u8| i16::from(precision) - i16::from(scale);
    match (from, to) {
        (DataType::Decimal128(precision, scale), T::Decimal { precision: wanted, scale: places }) => {
            i16::from(places) >= i16::from(*scale)
                && whole_digits(wanted, places) >= i16::from(*precision) - i16::from(*scale)
        }
        // Arithmetic can give such a value one more digit, which DataFusion would not print.
        (DataType::Decimal128(DECIMAL_PRECISION_MAX, _), T::Text | T::Json) => false,
        (DataType::Decimal128(..), to) => matches!(to, T::Text | T::Boolean | T::Json),
        (DataType::Float16 | DataType::Float32 | DataType::Float64, T::Real) => *from != DataType::Float64,
        (DataType::Float16 | DataType::Float32 | DataType::Float64, to) => matches!(to, T::Double | T::Boolean),
        (_, T::Unsigned | T::Numeric { .. }) => false,
        (from, T::SmallInt | T::Integer | T::BigInt) => from.primitive_width() <= arrow_type(to).primitive_width(),
        (from, T::Decimal { precision, scale }) => whole_digits(precision, scale) >= digits_of(from),
        (
            _,
            T::Boolean | T::Real | T::Double | T::Char { .. } | T::Varchar { .. } | T::Text | T::Varbinary | T::Uuid,
        )
        | (_, T::Date | T::Time | T::Timestamp | T::TimestampTz | T::Interval)
        | (_, T::Json | T::Jsonb | T::Array(_) | model::canonical_text_types!()) => true,
    }
}

/// Returns the maximum number of digits of an integer type.
fn digits_of(integer: &DataType) -> i16 {
    match integer.primitive_width() {
        Some(1) => 3,
        Some(2) => 5,
        Some(4) => 10,
        _ => 19,
    }
}

/// Converts numbers to the numeric type `ty`; None for other values.
///
/// Errors: `ValueOutOfRange`.
pub fn convert_numbers(numbers: &ArrayRef, ty: ColumnType) -> DfResult<Option<ArrayRef>> {
    use ColumnType as T;
    Ok(Some(match (numbers.data_type(), ty) {
        (DataType::Decimal128(_, scale), T::Decimal { precision, scale: places }) => {
            let shift = shift(i32::from(places) - i32::from(*scale));
            decimals(numbers.as_primitive::<Decimal128Type>().iter().map(|value| value.map(&shift)), precision, places)?
        }
        (DataType::Decimal128(_, scale), T::Real | T::Double) => {
            let scale = u8::try_from(*scale).map_err(|_| out_of_range())?;
            let doubles = numbers.as_primitive::<Decimal128Type>().iter();
            let doubles: Float64Array = doubles.map(|value| value.map(|unscaled| nearest(unscaled, scale))).collect();
            cast(&doubles, &arrow_type(ty))?
        }
        (DataType::Decimal128(_, scale), ty) if ty.is_integer() => {
            let scale = u8::try_from(*scale).map_err(|_| out_of_range())?;
            let rounded = |unscaled| Value::Decimal(Decimal { unscaled, scale });
            integers(numbers.as_primitive::<Decimal128Type>().iter().map(|value| value.map(rounded)), ty)?
        }
        (DataType::Float32, T::Decimal { precision, scale }) => {
            let floats = numbers.as_primitive::<Float32Type>().iter();
            decimals(floats.map(|value| value.map(|f| digits(f.into(), 6, scale))), precision, scale)?
        }
        (DataType::Float64, T::Decimal { precision, scale }) => {
            let floats = numbers.as_primitive::<Float64Type>().iter();
            decimals(floats.map(|value| value.map(|f| digits(f, 15, scale))), precision, scale)?
        }
        (DataType::Float32 | DataType::Float64, ty) if ty.is_integer() => {
            let doubles = cast(numbers, &DataType::Float64)?;
            integers(doubles.as_primitive::<Float64Type>().iter().map(|value| value.map(Value::Double)), ty)?
        }
        (DataType::Float64, T::Real) => to_reals(numbers)?,
        (from, ty) if from.is_integer() && ty.is_integer() => {
            let wide = cast(numbers, &DataType::Int64)?;
            integers(wide.as_primitive::<Int64Type>().iter().map(|value| value.map(Value::Integer)), ty)?
        }
        (from, T::Decimal { precision, scale }) if from.is_integer() => {
            let (wide, shift) = (cast(numbers, &DataType::Int64)?, shift(scale.into()));
            let values = wide.as_primitive::<Int64Type>().iter().map(|value| value.map(|i| shift(i.into())));
            decimals(values, precision, scale)?
        }
        _ => return Ok(None),
    }))
}

/// Converts a constant to the nearest double; None if it is not a number.
pub fn to_nearest_double(value: &ScalarValue) -> Option<f64> {
    Some(match value {
        ScalarValue::Int8(Some(i)) => (*i).into(),
        ScalarValue::Int16(Some(i)) => (*i).into(),
        ScalarValue::Int32(Some(i)) => (*i).into(),
        ScalarValue::Int64(Some(i)) => *i as f64,
        ScalarValue::Float32(Some(f)) => (*f).into(),
        ScalarValue::Float64(Some(f)) => *f,
        ScalarValue::Decimal128(Some(unscaled), _, scale) => nearest(*unscaled, u8::try_from(*scale).ok()?),
        _ => return None,
    })
}

fn nearest(unscaled: i128, scale: u8) -> f64 {
    if unscaled.unsigned_abs() <= EXACT_INTEGER_MAX && scale <= EXACT_POWER_MAX {
        return unscaled as f64 / 10_f64.powi(scale.into());
    }
    Decimal { unscaled, scale }.to_f64()
}

fn integers(values: impl Iterator<Item = Option<Value>>, ty: ColumnType) -> DfResult<ArrayRef> {
    let values =
        values.map(|value| match value.map(|value| value.coerce(ty)).transpose().map_err(to_datafusion_error)? {
            Some(Value::Integer(integer)) => Ok(Some(integer)),
            None => Ok(None),
            Some(_) => wrong_types_error("convert_to"),
        });
    Ok(cast(&values.collect::<DfResult<Int64Array>>()?, &arrow_type(ty))?)
}

/// Builds a decimal column from unscaled values. An inner None means overflow.
fn decimals(values: impl Iterator<Item = Option<Option<i128>>>, precision: u8, scale: u8) -> DfResult<ArrayRef> {
    let end = 10_u128.pow(precision.into());
    let values = values.map(|value| match value {
        None => Ok(None),
        Some(value) => value.filter(|value| value.unsigned_abs() < end).map(Some).ok_or_else(out_of_range),
    });
    let values = values.collect::<DfResult<Decimal128Array>>()?;
    Ok(Arc::new(values.with_precision_and_scale(precision, scale as i8)?))
}

/// Returns a function that adds `by` digits to the scale of an unscaled value, rounding if `by` is negative.
fn shift(by: i32) -> impl Fn(i128) -> Option<i128> {
    let unit = 10_i128.checked_pow(by.unsigned_abs());
    move |value| match (by >= 0, unit) {
        (true, Some(unit)) => value.checked_mul(unit),
        (true, None) => (value == 0).then_some(0),
        (false, Some(unit)) => {
            let (whole, rest) = (value / unit, value % unit);
            let is_up = rest.unsigned_abs() >= unit.unsigned_abs().div_ceil(2) && rest != 0;
            Some(whole + if is_up { value.signum() } else { 0 })
        }
        (false, None) => Some(0),
    }
}

/// Converts the first `count` significant digits of a float to an unscaled value of the given scale.
fn digits(value: f64, count: usize, scale: u8) -> Option<i128> {
    let shown = format!("{value:.*e}", count - 1);
    let (mantissa, exponent) = shown.split_once('e')?;
    let unscaled: i128 = mantissa.replace('.', "").parse().ok()?;
    let places = i32::try_from(count).ok()? - 1 - exponent.parse::<i32>().ok()?;
    shift(i32::from(scale) - places)(unscaled)
}

fn to_reals(doubles: &ArrayRef) -> DfResult<ArrayRef> {
    let singles = cast(doubles, &DataType::Float32)?;
    let is_lost = |(double, single): (Option<f64>, Option<f32>)| {
        double.is_some_and(f64::is_finite) && single.is_some_and(f32::is_infinite)
    };
    let mut pairs = doubles.as_primitive::<Float64Type>().iter().zip(singles.as_primitive::<Float32Type>());
    if pairs.any(is_lost) { Err(out_of_range()) } else { Ok(singles) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn money(precision: u8, scale: u8) -> ColumnType {
        ColumnType::Decimal { precision, scale }
    }

    fn cast_one(value: ScalarValue, ty: ColumnType) -> Option<String> {
        let array = value.to_array().unwrap();
        let cast = convert_numbers(&array, ty).ok()?.unwrap();
        Some(ScalarValue::try_from_array(&cast, 0).unwrap().to_string())
    }

    #[test]
    fn decimals_are_rounded_half_away_from_zero() {
        let decimal = |unscaled, scale| ScalarValue::Decimal128(Some(unscaled), 38, scale);
        assert_eq!(cast_one(decimal(264, 2), money(8, 1)).as_deref(), Some("2.6"));
        assert_eq!(cast_one(decimal(-25, 1), money(8, 0)).as_deref(), Some("-3"));
        assert_eq!(cast_one(decimal(1, 38), money(38, 0)).as_deref(), Some("0"));
        assert_eq!(cast_one(decimal(995, 2), money(2, 1)), None);
        assert_eq!(cast_one(decimal(10_i128.pow(37), 0), money(38, 2)), None);
    }

    #[test]
    fn floats_are_converted_from_their_significant_digits() {
        assert_eq!(cast_one(ScalarValue::Float64(Some(1.005)), money(8, 2)).as_deref(), Some("1.01"));
        assert_eq!(
            cast_one(ScalarValue::Float64(Some(0.1 + 0.2)), money(20, 18)).as_deref(),
            Some("0.300000000000000000")
        );
        assert_eq!(cast_one(ScalarValue::Float32(Some(0.1)), money(12, 10)).as_deref(), Some("0.1000000000"));
        assert_eq!(cast_one(ScalarValue::Float64(Some(1e-300)), money(8, 2)).as_deref(), Some("0.00"));
        for value in [1e30, f64::NAN, f64::INFINITY] {
            assert_eq!(cast_one(ScalarValue::Float64(Some(value)), money(20, 2)), None, "{value}");
        }
    }

    #[test]
    fn a_decimal_becomes_the_nearest_float() {
        let text = "0.12345678901234567";
        let decimal: Decimal = text.parse().unwrap();
        let value = ScalarValue::Decimal128(Some(decimal.unscaled), 17, 17);
        assert_eq!(to_nearest_double(&value), text.parse().ok());
    }

    #[test]
    fn only_value_preserving_casts_are_left_to_datafusion() {
        let of = DataType::Decimal128(8, 2);
        assert!(is_lossless(&of, money(8, 2)) && is_lossless(&of, money(10, 4)));
        assert!(
            !is_lossless(&of, money(8, 1)) && !is_lossless(&of, money(8, 4)) && !is_lossless(&of, ColumnType::Double)
        );
        assert!(is_lossless(&DataType::Int32, money(10, 0)) && !is_lossless(&DataType::Int32, money(10, 1)));
        assert!(
            is_lossless(&DataType::Int32, ColumnType::BigInt) && !is_lossless(&DataType::Int64, ColumnType::Integer)
        );
    }
}

//! The CAST to NUMERIC without a precision of a PostgreSQL client, for values that are not constants. It never rounds.
//!
//! `exact_numeric(value, 'type')` keeps the scale of an integer or a decimal. The scale of a float or a string differs
//! by row, but a column has only one. So these get the named type, and a value that it cannot hold is an error. An
//! array is converted by its elements.

use crate::errors::to_datafusion_error;
use crate::functions::arithmetic::as_decimal;
use crate::functions::arrays::{array_of, build_list_array, dimensions_and_element_type};
use crate::functions::convert::{cast_array, check_cast};
use crate::functions::{Function, nullable, wrong_types_error};
use crate::types::{arrow_type, parse_type};
use datafusion::arrow::array::{ArrayRef, AsArray, Decimal128Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Float32Type, Float64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Decimal, Error, Result};
use std::sync::Arc;

pub const NAME: &str = "exact_numeric";
/// The largest scale for strings, which leaves room for every 64-bit integer.
const TEXT_SCALE_MAX: u8 = 18;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let coerce = |types: &[DataType]| match types {
        [value, name] if name.is_string() => Ok(vec![value.clone(), DataType::Utf8]),
        _ => wrong_types_error(NAME),
    };
    vec![Function::new(NAME, coerce, returns, run).udf()]
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let name = args.scalar_arguments.get(1).copied().flatten();
    let named = name.and_then(|name| parse_type(name.try_as_str()??));
    let (Some(value), Some(ColumnType::Decimal { precision, scale })) = (args.arg_fields.first(), named) else {
        return wrong_types_error(NAME);
    };
    let (depth, from) = dimensions_and_element_type(value.data_type());
    let scale = if from.is_string() { scale.min(TEXT_SCALE_MAX) } else { scale };
    let named = ColumnType::Decimal { precision, scale };
    check_cast(from, named)?;
    let to = match as_decimal(from) {
        Some(DataType::Decimal128(_, scale)) => DataType::Decimal128(DECIMAL_PRECISION_MAX, scale.max(0)),
        _ => arrow_type(named),
    };
    Ok(nullable(array_of(to, depth)))
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    match dimensions_and_element_type(call.return_type()).1 {
        DataType::Decimal128(precision, scale) => convert(&args[0], *precision, scale.unsigned_abs()),
        _ => wrong_types_error(NAME),
    }
}

fn convert(values: &ArrayRef, precision: u8, scale: u8) -> DfResult<ArrayRef> {
    if let Some(list) = values.as_list_opt::<i32>() {
        let (_, offsets, elements, nulls) = list.clone().into_parts();
        return Ok(Arc::new(build_list_array(convert(&elements, precision, scale)?, offsets, nulls)?));
    }
    let numbers: Result<Vec<Option<Decimal>>> = match values.data_type() {
        DataType::Float32 => {
            let floats = values.as_primitive::<Float32Type>().iter();
            floats.map(|float| float.map(|float| decimal_from_float(float.into(), f32::DIGITS)).transpose()).collect()
        }
        DataType::Float64 => {
            let floats = values.as_primitive::<Float64Type>().iter();
            floats.map(|float| float.map(|float| decimal_from_float(float, f64::DIGITS)).transpose()).collect()
        }
        ty if ty.is_string() => {
            let texts = cast(values, &DataType::Utf8View)?;
            texts.as_string_view().iter().map(|text| text.map(str::parse::<Decimal>).transpose()).collect()
        }
        _ => return cast_array(values, ColumnType::Decimal { precision, scale }),
    };
    let numbers = numbers.map_err(to_datafusion_error)?.into_iter();
    let unscaled = numbers.map(|number| number.map(|number| unscaled_of(number, precision, scale)).transpose());
    let decimals = unscaled.collect::<Result<Decimal128Array>>().map_err(to_datafusion_error)?;
    Ok(Arc::new(decimals.with_precision_and_scale(precision, scale as i8)?))
}

/// Converts a float as PostgreSQL does: from its first `digits` significant digits, without the zeros at their end.
///
/// Errors: `ValueOutOfRange` if it is not finite, or needs more digits than a decimal has.
pub fn decimal_from_float(float: f64, digits: u32) -> Result<Decimal> {
    let shown = format!("{float:.*e}", digits.saturating_sub(1) as usize);
    let parts = shown.split_once('e');
    let short = parts.map(|(mantissa, exponent)| format!("{}e{exponent}", mantissa.trim_end_matches('0')));
    short.and_then(|short| short.parse::<Decimal>().ok()).ok_or_else(|| too_many_digits(float))
}

/// Returns the error for a number that no decimal can hold.
pub fn too_many_digits(float: f64) -> Error {
    let message = format!("{float:e} does not fit numeric, which is finite and has {DECIMAL_PRECISION_MAX} digits");
    Error::new(Code::ValueOutOfRange, message).with_hint("cast it to double precision, or round it with numeric(p,s)")
}

fn unscaled_of(number: Decimal, precision: u8, scale: u8) -> Result<i128> {
    let fitted = number.fit(precision, scale).filter(|fitted| *fitted == number);
    fitted.map(|fitted| fitted.unscaled).ok_or_else(|| {
        let message = format!("{number} does not fit numeric({precision},{scale}), the type of this cast to numeric");
        let hint = format!("write the scale that you need, as in numeric({precision},{})", number.scale);
        Error::new(Code::ValueOutOfRange, message).with_hint(hint)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_float_keeps_its_significant_digits() {
        let shown = |float: f64| decimal_from_float(float, f64::DIGITS).ok().map(|number| number.to_string());
        assert_eq!(shown(0.1 + 0.2).as_deref(), Some("0.3"));
        assert_eq!(shown(-100.0).as_deref(), Some("-100"));
        assert_eq!(shown(0.0).as_deref(), Some("0"));
        assert_eq!(shown(1e-30), Some(format!("0.{}1", "0".repeat(29))));
        assert_eq!([1e38, 1e-39, f64::NAN, f64::INFINITY].map(shown), [None, None, None, None]);
    }

    #[test]
    fn a_value_that_would_be_rounded_is_refused() {
        let unscaled = |text: &str| unscaled_of(text.parse().unwrap(), 4, 2).ok();
        assert_eq!(["1.5", "1.250", "1.255", "100"].map(unscaled), [Some(150), Some(125), None, None]);
    }
}

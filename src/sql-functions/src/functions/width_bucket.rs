//! `width_bucket`: the number of a value's bucket in a histogram. The buckets have equal widths, or are given by the
//! sorted array of their lower bounds. Exact numbers are divided exactly, so a value on a bound is in the upper bucket.

use crate::functions::{Function, floats, nullable, out_of_range, wrong_types_error, wrong_value};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int32Array, make_comparator};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::types::DECIMAL_PRECISION_MAX;
use std::sync::Arc;

const NAME: &str = "width_bucket";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new(NAME, coerce, |_| Ok(nullable(DataType::Int32)), run).udf()]
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let is_number = |ty: &DataType| ty.is_numeric() || ty.is_null();
    match types {
        [value, DataType::List(bounds)] => {
            let bound = bounds.data_type();
            let is_ordered = |ty: &DataType| is_number(ty) || matches!(ty, DataType::Date32 | DataType::Timestamp(..));
            match floats::common_type([value, bound]).or_else(|| comparison_coercion(value, bound)) {
                Some(ty) if is_ordered(value) && is_ordered(bound) => {
                    Ok(vec![ty.clone(), DataType::new_list(ty, true)])
                }
                _ => wrong_types_error(NAME),
            }
        }
        [numbers @ .., count]
            if numbers.len() == 3 && numbers.iter().all(is_number) && (count.is_integer() || count.is_null()) =>
        {
            let scale = |ty: &DataType| if let DataType::Decimal128(_, scale) = ty { *scale } else { 0 };
            let ty = match numbers.iter().any(DataType::is_floating) {
                true => DataType::Float64,
                false => DataType::Decimal128(DECIMAL_PRECISION_MAX, numbers.iter().map(scale).max().unwrap_or(0)),
            };
            Ok(vec![ty.clone(), ty.clone(), ty, DataType::Int64])
        }
        _ => wrong_types_error(NAME),
    }
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let bucket = |row: usize| -> DfResult<Option<i32>> {
        if args.iter().any(|arg| arg.data_type().is_null() || arg.is_null(row)) {
            return Ok(None);
        }
        let number = if args.len() == 2 { among_bounds(args, row)? } else { among_equal_widths(args, row)? };
        i32::try_from(number).map(Some).map_err(|_| out_of_range())
    };
    let buckets = (0..args[0].len()).map(bucket).collect::<DfResult<Vec<_>>>()?;
    Ok(Arc::new(Int32Array::from(buckets)))
}

fn among_bounds(args: &[ArrayRef], row: usize) -> DfResult<i128> {
    let bounds = args[1].as_list::<i32>().value(row);
    if bounds.null_count() > 0 {
        return Err(wrong_value("the bounds of width_bucket must not be NULL"));
    }
    let compare = make_comparator(args[0].as_ref(), bounds.as_ref(), SortOptions::default())?;
    Ok((0..bounds.len()).take_while(|bound| compare(row, *bound).is_ge()).count() as i128)
}

fn among_equal_widths(args: &[ArrayRef], row: usize) -> DfResult<i128> {
    let count = i128::from(args[3].as_primitive::<Int64Type>().value(row));
    let invalid = || wrong_value("width_bucket needs a count above 0, and finite bounds that differ");
    if count <= 0 {
        return Err(invalid());
    }
    let below = if args[0].data_type().is_floating() {
        let [value, first, last] = [0, 1, 2].map(|at| args[at].as_primitive::<Float64Type>().value(row));
        if value.is_nan() || !(last - first).is_finite() || first == last {
            return Err(invalid());
        }
        (count as f64 * (value - first) / (last - first)).floor() as i128
    } else {
        let [value, first, last] = [0, 1, 2].map(|at| args[at].as_primitive::<Decimal128Type>().value(row));
        let width = last.checked_sub(first).filter(|width| *width != 0).ok_or_else(invalid)?;
        let scaled = value.checked_sub(first).and_then(|offset| offset.checked_mul(count * width.signum()));
        scaled.ok_or_else(out_of_range)?.div_euclid(width.saturating_abs())
    };
    Ok(below.clamp(-1, count) + 1)
}

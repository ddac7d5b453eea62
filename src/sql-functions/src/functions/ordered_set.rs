//! The ordered-set aggregates `percentile_cont`, `percentile_disc` and `mode`, computed from a sorted list of the
//! group's values.

use crate::functions::{Function, nullable, wrong_types_error, wrong_value};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Float64Array, UInt32Array};
use datafusion::arrow::compute::{cast, take};
use datafusion::arrow::datatypes::{DataType, Field, Float64Type};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use std::sync::Arc;

/// The internal functions that the aggregates are rewritten to.
pub const PERCENTILE_DISC_FUNCTION: &str = "value_at_fraction";
pub const PERCENTILE_CONT_FUNCTION: &str = "interpolated_at_fraction";
pub const MODE_FUNCTION: &str = "most_frequent";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new(PERCENTILE_DISC_FUNCTION, list_and_fraction, element, at_fraction).passing_times().udf(),
        Function::new(
            PERCENTILE_CONT_FUNCTION,
            numbers_and_fraction,
            |_| Ok(nullable(DataType::Float64)),
            interpolated,
        )
        .udf(),
        Function::new(MODE_FUNCTION, one_list, element, most_frequent).passing_times().udf(),
    ]
}

fn list_and_fraction(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [list @ DataType::List(_), fraction] if fraction.is_numeric() || fraction.is_null() => {
            Ok(vec![list.clone(), DataType::Float64])
        }
        _ => wrong_types_error("percentile_disc"),
    }
}

fn numbers_and_fraction(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let is_number = |ty: &DataType| ty.is_numeric() || ty.is_null();
    match types {
        [list @ DataType::List(item), fraction] if is_number(item.data_type()) && is_number(fraction) => {
            Ok(vec![list.clone(), DataType::Float64])
        }
        _ => wrong_types_error("percentile_cont"),
    }
}

fn one_list(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [list @ DataType::List(_)] => Ok(vec![list.clone()]),
        _ => wrong_types_error("mode"),
    }
}

/// Returns the field of a list's elements, with their type mark.
fn element(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    match args.arg_fields.first().map(|list| list.data_type()) {
        Some(DataType::List(item)) => Ok(nullable(item.data_type().clone()).with_metadata(item.metadata().clone())),
        _ => wrong_types_error("mode"),
    }
}

/// Returns for each row the element whose position `choose` picks among those of the non-NULL elements.
fn pick_elements(
    args: &[ArrayRef],
    mut choose: impl FnMut(usize, &[u32]) -> DfResult<Option<u32>>,
) -> DfResult<ArrayRef> {
    let list = args[0].as_list::<i32>();
    let positions = (0..list.len()).map(|row| {
        if list.is_null(row) {
            return Ok(None);
        }
        let (first, end) = (list.value_offsets()[row], list.value_offsets()[row + 1]);
        let known: Vec<u32> = (first as u32..end as u32).filter(|at| list.values().is_valid(*at as usize)).collect();
        if known.is_empty() { Ok(None) } else { choose(row, &known) }
    });
    let positions = positions.collect::<DfResult<UInt32Array>>()?;
    Ok(take(list.values(), &positions, None)?)
}

/// Returns the first element at or before which at least this fraction of the elements lies.
fn at_fraction(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let fractions = args[1].as_primitive::<Float64Type>();
    pick_elements(args, |row, known| {
        if fractions.is_null(row) {
            return Ok(None);
        }
        let fraction = fractions.value(row);
        if !(0.0..=1.0).contains(&fraction) {
            return Err(wrong_value(format!("the fraction of percentile_disc must be from 0 to 1, not {fraction}")));
        }
        let at = (fraction * known.len() as f64).ceil() as usize;
        Ok(known.get(at.saturating_sub(1)).copied())
    })
}

/// Returns the value at this fraction of the way from the first element to the last, interpolated between neighbours.
fn interpolated(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (lists, fractions) = (args[0].as_list::<i32>(), args[1].as_primitive::<Float64Type>());
    let results = lists.iter().zip(fractions.iter()).map(|row| -> DfResult<Option<f64>> {
        let (Some(list), Some(fraction)) = row else { return Ok(None) };
        if !(0.0..=1.0).contains(&fraction) {
            return Err(wrong_value(format!("the fraction of percentile_cont must be from 0 to 1, not {fraction}")));
        }
        let known: Vec<f64> = cast(&list, &DataType::Float64)?.as_primitive::<Float64Type>().iter().flatten().collect();
        let Some(last) = known.len().checked_sub(1) else { return Ok(None) };
        let at = fraction * last as f64;
        let (before, after) = (known[at.floor() as usize], known[at.ceil() as usize]);
        Ok(Some(if at.fract() == 0.0 { before } else { before + at.fract() * (after - before) }))
    });
    Ok(Arc::new(results.collect::<DfResult<Float64Array>>()?))
}

/// Returns the most frequent element, or the first of several. Equal elements are adjacent.
fn most_frequent(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let values = args[0].as_list::<i32>().values().clone();
    let converter = RowConverter::new(vec![SortField::new(values.data_type().clone())])?;
    let rows = converter.convert_columns(&[values])?;
    pick_elements(args, |_, known| {
        let runs = known.chunk_by(|left, right| rows.row(*left as usize) == rows.row(*right as usize));
        // `max_by_key` returns the last of equal maxima, so iterate in reverse.
        Ok(runs.rev().max_by_key(|run| run.len()).map(|run| run[0]))
    })
}

//! Slices the inner dimensions of arrays. DataFusion slices only the first one.

use crate::functions::arrays::build_list_array;
use crate::functions::{Function, nullable, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, UInt32Array};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::ScalarValue;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use std::iter::repeat_n;
use std::ops::Range;
use std::sync::Arc;

/// `slice_dimension(array, dimension, first, last)`, whose numbers count from 1.
pub const NAME: &str = "slice_dimension";

const ALL: Range<usize> = 0..usize::MAX;
const NONE: Range<usize> = 0..0;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let coerce = |types: &[DataType]| match types {
        [list @ DataType::List(_), _, _, _] => {
            Ok(vec![list.clone(), DataType::Int64, DataType::Int64, DataType::Int64])
        }
        _ => wrong_types_error(NAME),
    };
    let same = |args: &ReturnFieldArgs<'_>| Ok(nullable(args.arg_fields[0].data_type().clone()));
    vec![Function::new(NAME, coerce, same, run).passing_times().udf()]
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let ColumnarValue::Scalar(ScalarValue::Int64(Some(dimension))) = &call.args[1] else {
        return wrong_types_error(NAME);
    };
    let (first, last) = (args[2].as_primitive::<Int64Type>(), args[3].as_primitive::<Int64Type>());
    let bound = |number: i64| usize::try_from(number).unwrap_or(0);
    let ranges: Vec<Range<usize>> =
        (0..first.len()).map(|row| bound(first.value(row)).saturating_sub(1)..bound(last.value(row))).collect();
    let sliced = slice(args[0].as_list::<i32>(), *dimension, &ranges)?;
    let nulls = NullBuffer::union(sliced.nulls(), NullBuffer::union(first.nulls(), last.nulls()).as_ref());
    Ok(Arc::new(build_list_array(Arc::clone(sliced.values()), sliced.offsets().clone(), nulls)?))
}

/// Keeps a range of one dimension in each array. As in PostgreSQL, an array becomes `{}` if it lacks that dimension or
/// has no elements left.
fn slice(arrays: &ListArray, dimension: i64, ranges: &[Range<usize>]) -> DfResult<ListArray> {
    if dimension <= 1 {
        return keep(arrays, |row| ranges[row].clone());
    }
    // The copy has no values outside its rows.
    let arrays = keep(arrays, |_| ALL)?;
    let Some(inner) = arrays.values().as_list_opt::<i32>() else { return keep(&arrays, |_| NONE) };
    let inner_ranges: Vec<Range<usize>> =
        arrays.offsets().lengths().zip(ranges).flat_map(|(length, range)| repeat_n(range.clone(), length)).collect();
    let inner = slice(inner, dimension - 1, &inner_ranges)?;
    let (outer_offsets, inner_offsets) = (arrays.value_offsets(), inner.offsets().clone());
    let start_of = |row: usize| inner_offsets[outer_offsets[row] as usize];
    let sliced = build_list_array(Arc::new(inner), arrays.offsets().clone(), arrays.nulls().cloned())?;
    keep(&sliced, |row| if start_of(row) == start_of(row + 1) { NONE } else { ALL })
}

/// Keeps a range of the first dimension in each array.
fn keep(arrays: &ListArray, range_of: impl Fn(usize) -> Range<usize>) -> DfResult<ListArray> {
    let (mut places, mut lengths) = (Vec::<u32>::new(), Vec::with_capacity(arrays.len()));
    for (row, ends) in arrays.value_offsets().windows(2).enumerate() {
        let (range, before) = (range_of(row), places.len());
        places.extend((ends[0] as u32..ends[1] as u32).take(range.end).skip(range.start));
        lengths.push(places.len() - before);
    }
    let values = take(arrays.values(), &UInt32Array::from(places), None)?;
    build_list_array(values, OffsetBuffer::from_lengths(lengths), arrays.nulls().cloned())
}

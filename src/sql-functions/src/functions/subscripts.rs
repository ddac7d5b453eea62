//! The subscripts of an array: `array_lower`, `array_upper` and `generate_subscripts`. They begin at 1, except in the
//! catalog's types `int2vector` and `oidvector`, where they begin at 0.

use crate::functions::arrays::build_list_array;
use crate::functions::{Function, nullable, wrong_types_error};
use crate::limits::value_size::{check_allocation, with_size_limit};
use crate::types::is_vector;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int32Array, Int64Array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use sql_syntax::set_functions::SUBSCRIPTS_ARRAY;
use std::ops::RangeInclusive;
use std::sync::Arc;

type Range = RangeInclusive<i32>;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let bigint = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::Int64));
    let integers = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::new_list(DataType::Int32, true)));
    let with_direction = |types: &[DataType]| match types {
        [array, dimension, DataType::Boolean | DataType::Null] => {
            Ok([array_and_dimension(&[array.clone(), dimension.clone()])?, vec![DataType::Boolean]].concat())
        }
        _ => array_and_dimension(types),
    };
    let lower = Function::new("array_lower", array_and_dimension, bigint, |args, call| bound(args, call, Range::start));
    let upper = Function::new("array_upper", array_and_dimension, bigint, |args, call| bound(args, call, Range::end));
    vec![
        with_size_limit(&lower.udf()),
        with_size_limit(&upper.udf()),
        Function::new(SUBSCRIPTS_ARRAY, with_direction, integers, all_subscripts).udf(),
    ]
}

fn array_and_dimension(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [array @ (DataType::List(_) | DataType::Null), dimension] if dimension.is_integer() || dimension.is_null() => {
            Ok(vec![array.clone(), DataType::Int64])
        }
        _ => wrong_types_error(SUBSCRIPTS_ARRAY),
    }
}

/// Returns the length of a dimension, counted from 1; None if the array is NULL or lacks that dimension.
fn length_in(array: &ArrayRef, row: usize, dimension: i64) -> Option<i32> {
    let list = array.as_list_opt::<i32>().filter(|list| row < list.len() && list.is_valid(row))?;
    match dimension {
        ..1 => None,
        1 => Some(list.value_length(row)),
        _ => length_in(&list.value(row), 0, dimension - 1),
    }
}

/// Returns the subscripts of each row. An empty array has no dimensions, but an empty vector has one.
fn subscripts(args: &[ArrayRef], call: &ScalarFunctionArgs) -> Vec<Option<Range>> {
    let is_vector = is_vector(&call.arg_fields[0]);
    let of_row = |(row, dimension): (usize, Option<i64>)| match length_in(&args[0], row, dimension?)? {
        length if is_vector => Some(0..=length - 1),
        0 => None,
        length => Some(1..=length),
    };
    args[1].as_primitive::<Int64Type>().iter().enumerate().map(of_row).collect()
}

fn bound(args: &[ArrayRef], call: &ScalarFunctionArgs, end: fn(&Range) -> &i32) -> DfResult<ArrayRef> {
    let bounds = subscripts(args, call).into_iter().map(|all| all.map(|all| i64::from(*end(&all))));
    Ok(Arc::new(bounds.collect::<Int64Array>()))
}

fn all_subscripts(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = subscripts(args, call);
    check_allocation(rows.iter().flatten().map(|all| all.size_hint().0).sum::<usize>() * size_of::<i32>())?;
    let (mut numbers, mut lengths) = (Vec::new(), Vec::with_capacity(rows.len()));
    for (row, all) in rows.into_iter().enumerate() {
        let before = numbers.len();
        match args.get(2).map(|reverse| reverse.as_boolean()) {
            Some(reverse) if reverse.is_null(row) => {}
            Some(reverse) if reverse.value(row) => numbers.extend(all.into_iter().flatten().rev()),
            _ => numbers.extend(all.into_iter().flatten()),
        }
        lengths.push(numbers.len() - before);
    }
    Ok(Arc::new(build_list_array(Arc::new(Int32Array::from(numbers)), OffsetBuffer::from_lengths(lengths), None)?))
}

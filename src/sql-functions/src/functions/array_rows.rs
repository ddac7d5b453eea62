//! Internal functions between arrays and rows: the arrays that set-returning functions unnest, and the result of
//! `ARRAY(query)`.

use crate::functions::arrays::build_list_array;
use crate::functions::{Function, nullable, wrong_types_error};
use crate::limits::value_size::check_allocation;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Int64Array, ListArray, StructArray, UInt32Array, new_empty_array,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{cast, take};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use sql_syntax::array_rows::{ARRAY_OR_EMPTY, NUMBERED_ROWS, numbered_field};
use sql_syntax::set_functions::{ANCESTORS_ARRAY, EXPANDED_ARRAY, EXPANDED_FIELDS};
use std::sync::Arc;

/// An upper bound on the size of an element, without the contents of strings, which are shared.
const ELEMENT_BYTES: usize = 16;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let numbered = |args: &ReturnFieldArgs<'_>| rows_field(args, numbered_field, DataType::Int64);
    let expanded =
        |args: &ReturnFieldArgs<'_>| rows_field(args, |at| EXPANDED_FIELDS[at.min(1)].to_owned(), DataType::Int32);
    let same = |args: &ReturnFieldArgs<'_>| match args.arg_fields {
        [array] => Ok(array.as_ref().clone()),
        _ => wrong_types_error(ARRAY_OR_EMPTY),
    };
    let relation = |types: &[DataType]| match types {
        [ty] if ty.is_integer() || ty.is_string() || ty.is_null() => Ok(types.to_vec()),
        _ => wrong_types_error(ANCESTORS_ARRAY),
    };
    let oids = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::new_list(DataType::Int64, true)));
    vec![
        Function::new(NUMBERED_ROWS, arrays, numbered, number_rows).passing_times().udf(),
        Function::new(EXPANDED_ARRAY, one_array, expanded, number_rows).passing_times().udf(),
        Function::new(ARRAY_OR_EMPTY, one_array, same, or_empty).passing_times().udf(),
        Function::new(ANCESTORS_ARRAY, relation, oids, partition_ancestors).udf(),
    ]
}

fn arrays(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let are_arrays = !types.is_empty() && types.iter().all(|ty| matches!(ty, DataType::List(_)));
    if are_arrays { Ok(types.to_vec()) } else { wrong_types_error(NUMBERED_ROWS) }
}

fn one_array(types: &[DataType]) -> DfResult<Vec<DataType>> {
    if types.len() == 1 { arrays(types) } else { wrong_types_error(EXPANDED_ARRAY) }
}

fn rows_field(args: &ReturnFieldArgs<'_>, name_of: fn(usize) -> String, number: DataType) -> DfResult<Field> {
    let element = |array: &Arc<Field>| match array.data_type() {
        DataType::List(item) => Ok(item.data_type().clone()),
        _ => wrong_types_error(NUMBERED_ROWS),
    };
    let types = args.arg_fields.iter().map(element).chain([Ok(number)]).collect::<DfResult<Vec<_>>>()?;
    let fields = types.into_iter().enumerate().map(|(at, ty)| Field::new(name_of(at), ty, true));
    Ok(nullable(DataType::new_list(DataType::Struct(fields.collect()), true)))
}

/// Returns the number of elements in a row. Arrow allows a NULL to have some.
pub fn element_count(list: &ListArray, row: usize) -> usize {
    if list.is_null(row) { 0 } else { list.value_length(row) as usize }
}

/// Returns the first `lengths[row]` elements of each row, with NULLs past its end.
pub fn leading_elements(list: &ListArray, lengths: &[usize]) -> DfResult<ArrayRef> {
    check_allocation(lengths.iter().sum::<usize>().saturating_mul(ELEMENT_BYTES))?;
    let positions = lengths.iter().enumerate().flat_map(|(row, wanted)| {
        let (first, length) = (list.value_offsets()[row] as usize, element_count(list, row));
        (0..*wanted).map(move |at| (at < length).then_some((first + at) as u32))
    });
    Ok(take(list.values(), &positions.collect::<UInt32Array>(), None)?)
}

fn number_rows(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let DataType::List(item) = call.return_type() else { return wrong_types_error(NUMBERED_ROWS) };
    let DataType::Struct(fields) = item.data_type() else { return wrong_types_error(NUMBERED_ROWS) };
    let Some(number) = fields.last() else { return wrong_types_error(NUMBERED_ROWS) };
    let lists: Vec<&ListArray> = args.iter().map(|arg| arg.as_list::<i32>()).collect();
    let longest = |row| lists.iter().map(|list| element_count(list, row)).max().unwrap_or(0);
    let lengths: Vec<usize> = (0..args[0].len()).map(longest).collect();
    let mut columns = lists.iter().map(|list| leading_elements(list, &lengths)).collect::<DfResult<Vec<_>>>()?;
    let numbers = Int64Array::from_iter_values(lengths.iter().flat_map(|length| 1..=*length as i64));
    columns.push(cast(&numbers, number.data_type())?);
    let rows = Arc::new(StructArray::try_new(fields.clone(), columns, None)?);
    Ok(Arc::new(build_list_array(rows, OffsetBuffer::from_lengths(lengths), None)?))
}

fn or_empty(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (list, DataType::List(item)) = (args[0].as_list::<i32>(), args[0].data_type()) else {
        return wrong_types_error(ARRAY_OR_EMPTY);
    };
    if list.null_count() == 0 {
        return Ok(args[0].clone());
    }
    let lengths: Vec<usize> = (0..list.len()).map(|row| element_count(list, row)).collect();
    let values = leading_elements(list, &lengths)?;
    Ok(Arc::new(ListArray::try_new(item.clone(), OffsetBuffer::from_lengths(lengths), values, None)?))
}

/// Implements `pg_partition_ancestors`. It has rows only for partitions and partitioned tables, and there are none.
fn partition_ancestors(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Ok(Arc::new(build_list_array(new_empty_array(&DataType::Int64), OffsetBuffer::new_zeroed(args[0].len()), None)?))
}

//! Computes the array that `SET a[i] = x` or `SET a[i:j] = x` stores: see `sql_syntax::array_assignment`.
//!
//! As in PostgreSQL, an array grows with NULL elements up to the assigned ones. A stored array begins at subscript 1, so
//! an assignment that would give it another lower bound is refused.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::{build_list_array, convert_elements, dimensions_and_element_type, parse_array_texts};
use crate::functions::jsonb::is_jsonb_field;
use crate::functions::{Function, is_text, nullable, wrong_types_error};
use crate::limits::value_size::check_allocation;
use crate::types::stored_type_of;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, new_null_array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{cast, interleave};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::array::ELEMENTS_MAX;
use model::{Code, Error, Result, sqlstate};
use sql_syntax::array_assignment::ASSIGN_FUNCTION;
use std::ops::Range;
use std::sync::Arc;

/// An element of a result: the array that it comes from, and its position there.
type Source = (usize, usize);
const OLD: usize = 0;
const NEW: usize = 1;
const NULL: Source = (2, 0);

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new(ASSIGN_FUNCTION, coerce, returns, run).udf()]
}

/// Accepts any types, so that `returns` can say which one is wrong.
fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [array, bounds @ .., value] = types else { return wrong_types_error(ASSIGN_FUNCTION) };
    if !(1..=2).contains(&bounds.len()) {
        return wrong_types_error(ASSIGN_FUNCTION);
    }
    let is_number = |ty: &DataType| ty.is_integer() || is_text(ty);
    let bounds = bounds.iter().map(|ty| if is_number(ty) && array.is_nested() { DataType::Int64 } else { ty.clone() });
    let value = if value.is_string() { DataType::Utf8View } else { value.clone() };
    Ok(std::iter::once(array.clone()).chain(bounds).chain([value]).collect())
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let types: Vec<DataType> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
    let [array, bounds @ .., value] = &types[..] else { return wrong_types_error(ASSIGN_FUNCTION) };
    let wrong = |message: &str| Err(to_datafusion_error(Error::new(Code::WrongType, message)));
    let is_slice = bounds.len() > 1;
    // `plan::semantics::marked_types` replaces such a call.
    if !is_slice && is_jsonb_field(&args.arg_fields[0]) {
        return Ok(args.arg_fields[0].as_ref().clone().with_nullable(true));
    }
    let (1, element) = dimensions_and_element_type(array) else {
        let message = "SET with a subscript is supported only for an array, and for JSONB without a slice";
        return Err(to_datafusion_error(Error::new(Code::Unsupported, message)));
    };
    if !bounds.iter().all(|ty| ty.is_integer() || is_text(ty) || is_slice && *ty == DataType::Boolean) {
        return wrong("a subscript in SET must be an integer");
    }
    let (depth, given) = dimensions_and_element_type(value);
    let mixes_booleans = (*given == DataType::Boolean) != (*element == DataType::Boolean) && !element.is_string();
    if depth != usize::from(is_slice) && !is_text(value) || mixes_booleans && !is_text(given) {
        return wrong("the value in SET does not have the type of that part of the array");
    }
    Ok(nullable(DataType::new_list(element.clone(), true)))
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [array, bounds @ .., value] = args else { return wrong_types_error(ASSIGN_FUNCTION) };
    let Some(old) = array.as_list_opt::<i32>() else { return wrong_types_error(ASSIGN_FUNCTION) };
    let new = as_arrays(value, &old.value_type(), bounds.len() > 1)?;
    let (mut sources, mut lengths) = (Vec::<Source>::new(), Vec::with_capacity(old.len()));
    for row in 0..old.len() {
        let (kept, given) = (elements_of(old, row), elements_of(&new, row));
        let written = bounds.iter().map(|bound| subscript(bound, row)).collect::<Result<Vec<_>>>();
        let part = written.and_then(|written| match new.is_null(row) {
            true => Ok(0..0),
            false => assigned_range(&written, kept.len(), given.len()),
        });
        let part = part.map_err(to_datafusion_error)?;
        let length = kept.len().max(part.end);
        check_allocation((sources.len() + length) * size_of::<Source>())?;
        sources.extend((0..length).map(|at| match at {
            _ if part.contains(&at) => (NEW, given.start + at - part.start),
            _ if at < kept.len() => (OLD, kept.start + at),
            _ => NULL,
        }));
        lengths.push(length);
    }
    let (given, null) = (cast(new.values(), &old.value_type())?, new_null_array(&old.value_type(), 1));
    let elements = interleave(&[old.values().as_ref(), given.as_ref(), null.as_ref()], &sources)?;
    Ok(Arc::new(build_list_array(elements, OffsetBuffer::from_lengths(lengths), None)?))
}

/// Converts the assigned values to arrays of the column's elements. A value for one element becomes an array of one.
fn as_arrays(value: &ArrayRef, element: &DataType, is_slice: bool) -> DfResult<ListArray> {
    let Some(ty) = stored_type_of(element) else { return wrong_types_error(ASSIGN_FUNCTION) };
    let arrays: ArrayRef = match value.as_string_view_opt() {
        _ if !is_slice => {
            let lengths = OffsetBuffer::from_lengths(std::iter::repeat_n(1, value.len()));
            Arc::new(build_list_array(convert_elements(value, ty)?, lengths, None)?)
        }
        Some(texts) => parse_array_texts(texts, ty, 1)?,
        None if value.data_type().is_null() => new_null_array(&DataType::new_list(element.clone(), true), value.len()),
        None => convert_elements(value, ty)?,
    };
    arrays.as_list_opt::<i32>().cloned().map_or_else(|| wrong_types_error(ASSIGN_FUNCTION), Ok)
}

/// The positions of a row's elements among those of all rows.
fn elements_of(arrays: &ListArray, row: usize) -> Range<usize> {
    let offsets = arrays.value_offsets();
    if arrays.is_null(row) { 0..0 } else { offsets[row] as usize..offsets[row + 1] as usize }
}

/// Returns None for a bound that is left out.
fn subscript(bounds: &ArrayRef, row: usize) -> Result<Option<i64>> {
    if bounds.is_null(row) {
        let message = "a subscript in SET must not be NULL";
        return Err(Error::precise(Code::ValueOutOfRange, sqlstate::NULL_VALUE_NOT_ALLOWED, message));
    }
    Ok(bounds.as_primitive_opt::<Int64Type>().map(|numbers| numbers.value(row)))
}

/// Returns the positions, from 0, that get new elements in an array of this length.
fn assigned_range(bounds: &[Option<i64>], length: usize, given_count: usize) -> Result<Range<usize>> {
    let invalid = |message: &str| Err(Error::precise(Code::ValueOutOfRange, sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
    if length == 0 && bounds.contains(&None) {
        return invalid("a slice of an empty or NULL array needs both bounds in SET");
    }
    let first = bounds.first().copied().flatten().unwrap_or(1);
    let last = bounds.last().copied().flatten().unwrap_or(length as i64);
    if last < first {
        return invalid("the upper bound of a slice in SET is less than its lower bound");
    }
    if first < 1 || length == 0 && first > 1 {
        let message = format!("an array that begins at subscript {first} is not supported");
        return Err(Error::new(Code::Unsupported, message).with_hint("assign the element 1 first, or the whole array"));
    }
    if last > ELEMENTS_MAX as i64 {
        return Err(Error::new(Code::LimitExceeded, format!("an array has at most {ELEMENTS_MAX} elements")));
    }
    let part = first as usize - 1..last as usize;
    if part.len() > given_count { invalid("the array in SET has fewer elements than the slice") } else { Ok(part) }
}

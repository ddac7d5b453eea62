//! `array_fill(value, ARRAY[length])`: an array of one dimension whose elements are all the same.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::functions::{Function, nullable, wrong_types_error};
use crate::limits::value_size::check_allocation;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, UInt32Array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::array::ELEMENTS_MAX;
use model::{Code, Error, Result, sqlstate};
use std::sync::Arc;

const NAME: &str = "array_fill";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let returns =
        |args: &ReturnFieldArgs<'_>| Ok(nullable(DataType::new_list(args.arg_fields[0].data_type().clone(), true)));
    vec![Function::new(NAME, coerce, returns, run).udf()]
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [value, DataType::List(length)] = types else { return wrong_types_error(NAME) };
    if value.is_nested() || value.is_null() || !length.data_type().is_integer() {
        return wrong_types_error(NAME);
    }
    // The elements of these types share the bytes of the value.
    let value = match value {
        _ if value.is_string() => DataType::Utf8View,
        _ if value.is_binary() => DataType::BinaryView,
        other => other.clone(),
    };
    Ok(vec![value, DataType::new_list(DataType::Int64, true)])
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let dimensions = args[1].as_list::<i32>();
    let lengths = (0..dimensions.len()).map(|row| length_of(dimensions, row)).collect::<Result<Vec<_>>>();
    let lengths = lengths.map_err(to_datafusion_error)?;
    let text_bytes = |row: usize| match (args[0].as_string_view_opt(), args[0].as_binary_view_opt()) {
        (Some(texts), _) => texts.value(row).len(),
        (_, Some(bytes)) => bytes.value(row).len(),
        _ => 0,
    };
    let sizes = lengths.iter().enumerate().map(|(row, length)| length * (size_of::<u128>() + text_bytes(row)));
    check_allocation(sizes.fold(0, usize::saturating_add))?;
    let rows: UInt32Array =
        lengths.iter().enumerate().flat_map(|(row, length)| std::iter::repeat_n(row as u32, *length)).collect();
    Ok(Arc::new(build_list_array(take(&args[0], &rows, None)?, OffsetBuffer::from_lengths(lengths), None)?))
}

fn length_of(dimensions: &ListArray, row: usize) -> Result<usize> {
    let lengths = dimensions.value(row);
    if dimensions.is_null(row) || lengths.null_count() > 0 {
        let message = "the length in array_fill must not be NULL";
        return Err(Error::precise(Code::ValueOutOfRange, sqlstate::NULL_VALUE_NOT_ALLOWED, message));
    }
    match lengths.as_primitive::<Int64Type>().values()[..] {
        [] => Ok(0),
        [length] => usize::try_from(length).ok().filter(|length| *length <= ELEMENTS_MAX).ok_or_else(|| {
            Error::new(Code::LimitExceeded, format!("the length in array_fill must be from 0 to {ELEMENTS_MAX}"))
        }),
        _ => Err(Error::new(Code::Unsupported, "array_fill with several dimensions is not supported")),
    }
}

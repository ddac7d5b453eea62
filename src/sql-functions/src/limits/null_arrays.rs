//! Empties the NULL arrays among the arguments of DataFusion's functions.
//!
//! Arrow lets a NULL list keep elements, and CASE and `nullif` make such lists. `array_append` and its kin read them.

use datafusion::arrow::array::{Array, AsArray, ListArray, UInt32Array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ColumnarValue;
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

pub fn empty_null_arrays(argument: &mut ColumnarValue) -> DfResult<()> {
    match argument {
        ColumnarValue::Array(array) => {
            if let Some(list) = array.as_list_opt().map(emptied).transpose()?.flatten() {
                *array = Arc::new(list);
            }
        }
        ColumnarValue::Scalar(ScalarValue::List(value)) => {
            if let Some(list) = emptied(value)? {
                *value = Arc::new(list);
            }
        }
        ColumnarValue::Scalar(_) => {}
    }
    Ok(())
}

/// Returns None if no NULL has elements.
fn emptied(list: &ListArray) -> DfResult<Option<ListArray>> {
    let DataType::List(item) = list.data_type() else { return Ok(None) };
    if list.null_count() == 0 || (0..list.len()).all(|row| list.is_valid(row) || list.value_length(row) == 0) {
        return Ok(None);
    }
    let kept = |row: usize| {
        let (first, end) = (list.value_offsets()[row] as u32, list.value_offsets()[row + 1] as u32);
        first..if list.is_valid(row) { end } else { first }
    };
    let values = take(list.values(), &(0..list.len()).flat_map(kept).collect::<UInt32Array>(), None)?;
    let offsets = OffsetBuffer::from_lengths((0..list.len()).map(|row| kept(row).len()));
    Ok(Some(ListArray::try_new(Arc::clone(item), offsets, values, list.nulls().cloned())?))
}

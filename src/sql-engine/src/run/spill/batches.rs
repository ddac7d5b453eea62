//! Splits and copies batches so that their memory is close to the size of their rows.
//!
//! DataFusion counts every buffer that a batch refers to. So a slice of a large batch counts as the whole, and a sort
//! would spill after each slice. Conversely, a string that many rows share counts once, although spilling copies it for
//! each row.

use datafusion::arrow::array::{
    Array, ArrayData, ArrayRef, AsArray, BinaryViewArray, GenericByteViewArray, GenericByteViewBuilder,
    StringViewArray, make_array,
};
use datafusion::arrow::datatypes::{ByteViewType, DataType};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::scalar::copy_array_data;
use datafusion::common::utils::memory::get_record_batch_memory_size;
use datafusion::error::{DataFusionError, Result as DfResult};

/// A difference between two sizes that is not worth a copy.
const SLACK_BYTES: usize = 4 << 10;

/// Returns the size of a batch in a file: only its own rows, each with its own strings.
pub fn data_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(array_bytes).sum()
}

fn array_bytes(array: &ArrayRef) -> usize {
    match array.data_type() {
        DataType::List(_) => array.len() * size_of::<i32>() + array_bytes(&list_elements(array)),
        DataType::Struct(_) => array.as_struct().columns().iter().map(array_bytes).sum(),
        ty => match ty.primitive_width() {
            Some(width) => array.len() * width,
            None => array.to_data().get_slice_memory_size().unwrap_or_default() + string_view_bytes(array),
        },
    }
}

/// Returns the bytes of the strings that an array's views point to, counting a shared string for each view.
pub fn string_view_bytes(array: &ArrayRef) -> usize {
    match array.data_type() {
        DataType::Utf8View => array.as_string_view().total_buffer_bytes_used(),
        DataType::BinaryView => array.as_binary_view().total_buffer_bytes_used(),
        DataType::List(_) => string_view_bytes(&list_elements(array)),
        DataType::Struct(_) => array.as_struct().columns().iter().map(string_view_bytes).sum(),
        _ => 0,
    }
}

fn list_elements(array: &ArrayRef) -> ArrayRef {
    let lists = array.as_list::<i32>();
    let (first, last) = (lists.value_offsets()[0] as usize, lists.value_offsets()[lists.len()] as usize);
    lists.values().slice(first, last - first)
}

/// Halves a batch until each slice has at most `rows_max` rows and `bytes_max` bytes, or a single row.
pub fn split(batch: RecordBatch, rows_max: usize, bytes_max: usize) -> Vec<RecordBatch> {
    let rows = batch.num_rows();
    if rows <= 1 || rows <= rows_max && data_bytes(&batch) <= bytes_max {
        return vec![batch];
    }
    let halves = [batch.slice(0, rows / 2), batch.slice(rows / 2, rows - rows / 2)];
    halves.into_iter().flat_map(|half| split(half, rows_max, bytes_max)).collect()
}

/// Copies a batch if its buffers are much larger than its rows.
pub fn compact(batch: RecordBatch) -> DfResult<RecordBatch> {
    if is_much_larger(get_record_batch_memory_size(&batch), data_bytes(&batch)) { copy(&batch) } else { Ok(batch) }
}

/// Copies a batch if its buffers are much larger or much smaller than its rows.
///
/// Errors: `ResourcesExhausted` if the copy would take more than `bytes_max`.
pub fn copy_if_memory_differs_from_data(batch: RecordBatch, bytes_max: usize) -> DfResult<RecordBatch> {
    let (memory, data) = (get_record_batch_memory_size(&batch), data_bytes(&batch));
    if data > bytes_max {
        return Err(DataFusionError::ResourcesExhausted(format!("a row to be sorted has {data} bytes")));
    }
    if is_much_larger(memory, data) || is_much_larger(data, memory) { copy(&batch) } else { Ok(batch) }
}

/// Copies a batch, unless the copy would take more than `bytes_max`.
pub fn copy_if_fits(batch: RecordBatch, bytes_max: usize) -> DfResult<RecordBatch> {
    if data_bytes(&batch) <= bytes_max { copy(&batch) } else { Ok(batch) }
}

fn is_much_larger(bytes: usize, other: usize) -> bool {
    bytes > 2 * other + SLACK_BYTES
}

/// Copies the strings of some columns into buffers of about `buffer_bytes`, so that a row keeps little else in memory.
pub fn copy_into_small_buffers(batch: &RecordBatch, copied: &[usize], buffer_bytes: u32) -> DfResult<RecordBatch> {
    let mut columns = batch.columns().to_vec();
    for &at in copied {
        columns[at] = copy_column(&columns[at], Layout::Buffers(buffer_bytes))?;
    }
    Ok(RecordBatch::try_new(batch.schema(), columns)?)
}

fn copy(batch: &RecordBatch) -> DfResult<RecordBatch> {
    let columns = batch.columns().iter().map(|column| copy_column(column, Layout::OneBuffer));
    Ok(RecordBatch::try_new(batch.schema(), columns.collect::<DfResult<_>>()?)?)
}

/// The storage of a column's copied strings.
#[derive(Clone, Copy)]
enum Layout {
    OneBuffer,
    /// Buffers of this many bytes, or of one longer string.
    Buffers(u32),
}

fn copy_column(column: &ArrayRef, layout: Layout) -> DfResult<ArrayRef> {
    copy_strings(copy_array_data(&column.to_data()), layout).map(make_array)
}

/// Gives each view, at any depth, its own copy of its string.
fn copy_strings(data: ArrayData, layout: Layout) -> DfResult<ArrayData> {
    match data.data_type() {
        DataType::Utf8View => Ok(copy_views(StringViewArray::from(data), layout)),
        DataType::BinaryView => Ok(copy_views(BinaryViewArray::from(data), layout)),
        _ if data.child_data().is_empty() => Ok(data),
        _ => {
            let children = data.child_data().iter().map(|child| copy_strings(child.clone(), layout));
            let children = children.collect::<DfResult<_>>()?;
            Ok(data.into_builder().child_data(children).build()?)
        }
    }
}

fn copy_views<T: ByteViewType>(views: GenericByteViewArray<T>, layout: Layout) -> ArrayData {
    let Layout::Buffers(bytes) = layout else { return views.gc().into_data() };
    // A long string that fills most of its buffer gains nothing from a copy, and many rows may share it.
    let needed = views.lengths().fold(bytes, u32::max) as usize;
    if views.data_buffers().iter().all(|buffer| buffer.capacity() <= 2 * needed) {
        return views.into_data();
    }
    let mut copy = GenericByteViewBuilder::<T>::with_capacity(views.len()).with_fixed_block_size(bytes);
    copy.extend(&views);
    copy.finish().into_data()
}

//! Keeps batches small where a join or `unnest` repeats a row that has a long array. Unlike a string, an array cannot
//! be shared by the rows of a batch.

use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use std::sync::Arc;

/// The most elements that the repeated arrays of one batch should have.
const ELEMENTS_MAX: usize = 1 << 20;

/// Whether there are arrays in other columns than those of `expanded`.
pub fn has_arrays(schema: &Schema, expanded: &[usize]) -> bool {
    let mut fields = schema.fields().iter().enumerate();
    fields.any(|(at, field)| matches!(field.data_type(), DataType::List(_)) && !expanded.contains(&at))
}

/// Returns the number of elements, in all dimensions, of the rows from `first` to before `end`.
fn element_count(column: &ArrayRef, first: usize, end: usize) -> usize {
    let Some(lists) = column.as_list_opt::<i32>() else { return 0 };
    let [first, end] = [first, end].map(|row| lists.value_offsets()[row] as usize);
    end - first + element_count(lists.values(), first, end)
}

/// Returns the number of elements in each row, without those of the columns in `expanded`.
fn row_widths(batch: &RecordBatch, expanded: &[usize]) -> Vec<usize> {
    let mut widths = vec![0; batch.num_rows()];
    for (at, column) in batch.columns().iter().enumerate() {
        if column.data_type().is_nested() && !expanded.contains(&at) {
            widths.iter_mut().enumerate().for_each(|(row, width)| *width += element_count(column, row, row + 1));
        }
    }
    widths
}

/// Returns how many copies of the batch's widest row fit into one batch.
pub fn copies_max(batch: &RecordBatch) -> usize {
    (ELEMENTS_MAX / row_widths(batch, &[]).into_iter().fold(1, usize::max)).max(1)
}

/// Splits the input of `unnest`, which expands the lists in the columns of `expanded`. A row whose output alone would
/// be too large becomes several rows, each with a part of these lists.
pub fn split_for_unnest(batch: RecordBatch, expanded: Arc<[usize]>) -> impl Iterator<Item = DfResult<RecordBatch>> {
    let (widths, mut row, mut done) = (row_widths(&batch, &expanded), 0, 0);
    std::iter::from_fn(move || {
        let length = |row: usize| {
            let lists = expanded.iter().map(|at| batch.column(*at).as_list::<i32>());
            lists.filter(|it| it.is_valid(row)).map(|it| it.value_length(row) as usize).max().unwrap_or(0)
        };
        let (first, width, mut elements) = (row, *widths.get(row)?, 0);
        while row < widths.len() && elements + widths[row] * length(row) <= ELEMENTS_MAX {
            elements += widths[row] * length(row);
            row += 1;
        }
        if row > first {
            return Some(Ok(batch.slice(first, row - first)));
        }
        let (from, count) = (done, (ELEMENTS_MAX / width).max(1));
        (row, done) = if done + count < length(row) { (row, done + count) } else { (row + 1, 0) };
        Some(with_part_of_lists(&batch.slice(first, 1), &expanded, from, count))
    })
}

fn with_part_of_lists(row: &RecordBatch, expanded: &[usize], from: usize, count: usize) -> DfResult<RecordBatch> {
    let mut columns = row.columns().to_vec();
    for at in expanded {
        let list = row.column(*at).as_list::<i32>();
        let (elements, (field, _, _, nulls)) = (list.value(0), list.clone().into_parts());
        let from = from.min(elements.len());
        let part = elements.slice(from, count.min(elements.len() - from));
        columns[*at] = Arc::new(ListArray::try_new(field, OffsetBuffer::from_lengths([part.len()]), part, nulls)?);
    }
    Ok(RecordBatch::try_new(row.schema(), columns)?)
}

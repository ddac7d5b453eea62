//! Keeps the memory of a sort with a limit in proportion to its limit.
//!
//! Such a sort does not spill: it keeps only the best rows. But each of them keeps the whole buffer of its strings,
//! which may hold those of a batch, or of all rows of a join's table. So when memory gets scarce, the strings of the
//! sort's input are copied into small buffers. The exception is a column whose rows share their strings: it is cheaper
//! to keep its buffers than to copy a string for each row.

use crate::run::spill::batches::{copy_into_small_buffers, string_view_bytes};
use crate::run::spill::{BATCHES_IN_MEMORY, Batches};
use datafusion::arrow::array::{ArrayData, ArrayRef};
use datafusion::arrow::buffer::Buffer;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::utils::memory::get_record_batch_memory_size;
use futures::StreamExt;
use futures::stream::iter;
use sql_functions::limits::check_budget;
use sql_functions::limits::memory::QueryPool;
use std::collections::HashSet;
use std::sync::Arc;

/// Strings are copied once less than this share of the query's memory would stay free, in percent.
const FREE_PERCENT_MIN: usize = 75;
/// The share of the query's memory that the buffers of the best rows should take at most, in percent.
const BUFFERS_PERCENT: usize = 5;
const BUFFER_BYTES_MIN: usize = 256;
const BUFFER_BYTES_MAX: usize = 32 << 10;

/// The input of a sort that keeps `limit` rows.
pub struct LimitedSortInput {
    limit: usize,
    pool: Arc<QueryPool>,
    columns: Vec<StringSource>,
}

impl LimitedSortInput {
    pub fn new(limit: usize, pool: Arc<QueryPool>) -> Self {
        Self { limit: limit.max(1), pool, columns: Vec::new() }
    }

    /// Returns the batch, or its copy in several parts.
    pub fn prepare(&mut self, batch: RecordBatch) -> Batches {
        let (one_percent, free) = (self.pool.bytes_max() / 100, self.pool.free_bytes());
        if free.saturating_sub(get_record_batch_memory_size(&batch)) >= one_percent * FREE_PERCENT_MIN {
            return iter([Ok(batch)]).boxed();
        }
        self.columns.resize_with(batch.num_columns(), StringSource::default);
        let (mut copied, mut bytes) = (Vec::new(), 0);
        for (at, (source, column)) in self.columns.iter_mut().zip(batch.columns()).enumerate() {
            let column_bytes = source.bytes_to_copy(column, free);
            copied.extend((column_bytes > 0).then_some(at));
            bytes += column_bytes;
        }
        if copied.is_empty() {
            return iter([Ok(batch)]).boxed();
        }
        let buffer_bytes = one_percent * BUFFERS_PERCENT / self.limit / copied.len();
        let buffer_bytes = buffer_bytes.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX) as u32;
        let rows = batch.num_rows();
        let part_rows = (self.pool.bytes_max() / BATCHES_IN_MEMORY / bytes.div_ceil(rows)).max(1);
        let copy_part = move |first: usize| {
            check_budget()?;
            copy_into_small_buffers(&batch.slice(first, part_rows.min(rows - first)), &copied, buffer_bytes)
        };
        iter((0..rows).step_by(part_rows)).map(copy_part).boxed()
    }
}

/// The buffers that the strings of a column's recent batches point into.
#[derive(Default)]
struct StringSource {
    /// Identifies the buffers. Holding it keeps its address from being reused.
    first: Option<Buffer>,
    /// The total length of the strings that have come from them.
    used_bytes: usize,
    /// Whether the sort gets these buffers, and so counts them already.
    is_kept: bool,
}

impl StringSource {
    /// Returns the size of the column's strings, or 0 if they need no copy.
    fn bytes_to_copy(&mut self, column: &ArrayRef, free_bytes: usize) -> usize {
        let bytes = string_view_bytes(column);
        if bytes == 0 {
            return 0;
        }
        let mut buffers = Vec::new();
        collect_string_buffers(&column.to_data(), &mut buffers);
        if buffers.first().map(Buffer::data_ptr) != self.first.as_ref().map(Buffer::data_ptr) {
            *self = Self { first: buffers.first().cloned(), ..Self::default() };
        }
        let mut seen = HashSet::new();
        let held: usize = buffers.iter().filter(|it| seen.insert(it.data_ptr())).map(Buffer::capacity).sum();
        self.used_bytes = self.used_bytes.saturating_add(bytes);
        self.is_kept |= self.used_bytes > 2 * held && held < free_bytes;
        if self.is_kept { 0 } else { bytes }
    }
}

fn collect_string_buffers(data: &ArrayData, buffers: &mut Vec<Buffer>) {
    match data.data_type() {
        // The first buffer has the views.
        DataType::Utf8View | DataType::BinaryView => buffers.extend(data.buffers().iter().skip(1).cloned()),
        _ => data.child_data().iter().for_each(|child| collect_string_buffers(child, buffers)),
    }
}

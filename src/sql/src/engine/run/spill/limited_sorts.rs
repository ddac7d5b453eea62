//! Keeps the memory of a sort with a limit in proportion to its limit.
//!
//! Such a sort does not spill: it keeps only the best rows. But each of them keeps the whole buffer of its strings,
//! which may hold those of a batch, or of all rows of a join's table. So when memory gets scarce, the strings of the
//! sort's input are copied into small buffers, a few rows at a time.

use crate::engine::limits::memory::QueryPool;
use crate::engine::run::spill::batches::{copy_into_small_buffers, split, string_view_bytes};
use crate::engine::run::spill::{BATCHES_IN_MEMORY, Batches};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::utils::memory::get_record_batch_memory_size;
use futures::StreamExt;
use futures::stream::iter;

/// Strings are copied once less than this share of the query's memory would stay free, in percent.
const FREE_PERCENT_MIN: usize = 75;
/// The share of the query's memory that the buffers of the best rows should take at most, in percent.
const BUFFERS_PERCENT: usize = 5;
const BUFFER_BYTES_MIN: usize = 256;
const BUFFER_BYTES_MAX: usize = 32 << 10;

/// Prepares a batch for a sort that keeps `limit` rows.
pub fn prepare_batch(batch: RecordBatch, limit: usize, pool: &QueryPool) -> Batches {
    let one_percent = pool.bytes_max() / 100;
    let free = pool.free_bytes().saturating_sub(get_record_batch_memory_size(&batch));
    let columns_to_copy = match free < one_percent * FREE_PERCENT_MIN {
        true => batch.columns().iter().filter(|column| string_view_bytes(column) > 0).count(),
        false => 0,
    };
    if columns_to_copy == 0 {
        return iter([Ok(batch)]).boxed();
    }
    let buffers = limit.max(1).saturating_mul(columns_to_copy);
    let buffer_bytes = (one_percent * BUFFERS_PERCENT / buffers).clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
    let parts = split(batch, usize::MAX, pool.bytes_max() / BATCHES_IN_MEMORY);
    iter(parts).map(move |part| copy_into_small_buffers(&part, buffer_bytes as u32)).boxed()
}

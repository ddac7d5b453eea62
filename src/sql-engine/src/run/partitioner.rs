//! Divides rows among partitions, for shuffles and for joins that spill.
//!
//! Dividing each batch by itself would give many tiny batches. So rows are collected for a round of a bounded size, and
//! each partition then gets its share of the round.

use crate::run::spill::batches::{compact, data_bytes, split};
use datafusion::arrow::array::Array;
use datafusion::arrow::compute::interleave;
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::error::{DataFusionError, Result as DfResult};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

/// The most rows in a batch of a partition.
const BATCH_ROWS_MAX: usize = 8192;
/// The size of a row's position, which also bounds a round of rows without columns.
const POSITION_BYTES: usize = size_of::<Position>();

/// The number of a batch in its round, and that of a row in the batch.
type Position = (usize, usize);

/// Batches with the numbers of their partitions.
pub type Round = Vec<(usize, RecordBatch)>;

/// Divides a stream in rounds of about `round_bytes`. `assign` returns the partition of each row of a batch.
pub fn partition_rows(
    input: BoxStream<'static, DfResult<RecordBatch>>,
    partitions: usize,
    round_bytes: usize,
    assign: impl Fn(&RecordBatch) -> DfResult<Vec<usize>> + Send + 'static,
) -> BoxStream<'static, DfResult<Round>> {
    let slices =
        input.map_ok(move |batch| stream::iter(split(batch, usize::MAX, round_bytes)).map(Ok::<_, DataFusionError>));
    let collected = Collected { batches: Vec::new(), positions: vec![Vec::new(); partitions], bytes: 0 };
    let state = (slices.try_flatten().boxed().fuse(), collected, assign);
    let rounds = stream::try_unfold(state, move |(mut input, mut collected, assign)| async move {
        while collected.bytes < round_bytes
            && let Some(batch) = input.try_next().await?
        {
            collected.add(assign(&batch)?, batch);
        }
        // A file, or one large batch, is always ready, and would keep the thread.
        tokio::task::yield_now().await;
        match collected.batches.is_empty() {
            true => Ok(None),
            false => Ok(Some((collected.take_round()?, (input, collected, assign)))),
        }
    });
    rounds.boxed()
}

/// The rows of the current round.
struct Collected {
    batches: Vec<RecordBatch>,
    /// The rows of each partition.
    positions: Vec<Vec<Position>>,
    bytes: usize,
}

impl Collected {
    fn add(&mut self, partitions: Vec<usize>, batch: RecordBatch) {
        if batch.num_rows() == 0 {
            return;
        }
        for (row, partition) in partitions.into_iter().enumerate() {
            self.positions[partition].push((self.batches.len(), row));
        }
        self.bytes += data_bytes(&batch).max(batch.num_rows() * POSITION_BYTES);
        self.batches.push(batch);
    }

    fn take_round(&mut self) -> DfResult<Round> {
        let (batches, mut round) = (std::mem::take(&mut self.batches), Vec::new());
        for (partition, positions) in self.positions.iter_mut().enumerate() {
            let even_rows = positions.len().div_ceil(positions.len().div_ceil(BATCH_ROWS_MAX).max(1));
            for rows in positions.chunks(even_rows.max(1)) {
                round.push((partition, select_rows(&batches, rows)?));
            }
            positions.clear();
        }
        self.bytes = 0;
        Ok(round)
    }
}

fn select_rows(batches: &[RecordBatch], rows: &[Position]) -> DfResult<RecordBatch> {
    let schema = batches[0].schema();
    let column = |at: usize| {
        let arrays: Vec<&dyn Array> = batches.iter().map(|batch| &**batch.column(at)).collect();
        interleave(&arrays, rows)
    };
    let columns = (0..schema.fields().len()).map(column).collect::<Result<_, _>>()?;
    let has_lists = schema.fields().iter().any(|field| field.data_type().is_nested());
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    let batch = RecordBatch::try_new_with_options(schema, columns, &options)?;
    // A frame leaves out the strings of other partitions only if they are not within lists.
    if has_lists { compact(batch) } else { Ok(batch) }
}

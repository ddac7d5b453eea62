//! The rows of one partition of a join's input, in a temporary file that all its partitions share.

use super::{Batches, ResultFile, SpillFolder};
use crate::run::frames::{Encoder, Frame, FrameDecoder};
use crate::run::partitioner::Round;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use model::{Error, Result};
use sql_functions::errors::to_datafusion_error;
use std::ops::Range;
use std::sync::Arc;

/// Batches in a file. They can be read any number of times.
#[derive(Clone)]
pub struct StoredRows {
    file: Arc<ResultFile>,
    schema: SchemaRef,
    batches: Vec<StoredBatch>,
}

/// One frame, with the schema, so that it can be decoded without the others.
#[derive(Clone)]
struct StoredBatch {
    place: Range<u64>,
    rows: usize,
}

impl StoredBatch {
    fn bytes(&self) -> usize {
        (self.place.end - self.place.start) as usize
    }
}

impl StoredRows {
    /// Writes partitioned rows to a new file, and returns each partition.
    pub async fn write(
        mut rounds: BoxStream<'static, DfResult<Round>>,
        partitions: usize,
        schema: SchemaRef,
        folder: Arc<SpillFolder>,
    ) -> DfResult<Vec<Self>> {
        let file = Arc::new(ResultFile::create(folder).map_err(to_datafusion_error)?);
        let mut all = vec![Self { file, schema, batches: Vec::new() }; partitions];
        while let Some(round) = rounds.try_next().await? {
            round.iter().try_for_each(|(at, batch)| all[*at].append(batch)).map_err(to_datafusion_error)?;
        }
        Ok(all)
    }

    fn append(&mut self, batch: &RecordBatch) -> Result<()> {
        let place = self.file.append(&Encoder::new(&self.schema)?.batch(batch)?)?;
        self.batches.push(StoredBatch { place, rows: batch.num_rows() });
        Ok(())
    }

    pub fn rows(&self) -> usize {
        self.batches.iter().map(|batch| batch.rows).sum()
    }

    /// Returns the size in the file, which is also the size in memory.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(StoredBatch::bytes).sum()
    }

    /// Keeps the first batch, and as many more as `fits` accepts, by their rows and bytes. Returns the others, if any.
    pub fn split_after_block(&mut self, fits: &dyn Fn(usize, usize) -> bool) -> Option<Self> {
        let totals = self.batches.iter().scan((0, 0), |total, batch| {
            *total = (total.0 + batch.rows, total.1 + batch.bytes());
            Some(*total)
        });
        let kept = totals.take_while(|(rows, bytes)| fits(*rows, *bytes)).count().max(1);
        let (file, schema) = (self.file.clone(), self.schema.clone());
        (kept < self.batches.len()).then(|| Self { file, schema, batches: self.batches.split_off(kept) })
    }

    pub fn read(self) -> Batches {
        let Self { file, schema, batches } = self;
        let read = move |batch: StoredBatch| match FrameDecoder::new(schema.clone()).decode(file.read(batch.place)?)? {
            Frame::Batch(batch) => Ok(batch),
            Frame::End(_) => Err(Error::internal("a temporary file has no rows where a join stored them")),
        };
        let in_turn = |batch| async {
            // A file is always ready, so its reader would neither share its thread nor be cancelled.
            tokio::task::yield_now().await;
            batch
        };
        stream::iter(batches).then(in_turn).map(read).map_err(to_datafusion_error).boxed()
    }
}

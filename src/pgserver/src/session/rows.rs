//! The unread rows of a result, and their conversion from MessagePack to DataRow messages.

use super::Session;
use super::execution::statement_timeout_error;
use crate::backend::{RowBatch, RowStream};
use model::Result;
use model::msgpack::{Reader, write_array_len, write_str};
use postgres::types::{Field, Format};
use postgres::values::{self, Style};
use std::sync::Arc;
use tokio::time::Instant;

/// The size of the DataRow messages that are collected before they are written to the socket.
pub const CHUNK_BYTES: usize = 64 << 10;

pub struct UnreadRows {
    pub fields: Arc<[Field]>,
    /// The current batch. Its `count` is the number of unread rows, which begin at `offset`.
    batch: RowBatch,
    offset: usize,
    rest: Option<Box<dyn RowStream>>,
    /// The number of rows that were read.
    pub position: u64,
    /// Whether a read has found no more rows.
    pub is_past_end: bool,
}

impl UnreadRows {
    pub fn new(fields: Arc<[Field]>, first: RowBatch, rest: Option<Box<dyn RowStream>>) -> Self {
        Self { fields, batch: first, offset: 0, rest, position: 0, is_past_end: false }
    }

    pub fn of_texts(fields: Arc<[Field]>, rows: &[Vec<String>]) -> Self {
        let mut bytes = Vec::new();
        for row in rows {
            write_array_len(&mut bytes, row.len());
            row.iter().for_each(|text| write_str(&mut bytes, text));
        }
        Self::new(fields, RowBatch { bytes, count: rows.len() }, None)
    }

    pub fn bytes(&self) -> usize {
        self.batch.bytes.len()
    }

    /// Converts rows of the current batch until they fill a chunk, or skips them if there are no formats. Returns their
    /// number.
    fn convert(&mut self, formats: Option<&[Format]>, rows_max: u64, style: &Style, out: &mut Vec<u8>) -> Result<u64> {
        let (mut reader, mut count) = (Reader::new(&self.batch.bytes[self.offset..]), 0);
        while self.batch.count > 0 && count < rows_max && out.len() < CHUNK_BYTES {
            match formats {
                Some(formats) => {
                    out.extend_from_slice(b"D\0\0\0\0");
                    let start = out.len() - 4;
                    values::write_row(&mut reader, &self.fields, formats, style, out)?;
                    let length = (out.len() - start) as u32;
                    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
                }
                None => reader.skip()?,
            }
            (self.batch.count, count) = (self.batch.count - 1, count + 1);
        }
        self.offset = self.batch.bytes.len() - reader.rest().len();
        self.position += count;
        Ok(count)
    }
}

impl Session<'_> {
    /// Sends at most `rows_max` rows, or skips them if there are no formats. Returns their number.
    pub(super) async fn send_rows(
        &mut self,
        rows: &mut UnreadRows,
        formats: Option<&[Format]>,
        rows_max: u64,
    ) -> Result<u64> {
        let variables = self.variables();
        let deadline = variables.statement_timeout.map(|timeout| Instant::now() + timeout);
        let (style, mut count) = (variables.style().with_encoding(variables.encoding), 0);
        let mut chunk = Vec::with_capacity((2 * rows.bytes() + 32).min(CHUNK_BYTES));
        while count < rows_max {
            if rows.batch.count == 0 && (rows.rest.is_none() || !Box::pin(self.refill(rows, deadline)).await?) {
                (rows.is_past_end, rows.batch, rows.offset) = (true, RowBatch::default(), 0);
                break;
            }
            chunk.clear();
            count += rows.convert(formats, rows_max - count, &style, &mut chunk)?;
            self.transport.output().extend_from_slice(&chunk);
            self.flush_if_full().await?;
        }
        Ok(count)
    }

    /// Waits for the next batch that has rows. Returns false at the end.
    async fn refill(&mut self, rows: &mut UnreadRows, deadline: Option<Instant>) -> Result<bool> {
        while let Some(rest) = rows.rest.as_mut().filter(|_| rows.batch.count == 0) {
            self.client.activity.check()?;
            let next = async {
                match deadline {
                    Some(deadline) if deadline <= Instant::now() => Err(statement_timeout_error()),
                    Some(deadline) => {
                        tokio::time::timeout_at(deadline, rest.next()).await.map_err(|_| statement_timeout_error())?
                    }
                    None => rest.next().await,
                }
            };
            match self.wait(next).await.map_err(|error| self.reword_statement_timeout(error))? {
                Some(batch) => (rows.batch, rows.offset) = (batch, 0),
                None => rows.rest = None,
            }
        }
        Ok(rows.batch.count > 0)
    }

    /// Takes the next rows as they came from the backend; None at the end.
    pub(super) async fn next_batch(&mut self, rows: &mut UnreadRows) -> Result<Option<RowBatch>> {
        Ok(self.refill(rows, None).await?.then(|| std::mem::take(&mut rows.batch)))
    }
}

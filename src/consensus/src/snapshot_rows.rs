//! The receiving side of a snapshot's rows. The leader sends the rows of global tables in numbered chunks, and then
//! Raft's snapshot message with the number of chunks. The driver collects them here, and steps the node with the
//! message only if none is missing.

use model::msgpack::Reader;
use model::{Code, Error, RaftId, Result, TableId};
use std::borrow::Cow;

/// Received chunks are dropped when no more arrive for this long: the sender has died or given up.
const CHUNK_TIMEOUT_S: f64 = 30.0;

/// An array of rows of one table.
pub struct RowChunk<'a> {
    pub table: TableId,
    pub rows: Cow<'a, [u8]>,
}

/// Decodes rows that older versions inline into the message: an array of `[table id, [row, ...]]`.
pub fn split_inlined(rows: &[u8]) -> Result<Vec<RowChunk<'_>>> {
    let mut reader = Reader::new(rows);
    let mut chunks = Vec::new();
    for _ in 0..reader.array_len()? {
        reader.array_len()?;
        let table = read_table(&mut reader)?;
        chunks.push(RowChunk { table, rows: Cow::Borrowed(reader.raw()?) });
    }
    Ok(chunks)
}

/// Reads the id of a table.
pub fn read_table(reader: &mut Reader<'_>) -> Result<TableId> {
    TableId::try_from(reader.uint()?).map_err(|_| Error::internal("table id is out of range"))
}

/// The chunks received so far of an incoming snapshot.
#[derive(Default)]
pub struct IncomingSnapshot {
    /// The sender and the log index of the snapshot.
    source: (RaftId, u64),
    chunks: Vec<RowChunk<'static>>,
    last_chunk_s: f64,
}

impl IncomingSnapshot {
    /// Adds the chunk with this number, counted from 0.
    ///
    /// Errors: `NotReady` when an earlier chunk is missing.
    pub fn add_chunk(
        &mut self,
        source: (RaftId, u64),
        number: usize,
        chunk: RowChunk<'static>,
        now_s: f64,
    ) -> Result<()> {
        if number == 0 {
            *self = Self { source, ..Self::default() };
        }
        self.check(source, number)?;
        self.chunks.push(chunk);
        self.last_chunk_s = now_s;
        Ok(())
    }

    /// Returns all chunks, checking that there are `count` of them.
    ///
    /// Errors: `NotReady`.
    pub fn finish(&mut self, source: (RaftId, u64), count: usize) -> Result<Vec<RowChunk<'static>>> {
        if count == 0 {
            // Any received chunks belong to another snapshot.
            *self = Self::default();
        } else {
            self.check(source, count)?;
        }
        Ok(std::mem::take(self).chunks)
    }

    fn check(&self, source: (RaftId, u64), count: usize) -> Result<()> {
        match (self.source, self.chunks.len()) == (source, count) {
            true => Ok(()),
            false => Err(Error::new(
                Code::NotReady,
                "the snapshot is incomplete: some of its rows are missing or arrived too late",
            )),
        }
    }

    /// Frees the chunks of a snapshot whose sender has stopped.
    pub fn drop_if_stalled(&mut self, now_s: f64) {
        if !self.chunks.is_empty() && now_s - self.last_chunk_s > CHUNK_TIMEOUT_S {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(table: TableId) -> RowChunk<'static> {
        RowChunk { table, rows: Cow::Borrowed(&[0x91, 0x91, 1]) }
    }

    #[test]
    fn an_incomplete_snapshot_is_refused() {
        let mut arriving = IncomingSnapshot::default();
        arriving.add_chunk((1, 7), 0, chunk(5), 0.0).unwrap();
        arriving.add_chunk((1, 7), 1, chunk(6), 0.0).unwrap();
        assert_eq!(arriving.add_chunk((1, 7), 3, chunk(6), 0.0).unwrap_err().code, Code::NotReady);
        assert_eq!(arriving.finish((1, 7), 3).err().unwrap().code, Code::NotReady);
        assert_eq!(arriving.finish((2, 7), 2).err().unwrap().code, Code::NotReady);
        let tables: Vec<TableId> = arriving.finish((1, 7), 2).unwrap().iter().map(|chunk| chunk.table).collect();
        assert_eq!(tables, [5, 6]);
        // Another snapshot starts over, and one without rows needs no chunks.
        arriving.add_chunk((1, 8), 0, chunk(5), 0.0).unwrap();
        arriving.add_chunk((2, 8), 0, chunk(5), 0.0).unwrap();
        assert_eq!(arriving.finish((2, 8), 1).unwrap().len(), 1);
        arriving.add_chunk((2, 8), 0, chunk(5), 0.0).unwrap();
        assert!(arriving.finish((3, 9), 0).unwrap().is_empty());
        arriving.add_chunk((1, 7), 0, chunk(5), 1.0).unwrap();
        arriving.drop_if_stalled(1.0 + CHUNK_TIMEOUT_S);
        arriving.add_chunk((1, 7), 1, chunk(5), 2.0).unwrap();
        arriving.drop_if_stalled(2.1 + CHUNK_TIMEOUT_S);
        assert!(arriving.finish((1, 7), 2).is_err());
    }

    #[test]
    fn inlined_rows_from_older_versions_are_decoded() {
        let rows = [0x92, 0x92, 5, 0x92, 0x91, 1, 0x91, 2, 0x92, 6, 0x90];
        let chunks = split_inlined(&rows).unwrap();
        let found: Vec<(TableId, &[u8])> = chunks.iter().map(|chunk| (chunk.table, &*chunk.rows)).collect();
        assert_eq!(found, [(5, &[0x92, 0x91, 1, 0x91, 2][..]), (6, &[0x90][..])]);
        assert!(split_inlined(&rows[..8]).is_err());
    }
}

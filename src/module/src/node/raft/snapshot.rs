//! Raft snapshots, for a follower that lacks entries of the log. Raft's message holds the catalog state. The rows of
//! global tables are sent before it, in chunks, so that copying them blocks neither side for long.

use crate::host::Tuple;
use crate::local::format;
use catalog::State;
use consensus::Snapshot;
use model::msgpack::{Reader, write_array_len, write_bin, write_nil, write_uint};
use model::{Code, Error, RaftId, Result, TableId};
use std::borrow::Cow;

/// The approximate size of a chunk; a larger row is sent alone.
const CHUNK_BYTES: usize = 512 << 10;
/// Received chunks are dropped when no more arrive for this long: the sender has died or given up.
const CHUNK_TIMEOUT_S: f64 = 30.0;

/// An array of rows of one table.
pub struct RowChunk<'a> {
    pub table: TableId,
    pub rows: Cow<'a, [u8]>,
}

/// The rows of all global tables as of an entry of the log. They are Tarantool's own tuples, which never change.
pub struct SnapshotRows {
    pub index: u64,
    pub bytes: usize,
    tables: Vec<(TableId, Vec<Tuple>)>,
}

impl SnapshotRows {
    pub fn new(index: u64, tables: Vec<(TableId, Vec<Tuple>)>) -> Self {
        let bytes = tables.iter().flat_map(|(_, rows)| rows).map(Tuple::size).sum();
        Self { index, bytes, tables }
    }

    pub fn chunks(&self) -> impl Iterator<Item = RowChunk<'static>> + '_ {
        self.tables.iter().flat_map(|(table, rows)| {
            let mut rows = rows.as_slice();
            std::iter::from_fn(move || {
                let (first, rest) = rows.split_first()?;
                let mut bytes = first.size();
                let fits = |row: &&Tuple| {
                    bytes += row.size();
                    bytes <= CHUNK_BYTES
                };
                let (portion, left) = rows.split_at(1 + rest.iter().take_while(fits).count());
                rows = left;
                let mut array = Vec::new();
                write_rows(portion, &mut array);
                Some(RowChunk { table: *table, rows: Cow::Owned(array) })
            })
        })
    }

    /// Returns `data` with all rows inlined, for older versions that do not accept chunks.
    pub fn inline_into(&self, data: &[u8]) -> Result<Vec<u8>> {
        let mut rows = Vec::with_capacity(self.bytes + 64);
        write_array_len(&mut rows, self.tables.len());
        for (table, tuples) in &self.tables {
            write_array_len(&mut rows, 2);
            write_uint(&mut rows, (*table).into());
            write_rows(tuples, &mut rows);
        }
        let mut reader = Reader::new(data);
        reader.array_len()?;
        let mut out = Vec::with_capacity(data.len() + rows.len() + 16);
        write_array_len(&mut out, 2);
        write_bin(&mut out, reader.bin()?);
        write_bin(&mut out, &rows);
        Ok(out)
    }
}

fn write_rows(tuples: &[Tuple], out: &mut Vec<u8>) {
    write_array_len(out, tuples.len());
    tuples.iter().for_each(|tuple| tuple.copy_to(out));
}

/// Encodes the payload of Raft's snapshot message: the state, without rows.
pub fn data(state: &State) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    write_array_len(&mut data, 2);
    write_bin(&mut data, &state.to_bytes()?);
    write_nil(&mut data);
    Ok(data)
}

/// A complete snapshot, ready to be installed.
pub struct SnapshotContents<'a> {
    pub index: u64,
    pub state: State,
    portions: Vec<RowChunk<'a>>,
}

impl<'a> SnapshotContents<'a> {
    /// Decodes a snapshot. `portions` has the rows that arrived before the message, if any.
    ///
    /// Errors: `Corrupted`.
    pub fn read(snapshot: &'a Snapshot, portions: Option<Vec<RowChunk<'a>>>) -> Result<Self> {
        let broken = |e: Error| Error::new(Code::Corrupted, format!("invalid Raft snapshot: {}", e.message));
        let mut reader = Reader::new(&snapshot.data);
        reader.array_len().map_err(broken)?;
        let state = State::from_bytes(reader.bin().map_err(broken)?, format::newest_readable())?;
        let portions = match portions {
            _ if !reader.take_nil() => reader.bin().and_then(split).map_err(broken)?,
            Some(portions) => portions,
            None => return Err(broken(Error::internal("its rows did not arrive"))),
        };
        Ok(Self { index: snapshot.position.index, state, portions })
    }

    /// The rows of a table, in arrays.
    pub fn rows(&self, table: TableId) -> impl Iterator<Item = &[u8]> {
        self.portions.iter().filter(move |portion| portion.table == table).map(|portion| &*portion.rows)
    }
}

/// Rows as instances of older versions send them: an array of `[table id, [row, ...]]`.
fn split(rows: &[u8]) -> Result<Vec<RowChunk<'_>>> {
    let mut reader = Reader::new(rows);
    let mut portions = Vec::new();
    for _ in 0..reader.array_len()? {
        reader.array_len()?;
        let table = read_table(&mut reader)?;
        portions.push(RowChunk { table, rows: Cow::Borrowed(reader.raw()?) });
    }
    Ok(portions)
}

pub fn read_table(reader: &mut Reader<'_>) -> Result<TableId> {
    TableId::try_from(reader.uint()?).map_err(|_| Error::internal("table id is out of range"))
}

/// The chunks received so far of an incoming snapshot.
#[derive(Default)]
pub struct IncomingSnapshot {
    /// The sender and the log index of the snapshot.
    source: (RaftId, u64),
    portions: Vec<RowChunk<'static>>,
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
        portion: RowChunk<'static>,
        now_s: f64,
    ) -> Result<()> {
        if number == 0 {
            *self = Self { source, ..Self::default() };
        }
        self.check(source, number)?;
        self.portions.push(portion);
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
        Ok(std::mem::take(self).portions)
    }

    fn check(&self, source: (RaftId, u64), count: usize) -> Result<()> {
        match (self.source, self.portions.len()) == (source, count) {
            true => Ok(()),
            false => Err(Error::new(
                Code::NotReady,
                "the snapshot is incomplete: some of its rows are missing or arrived too late",
            )),
        }
    }

    pub fn drop_if_stalled(&mut self, now_s: f64) {
        if !self.portions.is_empty() && now_s - self.last_chunk_s > CHUNK_TIMEOUT_S {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn portion(table: TableId) -> RowChunk<'static> {
        RowChunk { table, rows: Cow::Borrowed(&[0x91, 0x91, 1]) }
    }

    #[test]
    fn an_incomplete_snapshot_is_refused() {
        let mut arriving = IncomingSnapshot::default();
        arriving.add_chunk((1, 7), 0, portion(5), 0.0).unwrap();
        arriving.add_chunk((1, 7), 1, portion(6), 0.0).unwrap();
        assert_eq!(arriving.add_chunk((1, 7), 3, portion(6), 0.0).unwrap_err().code, Code::NotReady);
        assert_eq!(arriving.finish((1, 7), 3).err().unwrap().code, Code::NotReady);
        assert_eq!(arriving.finish((2, 7), 2).err().unwrap().code, Code::NotReady);
        let tables: Vec<TableId> = arriving.finish((1, 7), 2).unwrap().iter().map(|portion| portion.table).collect();
        assert_eq!(tables, [5, 6]);
        // Another snapshot starts over, and one without rows needs no portions.
        arriving.add_chunk((1, 8), 0, portion(5), 0.0).unwrap();
        arriving.add_chunk((2, 8), 0, portion(5), 0.0).unwrap();
        assert_eq!(arriving.finish((2, 8), 1).unwrap().len(), 1);
        arriving.add_chunk((2, 8), 0, portion(5), 0.0).unwrap();
        assert!(arriving.finish((3, 9), 0).unwrap().is_empty());
        arriving.add_chunk((1, 7), 0, portion(5), 1.0).unwrap();
        arriving.drop_if_stalled(1.0 + CHUNK_TIMEOUT_S);
        arriving.add_chunk((1, 7), 1, portion(5), 2.0).unwrap();
        arriving.drop_if_stalled(2.1 + CHUNK_TIMEOUT_S);
        assert!(arriving.finish((1, 7), 2).is_err());
    }

    #[test]
    fn inlined_rows_from_older_versions_are_decoded() {
        let rows = [0x92, 0x92, 5, 0x92, 0x91, 1, 0x91, 2, 0x92, 6, 0x90];
        let portions = split(&rows).unwrap();
        let found: Vec<(TableId, &[u8])> = portions.iter().map(|portion| (portion.table, &*portion.rows)).collect();
        assert_eq!(found, [(5, &[0x92, 0x91, 1, 0x91, 2][..]), (6, &[0x90][..])]);
        assert!(split(&rows[..8]).is_err());
    }
}

//! Raft snapshots, for a follower that lacks entries of the log. Raft's message holds the catalog state. The rows of
//! global tables are sent before it, in chunks, so that copying them blocks neither side for long.

use crate::host::Tuple;
use crate::local::format;
use catalog::State;
use consensus::Snapshot;
use consensus::snapshot_rows::{RowChunk, split_inlined};
use model::msgpack::{Reader, write_array_len, write_bin, write_nil, write_uint};
use model::{Code, Error, Result, TableId};
use std::borrow::Cow;

/// The approximate size of a chunk; a larger row is sent alone.
const CHUNK_BYTES: usize = 512 << 10;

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
pub fn encode_payload(state: &State) -> Result<Vec<u8>> {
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
            _ if !reader.take_nil() => reader.bin().and_then(split_inlined).map_err(broken)?,
            Some(portions) => portions,
            None => return Err(broken(Error::internal("the snapshot's rows did not arrive"))),
        };
        Ok(Self { index: snapshot.position.index, state, portions })
    }

    /// The rows of a table, in arrays.
    pub fn rows(&self, table: TableId) -> impl Iterator<Item = &[u8]> {
        self.portions.iter().filter(move |portion| portion.table == table).map(|portion| &*portion.rows)
    }
}

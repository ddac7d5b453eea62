//! Raft's storage in local spaces: the log, the persistent state, and the catalog snapshot in chunks.
//!
//! Everything here runs inside a transaction of the caller or reads at start; the formats of the rows are those of the
//! crate `consensus`.

use crate::host::{IteratorKind, Space, Transaction};
use crate::local::format;
use crate::local::notes::{self, SpaceSpec};
use boot::memtx::{self, PIECE_BYTES};
use catalog::op::FORMAT_17;
use consensus::{LogRow, StateKey, WriteBatch};
use model::msgpack::{Reader, write_array_len, write_bin, write_str, write_uint};
use model::{Code, Error, Result};

/// Ids of the local spaces. Users' tables start at `catalog`'s first table id, above all of these.
pub const LOG_SPACE_ID: u32 = 512;
pub const STATE_SPACE_ID: u32 = 513;
pub const CATALOG_SPACE_ID: u32 = 514;

/// The part of a snapshot that one step of a compaction writes, and the number of its pieces.
const CHUNK_BYTES_MAX: usize = 512 << 10;
const CHUNK_PIECES: usize = CHUNK_BYTES_MAX / PIECE_BYTES[0];
/// The keys of the log's space from here on belong to the second and later pieces of entries.
const PIECE_KEY_FIRST: u64 = 1 << 62;

/// The size limit of a log entry. Before format 17 it is one tuple, which holds at most 1 MiB.
pub const ENTRY_BYTES_MAX: usize = (1 << 20) - (4 << 10);

/// The definitions of these spaces.
pub const SPACES: &[SpaceSpec] = &[
    (LOG_SPACE_ID, "_pico_raft_log", &[("index", "unsigned"), ("term", "unsigned"), ("entry", "varbinary")]),
    (STATE_SPACE_ID, "_pico_raft_state", &[("key", "string"), ("value", "varbinary")]),
    (CATALOG_SPACE_ID, "_pico_catalog", &[("chunk", "unsigned"), ("bytes", "varbinary")]),
];

/// Persists the changes of a `Ready`, in order.
pub fn write(persist: &WriteBatch) -> Result<()> {
    if let Some(from) = persist.truncate_from {
        delete_log(IteratorKind::Ge, from)?;
    }
    if let Some(to) = persist.compact_to {
        delete_log(IteratorKind::Le, to)?;
    }
    persist.entries.iter().try_for_each(write_entry)?;
    let mut row = Vec::new();
    for (key, value) in &persist.state {
        row.clear();
        write_array_len(&mut row, 2);
        write_str(&mut row, key.name());
        write_bin(&mut row, value);
        Space(STATE_SPACE_ID).replace(&row)?;
    }
    Ok(())
}

/// Cuts an entry into the contents of its tuples, of which there is at least one.
pub fn entry_pieces(bytes: &[u8]) -> Vec<&[u8]> {
    let is_cut = bytes.len() > PIECE_BYTES[1] && format::is_enabled_on_disk(FORMAT_17);
    if is_cut { memtx::pieces(bytes).collect() } else { vec![bytes] }
}

fn piece_key(index: u64, number: u64) -> u64 {
    if number == 0 { index } else { PIECE_KEY_FIRST + (index << 10) + number }
}

fn log_key(number: u64) -> Vec<u8> {
    let mut key = vec![0x91];
    write_uint(&mut key, number);
    key
}

/// The tuples of an entry in several pieces have their count as a fourth field.
fn write_entry(entry: &LogRow) -> Result<()> {
    let (pieces, mut row) = (entry_pieces(&entry.bytes), Vec::new());
    for (number, piece) in (0..).zip(&pieces) {
        row.clear();
        write_array_len(&mut row, 3 + usize::from(pieces.len() > 1));
        write_uint(&mut row, piece_key(entry.index, number));
        write_uint(&mut row, entry.term);
        write_bin(&mut row, piece);
        if pieces.len() > 1 {
            write_uint(&mut row, pieces.len() as u64);
        }
        Space(LOG_SPACE_ID).replace(&row)?;
    }
    Ok(())
}

/// Deletes the log, the persistent state and the catalog; this instance's notes are kept.
pub fn clear() -> Result<()> {
    clear_spaces(&[LOG_SPACE_ID, STATE_SPACE_ID, CATALOG_SPACE_ID])
}

/// Deletes all instance-specific data, after the storage was copied from another instance. Rows of global tables are
/// local too; they are replaced when a Raft snapshot arrives.
pub fn clear_all() -> Result<()> {
    clear_spaces(&[LOG_SPACE_ID, STATE_SPACE_ID, CATALOG_SPACE_ID, notes::LOCAL_STATE_SPACE.0])
}

fn clear_spaces(spaces: &[u32]) -> Result<()> {
    let transaction = Transaction::begin()?;
    for &space in spaces {
        let mut keys = Vec::new();
        for_each(space, |tuple| {
            let mut reader = Reader::new(tuple);
            reader.array_len()?;
            keys.push([&[0x91], reader.raw()?].concat());
            Ok(())
        })?;
        keys.iter().try_for_each(|key| Space(space).delete(0, key).map(drop))?;
    }
    transaction.commit()
}

/// Deletes the log rows on one side of an index, inclusive.
fn delete_log(side: IteratorKind, index: u64) -> Result<()> {
    let mut to_delete = Vec::new();
    for_each_entry(side, index, |row, pieces| {
        to_delete.extend((0..pieces).map(|number| piece_key(row.index, number)));
        Ok(())
    })?;
    to_delete.into_iter().try_for_each(|key| Space(LOG_SPACE_ID).delete(0, &log_key(key)).map(drop))
}

/// The log's rows in order.
pub fn read_log() -> Result<Vec<LogRow>> {
    let mut rows = Vec::new();
    for_each_entry(IteratorKind::Ge, 0, |mut row, pieces| {
        for number in 1..pieces {
            let piece = Space(LOG_SPACE_ID).get(0, &log_key(piece_key(row.index, number)))?;
            let piece = piece.ok_or_else(|| corrupted(Error::internal("a piece of an entry is missing")))?;
            row.bytes.extend(read_log_row(&piece.to_vec()).map_err(corrupted)?.0.bytes);
        }
        rows.push(row);
        Ok(())
    })?;
    Ok(rows)
}

/// Calls `visit` with the first piece of each entry on one side of an index, and the number of its pieces.
fn for_each_entry(side: IteratorKind, index: u64, mut visit: impl FnMut(LogRow, u64) -> Result<()>) -> Result<()> {
    let (mut tuples, mut tuple) = (Space(LOG_SPACE_ID).iterate(0, side, &log_key(index))?, Vec::new());
    while tuples.copy_next(&mut tuple)? {
        let (row, pieces) = read_log_row(&tuple).map_err(corrupted)?;
        if row.index >= PIECE_KEY_FIRST {
            break;
        }
        visit(row, pieces)?;
        tuple.clear();
    }
    Ok(())
}

fn read_log_row(tuple: &[u8]) -> Result<(LogRow, u64)> {
    let mut reader = Reader::new(tuple);
    let (fields, index, term) = (reader.array_len()?, reader.uint()?, reader.uint()?);
    Ok((LogRow { index, term, bytes: reader.bin()?.to_vec() }, if fields > 3 { reader.uint()? } else { 1 }))
}

/// Reads Raft's persistent state. Empty on an instance that was never a member.
pub fn read_state() -> Result<Vec<(StateKey, Vec<u8>)>> {
    let mut values = Vec::new();
    for_each(STATE_SPACE_ID, |tuple| {
        let mut reader = Reader::new(tuple);
        reader.array_len().map_err(corrupted)?;
        let name = reader.str().map_err(corrupted)?;
        let key = StateKey::from_name(name)
            .ok_or_else(|| Error::new(Code::Corrupted, format!("_pico_raft_state has an unknown key \"{name}\"")))?;
        values.push((key, reader.bin().map_err(corrupted)?.to_vec()));
        Ok(())
    })?;
    Ok(values)
}

/// One of the two slots for the catalog snapshot. One can be written while the other is current; the first row says
/// which is current. Format 1 has only the first slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotSlot {
    First,
    Second,
}

impl SnapshotSlot {
    pub fn other(self) -> SnapshotSlot {
        match self {
            SnapshotSlot::First => SnapshotSlot::Second,
            SnapshotSlot::Second => SnapshotSlot::First,
        }
    }

    /// The exclusive bounds of the keys of this slot's chunks.
    fn keys(self) -> (u64, u64) {
        let below = (self as u64) << 32;
        (below, below + (1 << 32))
    }
}

/// The first row of the catalog's space, which points to the current snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The index of the last entry that the snapshot includes.
    pub index: u64,
    pub side: SnapshotSlot,
}

impl SnapshotHead {
    fn read(bytes: &[u8]) -> Result<Self> {
        let mut reader = Reader::new(bytes);
        let index = reader.uint()?;
        let side = if reader.is_empty() || reader.uint()? == 0 { SnapshotSlot::First } else { SnapshotSlot::Second };
        Ok(Self { index, side })
    }

    fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16);
        write_uint(&mut bytes, self.index);
        if self.side == SnapshotSlot::Second {
            write_uint(&mut bytes, 1);
        }
        bytes
    }
}

fn write_catalog_row(key: u64, bytes: &[u8]) -> Result<()> {
    let mut row = Vec::with_capacity(bytes.len() + 24);
    write_array_len(&mut row, 2);
    write_uint(&mut row, key);
    write_bin(&mut row, bytes);
    Space(CATALOG_SPACE_ID).replace(&row).map(drop)
}

/// Reads the pointer to the current snapshot; None if there is no snapshot yet.
pub fn read_snapshot_head() -> Result<Option<SnapshotHead>> {
    let Some(tuple) = Space(CATALOG_SPACE_ID).get(0, &[0x91, 0])? else { return Ok(None) };
    let tuple = tuple.to_vec();
    let mut reader = Reader::new(&tuple);
    reader.array_len().and_then(|_| reader.skip()).map_err(corrupted)?;
    reader.bin().and_then(SnapshotHead::read).map(Some).map_err(corrupted)
}

/// Makes another snapshot the current one.
pub fn set_catalog_head(head: SnapshotHead) -> Result<()> {
    write_catalog_row(0, &head.to_bytes())
}

/// Cuts a snapshot into the chunks to write.
pub fn chunks(bytes: &[u8]) -> std::slice::Chunks<'_, u8> {
    bytes.chunks(CHUNK_BYTES_MAX)
}

/// Writes the chunk with this number, from 0.
pub fn write_chunk(side: SnapshotSlot, number: usize, chunk: &[u8]) -> Result<()> {
    let first = side.keys().0 + 1 + (number * CHUNK_PIECES) as u64;
    (first..).zip(memtx::pieces(chunk)).try_for_each(|(key, piece)| write_catalog_row(key, piece))
}

/// Deletes a few chunks of a slot, last first, so that the rest never has a gap. Returns whether the slot is empty.
pub fn delete_last_chunks(side: SnapshotSlot) -> Result<bool> {
    const PIECES: usize = 4 * CHUNK_PIECES;
    let (below, above) = side.keys();
    let mut end = vec![0x91];
    write_uint(&mut end, above);
    let mut tuples = Space(CATALOG_SPACE_ID).iterate(0, IteratorKind::Lt, &end)?;
    let mut to_delete = Vec::with_capacity(PIECES);
    while to_delete.len() < PIECES
        && let Some(tuple) = tuples.next_tuple()?
    {
        let tuple = tuple.to_vec();
        let mut reader = Reader::new(&tuple);
        let key = reader.array_len().and_then(|_| reader.uint()).map_err(corrupted)?;
        if key <= below {
            break;
        }
        to_delete.push(key);
    }
    for key in &to_delete {
        let mut row = vec![0x91];
        write_uint(&mut row, *key);
        Space(CATALOG_SPACE_ID).delete(0, &row)?;
    }
    Ok(to_delete.len() < PIECES)
}

/// Replaces the catalog's snapshot, which is the state as of the log's entry `index`, within the caller's transaction.
pub fn write_catalog(index: u64, bytes: &[u8]) -> Result<()> {
    for side in [SnapshotSlot::First, SnapshotSlot::Second] {
        while !delete_last_chunks(side)? {}
    }
    chunks(bytes).enumerate().try_for_each(|(number, chunk)| write_chunk(SnapshotSlot::First, number, chunk))?;
    set_catalog_head(SnapshotHead { index, side: SnapshotSlot::First })
}

/// Reads the catalog snapshot and its log index; None if there is no snapshot yet.
pub fn read_catalog() -> Result<Option<(u64, Vec<u8>)>> {
    let Some(SnapshotHead { index, side }) = read_snapshot_head()? else { return Ok(None) };
    let (below, above) = side.keys();
    let mut bytes = Vec::new();
    for_each(CATALOG_SPACE_ID, |tuple| {
        let mut reader = Reader::new(tuple);
        reader.array_len().map_err(corrupted)?;
        let key = reader.uint().map_err(corrupted)?;
        if key > below && key < above {
            bytes.extend_from_slice(reader.bin().map_err(corrupted)?);
        }
        Ok(())
    })?;
    Ok(Some((index, bytes)))
}

/// Hands every tuple of a space to `f`, in the order of its primary key.
fn for_each(space: u32, mut f: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    const EMPTY_KEY: &[u8] = &[0x90];
    let mut tuples = Space(space).iterate(0, IteratorKind::All, EMPTY_KEY)?;
    let mut tuple = Vec::new();
    while tuples.copy_next(&mut tuple)? {
        f(&tuple)?;
        tuple.clear();
    }
    Ok(())
}

fn corrupted(error: Error) -> Error {
    Error::new(Code::Corrupted, format!("cannot decode a row of Raft's local spaces: {}", error.message))
}

/// Checks that an entry of this size fits in the log. An entry that cannot be written would stop this instance and all
/// that receive it.
///
/// Errors: `LimitExceeded`.
pub fn check_size(bytes: usize) -> Result<()> {
    if bytes <= ENTRY_BYTES_MAX {
        return Ok(());
    }
    let max_kib = ENTRY_BYTES_MAX >> 10;
    let message = format!("a change of {bytes} bytes exceeds the size limit of a Raft log entry, {max_kib} KiB");
    let hint = "write fewer or shorter rows of a global table at once, or make the table sharded";
    Err(Error::new(Code::LimitExceeded, message).with_hint(hint))
}

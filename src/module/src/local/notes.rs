//! Notes of this instance beside its rows, by key, and the spaces of ours that are no part of Raft.

use crate::host::{IteratorKind, Space, Transaction};
use model::msgpack::{Reader, write_array_len, write_bin, write_str, write_uint};
use model::{Code, Error, Result};

/// A space of ours: id, name, and the format's (name, type) pairs; the first field is the primary key.
pub type SpaceSpec = (u32, &'static str, &'static [(&'static str, &'static str)]);

/// Notes, which are no other instance's.
pub const NOTES: Space = Space(515);
pub const LOCAL: SpaceSpec = (NOTES.0, "_pico_marks", &[("key", "string"), ("value", "varbinary")]);
/// For each table that was ever truncated, the last truncation that its rows have seen; replicated with them. It
/// also has the receipts of moves (`storage::holdings`).
pub const TRUNCATIONS: Space = Space(516);
pub const REPLICATED: SpaceSpec =
    (TRUNCATIONS.0, "_pico_truncations", &[("table", "unsigned"), ("change", "unsigned")]);

/// The last term that this instance was fenced for.
pub const FENCE_KEY: &str = "fence";
/// Written to pass through the log behind everything that is on its way there.
pub const BARRIER_KEY: &str = "barrier";
/// The start of the machine under which this instance was online last.
pub const MACHINE_KEY: &str = "machine";
/// Whether everything that this instance has written is forced to the disk: 1 or 0.
pub const FORCED_KEY: &str = "forced";
/// The last term whose master this instance followed or was.
pub const SEEN_KEY: &str = "seen";
/// When this instance last stopped in good order, in microseconds since 1970.
pub const STOPPED_KEY: &str = "stopped";

/// The last index of the log at which global rows of a role's migration were written here, or refused.
pub fn migration_key(role: &str, are_written: bool) -> String {
    format!("migration {} {role}", if are_written { "written" } else { "refused" })
}

/// Writes a note of a number. Yields; whatever was received before is in the log when it returns.
pub fn write_number(key: &str, number: u64) -> Result<()> {
    write(key, &number.to_be_bytes())
}

/// Reads a note; 0 where none was written.
pub fn read_number(key: &str) -> Result<u64> {
    let Some(tuple) = NOTES.get(0, &index_key(key))? else { return Ok(0) };
    let mut bytes = Vec::new();
    tuple.copy_to(&mut bytes);
    let mut reader = Reader::new(&bytes);
    reader.array_len().map_err(corrupted)?;
    reader.str().map_err(corrupted)?;
    let number = reader.bin().map_err(corrupted)?.try_into().ok().map(u64::from_be_bytes);
    number.ok_or_else(|| Error::new(Code::Corrupted, format!("the note \"{key}\" is no number")))
}

/// Writes a note of some bytes, inside the caller's transaction if there is one.
pub fn write(key: &str, bytes: &[u8]) -> Result<()> {
    let mut row = Vec::with_capacity(key.len() + bytes.len() + 16);
    write_array_len(&mut row, 2);
    write_str(&mut row, key);
    write_bin(&mut row, bytes);
    NOTES.replace(&row).map(drop)
}

pub fn delete(key: &str) -> Result<()> {
    NOTES.delete(0, &index_key(key)).map(drop)
}

/// Hands the notes whose keys begin with `prefix` to `f`, in the order of their keys, until it returns false.
pub fn for_each(prefix: &str, mut f: impl FnMut(&str, &[u8]) -> Result<bool>) -> Result<()> {
    let mut tuples = NOTES.iterate(0, IteratorKind::Ge, &index_key(prefix))?;
    let mut tuple = Vec::new();
    while tuples.copy_next(&mut tuple)? {
        let mut reader = Reader::new(&tuple);
        reader.array_len().map_err(corrupted)?;
        let key = reader.str().map_err(corrupted)?;
        if !key.starts_with(prefix) || !f(key, reader.bin().map_err(corrupted)?)? {
            break;
        }
        tuple.clear();
    }
    Ok(())
}

/// Whether two rows of the given size can be written: to Tarantool, large tuples are no part of the pieces that memory
/// for others is in, and these it never gives back. Leaves nothing behind.
///
/// Errors: `Storage`, `LimitExceeded`.
pub fn probe(bytes: usize) -> Result<()> {
    let transaction = Transaction::begin()?;
    let content = vec![0; bytes];
    ["probe", "probe 2"].iter().try_for_each(|key| write(key, &content))?;
    drop(transaction);
    Ok(())
}

/// A row that a master writes first in its term, under the number of no table.
///
/// Errors: what Tarantool says.
pub fn begin_term(term: u64) -> Result<()> {
    let mut row = Vec::with_capacity(16);
    write_array_len(&mut row, 2);
    write_uint(&mut row, 0);
    write_uint(&mut row, term);
    TRUNCATIONS.replace(&row).map(drop)
}

fn index_key(key: &str) -> Vec<u8> {
    let mut index_key = Vec::with_capacity(key.len() + 8);
    write_array_len(&mut index_key, 1);
    write_str(&mut index_key, key);
    index_key
}

fn corrupted(error: Error) -> Error {
    Error::new(Code::Corrupted, format!("a note of this instance: {}", error.message))
}

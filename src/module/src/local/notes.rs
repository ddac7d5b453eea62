//! Notes: a small key-value store in a local, unreplicated space. Also defines picodata's other spaces outside Raft.

use crate::host::{IteratorKind, Space};
use model::msgpack::{Reader, write_array_len, write_bin, write_str, write_uint};
use model::{Code, Error, Result};

/// A system space: id, name, and the format's (name, type) pairs; the first field is the primary key.
pub type SpaceSpec = (u32, &'static str, &'static [(&'static str, &'static str)]);

/// The instance's local key-value space. It is not replicated.
pub const LOCAL_STATE_SPACE: Space = Space(515);
pub const LOCAL_STATE_SPEC: SpaceSpec =
    (LOCAL_STATE_SPACE.0, "_pico_marks", &[("key", "string"), ("value", "varbinary")]);
/// The space that records the last TRUNCATE applied to each table, and which buckets moves have added or deleted here.
/// It is replicated with the rows.
pub const TRUNCATIONS_SPACE: Space = Space(516);
/// The prepared transactions of this replicaset, and the decisions of the transactions whose home it is.
pub const PREPARED_SPACE: Space = Space(517);
pub const DECISIONS_SPACE: Space = Space(518);
pub const REPLICATED_SPECS: [SpaceSpec; 3] = [
    (TRUNCATIONS_SPACE.0, "_pico_truncations", &[("table", "unsigned"), ("change", "unsigned")]),
    (PREPARED_SPACE.0, "_pico_prepared", &[("key", "string"), ("value", "varbinary")]),
    (DECISIONS_SPACE.0, "_pico_decided", &[("key", "string"), ("value", "varbinary")]),
];

/// The last term that this instance was fenced for.
pub const FENCED_TERM_KEY: &str = "fence";
/// Written as a barrier: once it is in the WAL, so are all earlier writes.
pub const WAL_BARRIER_KEY: &str = "barrier";
/// The machine's boot id when this instance was last online.
pub const BOOT_ID_KEY: &str = "machine";
/// Whether all of this instance's writes are synced to disk: 1 or 0.
pub const ALL_WRITES_SYNCED_KEY: &str = "forced";
/// The key that stores the last master term in which this instance was the master or replicated from it.
pub const SEEN_TERM_KEY: &str = "seen";
/// The time of this instance's last graceful shutdown, in microseconds since 1970.
pub const SHUTDOWN_TIME_KEY: &str = "stopped";

/// The key for the last Raft index at which a role migration's global rows were written here, or rejected.
pub fn migration_key(role: &str, are_written: bool) -> String {
    format!("migration {} {role}", if are_written { "written" } else { "refused" })
}

/// Stores a number under a key in this instance's local state. Yields; all rows received earlier are in the WAL when it
/// returns.
pub fn write_number(key: &str, number: u64) -> Result<()> {
    write(key, &number.to_be_bytes())
}

/// Reads a number from the local key-value space; 0 if the key does not exist.
pub fn read_number(key: &str) -> Result<u64> {
    let Some(tuple) = LOCAL_STATE_SPACE.get(0, &index_key(key))? else { return Ok(0) };
    let mut bytes = Vec::new();
    tuple.copy_to(&mut bytes);
    let mut reader = Reader::new(&bytes);
    reader.array_len().map_err(corrupted)?;
    reader.str().map_err(corrupted)?;
    let number = reader.bin().map_err(corrupted)?.try_into().ok().map(u64::from_be_bytes);
    number.ok_or_else(|| Error::new(Code::Corrupted, format!("local metadata \"{key}\" is not a number")))
}

/// Writes a value to the local key-value space, inside the caller's transaction if there is one.
pub fn write(key: &str, bytes: &[u8]) -> Result<()> {
    let mut row = Vec::with_capacity(key.len() + bytes.len() + 16);
    write_array_len(&mut row, 2);
    write_str(&mut row, key);
    write_bin(&mut row, bytes);
    LOCAL_STATE_SPACE.replace(&row).map(drop)
}

pub fn delete(key: &str) -> Result<()> {
    LOCAL_STATE_SPACE.delete(0, &index_key(key)).map(drop)
}

/// Calls `f` for each note whose key begins with `prefix`, in key order, until it returns false.
pub fn for_each(prefix: &str, mut f: impl FnMut(&str, &[u8]) -> Result<bool>) -> Result<()> {
    let mut tuples = LOCAL_STATE_SPACE.iterate(0, IteratorKind::Ge, &index_key(prefix))?;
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

/// Writes the replicated marker row that begins a master term. It is stored in `TRUNCATIONS_SPACE` under the unused
/// table id
/// 0.
///
/// Errors: Tarantool's.
pub fn write_master_term_marker(term: u64) -> Result<()> {
    let mut row = Vec::with_capacity(16);
    write_array_len(&mut row, 2);
    write_uint(&mut row, 0);
    write_uint(&mut row, term);
    TRUNCATIONS_SPACE.replace(&row).map(drop)
}

fn index_key(key: &str) -> Vec<u8> {
    let mut index_key = Vec::with_capacity(key.len() + 8);
    write_array_len(&mut index_key, 1);
    write_str(&mut index_key, key);
    index_key
}

fn corrupted(error: Error) -> Error {
    Error::new(Code::Corrupted, format!("cannot decode a local metadata record: {}", error.message))
}

//! Initial data for a joining instance: a copy of its master's storage files.
//!
//! Tarantool's own join sends rows with one system call each and inserts them one by one. Files are sent in large parts
//! and loaded as at any start. The snapshot has the rows of memtx tables; those of vinyl tables are in run files, which
//! the vylog lists. `source` serves the files, and `joining` fetches them before the storage is opened.

pub mod backup;
mod joining;
mod source;

pub use joining::copy;
pub use source::{serve_begin_snapshot_copy, serve_read_file_part};

/// `picodata.peer.copy_begin(uuid, takes_vinyl)`: creates a copy in which the member `uuid` is registered, or reuses
/// the last one. Returns the name and size of its snapshot, and a list of the names and sizes of all other files. An
/// older master returns no list, and an older joining instance omits `takes_vinyl`. Since release 0.6,
/// the master's `memtx_memory` and headroom follow.
pub const COPY_BEGIN_RPC: &str = "picodata.peer.copy_begin";
/// `picodata.peer.copy_read(name, offset)`: returns a part of a file. All parts but the last have `PART_BYTES`.
pub const READ_FILE_PART_RPC: &str = "picodata.peer.copy_read";

const PART_BYTES: usize = 1 << 20;

//! Raises Tarantool's quota above `memtx_memory`, for the writes that must succeed when memory is full: the rows of
//! decided commits, the records of transactions that delete rows, the Raft log, and replication of all these.
//!
//! `memory` keeps admitting rows by `memtx_memory` alone. Tarantool cannot lower its quota, and needs the same one to
//! replay its WAL, so the added bytes are stored in a file before they are used.

use super::{box_cfg, folder, memory};
use crate::bridge::threads;
use crate::host::{fiber, version};
use boot::Config;
use boot::config::WalMode;
use boot::memtx::headroom_bytes;
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

pub const FILE_NAME: &str = "picodata.headroom";
/// The steps beyond those of records make up for fragmentation, which Tarantool's statistics do not show.
pub const STEPS_MAX: i64 = 4;
/// Versions after 2.6 raise a smaller `memtx_memory` to this.
const NEWER_QUOTA_BYTES_MIN: u64 = 64 << 20;

tx_local! {
    static FOLDER: RefCell<PathBuf> = RefCell::default();
    static ADDED_BYTES: Cell<i64> = const { Cell::new(0) };
    static IS_WAL_SYNCED: Cell<bool> = const { Cell::new(false) };
    static IS_RAISING: Cell<bool> = const { Cell::new(false) };
}

fn read_file(folder: &Path) -> Option<i64> {
    std::fs::read_to_string(folder.join(FILE_NAME)).ok()?.trim().parse().ok()
}

fn write_file(path: &Path, added: i64) -> Result<()> {
    folder::save_small_file(path, FILE_NAME, added.to_string().as_bytes())
}

fn sync_file(folder: &Path) -> Result<()> {
    let synced =
        [folder.join(FILE_NAME).as_path(), folder].iter().try_for_each(|it| std::fs::File::open(it)?.sync_all());
    synced.map_err(|e| Error::new(Code::Storage, format!("{FILE_NAME} cannot be synced: {e}")))
}

/// Gives a folder the quota of the master whose storage is copied into it. An instance with a smaller `limit` than its
/// master gets no headroom, because it would fill it with rows.
pub fn inherit(folder: &Path, limit: u64, master_limit: u64, master_added: u64) -> Result<()> {
    let added = master_added.saturating_sub(limit.saturating_sub(master_limit)) as i64;
    if limit < master_limit || added <= read_file(folder).unwrap_or(0) {
        return Ok(());
    }
    write_file(folder, added)?;
    sync_file(folder)
}

/// Returns the quota with which the storage in a folder must be opened.
pub fn restore(folder: &Path, config: &Config) -> u64 {
    let limit = config.memtx_memory_bytes;
    FOLDER.set(folder.to_owned());
    IS_WAL_SYNCED.set(config.wal_mode == WalMode::Fsync);
    let Some(stored) = read_file(folder) else { return limit };
    let limit = if version::groups_size_classes() { limit.max(NEWER_QUOTA_BYTES_MIN) } else { limit };
    ADDED_BYTES.set(stored.clamp(0, STEPS_MAX * headroom_bytes(limit as i64)));
    limit + added_bytes() as u64
}

/// The part of Tarantool's quota that is above `memtx_memory`.
pub fn added_bytes() -> i64 {
    ADDED_BYTES.get()
}

/// Whether the quota is below its last step.
pub fn can_raise() -> bool {
    memory::stats().is_ok_and(|stats| added_bytes() < STEPS_MAX * headroom_bytes(stats.quota - added_bytes()))
}

/// Raises the quota by one step, unless it has that many already. Returns whether it has grown. May yield.
pub fn raise(steps_max: i64) -> bool {
    if IS_RAISING.replace(true) {
        return false;
    }
    let raised = try_raise(steps_max);
    IS_RAISING.set(false);
    raised.inspect_err(|error| log::debug!("storage: the quota of memtx cannot be raised: {error}")).unwrap_or(false)
}

/// Like `raise`, for a caller that must not wait for another call of `box.cfg`.
pub fn raise_in_background(steps_max: i64) {
    _ = fiber::spawn("pico_headroom", move || _ = raise(steps_max));
}

fn try_raise(steps_max: i64) -> Result<bool> {
    let limit = memory::stats()?.quota - added_bytes();
    let added = (added_bytes() + headroom_bytes(limit)).min(steps_max * headroom_bytes(limit));
    if added <= added_bytes() {
        return Ok(false);
    }
    let path = FOLDER.with_borrow(PathBuf::clone);
    write_file(&path, added)?;
    // The file must be as durable as the WAL that needs it. Beside a checkpoint, a sync can take seconds.
    match threads::handle() {
        Ok(workers) if !IS_WAL_SYNCED.get() => {
            workers.spawn_blocking(move || sync_file(&path).unwrap_or_else(|error| log::warn!("storage: {error}")));
        }
        _ => sync_file(&path)?,
    }
    box_cfg::set_memtx_quota((limit + added) as u64)?;
    ADDED_BYTES.set(added);
    log::warn!("storage: memtx_memory is nearly full; commits and the Raft log may exceed it by {} MiB", added >> 20);
    Ok(true)
}

/// Runs a write that can be repeated, and raises the quota while Tarantool has no memory for it.
pub fn retry(steps_max: i64, mut write: impl FnMut() -> Result<()>) -> Result<()> {
    loop {
        match write() {
            Err(error) if memory::is_out_of_memory(&error) && raise(steps_max) => {}
            result => return result,
        }
    }
}

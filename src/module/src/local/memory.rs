//! Reserves part of `memtx_memory` for the Raft log. Without the reserve, a full instance could not store a Raft entry
//! of more than a few bytes, and then nobody could delete rows. `boot::memtx` computes what fits.
//!
//! Tarantool reports memory usage only through Lua, so the figure is cached. It is refreshed after half of the free
//! memory, or 2 MiB, has been written.

use super::notes;
use crate::host::clock;
use crate::host::lua::internal;
use boot::memtx::{FreeSlots, MemtxStats, TUPLE_OVERHEAD_BYTES, slab_bytes_for_tuple};
use model::{Code, Error, Result, sqlstate};
use serde::Deserialize;
use std::cell::{Cell, RefCell};

/// Memory usage is refreshed after at most this many written bytes.
const REFRESH_AFTER_BYTES: i64 = 2 << 20;
/// How long memory counts as full after a row was rejected, unless such a row fits again earlier.
const FULL_S: f64 = 60.0;

tx_local! {
    /// The bytes that may be written before memory usage is refreshed.
    static LEFT: Cell<i64> = const { Cell::new(0) };
    static FREE_SLOTS: RefCell<FreeSlots> = RefCell::default();
    /// The size of the last rejected row, and the time of the rejection.
    static REFUSED: Cell<Option<(i64, f64)>> = const { Cell::new(None) };
}

/// The bytes of `memtx_memory` that tuples and indexes use.
pub fn used_bytes() -> Result<u64> {
    fetch_stats().map(|memory| memory.used as u64)
}

fn fetch<T: for<'a> Deserialize<'a>>(function: &str) -> Result<T> {
    let answer = internal::MEMORY.call_msgpack(function, &[0x90])?;
    rmp_serde::from_slice(&answer).map_err(|e| Error::internal(format!("cannot decode memory statistics: {e}")))
}

fn fetch_stats() -> Result<MemtxStats> {
    fetch("usage")
}

/// Refreshes the count of free memtx tuple slots. Only half are counted, because other writers may take some.
fn refresh_free_slots() -> Result<()> {
    let slots: Vec<(i64, i64)> = fetch("free_slots")?;
    FREE_SLOTS.set(slots.into_iter().map(|(size, free)| (size, free / 2)).collect());
    Ok(())
}

fn take_slot(bytes: i64) -> bool {
    FREE_SLOTS.with_borrow_mut(|slots| slots.take(bytes))
}

fn full_error() -> Error {
    let error = Error::new(Code::Storage, "memtx_memory is full, except for the reserve for the Raft log")
        .with_sqlstate(sqlstate::OUT_OF_MEMORY);
    error.with_hint("delete rows, add instances, or start this instance with more memtx_memory")
}

/// Checks that there is memory for many rows of this total size.
///
/// Errors: `Storage` when memory is short.
pub fn check_rows_fit(bytes: usize) -> Result<()> {
    if bytes == 0 || fetch_stats()?.bytes_left_for_rows() > bytes as i64 { Ok(()) } else { Err(full_error()) }
}

/// Checks whether there is memory for a row of the given size before it is written. `is_on_disk` says whether its table
/// is on vinyl, which keeps rows elsewhere.
///
/// Errors: `Storage` when memory is short.
pub fn check_row_fits(bytes: usize, is_on_disk: impl FnOnce() -> bool) -> Result<()> {
    let wanted = bytes as i64 + TUPLE_OVERHEAD_BYTES;
    let left = LEFT.get();
    if left > slab_bytes_for_tuple(wanted) {
        LEFT.set(left - wanted);
        return Ok(());
    }
    if take_slot(wanted) {
        return Ok(());
    }
    let left = fetch_stats()?.bytes_left_for_rows();
    // Cache only part of the free memory, so that it is checked again early: replicated writes are not counted here.
    LEFT.set((left / 2).min(REFRESH_AFTER_BYTES));
    if left > slab_bytes_for_tuple(wanted) {
        return Ok(());
    }
    refresh_free_slots()?;
    if take_slot(wanted) || is_on_disk() {
        return Ok(());
    }
    REFUSED.set(Some((wanted, clock::now_s())));
    Err(full_error())
}

/// Whether a row was rejected recently, and another of its size would be too.
pub fn is_full() -> bool {
    let is_refused = |(wanted, at_s): &(i64, f64)| {
        let has_free_memory =
            || fetch_stats().is_ok_and(|memory| memory.bytes_left_for_rows() > slab_bytes_for_tuple(*wanted));
        let has_free_slot = || refresh_free_slots().is_ok() && take_slot(*wanted);
        clock::now_s() - at_s < FULL_S && !has_free_memory() && !has_free_slot()
    };
    REFUSED.set(REFUSED.get().filter(is_refused));
    REFUSED.get().is_some()
}

/// Checks, before a large Raft entry is proposed, that both the log and a table can store it now without using the
/// reserve.
///
/// Errors: `Storage` when memory is short.
pub fn check_entry_fits(bytes: usize) -> Result<()> {
    let wanted = bytes as i64 + TUPLE_OVERHEAD_BYTES;
    if fetch_stats()?.bytes_left_for_rows() < 2 * slab_bytes_for_tuple(wanted) {
        refresh_free_slots()?;
        if !(take_slot(wanted) && take_slot(wanted)) {
            return Err(full_error());
        }
    }
    notes::check_rows_fit(bytes).map_err(|error| if error.code == Code::Storage { full_error() } else { error })
}

//! Reserves part of `memtx_memory` for the Raft log. Without the reserve, a full instance could not store a Raft entry
//! of more than a few bytes, and then nobody could delete rows.
//!
//! Tuples of similar size share a slab, and the slot of a deleted tuple is reused only for another of that size. A new
//! slab is up to 16 MiB, so a large row can take far more memory than its own size.
//!
//! Tarantool reports memory usage only through Lua, so the figure is cached. It is refreshed after half of the free
//! memory, or 2 MiB, has been written.

use super::notes;
use crate::host::clock;
use crate::host::lua::setup;
use model::{Code, Error, Result};
use serde::Deserialize;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The reserve is `memtx_memory` divided by this, up to a limit in bytes. An entry and its rows are at most 1 MiB each.
const RESERVED_SHARE: i64 = 16;
const RESERVED_BYTES_MAX: i64 = 8 << 20;
/// Tarantool's arena hands out memory in blocks of this size; tuples and indexes never share a block.
const BLOCK_BYTES: i64 = 16 << 20;
/// The overhead of a tuple: its header and its index entries.
const TUPLE_BYTES: i64 = 64;
/// A slab holds at least this many tuples, unless that would exceed a block.
const TUPLES_PER_SLAB: i64 = 100;
/// Tarantool's size classes grow by a twentieth, and by at least 8 bytes.
const SIZE_STEP: i64 = 20;

/// Memory usage is refreshed after at most this many written bytes.
const REFRESH_AFTER_BYTES: i64 = 2 << 20;
/// How long memory counts as full after a row was rejected, unless such a row fits again earlier.
const FULL_S: f64 = 60.0;

thread_local! {
    /// The bytes that may be written before memory usage is refreshed.
    static LEFT: Cell<i64> = const { Cell::new(0) };
    /// The bytes available in free tuple slots, by slot size.
    static FREE_SLOTS: RefCell<BTreeMap<i64, i64>> = const { RefCell::new(BTreeMap::new()) };
    /// The size of the last rejected row, and the time of the rejection.
    static REFUSED: Cell<Option<(i64, f64)>> = const { Cell::new(None) };
}

/// Tarantool's statistics of `memtx_memory`, in bytes.
#[derive(Deserialize)]
struct MemtxStats {
    /// All of `memtx_memory`.
    quota: i64,
    /// Memory allocated for tuples, with and without free slots.
    items: i64,
    items_used: i64,
    /// Memory that tuples and indexes use.
    used: i64,
}

impl MemtxStats {
    fn fetch() -> Result<Self> {
        call_setup("memory")
    }

    fn reserved(&self) -> i64 {
        (self.quota / RESERVED_SHARE).min(RESERVED_BYTES_MAX)
    }

    /// Memory that nothing uses yet, which fits any tuple.
    fn free(&self) -> i64 {
        let indexes = self.used - self.items_used;
        let of_indexes = round_up_to_blocks(indexes);
        let free_for_indexes = (self.quota - round_up_to_blocks(self.items) - of_indexes).max(0) + of_indexes - indexes;
        (self.quota - of_indexes - self.items).min(free_for_indexes)
    }

    /// The free memory that users' rows may still take.
    fn left(&self) -> i64 {
        self.free() - self.reserved()
    }
}

/// The bytes of `memtx_memory` that tuples and indexes use.
pub fn used_bytes() -> Result<u64> {
    MemtxStats::fetch().map(|memory| memory.used as u64)
}

/// Rounds `bytes` up to whole blocks, at least one.
fn round_up_to_blocks(bytes: i64) -> i64 {
    (bytes + BLOCK_BYTES - 1).div_euclid(BLOCK_BYTES).max(1) * BLOCK_BYTES
}

/// The size of the slab that is allocated for such a tuple when no slot is free.
fn slab(bytes: i64) -> i64 {
    ((bytes * TUPLES_PER_SLAB) as u64).next_power_of_two().min(BLOCK_BYTES as u64) as i64
}

fn call_setup<T: for<'a> Deserialize<'a>>(function: &str) -> Result<T> {
    let answer = setup::call(function, &[0x90])?;
    rmp_serde::from_slice(&answer).map_err(|e| Error::internal(format!("Tarantool's memory: {e}")))
}

/// Refreshes the free slots. Only half of them are counted, because other writers may take some.
fn refresh_free_slots() -> Result<()> {
    let slots: Vec<(i64, i64)> = call_setup("places")?;
    FREE_SLOTS.set(slots.into_iter().map(|(size, free)| (size, free / 2)).collect());
    Ok(())
}

/// Takes a free slot for a tuple; false when none of its size is known.
fn take_slot(bytes: i64) -> bool {
    FREE_SLOTS.with_borrow_mut(|slots| {
        let sizes = bytes..=bytes + bytes / SIZE_STEP + TUPLE_BYTES;
        match slots.range_mut(sizes).find(|(size, free)| **free >= **size) {
            Some((size, free)) => {
                *free -= size;
                true
            }
            None => false,
        }
    })
}

fn full_error() -> Error {
    let error = Error::new(Code::Storage, "memtx_memory is full, except for the reserve for the Raft log");
    error.with_hint("delete rows, add instances, or start this instance with more memtx_memory")
}

/// Checks whether there is memory for a row of the given size before it is written. `is_on_disk` says whether its table
/// is on vinyl, which keeps rows elsewhere.
///
/// Errors: `Storage` when memory is short.
pub fn check_row_fits(bytes: usize, is_on_disk: impl FnOnce() -> bool) -> Result<()> {
    let wanted = bytes as i64 + TUPLE_BYTES;
    let left = LEFT.get();
    if left > slab(wanted) {
        LEFT.set(left - wanted);
        return Ok(());
    }
    if take_slot(wanted) {
        return Ok(());
    }
    let left = MemtxStats::fetch()?.left();
    // Refresh early, because replicated writes are not counted here.
    LEFT.set((left / 2).min(REFRESH_AFTER_BYTES));
    if left > slab(wanted) {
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
        let has_free_memory = || MemtxStats::fetch().is_ok_and(|memory| memory.left() > slab(*wanted));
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
    let wanted = bytes as i64 + TUPLE_BYTES;
    if MemtxStats::fetch()?.left() < 2 * slab(wanted) {
        refresh_free_slots()?;
        if !(take_slot(wanted) && take_slot(wanted)) {
            return Err(full_error());
        }
    }
    notes::probe(bytes).map_err(|error| if error.code == Code::Storage { full_error() } else { error })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;

    #[test]
    fn user_rows_cannot_take_the_reserve() {
        let memory = |items, items_used, used| MemtxStats { quota: 48 * MIB, items, items_used, used };
        assert_eq!(memory(0, 0, 0).left(), 29 * MIB);
        assert_eq!(memory(20 * MIB, 20 * MIB, 26 * MIB).left(), 7 * MIB);
        assert!(memory(30 * MIB, 30 * MIB, 35 * MIB).left() < 0);
        // No block is left for indexes.
        assert!(memory(20 * MIB, 20 * MIB, 36 * MIB - 1000).left() < 0);
        // Free slots of deleted rows do not count as free memory.
        assert!(memory(30 * MIB, 22 * MIB, 27 * MIB).left() < 0);
        assert_eq!(MemtxStats { quota: 1 << 30, items: 0, items_used: 0, used: 0 }.reserved(), RESERVED_BYTES_MAX);
    }

    #[test]
    fn slab_sizes_match_those_of_tarantool() {
        let seen = [(280, 32 << 10), (1024, 128 << 10), (40_096, 4 << 20), (42_104, 8 << 20), (87_600, 16 << 20)];
        for (tuple, bytes) in seen {
            assert_eq!(slab(tuple), bytes, "of {tuple}");
        }
        assert_eq!(slab(1 << 20), 16 << 20);
    }

    #[test]
    fn free_slots_are_reused_only_for_tuples_of_their_size() {
        FREE_SLOTS.set([(1000, 2000), (2000, 3000)].into());
        assert!(take_slot(990) && take_slot(1000));
        assert!(!take_slot(990) && !take_slot(1500));
        assert!(take_slot(1950) && !take_slot(1950));
        assert!(!take_slot(2001));
    }
}

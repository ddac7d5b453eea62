//! Memory that rows of users leave to the cluster's own log. Without it an instance that is full could not take part in
//! Raft any more once an entry needs more than a few bytes, and then nobody could delete a row.
//!
//! Tuples of about one size lie together in a slab, and the place of one that is gone goes only to another of that
//! size. A new slab is up to 16 MiB large, so a large row can take far more than its bytes.
//!
//! Tarantool says how much there is only through Lua, so that is asked again whenever half as much was written as there
//! was room for, and after 2 MiB.

use super::notes;
use crate::host::{clock, setup};
use model::{Code, Error, Result};
use serde::Deserialize;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The share of `memtx_memory` that is left, and its bound in bytes. An entry has 1 MiB at most, and so have its rows.
const RESERVED_SHARE: i64 = 16;
const RESERVED_BYTES_MAX: i64 = 8 << 20;
/// Tuples and indexes get memory from Tarantool in pieces of this size, and never from one piece both.
const PIECE_BYTES: i64 = 16 << 20;
/// What a tuple takes beside its bytes: its head, and places in indexes.
const TUPLE_BYTES: i64 = 64;
/// A slab has room for at least this many tuples, where that is less than a piece.
const TUPLES_A_SLAB: i64 = 100;
/// The sizes that Tarantool tells apart grow by a twentieth, and by 8 bytes at least.
const SIZE_STEP: i64 = 20;

/// After this many bytes memory is looked at again in any case.
const ASKED_AFTER_BYTES: i64 = 2 << 20;
/// For how long after a refusal memory counts as full, unless there is room for such a row before.
const FULL_S: f64 = 60.0;

thread_local! {
    /// How much may be written until memory is looked at again.
    static LEFT: Cell<i64> = const { Cell::new(0) };
    /// How many bytes may be written into places of tuples that are gone, by the size of a place.
    static PLACES: RefCell<BTreeMap<i64, i64>> = const { RefCell::new(BTreeMap::new()) };
    /// The size of the last row that was refused, and when that was.
    static REFUSED: Cell<Option<(i64, f64)>> = const { Cell::new(None) };
}

/// Tarantool's count of `memtx_memory`, in bytes.
#[derive(Deserialize)]
struct Memory {
    /// All of `memtx_memory`.
    quota: i64,
    /// Memory of tuples, with the places of those that are gone, and without.
    items: i64,
    items_used: i64,
    /// Memory that tuples and indexes use.
    used: i64,
}

impl Memory {
    fn ask() -> Result<Self> {
        ask("memory")
    }

    fn reserved(&self) -> i64 {
        (self.quota / RESERVED_SHARE).min(RESERVED_BYTES_MAX)
    }

    /// Memory that nothing uses yet, which fits any tuple.
    fn free(&self) -> i64 {
        let indexes = self.used - self.items_used;
        let of_indexes = pieces(indexes);
        let free_for_indexes = (self.quota - pieces(self.items) - of_indexes).max(0) + of_indexes - indexes;
        (self.quota - of_indexes - self.items).min(free_for_indexes)
    }

    /// Memory of that which rows of users may still take.
    fn left(&self) -> i64 {
        self.free() - self.reserved()
    }
}

/// The bytes of `memtx_memory` that tuples and indexes use.
pub fn used() -> Result<u64> {
    Memory::ask().map(|memory| memory.used as u64)
}

/// The pieces that the given number of bytes are in, one at least.
fn pieces(bytes: i64) -> i64 {
    (bytes + PIECE_BYTES - 1).div_euclid(PIECE_BYTES).max(1) * PIECE_BYTES
}

/// The slab that a tuple of a size needs when no place is free.
fn slab(bytes: i64) -> i64 {
    ((bytes * TUPLES_A_SLAB) as u64).next_power_of_two().min(PIECE_BYTES as u64) as i64
}

fn ask<T: for<'a> Deserialize<'a>>(function: &str) -> Result<T> {
    let answer = setup::call(function, &[0x90])?;
    rmp_serde::from_slice(&answer).map_err(|e| Error::internal(format!("Tarantool's memory: {e}")))
}

/// Looks at the places of tuples that are gone. Others may take some of them meanwhile.
fn look_at_places() -> Result<()> {
    let places: Vec<(i64, i64)> = ask("places")?;
    PLACES.set(places.into_iter().map(|(size, free)| (size, free / 2)).collect());
    Ok(())
}

/// Takes a place for a tuple; false when none of its size is known.
fn take_place(bytes: i64) -> bool {
    PLACES.with_borrow_mut(|places| {
        let sizes = bytes..=bytes + bytes / SIZE_STEP + TUPLE_BYTES;
        match places.range_mut(sizes).find(|(size, free)| **free >= **size) {
            Some((size, free)) => {
                *free -= size;
                true
            }
            None => false,
        }
    })
}

fn full() -> Error {
    let error = Error::new(Code::Storage, "memtx_memory is full but for what the cluster's own log needs");
    error.with_hint("delete rows, add instances, or start this instance with more memtx_memory")
}

/// Checks whether there is memory for a row of the given size before it is written. `is_on_disk` says whether its table
/// is on vinyl, which keeps rows elsewhere.
///
/// Errors: `Storage` when memory is short.
pub fn admit(bytes: usize, is_on_disk: impl FnOnce() -> bool) -> Result<()> {
    let wanted = bytes as i64 + TUPLE_BYTES;
    let left = LEFT.get();
    if left > slab(wanted) {
        LEFT.set(left - wanted);
        return Ok(());
    }
    if take_place(wanted) {
        return Ok(());
    }
    let left = Memory::ask()?.left();
    // Asked again in good time: what replication writes is not counted here.
    LEFT.set((left / 2).min(ASKED_AFTER_BYTES));
    if left > slab(wanted) {
        return Ok(());
    }
    look_at_places()?;
    if take_place(wanted) || is_on_disk() {
        return Ok(());
    }
    REFUSED.set(Some((wanted, clock::now_s())));
    Err(full())
}

/// Whether a row was refused lately, and another of its size would be too.
pub fn is_full() -> bool {
    let is_refused = |(wanted, at_s): &(i64, f64)| {
        let has_room = || Memory::ask().is_ok_and(|memory| memory.left() > slab(*wanted));
        let has_place = || look_at_places().is_ok() && take_place(*wanted);
        clock::now_s() - at_s < FULL_S && !has_room() && !has_place()
    };
    REFUSED.set(REFUSED.get().filter(is_refused));
    REFUSED.get().is_some()
}

/// Checks before an entry of the given size is proposed that is not small: whether the log and a table would take it
/// just now, and leave what is reserved.
///
/// Errors: `Storage` when memory is short.
pub fn check(bytes: usize) -> Result<()> {
    let wanted = bytes as i64 + TUPLE_BYTES;
    if Memory::ask()?.left() < 2 * slab(wanted) {
        look_at_places()?;
        if !(take_place(wanted) && take_place(wanted)) {
            return Err(full());
        }
    }
    notes::probe(bytes).map_err(|error| if error.code == Code::Storage { full() } else { error })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;

    #[test]
    fn rows_leave_a_share() {
        let memory = |items, items_used, used| Memory { quota: 48 * MIB, items, items_used, used };
        assert_eq!(memory(0, 0, 0).left(), 29 * MIB);
        assert_eq!(memory(20 * MIB, 20 * MIB, 26 * MIB).left(), 7 * MIB);
        assert!(memory(30 * MIB, 30 * MIB, 35 * MIB).left() < 0);
        // No piece is left for indexes.
        assert!(memory(20 * MIB, 20 * MIB, 36 * MIB - 1000).left() < 0);
        // Places of rows that are gone are no room for others.
        assert!(memory(30 * MIB, 22 * MIB, 27 * MIB).left() < 0);
        assert_eq!(Memory { quota: 1 << 30, items: 0, items_used: 0, used: 0 }.reserved(), RESERVED_BYTES_MAX);
    }

    #[test]
    fn slabs_are_as_large_as_the_host_makes_them() {
        let seen = [(280, 32 << 10), (1024, 128 << 10), (40_096, 4 << 20), (42_104, 8 << 20), (87_600, 16 << 20)];
        for (tuple, bytes) in seen {
            assert_eq!(slab(tuple), bytes, "of {tuple}");
        }
        assert_eq!(slab(1 << 20), 16 << 20);
    }

    #[test]
    fn places_go_to_tuples_of_their_size() {
        PLACES.set([(1000, 2000), (2000, 3000)].into());
        assert!(take_place(990) && take_place(1000));
        assert!(!take_place(990) && !take_place(1500));
        assert!(take_place(1950) && !take_place(1950));
        assert!(!take_place(2001));
    }
}

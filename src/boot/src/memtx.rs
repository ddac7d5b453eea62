//! A model of Tarantool's memtx allocator: how much of `memtx_memory` a tuple takes, and how much is left for users'
//! rows beside the reserve for the Raft log.
//!
//! Tuples of similar size share a slab, and the slot of a deleted tuple is reused only for another of that size. A new
//! slab is up to 16 MiB, so a large row can take far more memory than its own size.

use serde::Deserialize;
use std::collections::BTreeMap;

/// The memory reserved for the Raft log is `memtx_memory` divided by this, and at most `RESERVED_BYTES_MAX`. A Raft
/// entry and its rows are at most 1 MiB each.
const RESERVED_SHARE: i64 = 16;
const RESERVED_BYTES_MAX: i64 = 8 << 20;
/// Tarantool's arena hands out memory in blocks of this size; tuples and indexes never share a block.
const BLOCK_BYTES: i64 = 16 << 20;
/// The overhead of a tuple: its header and its index entries.
pub const TUPLE_OVERHEAD_BYTES: i64 = 64;
/// A slab holds at least this many tuples, unless that would exceed a block.
const TUPLES_PER_SLAB: i64 = 100;
/// Tarantool's size classes grow by a twentieth, and by at least 8 bytes.
const SIZE_STEP: i64 = 20;

/// Tarantool's statistics of `memtx_memory`, in bytes.
#[derive(Deserialize)]
pub struct MemtxStats {
    /// All of `memtx_memory`.
    quota: i64,
    /// Memory allocated for tuples, with and without free slots.
    items: i64,
    items_used: i64,
    /// Memory that tuples and indexes use.
    pub used: i64,
}

impl MemtxStats {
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
    pub fn bytes_left_for_rows(&self) -> i64 {
        self.free() - self.reserved()
    }
}

/// Rounds `bytes` up to whole blocks, at least one.
fn round_up_to_blocks(bytes: i64) -> i64 {
    (bytes + BLOCK_BYTES - 1).div_euclid(BLOCK_BYTES).max(1) * BLOCK_BYTES
}

/// The size of the slab that is allocated for such a tuple when no slot is free.
pub fn slab_bytes_for_tuple(bytes: i64) -> i64 {
    ((bytes * TUPLES_PER_SLAB) as u64).next_power_of_two().min(BLOCK_BYTES as u64) as i64
}

/// The bytes available in free tuple slots, by slot size.
#[derive(Default)]
pub struct FreeSlots(BTreeMap<i64, i64>);

impl FromIterator<(i64, i64)> for FreeSlots {
    fn from_iter<I: IntoIterator<Item = (i64, i64)>>(bytes_by_size: I) -> Self {
        Self(bytes_by_size.into_iter().collect())
    }
}

impl FreeSlots {
    /// Uses up a free memtx allocator slot for a tuple of `bytes`. Returns false if no slot of that size is known.
    pub fn take(&mut self, bytes: i64) -> bool {
        let sizes = bytes..=bytes + bytes / SIZE_STEP + TUPLE_OVERHEAD_BYTES;
        match self.0.range_mut(sizes).find(|(size, free)| **free >= **size) {
            Some((size, free)) => {
                *free -= size;
                true
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;

    #[test]
    fn user_rows_cannot_use_the_reserved_memory() {
        let memory = |items, items_used, used| MemtxStats { quota: 48 * MIB, items, items_used, used };
        assert_eq!(memory(0, 0, 0).bytes_left_for_rows(), 29 * MIB);
        assert_eq!(memory(20 * MIB, 20 * MIB, 26 * MIB).bytes_left_for_rows(), 7 * MIB);
        assert!(memory(30 * MIB, 30 * MIB, 35 * MIB).bytes_left_for_rows() < 0);
        // No block is left for indexes.
        assert!(memory(20 * MIB, 20 * MIB, 36 * MIB - 1000).bytes_left_for_rows() < 0);
        // Free slots of deleted rows do not count as free memory.
        assert!(memory(30 * MIB, 22 * MIB, 27 * MIB).bytes_left_for_rows() < 0);
        assert_eq!(MemtxStats { quota: 1 << 30, items: 0, items_used: 0, used: 0 }.reserved(), RESERVED_BYTES_MAX);
    }

    #[test]
    fn slab_sizes_match_those_of_tarantool() {
        let seen = [(280, 32 << 10), (1024, 128 << 10), (40_096, 4 << 20), (42_104, 8 << 20), (87_600, 16 << 20)];
        for (tuple, bytes) in seen {
            assert_eq!(slab_bytes_for_tuple(tuple), bytes, "of {tuple}");
        }
        assert_eq!(slab_bytes_for_tuple(1 << 20), 16 << 20);
    }

    #[test]
    fn free_slots_are_reused_only_for_tuples_of_their_size() {
        let mut slots = FreeSlots::from_iter([(1000, 2000), (2000, 3000)]);
        assert!(slots.take(990) && slots.take(1000));
        assert!(!slots.take(990) && !slots.take(1500));
        assert!(slots.take(1950) && !slots.take(1950));
        assert!(!slots.take(2001));
    }
}

//! A model of Tarantool's memtx allocator, which decides whether tuples fit in `memtx_memory` before they are written.
//!
//! The size of a tuple is rounded up to a *size class*. Each class has slabs of its own, of up to 16 MiB, and the slot
//! of a deleted tuple is reused only within its class. Indexes take whole blocks of 16 MiB. So a write costs the slabs
//! and blocks that it adds: often nothing, and sometimes far more than its size.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Rows leave `memtx_memory` divided by this to the Raft log and other records, and at most `RESERVED_BYTES_MAX`.
const RESERVED_SHARE: i64 = 16;
const RESERVED_BYTES_MAX: i64 = 8 << 20;
/// Tarantool's arena hands out memory in blocks of this size; tuples and indexes never share a block.
const BLOCK_BYTES: i64 = 16 << 20;
/// A slab holds at least this many tuples, unless that would exceed a block.
const TUPLES_PER_SLAB: i64 = 100;
const SLAB_HEADER_BYTES: i64 = 112;
/// Up to this size, each multiple of 8 is a class.
const EVEN_CLASS_BYTES_MAX: i64 = 264;
const CLASS_BYTES_MAX: i64 = (1 << 20) - 8;
/// An entry of a tree takes 16 bytes, in blocks that are about three quarters full.
pub const INDEX_ENTRY_BYTES: i64 = 22;
/// The sizes of the pieces of a record. Only the last piece may have another size, below these.
pub const PIECE_BYTES: [usize; 2] = [4096, 512];
/// The steps of headroom for the record of a DELETE, which can be as large as its rows.
pub const DELETION_STEPS: i64 = 3;

/// Cuts a record into pieces of few size classes, all of which have small slabs.
pub fn pieces(record: &[u8]) -> impl Iterator<Item = &[u8]> {
    let [large, small] = PIECE_BYTES;
    let (whole, rest) = record.split_at(record.len() / large * large);
    whole.chunks(large).chain(rest.chunks(small))
}

/// The step by which Tarantool's quota is raised above `memtx_memory`, for writes that must not be refused.
pub fn headroom_bytes(limit: i64) -> i64 {
    round_up_to_blocks(limit / 4).min(32 * BLOCK_BYTES) + 4 * BLOCK_BYTES
}

fn reserved_bytes(limit: i64) -> i64 {
    (limit / RESERVED_SHARE).min(RESERVED_BYTES_MAX)
}

/// Rounds `bytes` up to whole blocks, at least one.
fn round_up_to_blocks(bytes: i64) -> i64 {
    (bytes + BLOCK_BYTES - 1).div_euclid(BLOCK_BYTES).max(1) * BLOCK_BYTES
}

fn slab_bytes(class: i64) -> i64 {
    ((class.max(SLAB_HEADER_BYTES) * TUPLES_PER_SLAB) as u64).next_power_of_two().min(BLOCK_BYTES as u64) as i64
}

fn slots_per_slab(class: i64) -> i64 {
    (slab_bytes(class) - SLAB_HEADER_BYTES) / class
}

/// The variants of the allocator, with Tarantool's default options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allocator {
    /// Tarantool 2.6: each class is a twentieth larger than the one before.
    Separate,
    /// Later versions: there are 16 classes for each power of two, and a rare class uses the slabs of a larger one.
    Grouped,
}

impl Allocator {
    fn classes(self) -> &'static [i64] {
        fn list(next: fn(i64) -> i64) -> Vec<i64> {
            let after = |class: &i64| (*class < CLASS_BYTES_MAX).then(|| next(*class).min(CLASS_BYTES_MAX));
            std::iter::successors(Some(16), after).collect()
        }
        static SEPARATE: LazyLock<Vec<i64>> = LazyLock::new(|| {
            list(|class| if class < EVEN_CLASS_BYTES_MAX { class + 8 } else { ((class as f32 * 1.05) as i64 + 7) & !7 })
        });
        static GROUPED: LazyLock<Vec<i64>> =
            LazyLock::new(|| list(|class| class + ((1_i64 << (class - 8).ilog2()) / 16).max(8)));
        match self {
            Self::Separate => &SEPARATE,
            Self::Grouped => &GROUPED,
        }
    }

    /// The size class of a tuple with `bytes` of data, which stores the offsets of this many fields.
    pub fn class_of(self, bytes: usize, offsets: i64) -> i64 {
        let header_bytes = if self == Self::Grouped && bytes <= 255 { 10 } else { 14 };
        let size = header_bytes + 4 * offsets + bytes as i64;
        if size <= EVEN_CLASS_BYTES_MAX {
            return (size + 7) & !7;
        }
        let classes = self.classes();
        classes.get(classes.partition_point(|class| *class < size)).copied().unwrap_or(CLASS_BYTES_MAX)
    }
}

/// Tarantool's statistics of memtx, in bytes.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct MemtxStats {
    pub quota: i64,
    /// The slabs of tuples, with their free slots.
    slabs: i64,
    pub indexes: i64,
    /// Tuples and indexes, without any free space.
    pub used: i64,
    /// The records of prepared transactions.
    records: i64,
}

impl MemtxStats {
    /// The memory that belongs to a size class or to indexes, whether it is in use or not.
    pub fn taken(&self) -> i64 {
        self.slabs + round_up_to_blocks(self.indexes)
    }
}

/// Tarantool's statistics of one size class.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct ClassStats {
    class: i64,
    slabs: i64,
    tuples: i64,
}

/// The memory that the rows of a memtx space take beside their data.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct SpaceStats {
    /// The number of indexed fields whose offsets each tuple stores.
    pub offsets: i64,
    indexes: i64,
    index_bytes: i64,
    pub rows: i64,
}

impl SpaceStats {
    /// Counts a new row, and returns the bytes by which the indexes grow. They keep the memory of deleted entries.
    pub fn add_row(&mut self) -> i64 {
        self.rows += 1;
        let row_bytes = self.indexes * INDEX_ENTRY_BYTES;
        (self.rows * row_bytes - self.index_bytes).clamp(0, row_bytes)
    }
}

/// The tuples and index entries that a write adds.
#[derive(Clone, Debug, Default)]
pub struct Demand {
    /// The number of tuples of each size class.
    pub tuples: BTreeMap<i64, i64>,
    pub index_bytes: i64,
}

impl Demand {
    pub fn add(&mut self, class: i64, index_bytes: i64) {
        *self.tuples.entry(class).or_default() += 1;
        self.index_bytes += index_bytes;
    }

    /// Removes a part that has been written.
    pub fn subtract(&mut self, part: &Demand) {
        self.tuples.retain(|class, count| {
            *count -= part.tuples.get(class).unwrap_or(&0);
            *count > 0
        });
        self.index_bytes = (self.index_bytes - part.index_bytes).max(0);
    }
}

/// The kinds of writes, in the order in which they are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Rows that add data.
    Growth,
    /// Rows of a write that adds little or no data in total, such as the audit rows of a DELETE.
    Replacement,
    /// Records that are deleted again soon.
    Record,
    /// Records of transactions that free memory.
    Deletion,
}

/// The state of the allocator as it will be after the writes that have been charged to it.
#[derive(Clone, Debug)]
pub struct Forecast {
    allocator: Allocator,
    limit: i64,
    stats: MemtxStats,
    /// The number of free slots of each class that has slabs.
    free_slots: BTreeMap<i64, i64>,
}

impl Forecast {
    /// `limit` is the option `memtx_memory`.
    pub fn new(allocator: Allocator, limit: i64, stats: MemtxStats, classes: &[ClassStats]) -> Self {
        // Tarantool prefers a new slab to one of which less than an eighth is free. If the slots of such slabs counted
        // when half of the reserve is gone, they would admit rows without end.
        let is_over_limit = stats.taken() - stats.records > limit - reserved_bytes(limit) / 2;
        let free = |it: &ClassStats| {
            let skipped = if is_over_limit { it.tuples / 7 } else { 0 };
            (it.class, (it.slabs * slots_per_slab(it.class) - it.tuples - skipped).max(0))
        };
        Self { allocator, limit, stats, free_slots: classes.iter().map(free).collect() }
    }

    /// The bytes of new slabs and blocks that such writes may still take; negative if too many are taken.
    pub fn bytes_left(&self, priority: Priority) -> i64 {
        let (limit, headroom) = (self.limit, headroom_bytes(self.limit));
        let reserved = reserved_bytes(limit);
        let records = self.stats.records.min(headroom / 2);
        let ceiling = match priority {
            Priority::Growth => (limit - reserved).min(limit / BLOCK_BYTES * BLOCK_BYTES - reserved / 2) + records,
            Priority::Replacement => limit + headroom / 4 + records / 2,
            Priority::Record => limit + headroom * 3 / 4,
            Priority::Deletion => limit + headroom * DELETION_STEPS - headroom / 4,
        };
        ceiling - self.stats.taken()
    }

    /// Charges tuples, as pairs of a class and a count, and index entries. Returns whether they fit; they are charged
    /// even if not.
    pub fn charge(
        &mut self,
        tuples: impl IntoIterator<Item = (i64, i64)>,
        index_bytes: i64,
        priority: Priority,
    ) -> bool {
        let before = self.stats.taken();
        for (class, count) in tuples {
            let lender = self.lender_of(class);
            // A class gets slabs of its own when it has wasted a quarter of a slab in those of another.
            let lent = if lender == class { 0 } else { count.min(slab_bytes(class) / 4 / (lender - class) + 1) };
            self.take_slots(lender, lent);
            self.take_slots(class, count - lent);
        }
        self.stats.indexes += index_bytes;
        self.stats.taken() == before || self.bytes_left(priority) >= 0
    }

    /// Like `charge`, for a whole demand.
    pub fn charge_all(&mut self, demand: &Demand, priority: Priority) -> bool {
        self.charge(demand.tuples.iter().map(|(class, count)| (*class, *count)), demand.index_bytes, priority)
    }

    /// The class in whose slabs the next tuple of a class is stored.
    fn lender_of(&self, class: i64) -> i64 {
        if self.allocator == Allocator::Separate || self.free_slots.contains_key(&class) {
            return class;
        }
        // A group is up to 32 classes with slabs of one size.
        let classes = self.allocator.classes();
        let first = classes.partition_point(|other| slab_bytes(*other) < slab_bytes(class));
        let end = classes.partition_point(|other| slab_bytes(*other) <= slab_bytes(class));
        let mut largest_of_groups = classes[first..end].chunks(32).filter_map(|group| group.last().copied());
        let largest = largest_of_groups.find(|largest| *largest >= class).unwrap_or(class);
        self.free_slots.range(class..=largest).next().map_or(largest, |(lender, _)| *lender)
    }

    fn take_slots(&mut self, class: i64, count: i64) {
        if count == 0 {
            return;
        }
        let free = self.free_slots.entry(class).or_default();
        *free -= count;
        if *free < 0 {
            self.stats.slabs -= free.div_euclid(slots_per_slab(class)) * slab_bytes(class);
            *free = free.rem_euclid(slots_per_slab(class));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Allocator::{Grouped, Separate};
    use super::Priority::{Deletion, Growth, Record, Replacement};
    use super::*;

    const MIB: i64 = 1 << 20;

    /// An instance of 128 MiB with tuples of 1,024 bytes, of which a slab of 128 KiB holds 127.
    fn forecast(allocator: Allocator, slabs_mib: i64, free_slots: i64) -> Forecast {
        let class = ClassStats { class: 1024, slabs: slabs_mib * 8, tuples: slabs_mib * 8 * 127 - free_slots };
        Forecast::new(allocator, 128 * MIB, MemtxStats { slabs: slabs_mib * MIB, ..MemtxStats::default() }, &[class])
    }

    #[test]
    fn classes_and_slabs_match_those_of_tarantool_2_6() {
        let seen = [(14, 32), (15, 40), (247, 280), (1009, 1080), (40_009, 40_096), (500_013, 507_624)];
        for (bytes, class) in seen {
            assert_eq!(Separate.class_of(bytes, 1), class, "of {bytes}");
        }
        let seen = [(280, 32 << 10), (1024, 128 << 10), (40_096, 4 << 20), (42_104, 8 << 20), (87_600, 16 << 20)];
        for (class, bytes) in seen {
            assert_eq!(slab_bytes(class), bytes, "of {class}");
        }
    }

    #[test]
    fn a_few_large_rows_of_different_sizes_take_a_slab_each_unless_classes_are_grouped() {
        let rows = |allocator: Allocator| (0..7).map(move |n| (allocator.class_of(100_000 + n * 20_000, 0), 1));
        assert!(forecast(Separate, 0, 0).charge(rows(Separate).take(6), 0, Growth));
        assert!(!forecast(Separate, 0, 0).charge(rows(Separate), 0, Growth));
        assert!(forecast(Grouped, 88, 0).charge(rows(Grouped), 0, Growth));
    }

    #[test]
    fn full_memory_admits_only_free_slots_and_writes_of_higher_priority() {
        let fits = |class, count, priority| forecast(Separate, 104, 500).charge([(class, count)], 0, priority);
        assert!(fits(1024, 500, Growth) && !fits(1024, 501, Growth) && !fits(976, 1, Growth));
        assert!(fits(1024, 20_000, Replacement) && !fits(1024, 50_000, Replacement));
        assert!(fits(1024, 50_000, Record) && !fits(1024, 100_000, Record));
        assert!(fits(1024, 250_000, Deletion) && !fits(1024, 300_000, Deletion));
    }

    #[test]
    fn slots_of_nearly_full_slabs_do_not_count_beyond_the_limit() {
        assert!(!forecast(Separate, 113, 500).charge([(1024, 1)], 0, Growth));
        assert!(forecast(Separate, 113, 50_000).charge([(1024, 40_000)], 0, Growth));
    }

    #[test]
    fn indexes_take_whole_blocks_and_reuse_the_entries_of_deleted_rows() {
        assert!(forecast(Separate, 100, 0).charge([], 16 * MIB, Growth));
        assert!(!forecast(Separate, 100, 0).charge([], 16 * MIB + 1, Growth));
        let mut space = SpaceStats { offsets: 0, indexes: 2, index_bytes: 22 * INDEX_ENTRY_BYTES, rows: 10 };
        assert_eq!([space.add_row(), space.add_row()], [0, 2 * INDEX_ENTRY_BYTES]);
    }

    #[test]
    fn pieces_have_few_sizes_and_lose_nothing() {
        for len in (0..20_000).step_by(97) {
            let record: Vec<u8> = (0..len).map(|at| at as u8).collect();
            assert_eq!(pieces(&record).collect::<Vec<_>>().concat(), record);
            assert!(pieces(&record).all(|piece| piece.len() == PIECE_BYTES[0] || piece.len() <= PIECE_BYTES[1]));
        }
    }
}

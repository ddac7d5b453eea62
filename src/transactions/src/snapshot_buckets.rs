//! The buckets that a snapshot can read on one master: those that were there when it was pinned.
//!
//! The rows of a bucket that moves away stay unchanged on its source until they are deleted. They belong to a snapshot
//! that is older than the Raft entry which has changed the owner, because all writes of the new owner follow that entry.

use model::Timestamp;
use sharding::BucketRange;
use std::rc::Rc;

#[derive(Clone, Debug)]
pub struct SnapshotBuckets {
    /// The buckets that the master owned when the snapshot was pinned, as sorted ranges that are not adjacent.
    pinned: Rc<[BucketRange]>,
    /// The part of `pinned` that has been here ever since.
    present: Rc<[BucketRange]>,
    departures: Vec<Departure>,
}

#[derive(Clone, Debug)]
struct Departure {
    buckets: BucketRange,
    /// The last Raft entry at which they are known to have been here.
    last_index: u64,
    has_rows: bool,
}

impl SnapshotBuckets {
    pub fn new(owned: Rc<[BucketRange]>) -> Self {
        Self { pinned: Rc::clone(&owned), present: owned, departures: Vec::new() }
    }

    /// Takes note of the buckets that the master owns now. It owned the earlier ones up to the entry `last_index`.
    pub fn set_owned(&mut self, owned: &[BucketRange], last_index: u64) {
        let left = subtract(&self.present, owned);
        if !left.is_empty() {
            self.present = subtract(&self.present, &left).into();
            self.departures.extend(left.into_iter().map(|buckets| Departure { buckets, last_index, has_rows: true }));
        }
    }

    /// Whether this master has the rows that these buckets had at a timestamp.
    pub fn has_rows(&self, buckets: BucketRange, at: Timestamp) -> bool {
        let mut departures = self.departures.iter().filter(|it| it.buckets.overlaps(buckets));
        self.pinned.iter().any(|own| own.first <= buckets.first && buckets.last <= own.last)
            && departures.all(|it| it.has_rows && at.index <= it.last_index)
    }

    /// Like `has_rows`, for all buckets of the pin.
    pub fn is_complete(&self, at: Timestamp) -> bool {
        self.departures.iter().all(|it| self.has_rows(it.buckets, at))
    }

    pub fn has_departed_buckets(&self) -> bool {
        !self.departures.is_empty()
    }

    /// Whether the snapshot may still read rows that these buckets have left behind.
    pub fn needs_rows_of(&self, moved: BucketRange) -> bool {
        self.departures.iter().any(|it| it.has_rows && it.buckets.overlaps(moved))
    }

    /// Must precede the deletion of the rows that these buckets have left behind.
    pub fn forget_rows_of(&mut self, moved: BucketRange) {
        self.departures.iter_mut().filter(|it| it.buckets.overlaps(moved)).for_each(|it| it.has_rows = false);
    }
}

/// Returns the buckets of `ranges` that are not in `others`. Both are sorted.
fn subtract(ranges: &[BucketRange], others: &[BucketRange]) -> Vec<BucketRange> {
    let mut rest = Vec::new();
    for range in ranges {
        let (mut first, start) = (range.first, others.partition_point(|other| other.last < range.first));
        for other in others[start..].iter().take_while(|other| other.first <= range.last) {
            rest.extend((first < other.first).then(|| BucketRange::new(first, other.first - 1)));
            first = other.last + 1;
        }
        rest.extend((first <= range.last).then(|| BucketRange::new(first, range.last)));
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: u32, last: u32) -> BucketRange {
        BucketRange::new(first, last)
    }

    /// Buckets 4 to 6 of 1 to 10 leave after entry 7, and 11 to 20 arrive.
    fn after_a_move() -> SnapshotBuckets {
        let mut buckets = SnapshotBuckets::new([range(1, 10)].into());
        buckets.set_owned(&[range(1, 3), range(7, 20)], 7);
        buckets
    }

    #[test]
    fn moved_rows_belong_only_to_a_snapshot_from_before_the_move() {
        let (buckets, before, after) = (after_a_move(), Timestamp { index: 7, counter: 99 }, Timestamp::of_entry(8));
        assert!(buckets.has_rows(range(1, 10), before) && buckets.is_complete(before));
        assert!(!buckets.has_rows(range(3, 4), after) && !buckets.is_complete(after));
        assert!(buckets.has_rows(range(1, 3), after) && buckets.has_rows(range(7, 10), after));
        assert!(!buckets.has_rows(range(10, 11), before));
    }

    #[test]
    fn deleted_rows_stay_unreadable_when_their_buckets_return() {
        let mut buckets = after_a_move();
        assert!(buckets.needs_rows_of(range(4, 6)) && !buckets.needs_rows_of(range(7, 20)));
        buckets.forget_rows_of(range(4, 6));
        buckets.set_owned(&[range(1, 20)], 9);
        assert!(!buckets.has_rows(range(5, 5), Timestamp::of_entry(7)));
        buckets.set_owned(&[], 11);
        assert!(!buckets.needs_rows_of(range(4, 6)) && !buckets.needs_rows_of(range(11, 20)));
        assert!(buckets.has_rows(range(7, 10), Timestamp::of_entry(7)));
    }
}

//! Receipts: records, stored with a replicaset's data, of which buckets that data contains.
//!
//! The catalog says who owns a bucket, but data restored from a backup can be older than the move that brought the
//! bucket, or newer than a restored catalog. So each move leaves a receipt beside the rows on both sides, and a master
//! compares its receipts with the catalog before it serves.

use crate::map::{BucketRange, OwnedRange};
use model::{BucketId, Epoch};
use std::collections::BTreeMap;

/// A durable record of the last thing that a move did to the local rows of some buckets. The epoch is the buckets'
/// ownership version at the move's destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketMoveReceipt {
    /// All rows of the buckets have arrived here by a move with this epoch.
    Stored(Epoch),
    /// The rows were deleted. The epoch is 0 when they were only a partial copy.
    Deleted(Epoch),
}

/// Values for ranges of buckets that do not overlap. Neighbours with equal values are merged.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RangeMap<T>(BTreeMap<BucketId, (BucketId, T)>);

impl<T> Default for RangeMap<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Copy + PartialEq> RangeMap<T> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All ranges with a value, in order.
    pub fn iter(&self) -> impl Iterator<Item = (BucketRange, T)> {
        self.0.iter().map(|(first, (last, value))| (BucketRange::new(*first, *last), *value))
    }

    /// Returns the entries of this map that have no identical entry (same bounds and value) in `other`.
    pub fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (BucketRange, T)> {
        self.iter().filter(|(buckets, value)| other.0.get(&buckets.first) != Some(&(buckets.last, *value)))
    }

    /// Returns the value of a bucket, and the last bucket of the run with that value.
    fn get(&self, bucket: BucketId) -> (Option<T>, BucketId) {
        match self.0.range(..=bucket).next_back() {
            Some((_, (last, value))) if *last >= bucket => (Some(*value), *last),
            _ => (None, self.0.range(bucket..).next().map_or(BucketId::MAX, |(next, _)| next - 1)),
        }
    }

    /// Sets or clears the value of all these buckets.
    pub fn set(&mut self, buckets: BucketRange, value: Option<T>) {
        let touching = self.0.range(..=buckets.last + 1).rev().take_while(|(_, (last, _))| last + 1 >= buckets.first);
        let touching: Vec<(BucketId, (BucketId, T))> = touching.map(|(first, rest)| (*first, *rest)).collect();
        let mut merged = buckets;
        for (first, (last, old)) in touching {
            self.0.remove(&first);
            if Some(old) == value {
                merged = BucketRange::new(merged.first.min(first), merged.last.max(last));
                continue;
            }
            if first < buckets.first {
                self.0.insert(first, (buckets.first - 1, old));
            }
            if last > buckets.last {
                self.0.insert(buckets.last + 1, (last, old));
            }
        }
        self.0.extend(value.map(|value| (merged.first, (merged.last, value))));
    }
}

/// Returns the buckets in `owned` whose rows the local data lacks according to `receipts`. `received` are the buckets
/// that reached their owner by a move with a receipt; all others started empty there, or were moved before receipts
/// existed.
pub fn missing_buckets<'a>(
    owned: impl IntoIterator<Item = &'a OwnedRange>,
    received: &RangeMap<()>,
    receipts: &RangeMap<BucketMoveReceipt>,
) -> Vec<BucketRange> {
    let mut missing = RangeMap::default();
    for range in owned {
        let mut first = range.buckets.first;
        while first <= range.buckets.last {
            let ((was_received, same_until), (receipt, receipt_until)) = (received.get(first), receipts.get(first));
            let last = range.buckets.last.min(same_until).min(receipt_until);
            let is_missing = match receipt {
                Some(BucketMoveReceipt::Stored(epoch)) if epoch >= range.epoch => false,
                Some(BucketMoveReceipt::Deleted(epoch)) if epoch > range.epoch => true,
                _ => was_received.is_some(),
            };
            if is_missing {
                missing.set(BucketRange::new(first, last), Some(()));
            }
            first = last + 1;
        }
    }
    missing.iter().map(|(buckets, ())| buckets).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn map<T: Copy + PartialEq>(ranges: &[(BucketId, BucketId, T)]) -> RangeMap<T> {
        let mut map = RangeMap::default();
        ranges.iter().for_each(|(first, last, value)| map.set(BucketRange::new(*first, *last), Some(*value)));
        map
    }

    /// The missing ranges among the buckets 1 to 10, owned in epoch 3.
    fn missing_with(
        received: &[(BucketId, BucketId, ())],
        receipts: &[(BucketId, BucketId, BucketMoveReceipt)],
    ) -> String {
        let owned = OwnedRange { buckets: BucketRange::new(1, 10), replicaset: "r".into(), epoch: 3 };
        missing_buckets([&owned], &map(received), &map(receipts)).iter().map(|range| format!("[{range}]")).collect()
    }

    #[test]
    fn received_buckets_are_missing_from_data_restored_from_before_the_move() {
        let received = [(3, 12, ())];
        assert_eq!(missing_with(&received, &[]), "[3-10]");
        assert_eq!(missing_with(&received, &[(5, 6, BucketMoveReceipt::Stored(3))]), "[3-4][7-10]");
        assert_eq!(missing_with(&received, &[(1, 10, BucketMoveReceipt::Stored(3))]), "");
        // They were here before, left, and came back after the backup.
        assert_eq!(missing_with(&received, &[(1, 10, BucketMoveReceipt::Stored(1))]), "[3-10]");
        assert_eq!(missing_with(&received, &[(1, 10, BucketMoveReceipt::Deleted(2))]), "[3-10]");
    }

    #[test]
    fn initially_assigned_buckets_are_not_reported_as_missing() {
        assert_eq!(missing_with(&[], &[]), "");
        assert_eq!(
            missing_with(&[], &[(1, 4, BucketMoveReceipt::Deleted(2)), (5, 9, BucketMoveReceipt::Deleted(0))]),
            ""
        );
    }

    #[test]
    fn buckets_that_moved_away_are_missing_under_an_older_catalog() {
        assert_eq!(missing_with(&[], &[(9, 20, BucketMoveReceipt::Deleted(4))]), "[9-10]");
    }

    proptest! {
        #[test]
        fn a_range_map_has_the_last_value_of_each_bucket_in_the_fewest_ranges(
            steps in proptest::collection::vec((1u32..20, 0u32..8, proptest::option::of(0u8..3)), 0..30),
        ) {
            let (mut map, mut flat) = (RangeMap::default(), [None; 30]);
            for (first, more, value) in steps {
                map.set(BucketRange::new(first, first + more), value);
                flat[first as usize..=(first + more) as usize].fill(value);
            }
            for (bucket, value) in (0..).zip(flat) {
                prop_assert_eq!(map.get(bucket).0, value);
            }
            let runs = flat.chunk_by(|a, b| a == b).filter(|run| run[0].is_some()).count();
            prop_assert_eq!(map.iter().count(), runs);
        }
    }
}

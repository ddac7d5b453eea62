//! The bucket map of a tier: the owner of each bucket, and its epoch, which grows with each change of owner.
//!
//! The catalog stores ranges, so millions of contiguous buckets take almost no space. Routers look up single buckets
//! millions of times a second, in a flat array built from the ranges.

use model::{BucketId, Code, Epoch, Error, ReplicasetName, Result};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum number of buckets in a tier, and the highest bucket id in any tier.
pub const BUCKETS_MAX: u32 = 1 << 24;
pub const BUCKET_ID_MAX: BucketId = 1 << 31;
/// Maps up to this size are looked up in a flat array (two bytes a bucket), larger ones by binary search.
const FLAT_BUCKETS_MAX: u32 = 1 << 16;
/// The epoch of the first owner.
pub const FIRST_EPOCH: Epoch = 1;

/// A range of buckets, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BucketRange {
    pub first: BucketId,
    pub last: BucketId,
}

impl BucketRange {
    pub fn new(first: BucketId, last: BucketId) -> Self {
        Self { first, last }
    }

    /// Returns the number of buckets; 0 if `first` is above `last`.
    pub fn count(self) -> u32 {
        if self.first <= self.last { (self.last - self.first).saturating_add(1) } else { 0 }
    }

    pub fn contains(self, bucket: BucketId) -> bool {
        self.first <= bucket && bucket <= self.last
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl fmt::Display for BucketRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

/// A range of buckets with one owner and one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedRange {
    pub buckets: BucketRange,
    pub replicaset: ReplicasetName,
    pub epoch: Epoch,
}

/// The owners of all buckets of a tier: no gap, no overlap, neighbours merged where owner and epoch
/// are the same. Serialised as its ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<OwnedRange>", into = "Vec<OwnedRange>")]
pub struct BucketMap {
    ranges: Vec<OwnedRange>,
    /// The index of each bucket's range; empty if the map is too large.
    flat: Box<[u16]>,
}

impl BucketMap {
    /// A map in which one replicaset owns everything.
    ///
    /// Errors: `Argument` for an invalid count.
    pub fn new(bucket_count: u32, owner: ReplicasetName) -> Result<Self> {
        let buckets = BucketRange::new(1, bucket_count);
        Self::from_ranges(vec![OwnedRange { buckets, replicaset: owner, epoch: FIRST_EPOCH }])
    }

    /// A map of these ranges.
    ///
    /// Errors: `Argument` when they are not in order, without gap or overlap.
    pub fn from_ranges(ranges: Vec<OwnedRange>) -> Result<Self> {
        let start = ranges.first().map_or(1, |range| range.buckets.first.max(1));
        let mut next = start;
        for range in &ranges {
            let BucketRange { first, last } = range.buckets;
            if first != next || last < first || last > BUCKET_ID_MAX || last - start >= BUCKETS_MAX {
                let message = format!(
                    "the bucket ranges have a gap, an overlap or an end past {BUCKETS_MAX} at {}",
                    range.buckets
                );
                return Err(Error::new(Code::Argument, message));
            }
            next = last + 1;
        }
        if ranges.is_empty() {
            return Err(Error::new(Code::Argument, "a bucket map must have at least one bucket"));
        }
        Ok(Self::build(ranges))
    }

    /// Merges adjacent ranges and builds the flat array. The ranges must have no gaps or overlaps.
    fn build(ranges: Vec<OwnedRange>) -> Self {
        let mut merged: Vec<OwnedRange> = Vec::with_capacity(ranges.len());
        for range in ranges {
            match merged.last_mut() {
                Some(last) if last.replicaset == range.replicaset && last.epoch == range.epoch => {
                    last.buckets.last = range.buckets.last;
                }
                _ => merged.push(range),
            }
        }
        let mut map = Self { ranges: merged, flat: Box::default() };
        if map.bucket_count() <= FLAT_BUCKETS_MAX {
            // At most as many ranges as buckets, so the numbers fit.
            let numbered = map.ranges.iter().zip(0u16..=u16::MAX);
            map.flat = numbered.flat_map(|(range, n)| std::iter::repeat_n(n, range.buckets.count() as usize)).collect();
        }
        map
    }

    pub fn bucket_count(&self) -> u32 {
        self.buckets().count()
    }

    /// All buckets of the tier.
    pub fn buckets(&self) -> BucketRange {
        let ends = self.ranges.first().zip(self.ranges.last());
        ends.map_or(BucketRange::new(1, 0), |(first, last)| BucketRange::new(first.buckets.first, last.buckets.last))
    }

    fn covers(&self, buckets: BucketRange) -> bool {
        buckets.count() > 0 && self.buckets().contains(buckets.first) && self.buckets().contains(buckets.last)
    }

    /// All ranges in order of buckets.
    pub fn ranges(&self) -> &[OwnedRange] {
        &self.ranges
    }

    /// The range that holds the bucket; None for a bucket outside the map.
    #[inline]
    pub fn lookup(&self, bucket: BucketId) -> Option<&OwnedRange> {
        let at = bucket.checked_sub(self.buckets().first)? as usize;
        if let Some(&n) = self.flat.get(at) {
            return self.ranges.get(usize::from(n));
        }
        let n = self.ranges.partition_point(|range| range.buckets.last < bucket);
        self.ranges.get(n).filter(|range| range.buckets.contains(bucket))
    }

    #[inline]
    pub fn owner(&self, bucket: BucketId) -> Option<&ReplicasetName> {
        self.lookup(bucket).map(|range| &range.replicaset)
    }

    /// The ranges that `replicaset` owns, in order.
    pub fn owned_by<'a>(&'a self, replicaset: &'a ReplicasetName) -> impl Iterator<Item = &'a OwnedRange> {
        self.ranges.iter().filter(move |range| range.replicaset == *replicaset)
    }

    /// Returns the number of buckets that `replicaset` owns.
    pub fn count_of(&self, replicaset: &ReplicasetName) -> u32 {
        self.owned_by(replicaset).map(|range| range.buckets.count()).sum()
    }

    /// Whether `replicaset` owns every bucket of the range.
    pub fn owns(&self, replicaset: &ReplicasetName, buckets: BucketRange) -> bool {
        self.covers(buckets) && self.overlapping(buckets).all(|range| range.replicaset == *replicaset)
    }

    /// The highest epoch in the range; 0 when it lies outside the map.
    pub fn epoch_of(&self, buckets: BucketRange) -> Epoch {
        self.overlapping(buckets).map(|range| range.epoch).max().unwrap_or(0)
    }

    /// Returns the ranges that overlap `buckets`.
    fn overlapping(&self, buckets: BucketRange) -> impl Iterator<Item = &OwnedRange> {
        let from = self.ranges.partition_point(|range| range.buckets.last < buckets.first);
        self.ranges[from..].iter().take_while(move |range| range.buckets.first <= buckets.last)
    }

    /// Assigns a range to `owner` with a single new epoch, one above the highest in the range. Returns that epoch.
    ///
    /// Errors: `Argument` when the range is not inside the map.
    pub fn assign(&mut self, buckets: BucketRange, owner: &ReplicasetName) -> Result<Epoch> {
        if !self.covers(buckets) {
            let message = format!("buckets {buckets} are not among the tier's {} buckets", self.bucket_count());
            return Err(Error::new(Code::Argument, message));
        }
        let epoch = self.epoch_of(buckets).saturating_add(1);
        let mut ranges = Vec::with_capacity(self.ranges.len() + 2);
        for range in self.ranges.drain(..) {
            let BucketRange { first, last } = range.buckets;
            if first < buckets.first {
                let before = BucketRange::new(first, last.min(buckets.first - 1));
                ranges.push(OwnedRange { buckets: before, ..range.clone() });
            }
            if range.buckets.contains(buckets.first) {
                ranges.push(OwnedRange { buckets, replicaset: owner.clone(), epoch });
            }
            if last > buckets.last {
                let behind = BucketRange::new(first.max(buckets.last + 1), last);
                ranges.push(OwnedRange { buckets: behind, ..range });
            }
        }
        *self = Self::build(ranges);
        Ok(epoch)
    }
}

impl TryFrom<Vec<OwnedRange>> for BucketMap {
    type Error = Error;

    fn try_from(ranges: Vec<OwnedRange>) -> Result<Self> {
        Self::from_ranges(ranges)
    }
}

impl From<BucketMap> for Vec<OwnedRange> {
    fn from(map: BucketMap) -> Self {
        map.ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn name(n: usize) -> ReplicasetName {
        format!("r{n}").into()
    }

    fn show(map: &BucketMap) -> String {
        let show = |r: &OwnedRange| format!("{} {} @{}", r.buckets, r.replicaset, r.epoch);
        map.ranges().iter().map(show).collect::<Vec<_>>().join(", ")
    }

    proptest! {
        /// Compares with the simplest model: one owner and one epoch per bucket.
        #[test]
        fn a_map_behaves_like_an_array_of_owners(
            count in 1u32..200,
            steps in proptest::collection::vec((0u32..220, 0u32..220, 0usize..4), 0..30),
        ) {
            let mut map = BucketMap::new(count, name(0)).unwrap();
            let mut plain = vec![(name(0), FIRST_EPOCH); count as usize];
            for (first, last, owner) in steps {
                let valid = 1 <= first && first <= last && last <= count;
                match map.assign(BucketRange::new(first, last), &name(owner)) {
                    Ok(epoch) => {
                        prop_assert!(valid);
                        let part = &mut plain[first as usize - 1..last as usize];
                        prop_assert_eq!(epoch, 1 + part.iter().map(|(_, e)| *e).max().unwrap());
                        part.fill((name(owner), epoch));
                    }
                    Err(_) => prop_assert!(!valid),
                }
            }
            let looked_up = |map: &BucketMap| (1..=count).map(|b| map.lookup(b).map(|r| (r.replicaset.clone(), r.epoch)).unwrap()).collect::<Vec<_>>();
            prop_assert_eq!(looked_up(&map), plain.clone());
            prop_assert_eq!(map.bucket_count(), count);
            prop_assert!(map.lookup(0).is_none() && map.lookup(count + 1).is_none());
            let counts: u32 = (0..4).map(|n| map.count_of(&name(n))).sum();
            prop_assert_eq!(counts, count);
            prop_assert!(map.ranges().windows(2).all(|w| (&w[0].replicaset, w[0].epoch) != (&w[1].replicaset, w[1].epoch)));
            let searched = BucketMap { ranges: map.ranges.clone(), flat: Box::default() };
            prop_assert_eq!(looked_up(&searched), plain);
            prop_assert!(searched.lookup(0).is_none() && searched.lookup(count + 1).is_none());
        }
    }

    #[test]
    fn ranges_split_and_merge() {
        let mut map = BucketMap::new(3000, name(1)).unwrap();
        map.assign(BucketRange::new(1001, 2000), &name(2)).unwrap();
        assert_eq!(show(&map), "1-1000 r1 @1, 1001-2000 r2 @2, 2001-3000 r1 @1");
        map.assign(BucketRange::new(2001, 2500), &name(2)).unwrap();
        assert_eq!(show(&map), "1-1000 r1 @1, 1001-2500 r2 @2, 2501-3000 r1 @1");
        assert!(map.owns(&name(2), BucketRange::new(1500, 2500)));
        assert!(!map.owns(&name(2), BucketRange::new(1500, 2501)));
        map.assign(BucketRange::new(1, 3000), &name(1)).unwrap();
        assert_eq!(show(&map), "1-3000 r1 @3");
    }

    #[test]
    fn a_map_with_an_offset_has_only_its_own_buckets() {
        let only = OwnedRange { buckets: BucketRange::new(2, 3), replicaset: name(1), epoch: 1 };
        let map = BucketMap::from_ranges(vec![only]).unwrap();
        assert_eq!([1, 2, 3, 4].map(|bucket| map.lookup(bucket).is_some()), [false, true, true, false]);
        assert_eq!(map.bucket_count(), 2);
    }

    #[test]
    fn broken_ranges_are_refused() {
        let range = |first, last| OwnedRange { buckets: BucketRange::new(first, last), replicaset: name(1), epoch: 1 };
        let refused = |ranges| BucketMap::from_ranges(ranges).is_err();
        assert!(refused(vec![]));
        assert!(refused(vec![range(0, 3)]));
        assert!(refused(vec![range(2, BUCKETS_MAX + 2)]));
        assert!(refused(vec![range(BUCKET_ID_MAX, BUCKET_ID_MAX + 1)]));
        assert!(refused(vec![range(1, 3), range(5, 6)]));
        assert!(refused(vec![range(1, 3), range(3, 6)]));
        assert!(refused(vec![range(1, 0)]));
        assert!(refused(vec![range(1, u32::MAX)]));
        assert!(BucketMap::new(0, name(1)).is_err());
        assert!(BucketMap::new(BUCKETS_MAX, name(1)).is_ok());
    }
}

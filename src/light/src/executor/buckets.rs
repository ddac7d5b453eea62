//! Scans of the primary index of a sharded table, which is ordered by bucket first.
//!
//! | the scan knows | it reads | cost |
//! |---|---|---|
//! | the sharding key | that bucket | the rows |
//! | the start of a range of integers in that key | the bucket of each integer in turn | the rows, if keys are dense |
//! | neither, and needs an order | the first row of every bucket, then merges | the buckets and the rows |
//! | neither | each bucket in turn | the buckets and the rows |
//!
//! For `WHERE id > 100 ORDER BY id LIMIT 2`, a storage hashes 101, and skips it if another replicaset owns its bucket.
//! It looks up 102, 103 and so on until it has two rows. After many missing keys it merges the buckets instead, from the
//! key that it has reached.

use super::scan::{Bound, BoundedScan, KeyPrefixRun, Tuple};
use super::{Consumer, Execution, Flow, Step};
use crate::plan::KeySource;
use crate::value::{compare, read_operand, search_key};
use crate::{Budget, Outcome};
use crud::row::bucket_of_stored;
use crud::scan::{Direction, contains};
use model::msgpack::write_array_len;
use model::{BucketId, Value};
use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// Looking up the integers of a range one by one stops after this many misses, plus `MISSES_PER_ROW` for each row
/// found.
const MISSES_MAX: usize = 64;
const MISSES_PER_ROW: usize = 8;
/// A range of up to this many integers is always looked up one by one: that is cheaper than visiting every bucket.
const SHORT_RANGE: u64 = 1_000;

/// The next row of a bucket in a merge.
struct Head {
    /// The value of the column that orders the merge.
    value: Value,
    descending: bool,
    /// The tuple's bytes in the merge's buffer.
    tuple: std::ops::Range<usize>,
}

impl Ord for Head {
    /// Orders heads for a max-heap: the greatest is the one whose row the scan returns first.
    fn cmp(&self, other: &Self) -> Ordering {
        let order = compare(&self.value, &other.value);
        if self.descending { order } else { order.reverse() }
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head {}

fn run_in<'r>(bucket: BucketId, prefix: &'r [&'r Value]) -> KeyPrefixRun<'r> {
    KeyPrefixRun { bucket: Some(bucket), prefix, is_bounded: true, skips_nulls: false }
}

impl<'a> Execution<'a> {
    pub(super) fn scan_buckets(
        &mut self,
        search: &BoundedScan<'_>,
        prefix: &[&Value],
        tuple: &mut Tuple,
        consumer: Consumer<'_, 'a>,
    ) -> Step {
        let Some(sources) = &search.scan.sharding_key else {
            return self.scan_every_bucket(search, prefix, search.near.as_ref(), tuple, consumer);
        };
        if sources.iter().any(|source| matches!(source, KeySource::Range)) {
            return self.scan_integers(search, sources, prefix, tuple, consumer);
        }
        match self.own_bucket(search, sources, prefix)? {
            Some(bucket) => self.scan_run(search, run_in(bucket, prefix), tuple, consumer),
            None => Ok(Flow::Continue),
        }
    }

    /// Returns the bucket of a key, if the request covers it. The value of `KeySource::Range` is the last of the prefix.
    fn own_bucket(
        &self,
        search: &BoundedScan<'_>,
        sources: &[KeySource],
        prefix: &[&Value],
    ) -> Outcome<Option<BucketId>> {
        self.budget.charge(4)?;
        let table = &search.layout.table;
        let bucket = match sources {
            [KeySource::Prefix(at)] => sharding::bucket_of_key(table, search.bucket_count, &[prefix[*at]])?,
            [KeySource::Range] => sharding::bucket_of_key(table, search.bucket_count, &prefix[prefix.len() - 1..])?,
            _ => {
                let mut key = Vec::with_capacity(sources.len());
                for (source, position) in sources.iter().zip(&search.layout.sharding) {
                    key.push(match source {
                        KeySource::Prefix(at) => prefix[*at].clone(),
                        KeySource::Range => prefix[prefix.len() - 1].clone(),
                        KeySource::Value(expr) => {
                            let value = expr.evaluate(&self.frame, self.budget)?;
                            match search_key(&value, table.columns[*position].ty)? {
                                Some(key) if key.side.is_eq() => key.value,
                                _ => return Ok(None),
                            }
                        }
                    });
                }
                sharding::bucket_of_key(table, search.bucket_count, &key.iter().collect::<Vec<_>>())?
            }
        };
        Ok(contains(search.local.buckets, bucket).then_some(bucket))
    }

    /// Looks up each integer of the range in its bucket, while enough of them have rows.
    fn scan_integers(
        &mut self,
        search: &BoundedScan<'_>,
        sources: &[KeySource],
        prefix: &[&Value],
        tuple: &mut Tuple,
        consumer: Consumer<'_, 'a>,
    ) -> Step {
        let step: i64 = if search.descending { -1 } else { 1 };
        // The first and the last integer of the range; None if an exclusive bound is at the end of all integers.
        let inside = |bound: &Option<Bound>, step: i64, unbounded: Option<i64>| match bound {
            Some(Bound { value: Value::Integer(at), is_inclusive, .. }) => {
                at.checked_add(if *is_inclusive { 0 } else { step })
            }
            _ => unbounded,
        };
        if search.near.is_none() {
            return self.scan_every_bucket(search, prefix, None, tuple, consumer);
        }
        let storable = search.layout.table.columns[search.columns[prefix.len()]].ty.integer_value_range();
        let end = Some(*if search.descending { storable.start() } else { storable.end() });
        let Some((mut next, last)) = inside(&search.near, step, None).zip(inside(&search.far, -step, end)) else {
            return Ok(Flow::Continue);
        };
        let mut misses_left = MISSES_MAX;
        while next.cmp(&last) != step.cmp(&0) {
            let value = Value::Integer(next);
            if misses_left == 0 && next.abs_diff(last) > SHORT_RANGE {
                return self.scan_every_bucket(search, prefix, Some(&Bound::new(value, true)), tuple, consumer);
            }
            let (only, extended);
            let key: &[&Value] = if prefix.is_empty() {
                only = [&value];
                &only
            } else {
                extended = [prefix, &[&value]].concat();
                &extended
            };
            if let Some(bucket) = self.own_bucket(search, sources, key)? {
                let mut has_rows = false;
                let run = KeyPrefixRun { is_bounded: false, ..run_in(bucket, key) };
                let flow = self.scan_run(search, run, tuple, &mut |this| {
                    has_rows = true;
                    consumer(this)
                })?;
                if flow == Flow::Stop {
                    return Ok(flow);
                }
                misses_left = if has_rows { misses_left + MISSES_PER_ROW } else { misses_left.saturating_sub(1) };
            }
            let Some(following) = next.checked_add(step) else { break };
            next = following;
        }
        Ok(Flow::Continue)
    }

    fn scan_every_bucket(
        &mut self,
        search: &BoundedScan<'_>,
        prefix: &[&Value],
        near: Option<&Bound>,
        tuple: &mut Tuple,
        consumer: Consumer<'_, 'a>,
    ) -> Step {
        if search.scan.order.is_none() && prefix.is_empty() && search.scan.range.is_open() {
            let whole_index = KeyPrefixRun { bucket: None, prefix, is_bounded: false, skips_nulls: false };
            return self.scan_run(search, whole_index, tuple, consumer);
        }
        let mut merge = Merge { search, prefix, tuples: Vec::new(), heads: Vec::new() };
        let is_ordered = search.scan.order.is_some() && prefix.len() < search.columns.len();
        let mut bucket = search.next_bucket(None);
        while let Some(current) = bucket {
            let run = run_in(current, prefix);
            search.check_no_wide_keys(run, tuple, self.budget)?;
            let key = search.start_key_of(run, near);
            self.budget.charge(Budget::SEEK)?;
            let mut cursor = search.local.storage.seek(search.scan.table, 0, key.direction, &key.bytes)?;
            loop {
                tuple.bytes.clear();
                if !cursor.next_into(&mut tuple.bytes)? {
                    bucket = None;
                    break;
                }
                search.split(tuple, self.budget)?;
                if !search.has_key_prefix(tuple, run, &key)? {
                    // The buckets between this one and the tuple's are empty.
                    bucket = search.next_bucket(Some((current, bucket_of_stored(&tuple.bytes)?)));
                    break;
                }
                if is_ordered {
                    let head = merge.head_of(tuple)?;
                    merge.heads.push(head);
                    bucket = search.next_bucket(Some((current, current)));
                    break;
                }
                if self.accept(search, tuple, consumer)? == Flow::Stop {
                    return Ok(Flow::Stop);
                }
            }
        }
        self.merge(merge, tuple, consumer)
    }

    /// Returns the rows of all buckets in the order of the column after the prefix.
    fn merge(&mut self, mut merge: Merge<'_>, tuple: &mut Tuple, consumer: Consumer<'_, 'a>) -> Step {
        let (search, mut heads) = (merge.search, BinaryHeap::from(std::mem::take(&mut merge.heads)));
        while let Some(head) = heads.pop() {
            tuple.bytes.clear();
            tuple.bytes.extend_from_slice(&merge.tuples[head.tuple]);
            search.split(tuple, self.budget)?;
            if self.accept(search, tuple, consumer)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
            let run = run_in(bucket_of_stored(&tuple.bytes)?, merge.prefix);
            let mut after = Vec::with_capacity(32);
            write_array_len(&mut after, search.columns.len() + 1);
            after.extend(search.layout.primary_key_of(&tuple.bytes)?);
            self.budget.charge(Budget::SEEK)?;
            let mut cursor =
                search.local.storage.seek(search.scan.table, 0, Direction::new(search.descending, true), &after)?;
            tuple.bytes.clear();
            if cursor.next_into(&mut tuple.bytes)? {
                search.split(tuple, self.budget)?;
                if search.has_key_prefix(tuple, run, &search.start_key_of(run, None))? {
                    heads.push(merge.head_of(tuple)?);
                }
            }
        }
        Ok(Flow::Continue)
    }
}

/// The state of an ordered merge of buckets, with the next row of each bucket.
struct Merge<'m> {
    search: &'m BoundedScan<'m>,
    prefix: &'m [&'m Value],
    tuples: Vec<u8>,
    heads: Vec<Head>,
}

impl Merge<'_> {
    fn head_of(&mut self, tuple: &Tuple) -> Outcome<Head> {
        let (search, mut value) = (self.search, Value::Null);
        let position = search.columns[self.prefix.len()];
        read_operand(search.field(tuple, position)?, search.layout.table.columns[position].ty, &mut value)?;
        let start = self.tuples.len();
        self.tuples.extend_from_slice(&tuple.bytes);
        Ok(Head { value, descending: search.descending, tuple: start..self.tuples.len() })
    }
}

impl BoundedScan<'_> {
    /// Returns the next bucket of the request in the scan's direction, or the first one. `after` has the bucket that
    /// was just read, and the bucket in which the cursor ended.
    fn next_bucket(&self, after: Option<(BucketId, BucketId)>) -> Option<BucketId> {
        let ranges = self.local.buckets;
        if self.descending {
            let from = after.map_or(Some(BucketId::MAX), |(read, reached)| Some(reached.min(read.checked_sub(1)?)))?;
            ranges[..ranges.partition_point(|range| range.first <= from)].last().map(|range| range.last.min(from))
        } else {
            let from = after.map_or(0, |(read, reached)| reached.max(read + 1));
            ranges.get(ranges.partition_point(|range| range.last < from)).map(|range| range.first.max(from))
        }
    }
}

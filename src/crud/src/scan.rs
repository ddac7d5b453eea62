//! Finds the rows of a selection in one instance's storage.
//!
//! The primary index of a sharded table is ordered by bucket first, so rows in primary key order come from many sorted
//! runs, one per bucket. The search seeks to the first candidate row of each run, and leaves the run as soon as its
//! rows can no longer be in the result. Any other index is a single run.

use crate::compare::{TupleOrder, compare, field_of};
use crate::layout::Layout;
use crate::row::bucket_of_stored;
use crate::selection::{Condition, Operator, Selection};
use model::msgpack;
use model::{BucketId, Code, Error, Result};
use sharding::BucketRange;
use std::cmp::Ordering;

/// Maximum size of the rows in one instance's response.
pub const BYTES_MAX: usize = 64 << 20;
/// The number of rows to examine before yielding to other fibers.
pub const ROWS_PER_YIELD: usize = 4096;

/// The iterator type of a seek; the numbers are Tarantool's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Direction {
    Less = 3,
    LessOrEqual = 4,
    GreaterOrEqual = 5,
    Greater = 6,
}

impl Direction {
    /// Returns the iterator type for a scan direction and an inclusive or exclusive start key.
    pub fn new(descending: bool, is_exclusive: bool) -> Direction {
        match (descending, is_exclusive) {
            (false, false) => Direction::GreaterOrEqual,
            (false, true) => Direction::Greater,
            (true, false) => Direction::LessOrEqual,
            (true, true) => Direction::Less,
        }
    }

    pub fn is_descending(self) -> bool {
        matches!(self, Direction::Less | Direction::LessOrEqual)
    }
}

/// A cursor over an index, in box or in memory.
pub trait IndexCursor {
    /// Positions the cursor at a key of `parts` concatenated values. An empty key with `LessOrEqual` starts at the
    /// highest tuple.
    fn seek(&mut self, direction: Direction, parts: usize, key: &[u8]) -> Result<()>;
    /// Appends the next tuple; false at the end.
    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool>;
    /// Yields to other fibers; the cursor stays valid.
    fn pause(&mut self) -> Result<()>;
}

impl<C: IndexCursor + ?Sized> IndexCursor for Box<C> {
    fn seek(&mut self, direction: Direction, parts: usize, key: &[u8]) -> Result<()> {
        (**self).seek(direction, parts, key)
    }

    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        (**self).next_into(out)
    }

    fn pause(&mut self) -> Result<()> {
        (**self).pause()
    }
}

/// The rows that a search found.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FoundRows {
    /// Stored tuples in the selection's order; empty when only the count was wanted.
    pub tuples: Vec<Vec<u8>>,
    pub count: u64,
    /// The rows that were read within the selection's range, including those that a filter rejected.
    pub examined: u64,
}

/// Finds the rows of `selection` in these buckets (sorted; ignored for a global table).
///
/// Errors: `LimitExceeded` when the rows exceed `BYTES_MAX`, and errors from Tarantool.
pub fn find(
    walk: &mut impl IndexCursor,
    layout: &Layout,
    selection: &Selection,
    buckets: &[BucketRange],
    count_only: bool,
) -> Result<FoundRows> {
    let order = selection.order(layout)?;
    let mut search = Search {
        walk,
        layout,
        selection,
        buckets,
        order,
        count_only,
        found: FoundRows::default(),
        cutoff: None,
        tuple: Vec::new(),
        bytes: 0,
        seen: 0,
    };
    if selection.rows_max == Some(0) {
        return Ok(search.found);
    }
    if layout.is_sharded() && selection.index == 0 {
        search.runs()?;
        search.keep_best();
    } else {
        search.single_run()?;
    }
    Ok(search.found)
}

struct Search<'a, W> {
    walk: &'a mut W,
    layout: &'a Layout,
    selection: &'a Selection,
    buckets: &'a [BucketRange],
    order: TupleOrder,
    count_only: bool,
    found: FoundRows,
    /// The last row of the result so far, once it has `rows_max` rows. Rows that sort at or after it are not needed.
    cutoff: Option<Vec<u8>>,
    /// The current tuple.
    tuple: Vec<u8>,
    bytes: usize,
    seen: usize,
}

/// The position of a tuple relative to the range of a selection.
#[derive(PartialEq, Eq)]
enum TupleMatch {
    Wanted,
    /// The tuple does not match, but a later tuple in index order may, so the scan continues.
    Skipped,
    /// This tuple and all later ones of the run are past the range.
    Beyond,
}

impl<W: IndexCursor> Search<'_, W> {
    /// Scans one ordered run: a secondary index, or the primary index of a global table.
    fn single_run(&mut self) -> Result<()> {
        let (direction, parts, key) = self.start(None);
        self.walk.seek(direction, parts, &key)?;
        loop {
            if !self.step()? {
                return Ok(());
            }
            match self.examine() {
                TupleMatch::Beyond => return Ok(()),
                TupleMatch::Skipped => continue,
                TupleMatch::Wanted => {}
            }
            let tuple = self.tuple.as_slice();
            if self.layout.is_sharded() && !contains(self.buckets, bucket_of_stored(tuple)?) {
                continue;
            }
            keep(&mut self.found, &mut self.bytes, tuple, self.count_only)?;
            if self.selection.rows_max.is_some_and(|rows_max| self.found.count >= rows_max as u64) {
                return Ok(());
            }
        }
    }

    /// Scans each non-empty bucket separately, because the primary index is ordered by bucket first.
    fn runs(&mut self) -> Result<()> {
        let descending = self.selection.descending;
        let ranges: Vec<BucketRange> =
            if descending { self.buckets.iter().rev().copied().collect() } else { self.buckets.to_vec() };
        for range in ranges {
            let mut bucket = if descending { range.last } else { range.first };
            while range.contains(bucket) {
                bucket = match (self.run(bucket)?, descending) {
                    // The iterator ran into another bucket: those between are empty.
                    (Some(next), _) if next != bucket => next,
                    (Some(_), false) => bucket + 1,
                    (Some(_), true) => bucket - 1,
                    (None, _) => break,
                };
            }
        }
        Ok(())
    }

    /// Scans the rows of one bucket in primary key order. Returns the next bucket that the cursor reached, this bucket
    /// if the scan of it stopped early, or None at the end of the index.
    fn run(&mut self, bucket: BucketId) -> Result<Option<BucketId>> {
        let (direction, parts, key) = self.start(Some(bucket));
        self.walk.seek(direction, parts, &key)?;
        let mut run_count: u64 = 0;
        let rows_max = self.selection.rows_max.map_or(u64::MAX, |rows_max| rows_max as u64);
        loop {
            if !self.step()? {
                return Ok(None);
            }
            let found_in = bucket_of_stored(&self.tuple)?;
            if found_in != bucket {
                return Ok(Some(found_in));
            }
            match self.examine() {
                TupleMatch::Beyond => return Ok(Some(bucket)),
                TupleMatch::Skipped => continue,
                TupleMatch::Wanted => {}
            }
            let tuple = self.tuple.as_slice();
            if let Some(worst) = &self.cutoff
                && self.order.compare(tuple, worst).is_ge()
            {
                return Ok(Some(bucket));
            }
            keep(&mut self.found, &mut self.bytes, tuple, self.count_only)?;
            self.prune();
            run_count += 1;
            if run_count >= rows_max {
                return Ok(Some(bucket));
            }
        }
    }

    /// Returns the seek arguments: the `after` row if there is one, else the start of the range.
    fn start(&self, bucket: Option<BucketId>) -> (Direction, usize, Vec<u8>) {
        let mut key = Vec::new();
        let mut parts = 0;
        if let Some(bucket) = bucket {
            msgpack::write_uint(&mut key, bucket.into());
            parts += 1;
        }
        let descending = self.selection.descending;
        let near = if descending { &self.selection.upper } else { &self.selection.lower };
        let is_exclusive = match (&self.selection.after, near) {
            (Some(after), _) => {
                let width = self.after_width(after);
                key.extend(after[..width].iter().flatten());
                parts += width;
                // A seek by a prefix must be inclusive; rows with that prefix are then filtered one by one.
                width == after.len()
            }
            (None, Some(near)) => {
                key.extend(near.key());
                parts += near.values.len();
                matches!(near.operator, Operator::Less | Operator::Greater)
            }
            (None, None) => false,
        };
        (Direction::new(descending, is_exclusive), parts, key)
    }

    /// Returns how many values of the pagination cursor `after` belong to the index's own columns.
    fn after_width(&self, after: &[Vec<u8>]) -> usize {
        crate::selection::index_columns(self.layout, self.selection.index)
            .map_or(0, |columns| columns.len().min(after.len()))
    }

    /// Drops the rows that cannot be in the result, once enough rows have accumulated.
    fn prune(&mut self) {
        if self.selection.rows_max.is_some_and(|rows_max| self.found.tuples.len() >= rows_max.saturating_mul(2).max(64))
        {
            self.keep_best();
        }
    }

    fn keep_best(&mut self) {
        if self.count_only {
            let rows_max = self.selection.rows_max.map_or(u64::MAX, |rows_max| rows_max as u64);
            self.found.count = self.found.count.min(rows_max);
            return;
        }
        let order = &self.order;
        self.found.tuples.sort_unstable_by(|a, b| order.compare(a, b));
        if let Some(rows_max) = self.selection.rows_max.filter(|rows_max| self.found.tuples.len() >= *rows_max) {
            self.found.tuples.truncate(rows_max);
            self.cutoff = self.found.tuples.last().cloned();
        }
        self.found.count = self.found.tuples.len() as u64;
        self.bytes = self.found.tuples.iter().map(Vec::len).sum();
    }

    /// Matches the current tuple, and counts it if it is not past the range.
    fn examine(&mut self) -> TupleMatch {
        let matched = match_tuple(self.layout, self.selection, &self.order, &self.tuple);
        self.found.examined += u64::from(matched != TupleMatch::Beyond);
        matched
    }

    /// Goes to the next tuple; false at the end.
    fn step(&mut self) -> Result<bool> {
        self.seen += 1;
        if self.seen.is_multiple_of(ROWS_PER_YIELD) {
            self.walk.pause()?;
        }
        self.tuple.clear();
        self.walk.next_into(&mut self.tuple)
    }
}

fn keep(found: &mut FoundRows, bytes: &mut usize, tuple: &[u8], count_only: bool) -> Result<()> {
    found.count += 1;
    if count_only {
        return Ok(());
    }
    *bytes += tuple.len();
    if *bytes > BYTES_MAX {
        let message = format!("the rows selected are more than {} MiB on one replicaset", BYTES_MAX >> 20);
        return Err(Error::new(Code::LimitExceeded, message).with_hint("paginate with `first` and `after`"));
    }
    found.tuples.push(tuple.to_vec());
    Ok(())
}

fn match_tuple(layout: &Layout, selection: &Selection, order: &TupleOrder, tuple: &[u8]) -> TupleMatch {
    let accepts = |condition: &Option<Condition>| condition.as_ref().is_none_or(|c| c.accepts(layout, tuple));
    let (near, far) = match selection.descending {
        false => (&selection.lower, &selection.upper),
        true => (&selection.upper, &selection.lower),
    };
    if !accepts(far) {
        return TupleMatch::Beyond;
    }
    let is_behind = selection.after.as_ref().is_none_or(|after| is_after(order, after, tuple));
    if !is_behind || !accepts(near) || !selection.filters.iter().all(|filter| filter.accepts(layout, tuple)) {
        return TupleMatch::Skipped;
    }
    if layout.is_visible(tuple) { TupleMatch::Wanted } else { TupleMatch::Skipped }
}

/// Whether the tuple comes after the row with these values of the order's fields.
fn is_after(order: &TupleOrder, after: &[Vec<u8>], tuple: &[u8]) -> bool {
    for ((field, ty), value) in order.fields.iter().zip(after) {
        let ordering = field_of(tuple, *field).map_or(Ordering::Less, |field| compare(*ty, field, value));
        if ordering.is_ne() {
            return if order.descending { ordering.is_lt() } else { ordering.is_gt() };
        }
    }
    false
}

/// Whether a bucket is in one of the sorted ranges.
pub fn contains(ranges: &[BucketRange], bucket: BucketId) -> bool {
    let at = ranges.partition_point(|range| range.last < bucket);
    ranges.get(at).is_some_and(|range| range.contains(bucket))
}

/// Merges the sorted results of several replicasets into one of at most `rows_max` rows.
pub fn merge(order: &TupleOrder, answers: Vec<Vec<Vec<u8>>>, rows_max: Option<usize>) -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = Vec::with_capacity(answers.iter().map(Vec::len).sum());
    all.extend(answers.into_iter().flatten());
    // A stable sort finds the sorted runs and merges them.
    all.sort_by(|a, b| order.compare(a, b));
    all.truncate(rows_max.unwrap_or(usize::MAX));
    all
}

//! Finds the frame of each row of a sorted partition.
//!
//! A row comes as a record of its sort keys. For RANGE with offsets, the record goes on with the values that the key has
//! at the ends of the frame. So the arithmetic is that of the key's type, with the session's time zone.

use model::budget::checkpoint;
use model::{Result, Value};
use scalar::Type;
use scalar::order::compare;
use sql_syntax::frame_exclusion::Exclusion;
use std::cmp::Ordering;
use std::ops::Range;

#[derive(Clone, Copy, Debug)]
pub enum Bound {
    Unbounded,
    /// The distance from the current row, in rows or in groups of peers. Negative for PRECEDING.
    Distance(i64),
    /// The position in the record of the key's last value in the frame.
    KeyValue(usize),
}

#[derive(Clone, Debug)]
pub struct KeyOrder {
    pub ty: Type,
    pub is_descending: bool,
    pub are_nulls_first: bool,
}

#[derive(Clone, Debug)]
pub struct FrameBounds {
    pub start: Bound,
    pub end: Bound,
    /// Whether a distance is in rows, and not in groups of peers.
    pub counts_rows: bool,
    pub keys: Vec<KeyOrder>,
    pub exclusion: Option<Exclusion>,
}

/// The rows of a frame before the excluded ones, the current row if it stays, and the rows after them.
pub type FrameParts = [Range<usize>; 3];

impl KeyOrder {
    fn compare(&self, left: &Value, right: &Value) -> Result<Ordering> {
        let is_reversed = if left.is_null() || right.is_null() { self.are_nulls_first } else { self.is_descending };
        compare(left, right, &self.ty).map(|order| if is_reversed { order.reverse() } else { order })
    }
}

impl FrameBounds {
    /// Without EXCLUDE, the first part is the whole frame.
    pub fn frames(&self, rows: &[&[Value]]) -> Result<Vec<FrameParts>> {
        let groups = self.group_starts(rows)?;
        let whole = match self.counts_rows {
            true => self.whole_frames(rows, &Vec::from_iter(0..=rows.len()))?,
            false => self.whole_frames(rows, &groups)?,
        };
        let peers = groups.windows(2).flat_map(|group| std::iter::repeat_n(group[0]..group[1], group[1] - group[0]));
        let parts = |(at, (frame, peers)): (usize, (Range<usize>, Range<usize>))| {
            let (excluded, kept) = match self.exclusion {
                None => return [frame, 0..0, 0..0],
                Some(Exclusion::CurrentRow) => (at..at + 1, 0..0),
                Some(Exclusion::Group) => (peers, 0..0),
                Some(Exclusion::Ties) => (peers, at..at + 1),
            };
            let within = |at: usize| at.clamp(frame.start, frame.end);
            [0..excluded.start, kept, excluded.end..rows.len()].map(|part| within(part.start)..within(part.end))
        };
        Ok(whole.into_iter().zip(peers).enumerate().map(parts).collect())
    }

    /// `starts` are the units of distances. Neither end of a frame comes before that of the previous row.
    fn whole_frames(&self, rows: &[&[Value]], starts: &[usize]) -> Result<Vec<Range<usize>>> {
        let (mut frames, mut start, mut end) = (Vec::with_capacity(rows.len()), 0, 0);
        for (group, peers) in starts.windows(2).enumerate() {
            checkpoint();
            let group_start = |distance: i64| {
                let position = (group as i64).saturating_add(distance).max(0) as usize;
                starts.get(position).copied().unwrap_or(rows.len())
            };
            let row = rows[peers[0]];
            start = match self.start {
                Bound::Unbounded => 0,
                Bound::Distance(distance) => group_start(distance),
                Bound::KeyValue(at) => self.skip_while(rows, start, &row[at], Ordering::is_lt)?,
            };
            end = match self.end {
                Bound::Unbounded => rows.len(),
                Bound::Distance(distance) => group_start(distance.saturating_add(1)),
                Bound::KeyValue(at) => self.skip_while(rows, end, &row[at], Ordering::is_le)?,
            };
            frames.resize(peers[1], start..end.max(start));
        }
        Ok(frames)
    }

    /// The first row of each group of peers, and then the number of rows.
    fn group_starts(&self, rows: &[&[Value]]) -> Result<Vec<usize>> {
        let mut starts = Vec::from_iter(rows.first().map(|_| 0));
        for at in 1..rows.len() {
            checkpoint();
            for ((key, previous), current) in self.keys.iter().zip(rows[at - 1]).zip(rows[at]) {
                if key.compare(previous, current)?.is_ne() {
                    starts.push(at);
                    break;
                }
            }
        }
        starts.push(rows.len());
        Ok(starts)
    }

    /// As in PostgreSQL the search never goes back, although adding a month does not keep the order of all times.
    fn skip_while(
        &self,
        rows: &[&[Value]],
        mut at: usize,
        bound: &Value,
        skips: fn(Ordering) -> bool,
    ) -> Result<usize> {
        while let ([key], Some([value, ..])) = (&self.keys[..], rows.get(at))
            && skips(key.compare(value, bound)?)
        {
            at += 1;
        }
        Ok(at)
    }
}

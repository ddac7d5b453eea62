//! Statistics of a table's columns, computed from a random sample of its rows.
//!
//! They tell which share of the rows has a value, or a value in a range. Some of the rows are kept, so that other
//! conditions can be tried on them. The answers only guide the choice of a plan, so no result depends on them.

use crate::value::{compare, heap_bytes, read_stored};
use crud::Layout;
use model::msgpack::Reader;
use model::temporal::MICROS_PER_DAY;
use model::{Result, Value};

/// The number of rows from which a table is large. Any plan reads a smaller one quickly.
pub const LARGE_TABLE_ROWS: u64 = 1_000;
const FREQUENT_VALUES_MAX: usize = 32;
/// The number of times that a sample must have a value, for its frequency to be more than chance.
const FREQUENT_COUNT_MIN: usize = 4;
const HISTOGRAM_BUCKETS: usize = 64;
/// The size of the longest value that is kept. Longer bounds are truncated, and longer values are never frequent.
const VALUE_BYTES_MAX: usize = 96;
/// The limits on the rows that are kept.
const KEPT_ROWS_MAX: usize = 2_048;
const KEPT_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Debug, Default)]
pub struct TableStatistics {
    /// The estimated number of rows in the whole cluster.
    pub rows: u64,
    /// The columns in the table's order; empty if no row was sampled.
    columns: Vec<ColumnStatistics>,
    /// Random rows, as stored tuples.
    pub sample: Vec<Vec<u8>>,
    /// An estimate of the memory of the columns and the rows.
    pub size_bytes: usize,
}

/// The distribution of a column's values. Shares are of all rows of the table.
#[derive(Clone, Debug, Default)]
pub struct ColumnStatistics {
    pub null_share: f64,
    /// The estimated number of distinct values.
    pub distinct: f64,
    /// The most frequent values with their shares, in the order of the values.
    frequent: Vec<(Value, f64)>,
    /// The share of each value that is not frequent.
    rare_share: f64,
    /// The bounds of the histogram's buckets, each of which has the same number of rows.
    bounds: Vec<Value>,
}

impl TableStatistics {
    /// Summarizes distinct stored tuples of a table that has `rows` rows.
    ///
    /// Errors: `Argument` or `Corrupted` for a malformed tuple.
    pub fn from_sample(layout: &Layout, rows: u64, tuples: &[Vec<u8>]) -> Result<Self> {
        let (table, rows) = (&layout.table, rows.max(tuples.len() as u64));
        let mut columns = vec![Vec::with_capacity(tuples.len()); table.columns.len()];
        for tuple in tuples {
            let mut reader = Reader::new(tuple);
            let stored_count = reader.array_len()?.saturating_sub(table.first_column_field());
            (0..table.first_column_field()).try_for_each(|_| reader.skip())?;
            for (position, (values, column)) in columns.iter_mut().zip(&table.columns).enumerate() {
                // The layout supplies the columns that were added after the tuple was written.
                let field = if position < stored_count { Some(reader.raw()?) } else { layout.column(tuple, position) };
                let mut value = Value::Null;
                field.into_iter().try_for_each(|field| read_stored(field, column.ty, &mut value))?;
                values.push(value);
            }
        }
        columns.retain(|values| !values.is_empty());
        let columns: Vec<_> = columns.into_iter().map(|values| ColumnStatistics::new(values, rows)).collect();
        let sample = thinned(tuples);
        let sample_bytes = sample.iter().map(|tuple| size_of_val(tuple) + tuple.len());
        let size_bytes = columns.iter().map(ColumnStatistics::size_bytes).chain(sample_bytes).sum();
        Ok(Self { rows, columns, sample, size_bytes })
    }

    pub fn column(&self, position: usize) -> Option<&ColumnStatistics> {
        self.columns.get(position)
    }

    pub fn is_large(&self) -> bool {
        self.rows >= LARGE_TABLE_ROWS && !self.columns.is_empty()
    }

    /// Whether the differences are too small to be worth new plans.
    pub fn is_similar_to(&self, other: &Self) -> bool {
        let are_columns_similar = || self.columns.iter().zip(&other.columns).all(|(a, b)| a.is_similar_to(b));
        self.rows.abs_diff(other.rows) <= self.rows.min(other.rows) / 4 + LARGE_TABLE_ROWS / 10
            && self.is_large() == other.is_large()
            && (!self.is_large() || are_columns_similar())
    }
}

/// Returns evenly spaced tuples, within the limits.
fn thinned(tuples: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let bytes: usize = tuples.iter().map(Vec::len).sum();
    let step = tuples.len().div_ceil(KEPT_ROWS_MAX).max(bytes.div_ceil(KEPT_BYTES_MAX)).max(1);
    let mut room = KEPT_BYTES_MAX;
    let fits = |tuple: &&Vec<u8>| room.checked_sub(tuple.len()).map(|left| room = left).is_some();
    tuples.iter().step_by(step).filter(fits).cloned().collect()
}

/// Whether a table has grown or shrunk too little for a new sample. The fixed allowance keeps a short queue, whose size
/// changes all the time, from being sampled again and again.
pub fn are_similar_row_counts(a: u64, b: u64) -> bool {
    a.abs_diff(b) <= a.min(b) / 4 + LARGE_TABLE_ROWS
}

impl ColumnStatistics {
    fn new(mut values: Vec<Value>, table_rows: u64) -> Self {
        let sampled = values.len() as f64;
        values.retain(|value| !value.is_null());
        values.sort_by(compare);
        let (count, null_share) = (values.len() as f64, 1.0 - values.len() as f64 / sampled);
        let mut runs: Vec<&[Value]> = values.chunk_by(|a, b| compare(a, b).is_eq()).collect();
        let (seen, seen_once) = (runs.len() as f64, runs.iter().filter(|run| run.len() == 1).count() as f64);
        // The estimator of Haas and Stokes: the more values occur only once, the more the sample has missed.
        let unsampled_share = 1.0 - sampled / table_rows as f64;
        let distinct = if runs.is_empty() { 1.0 } else { count * seen / (count - seen_once * unsampled_share) };
        let average = count / seen;
        let has_few_values = runs.len() <= FREQUENT_VALUES_MAX;
        runs.retain(|run| {
            let stands_out = run.len() as f64 > 2.0 * average + 4.0 * average.sqrt();
            run.len() >= FREQUENT_COUNT_MIN && (has_few_values || stands_out) && heap_bytes(&run[0]) <= VALUE_BYTES_MAX
        });
        runs.sort_by_key(|run| std::cmp::Reverse(run.len()));
        runs.truncate(FREQUENT_VALUES_MAX);
        runs.sort_by(|a, b| compare(&a[0], &b[0]));
        let frequent: Vec<_> = runs.iter().map(|run| (run[0].clone(), run.len() as f64 / sampled)).collect();
        // A value that the sample lacks may still exist, and is taken to be just too rare for it.
        let rare_count = (count - runs.iter().map(|run| run.len() as f64).sum::<f64>()).max(0.5);
        let rare_share = rare_count / sampled / (distinct - frequent.len() as f64).max(1.0);
        let bound = |at: usize| values.get(at * values.len().checked_sub(1)? / HISTOGRAM_BUCKETS).map(truncated);
        Self { null_share, distinct, frequent, rare_share, bounds: (0..=HISTOGRAM_BUCKETS).map_while(bound).collect() }
    }

    fn size_bytes(&self) -> usize {
        let values = self.frequent.iter().map(|(value, _)| value).chain(&self.bounds);
        size_of::<Self>() + values.map(|value| size_of::<Value>() + heap_bytes(value)).sum::<usize>()
    }

    /// The share of the rows that equal a value.
    pub fn share_of(&self, value: &Value) -> f64 {
        match self.frequent.binary_search_by(|(frequent, _)| compare(frequent, value)) {
            _ if value.is_null() => 0.0,
            Ok(at) => self.frequent[at].1,
            Err(_) => self.rare_share,
        }
    }

    /// The share of the rows that equal a value which is not known yet.
    pub fn average_share(&self) -> f64 {
        (1.0 - self.null_share) / self.distinct
    }

    /// The share of the rows that have the same value as a random row, which may be NULL.
    pub fn peer_share(&self) -> f64 {
        let shares = self.frequent.iter().map(|(_, share)| *share).chain([self.null_share]);
        shares.map(|share| share * share).sum::<f64>() + self.rare_share
    }

    /// The share of the pairs of a row with this column and a row with the other that have equal values. The values of
    /// the column that has fewer are taken to occur in the other.
    pub fn match_share(&self, other: &Self) -> f64 {
        let of_frequent: f64 = self.frequent.iter().map(|(value, share)| share * other.share_of(value)).sum();
        let evenly = (1.0 - self.null_share) * (1.0 - other.null_share) / self.distinct.max(other.distinct);
        let frequent_share: f64 = self.frequent.iter().map(|(_, share)| share).sum();
        of_frequent + evenly * (1.0 - frequent_share).max(0.0)
    }

    /// Whether some values are far more frequent than others.
    pub fn is_skewed(&self) -> bool {
        self.frequent.iter().any(|(_, share)| *share > 4.0 * self.rare_share)
    }

    /// The share of the rows in a range. Each bound is a value, and whether the range includes it.
    pub fn share_between(&self, lower: Option<(&Value, bool)>, upper: Option<(&Value, bool)>) -> f64 {
        if lower.iter().chain(&upper).any(|(value, _)| value.is_null()) {
            return 0.0;
        }
        let start = lower.map_or(0.0, |(value, is_inclusive)| self.rank(value, !is_inclusive));
        let end = upper.map_or(1.0, |(value, is_inclusive)| self.rank(value, is_inclusive));
        ((end - start) * (1.0 - self.null_share)).max(self.rare_share)
    }

    /// The share of the non-NULL values that are less than this one, or also equal to it.
    fn rank(&self, value: &Value, counts_equal: bool) -> f64 {
        let is_counted = |bound: &Value| compare(bound, value).is_lt() || counts_equal && compare(bound, value).is_eq();
        let Some(bucket) = self.bounds.partition_point(is_counted).checked_sub(1) else { return 0.0 };
        let Some(end) = self.bounds.get(bucket + 1) else { return 1.0 };
        (bucket as f64 + position_between(&self.bounds[bucket], end, value)) / HISTOGRAM_BUCKETS as f64
    }

    /// The limits allow for the differences between two samples of the same rows.
    fn is_similar_to(&self, other: &Self) -> bool {
        let are_close = |a: f64, b: f64| a.max(b) <= 2.0 * a.min(b) + 0.01;
        let agree_on = |value: &Value| {
            are_close(self.share_of(value), other.share_of(value))
                && (self.rank(value, true) - other.rank(value, true)).abs() < 0.15
        };
        are_close(self.null_share, other.null_share)
            && are_close(self.average_share(), other.average_share())
            && self.frequent.iter().chain(&other.frequent).all(|(value, _)| agree_on(value))
            && self.bounds.iter().step_by(HISTOGRAM_BUCKETS / 4).all(agree_on)
    }
}

fn truncated(value: &Value) -> Value {
    match value {
        _ if heap_bytes(value) <= VALUE_BYTES_MAX => value.clone(),
        Value::Text(text) => Value::Text(text.chars().take(VALUE_BYTES_MAX / 4).collect()),
        Value::Bytes(bytes) => Value::Bytes(bytes[..VALUE_BYTES_MAX].to_vec()),
        _ => Value::Array(Vec::new()),
    }
}

/// The position of a value between two others, from 0 to 1.
fn position_between(start: &Value, end: &Value, value: &Value) -> f64 {
    let common = match (start, end) {
        (Value::Text(start), Value::Text(end)) => start.bytes().zip(end.bytes()).take_while(|(a, b)| a == b).count(),
        _ => 0,
    };
    let number = |value: &Value| match value {
        Value::Integer(it) | Value::Time(it) | Value::Timestamp(it) | Value::TimestampTz(it) => *it as f64,
        Value::Date(day) => *day as f64 * MICROS_PER_DAY as f64,
        Value::Double(double) => *double,
        Value::Decimal(decimal) => decimal.to_f64(),
        Value::Text(text) => {
            text.bytes().skip(common).take(6).rev().fold(0.0, |rest, it| (f64::from(it) + rest) / 256.0)
        }
        _ => f64::NAN,
    };
    let position = (number(value) - number(start)) / (number(end) - number(start));
    if position.is_nan() { 0.5 } else { position.clamp(0.0, 1.0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ROWS: i64 = 100_000;

    /// Samples 2,000 of the rows 0 to `ROWS`, whose values a function gives.
    fn sampled(seed: u64, value_of: impl Fn(i64) -> Value) -> ColumnStatistics {
        let row = |draw: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&draw.to_le_bytes(), seed) % ROWS as u64;
        let rows: std::collections::BTreeSet<u64> = (0..2_000).map(row).collect();
        ColumnStatistics::new(rows.into_iter().map(|row| value_of(row as i64)).collect(), ROWS as u64)
    }

    fn is_near(estimate: f64, truth: f64) -> bool {
        estimate > truth / 2.0 && estimate < truth * 2.0
    }

    #[test]
    fn the_number_of_distinct_values_is_estimated_within_a_factor_of_two() {
        for rows_per_value in [1, 10, 1_000, 50_000] {
            let distinct = sampled(1, |row| Value::Integer(row / rows_per_value)).distinct;
            assert!(is_near(distinct, (ROWS / rows_per_value) as f64), "{rows_per_value}: {distinct}");
        }
    }

    #[test]
    fn a_frequent_value_is_told_from_rare_ones_and_from_null() {
        let column = sampled(1, |row| match row % 4 {
            0 => Value::Null,
            1 => Value::Integer(row),
            _ => Value::Integer(-1),
        });
        assert!(column.is_skewed());
        assert!(is_near(column.null_share, 0.25) && is_near(column.share_of(&Value::Integer(-1)), 0.5));
        assert!(column.share_of(&Value::Integer(5)) < 0.001);
        assert!(!sampled(1, |row| Value::Integer(row / 10)).is_skewed());
    }

    #[test]
    fn a_range_within_a_bucket_of_the_histogram_is_interpolated() {
        let column = sampled(1, Value::Integer);
        let between = |a, b| column.share_between(Some((&Value::Integer(a), true)), Some((&Value::Integer(b), false)));
        assert!(is_near(between(500, 600), 0.001) && is_near(between(50_000, 2 * ROWS), 0.5));
        assert!(between(ROWS, 2 * ROWS) < 0.000_1);
    }

    #[test]
    fn a_join_of_two_columns_with_the_same_frequent_value_is_large() {
        let skewed = |row: i64| Value::Integer(if row % 10 == 0 { 0 } else { row });
        assert!(is_near(sampled(1, skewed).match_share(&sampled(2, skewed)), 0.01));
        assert!(is_near(sampled(1, skewed).match_share(&sampled(2, Value::Integer)), 1.0 / ROWS as f64));
    }

    #[test]
    fn the_kept_rows_are_bounded() {
        assert_eq!(thinned(&vec![vec![0; 10]; 4_096]).len(), KEPT_ROWS_MAX);
        let wide = [vec![vec![0; 2 * KEPT_BYTES_MAX]], vec![vec![0; 1_000]; 1_000]].concat();
        assert!((1..=KEPT_BYTES_MAX).contains(&thinned(&wide).iter().map(Vec::len).sum()));
    }

    #[test]
    fn samples_of_the_same_rows_are_similar() {
        let value_of = |row: i64| Value::Text(format!("name {}", row % 700 * (row % 3)));
        assert!((2..20).all(|seed| sampled(1, value_of).is_similar_to(&sampled(seed, value_of))));
        assert!(!sampled(1, value_of).is_similar_to(&sampled(1, |row| Value::Text(format!("name {row}")))));
    }

    proptest! {
        #[test]
        fn shares_are_between_zero_and_one(
            numbers in proptest::collection::vec(proptest::option::of(any::<f64>()), 1..200),
            lower in any::<f64>(),
            upper in any::<f64>(),
        ) {
            let values = numbers.into_iter().map(|number| number.map_or(Value::Null, Value::Double)).collect();
            let (column, lower, upper) = (ColumnStatistics::new(values, 5_000), Value::Double(lower), Value::Double(upper));
            let between = column.share_between(Some((&lower, true)), Some((&upper, true)));
            for share in [between, column.share_of(&lower), column.average_share()] {
                prop_assert!((0.0..=1.0).contains(&share), "{share}");
            }
        }
    }
}

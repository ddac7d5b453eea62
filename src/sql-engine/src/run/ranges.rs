//! Derives from predicates the index ranges and the buckets that contain every matching row.
//!
//! Only comparisons of one column with literals are used: `=`, `IN`, `<`, `<=`, `>`, `>=`, `BETWEEN`, and ORs of
//! equalities on one column. The filter stays above the scan, so a range may be too wide but never too narrow.

use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Expr, Operator};
use light::statistics::{ColumnStatistics, TableStatistics};
use light::value::to_expression_value;
use model::{BucketId, Distribution, Table, Value, ValueSet};
use sql_cluster::{Bound, BucketRange, KeyRange, Schema};
use sql_functions::types::value_of;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of ranges in a scan. More equalities become one range from the least to the greatest value.
const RANGES_MAX: usize = 64;
/// The maximum number of sharding keys that are hashed to prune buckets.
const KEYS_MAX: usize = 4096;
/// The share of a table's rows above which a full scan, which can use a columnar copy, is cheaper than an index.
const INDEXED_SHARE_MAX: f64 = 0.25;

/// The index ranges and buckets that a scan must read.
#[derive(Clone, Debug, PartialEq)]
pub struct AccessPath {
    /// The number of the index; 0 is the primary one.
    pub index: u32,
    /// The ranges of the index; empty when the predicates contradict one another.
    pub ranges: Vec<KeyRange>,
    /// The buckets that can have rows; None for all.
    pub buckets: Option<Vec<BucketRange>>,
    /// An upper bound on the number of rows, if a unique key gives one.
    pub rows_max: Option<usize>,
}

impl AccessPath {
    /// Returns a full scan of the primary index.
    pub fn full() -> Self {
        Self { index: 0, ranges: vec![KeyRange::default()], buckets: None, rows_max: None }
    }
}

/// The restrictions on one column. Values have the column's type.
#[derive(Clone, Debug, Default)]
struct Constraint {
    /// The values that the column may have, in order.
    values: Option<Vec<Value>>,
    lower: Option<(Value, bool)>,
    upper: Option<(Value, bool)>,
}

/// Whether the predicate restricts a column in a way that a scan can use.
pub fn can_narrow_scan(table: &Table, predicate: &Expr) -> bool {
    let mut found = BTreeMap::new();
    collect(table, predicate, &mut found);
    !found.is_empty()
}

/// Chooses the narrowest access path for a conjunction of predicates. Also returns the share of the rows that it reads,
/// which is 1 unless statistics say otherwise.
pub fn choose_access_path(table: &Table, schema: &dyn Schema, predicates: &[Expr]) -> (AccessPath, f64) {
    let mut known = BTreeMap::new();
    predicates.iter().for_each(|predicate| collect(table, predicate, &mut known));
    if known.is_empty() {
        return (AccessPath::full(), 1.0);
    }
    let (mut access, share) = best_index(table, &known, schema.statistics(table).as_deref().filter(|it| it.is_large()));
    if known.values().any(Constraint::is_empty) {
        access.ranges.clear();
    }
    if let Distribution::Sharded { key, tier } = &table.distribution {
        let count = schema.bucket_count(tier).unwrap_or(1);
        access.buckets = buckets(table, key, &known, count).or_else(|| buckets_of_tiers(table, key, &known));
        for range in &mut access.ranges {
            range.bucket = bucket_of_range(table, access.index, key, range, count);
        }
    }
    (access, share)
}

impl Constraint {
    fn is_empty(&self) -> bool {
        self.values.as_ref().is_some_and(Vec::is_empty)
    }

    /// The estimated share of the rows that have one of the listed values, or else are within the bounds.
    fn share(&self, column: &ColumnStatistics, is_listed: bool) -> f64 {
        if let Some(values) = self.values.as_ref().filter(|_| is_listed) {
            return values
                .iter()
                .map(|value| column.share_of(&to_expression_value(value.clone())))
                .sum::<f64>()
                .min(1.0);
        }
        let (lower, upper) = extent(self);
        let [lower, upper] =
            [lower, upper].map(|bound| bound.map(|(value, is_in)| (to_expression_value(value), is_in)));
        let [lower, upper] = [&lower, &upper].map(|bound| bound.as_ref().map(|(value, is_in)| (value, *is_in)));
        column.share_between(lower, upper)
    }

    fn restrict_values(&mut self, mut values: Vec<Value>) {
        values.sort_by(compare);
        values.dedup_by(|a, b| compare(a, b).is_eq());
        if let Some(known) = &self.values {
            values.retain(|value| known.iter().any(|k| compare(k, value).is_eq()));
        }
        self.values = Some(values);
    }

    fn restrict_lower(&mut self, value: Value, inclusive: bool) {
        let tighter = self.lower.as_ref().is_none_or(|(known, _)| compare(&value, known).is_ge());
        if tighter {
            self.lower = Some((value, inclusive));
        }
    }

    fn restrict_upper(&mut self, value: Value, inclusive: bool) {
        let tighter = self.upper.as_ref().is_none_or(|(known, _)| compare(&value, known).is_le());
        if tighter {
            self.upper = Some((value, inclusive));
        }
    }
}

/// Compares two values of one column, which always have the same variant.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn compare(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::Boolean(a), Value::Boolean(b)) => a.cmp(b),
        (Value::Integer(a), Value::Integer(b)) => a.cmp(b),
        (Value::Double(a), Value::Double(b)) => a.total_cmp(b),
        (Value::Decimal(a), Value::Decimal(b)) => a.cmp(b),
        (Value::Text(a), Value::Text(b)) => a.cmp(b),
        (Value::Bytes(a), Value::Bytes(b)) => a.cmp(b),
        (Value::Uuid(a), Value::Uuid(b)) => a.cmp(b),
        (Value::Date(a), Value::Date(b))
        | (Value::Time(a), Value::Time(b))
        | (Value::Timestamp(a), Value::Timestamp(b))
        | (Value::TimestampTz(a), Value::TimestampTz(b)) => a.cmp(b),
        (Value::Null | Value::Boolean(_) | Value::Integer(_) | Value::Double(_) | Value::Decimal(_), _)
        | (Value::Text(_) | Value::Bytes(_) | Value::Uuid(_) | Value::Array(_), _)
        | (Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::TimestampTz(_), _) => Ordering::Equal,
    }
}

/// Adds the restrictions of one predicate to `known`, by column.
fn collect(table: &Table, predicate: &Expr, known: &mut BTreeMap<usize, Constraint>) {
    match predicate {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            collect(table, left, known);
            collect(table, right, known);
        }
        Expr::BinaryExpr(BinaryExpr { op: Operator::Or, .. }) => {
            let mut values = Vec::new();
            if let Some(column) = alternatives(table, predicate, &mut values) {
                known.entry(column).or_default().restrict_values(values);
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let sides = column_and_literal(table, left, right).map(|(column, value)| (column, value, *op));
            let swapped = || {
                let (column, value) = column_and_literal(table, right, left)?;
                Some((column, value, op.swap()?))
            };
            if let Some((column, value, op)) = sides.or_else(swapped) {
                restrict(known, column, value, op);
            }
        }
        // A bare boolean column, such as the key column for the predicate of a partial index, must be true.
        Expr::Column(_) => {
            if let Some(column) = column_of(table, predicate).filter(|at| table.columns[*at].is_key_column()) {
                restrict(known, column, Value::Boolean(true), Operator::Eq);
            }
        }
        Expr::InList(InList { expr, list, negated: false }) => {
            let Some(column) = column_of(table, expr) else { return };
            let values: Option<Vec<Value>> = list.iter().map(|item| literal(table, column, item)).collect();
            if let Some(values) = values {
                known.entry(column).or_default().restrict_values(values);
            }
        }
        Expr::Between(Between { expr, negated: false, low, high }) => {
            let Some(column) = column_of(table, expr) else { return };
            if let Some(value) = literal(table, column, low) {
                restrict(known, column, value, Operator::GtEq);
            }
            if let Some(value) = literal(table, column, high) {
                restrict(known, column, value, Operator::LtEq);
            }
        }
        _ => {}
    }
}

fn restrict(known: &mut BTreeMap<usize, Constraint>, column: usize, value: Value, op: Operator) {
    if !matches!(op, Operator::Eq | Operator::Gt | Operator::GtEq | Operator::Lt | Operator::LtEq) {
        return;
    }
    let constraint = known.entry(column).or_default();
    match op {
        Operator::Eq => constraint.restrict_values(vec![value]),
        Operator::Gt => constraint.restrict_lower(value, false),
        Operator::GtEq => constraint.restrict_lower(value, true),
        Operator::Lt => constraint.restrict_upper(value, false),
        _ => constraint.restrict_upper(value, true),
    }
}

/// Returns the column that every non-NULL branch of an OR compares with literals for equality, and collects the
/// literals. Uses an explicit stack, because an OR of thousands of branches is equally deep.
fn alternatives(table: &Table, predicate: &Expr, values: &mut Vec<Value>) -> Option<usize> {
    let mut column = None;
    let mut todo = vec![predicate];
    while let Some(branch) = todo.pop() {
        let found = match branch {
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
                todo.extend([&**left, &**right]);
                continue;
            }
            Expr::Literal(value, _) if value.is_null() => continue,
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
                let (found, value) =
                    column_and_literal(table, left, right).or_else(|| column_and_literal(table, right, left))?;
                values.push(value);
                found
            }
            Expr::InList(InList { expr, list, negated: false }) => {
                let found = column_of(table, expr)?;
                for item in list {
                    values.push(literal(table, found, item)?);
                }
                found
            }
            _ => return None,
        };
        if *column.get_or_insert(found) != found {
            return None;
        }
    }
    column
}

fn column_and_literal(table: &Table, column: &Expr, value: &Expr) -> Option<(usize, Value)> {
    let column = column_of(table, column)?;
    Some((column, literal(table, column, value)?))
}

fn column_of(table: &Table, expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(column) => {
            table.columns.iter().position(|own| own.name == column.name && (!own.hidden || own.is_key_column()))
        }
        _ => None,
    }
}

fn literal(table: &Table, column: usize, expr: &Expr) -> Option<Value> {
    let scalar: &ScalarValue = match expr {
        Expr::Literal(scalar, _) => scalar,
        _ => return None,
    };
    value_of(scalar, table.columns[column].ty)
}

/// Chooses the index that the constraints restrict most. Returns its ranges, and the share of the rows in them.
fn best_index(
    table: &Table,
    known: &BTreeMap<usize, Constraint>,
    statistics: Option<&TableStatistics>,
) -> (AccessPath, f64) {
    let primary = (0, &table.primary_key, true);
    let secondary = table.built_indexes().map(|index| (index.id, &index.columns, index.unique));
    let mut best = (AccessPath::full(), (false, -1.0, 0));
    for (index, columns, unique) in std::iter::once(primary).chain(secondary) {
        let (ranges, pinned, tail) = ranges(columns, known);
        let is_lookup = pinned == columns.len();
        // Prefer a whole unique key, then the fewest estimated rows, then the longest prefix of equalities, then a range
        // on the next column. The predicate of a partial index may hold for most rows, so it counts least.
        let share_of =
            |(at, column): (usize, &usize)| Some(known.get(column)?.share(statistics?.column(*column)?, at < pinned));
        let share: f64 = columns[..pinned + usize::from(tail)].iter().enumerate().filter_map(share_of).product();
        let predicate =
            usize::from(pinned > 0 && table.indexes.iter().any(|it| it.id == index && it.predicate().is_some()));
        let score = (is_lookup && unique, -share, (pinned - predicate) * 10 + usize::from(tail) * 2 + predicate);
        let is_too_wide = index != 0 && statistics.is_some() && share > INDEXED_SHARE_MAX && !score.0;
        if score > best.1 && !is_too_wide {
            let rows_max = (is_lookup && unique).then_some(ranges.len());
            best = (AccessPath { index, ranges, buckets: None, rows_max }, score);
        }
    }
    (best.0, -best.1.1)
}

/// Returns the ranges over a prefix of the columns, the number of columns fixed by equalities, and whether a range on
/// the next column follows.
fn ranges(columns: &[usize], known: &BTreeMap<usize, Constraint>) -> (Vec<KeyRange>, usize, bool) {
    let mut prefixes: Vec<Vec<Value>> = vec![Vec::new()];
    let mut pinned = 0;
    for column in columns {
        let Some(values) = known.get(column).and_then(|c| c.values.as_ref()) else { break };
        if prefixes.len() * values.len() > RANGES_MAX {
            break;
        }
        prefixes = prefixes
            .iter()
            .flat_map(|prefix| values.iter().map(|value| [prefix.as_slice(), std::slice::from_ref(value)].concat()))
            .collect();
        pinned += 1;
    }
    let (lower, upper) = columns.get(pinned).and_then(|column| known.get(column)).map_or((None, None), extent);
    let has_tail = lower.is_some() || upper.is_some();
    let bound = |prefix: &[Value], tail: &Option<(Value, bool)>| match tail {
        Some((value, inclusive)) => {
            Some(Bound { values: [prefix, std::slice::from_ref(value)].concat(), inclusive: *inclusive })
        }
        None if prefix.is_empty() => None,
        None => Some(Bound { values: prefix.to_vec(), inclusive: true }),
    };
    let ranges = prefixes
        .iter()
        .map(|prefix| KeyRange { lower: bound(prefix, &lower), upper: bound(prefix, &upper), bucket: None })
        .collect();
    (ranges, pinned, has_tail)
}

type ColumnBounds = (Option<(Value, bool)>, Option<(Value, bool)>);

/// Returns the bounds of a column: those of its comparisons, or its least and greatest listed value.
fn extent(constraint: &Constraint) -> ColumnBounds {
    match constraint.values.as_deref() {
        Some([first, .., last]) => (Some((first.clone(), true)), Some((last.clone(), true))),
        Some([only]) => (Some((only.clone(), true)), Some((only.clone(), true))),
        _ => (constraint.lower.clone(), constraint.upper.clone()),
    }
}

/// Returns the buckets of all combinations of sharding key values; None if some column is not fixed by equalities.
fn buckets(table: &Table, key: &[usize], known: &BTreeMap<usize, Constraint>, count: u32) -> Option<Vec<BucketRange>> {
    let mut keys: Vec<Vec<&Value>> = vec![Vec::new()];
    for column in key {
        let values = known.get(column)?.values.as_ref()?;
        if keys.len() * values.len() > KEYS_MAX {
            return None;
        }
        keys =
            keys.iter().flat_map(|prefix| values.iter().map(|value| [prefix.as_slice(), &[value]].concat())).collect();
    }
    let found: Option<BTreeSet<BucketId>> =
        keys.into_iter().map(|key| sharding::bucket_of_key(table, count, &key).ok()).collect();
    Some(merge_buckets(found?))
}

/// Returns the buckets of the tiers that the table's rules allow; None if their column is unrestricted.
fn buckets_of_tiers(table: &Table, key: &[usize], known: &BTreeMap<usize, Constraint>) -> Option<Vec<BucketRange>> {
    use std::ops::Bound::{Excluded, Included, Unbounded};
    let tiering = table.location.present.as_ref().filter(|tiering| !tiering.rules.is_empty())?;
    let Constraint { values, lower, upper } = known.get(key.get(tiering.part)?)?.clone();
    let bound = |bound: Option<(Value, bool)>| {
        bound.map_or(Unbounded, |(value, is_in)| if is_in { Included(value) } else { Excluded(value) })
    };
    let values = values.map_or_else(|| ValueSet::Range(bound(lower), bound(upper)), ValueSet::List);
    Some(
        tiering
            .tiers_of(&values)
            .iter()
            .map(|tier| BucketRange::new(tier.offset + 1, tier.offset + tier.count))
            .collect(),
    )
}

/// Merges adjacent buckets into ranges.
pub fn merge_buckets(buckets: BTreeSet<BucketId>) -> Vec<BucketRange> {
    let mut ranges: Vec<BucketRange> = Vec::new();
    for bucket in buckets {
        match ranges.last_mut() {
            Some(range) if range.last + 1 == bucket => range.last = bucket,
            _ => ranges.push(BucketRange::new(bucket, bucket)),
        }
    }
    ranges
}

/// Returns the bucket of a range whose bounds fix the whole sharding key.
pub fn bucket_of_range(table: &Table, index: u32, key: &[usize], range: &KeyRange, count: u32) -> Option<BucketId> {
    let (lower, upper) = (range.lower.as_ref()?, range.upper.as_ref()?);
    let columns = index_columns(table, index);
    let value = |column: &usize| {
        let at = columns.iter().position(|c| c == column)?;
        let (low, high) = (lower.values.get(at)?, upper.values.get(at)?);
        compare(low, high).is_eq().then_some(low)
    };
    let values: Option<Vec<&Value>> = key.iter().map(value).collect();
    sharding::bucket_of_key(table, count, &values?).ok()
}

/// Returns the key columns of an index; 0 is the primary one.
pub fn index_columns(table: &Table, index: u32) -> &[usize] {
    match table.indexes.iter().find(|i| i.id == index) {
        Some(index) => &index.columns,
        None => &table.primary_key,
    }
}

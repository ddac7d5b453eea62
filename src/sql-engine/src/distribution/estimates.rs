//! Estimates how many rows a physical plan returns in the whole cluster.
//!
//! The conditions on a table are tried on its sample, and joins and groups follow from the statistics of their columns.
//! Without statistics, conditions have fixed selectivities, and an equi-join is taken to follow a foreign key: to the
//! table whose unique key it compares, or else to its smaller table.
//!
//! With 1,000 customers and 10,000 orders, `city = 'Oslo'` leaves 100 customers, a tenth of their table. So their join
//! with the orders has a tenth of those: 1,000 rows.

use super::column_sources::{Broadcasts, Source, column_source};
use super::conditions::selectivity;
use crate::run::broadcast::BroadcastExec;
use crate::run::gather::GatherExec;
use crate::run::scan::ScanExec;
use datafusion::common::JoinType;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::union::UnionExec;

/// The number of groups for each row of an aggregate's input, unless statistics tell.
const GROUPS_PER_ROW: f64 = 0.25;
/// The same for a set operation, each of whose two sides has mostly distinct rows.
const GROUPS_PER_UNITED_ROW: f64 = 0.5;
/// The rows that are added to a join which is estimated to have one.
const JOIN_MARGIN: f64 = 100.0;
const VALUE_BYTES: f64 = 16.0;

#[derive(Clone, Copy, Debug)]
pub(super) struct Estimate {
    pub rows: f64,
    /// The estimated rows if the conditions whose selectivity is only guessed removed none.
    pub unfiltered_rows: f64,
    /// The estimated rows if no condition removed any. For a scan, this is the size of its table.
    pub table_rows: f64,
    basis: Basis,
}

/// The source of an estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Basis {
    Guess,
    Sample,
    JoinOfSamples,
}

/// The number of rows to plan for if a join is estimated to have these, which may be far less than one. Joins that seem
/// tiny are the most underestimated: their conditions depend on each other, and queries ask for rows that exist.
pub(super) fn with_margin(rows: f64) -> f64 {
    rows + JOIN_MARGIN * rows.cbrt()
}

impl Estimate {
    fn exactly(rows: f64) -> Self {
        Self { rows, unfiltered_rows: rows, table_rows: rows, basis: Basis::Guess }
    }

    fn sampled(rows: f64, table_rows: f64) -> Self {
        Self { table_rows, basis: Basis::Sample, ..Self::exactly(rows) }
    }

    /// The number of rows to plan for.
    pub fn planned_rows(self) -> f64 {
        if self.basis == Basis::JoinOfSamples { with_margin(self.rows) } else { self.rows }
    }

    fn filtered(self, selectivity: f64) -> Self {
        Self { rows: self.rows * selectivity, ..self }
    }

    /// Combines the corresponding counts of two estimates.
    fn combined(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            rows: combine(self.rows, other.rows),
            unfiltered_rows: combine(self.unfiltered_rows, other.unfiltered_rows),
            table_rows: combine(self.table_rows, other.table_rows),
            basis: self.basis.max(other.basis),
        }
    }

    fn at_most(self, other: Self) -> Self {
        self.combined(other, f64::min)
    }

    fn at_least(self, other: Self) -> Self {
        self.combined(other, f64::max)
    }

    fn times(self, other: Self) -> Self {
        self.combined(other, |a, b| a * b)
    }
}

/// The estimated size of one row of a plan's result.
pub(super) fn row_bytes(plan: &dyn ExecutionPlan) -> f64 {
    VALUE_BYTES * plan.schema().fields().len().max(1) as f64
}

/// Estimates the result of a plan. Returns None if a table's size is unknown.
pub(super) fn estimate(plan: &dyn ExecutionPlan, broadcasts: Broadcasts<'_>) -> Option<Estimate> {
    let children = plan.children();
    let input = |at: usize| estimate(&***children.get(at)?, broadcasts);
    let estimate = if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        estimate_scan(scan)?
    } else if let Some(broadcast) = plan.downcast_ref::<BroadcastExec>() {
        estimate(&**broadcasts.get(broadcast.id as usize)?, broadcasts)?
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        estimate_filter(filter, input(0)?)
    } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        match aggregate.mode() {
            _ if aggregate.group_expr().is_empty() => Estimate::exactly(1.0),
            AggregateMode::Final | AggregateMode::FinalPartitioned => input(0)?,
            _ => estimate_groups(aggregate, input(0)?, broadcasts),
        }
    } else if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let (left, right) = (input(0)?, input(1)?);
        let sides = join.on().iter().map(|(a, b)| [(join.left(), a), (join.right(), b)]);
        let keys: Vec<_> = sides.map(|it| it.map(|(input, key)| column_source(&**input, &**key, broadcasts))).collect();
        let share = key_share(&keys, left.table_rows.min(right.table_rows));
        let matches = left.times(right).times(Estimate::exactly(share));
        join_result(*join.join_type(), left, right, matches, join.filter())
    } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        let (left, right) = (input(0)?, input(1)?);
        join_result(*join.join_type(), left, right, left.times(right), join.filter())
    } else if plan.is::<CrossJoinExec>() {
        input(0)?.times(input(1)?)
    } else if plan.is::<UnionExec>() {
        (0..children.len()).try_fold(Estimate::exactly(0.0), |sum, at| Some(sum.combined(input(at)?, |a, b| a + b)))?
    } else if children.len() == 1 || plan.is::<GatherExec>() {
        input(0)?
    } else {
        // A leaf such as VALUES knows its size.
        let statistics = StatisticsContext::new().compute(plan, &StatisticsArgs::new()).ok()?;
        Estimate::exactly(*statistics.num_rows.get_value()? as f64)
    };
    let limit = |rows: usize| Estimate { table_rows: f64::INFINITY, ..Estimate::exactly(rows as f64) };
    Some(plan.fetch().map_or(estimate, |rows| estimate.at_most(limit(rows))))
}

fn estimate_scan(scan: &ScanExec) -> Option<Estimate> {
    let guess = Estimate { table_rows: scan.table_rows? as f64, ..Estimate::exactly(scan.estimated_rows()? as f64) };
    let Some(statistics) = scan.statistics.as_ref().filter(|it| it.table.is_large()) else { return Some(guess) };
    // The table may have grown since it was sampled.
    let table_rows = guess.table_rows.max(statistics.table.rows as f64);
    let rows = scan.access.rows_max.map_or(table_rows * statistics.range_share, |rows| rows as f64);
    Some(Estimate::sampled(rows, table_rows))
}

fn estimate_filter(filter: &FilterExec, input: Estimate) -> Estimate {
    let sampled = filter.input().downcast_ref::<ScanExec>().and_then(|scan| match scan.access.rows_max {
        Some(_) => scan.statistics.as_ref().map(|_| input.rows),
        None => Some(input.table_rows * scan.statistics.as_ref()?.share_of(filter.predicate(), scan)?),
    });
    match sampled {
        Some(rows) => Estimate::sampled(rows.min(input.rows).max(1.0), input.table_rows),
        None => input.filtered(selectivity(&**filter.predicate())),
    }
}

fn estimate_groups(aggregate: &AggregateExec, input: Estimate, broadcasts: Broadcasts<'_>) -> Estimate {
    let keys = aggregate.group_expr().expr().iter();
    let distinct = keys.map(|(key, _)| column_source(&**aggregate.input(), &**key, broadcasts)?.distinct());
    match distinct.product::<Option<f64>>() {
        Some(groups) => input.at_most(Estimate::exactly(groups)),
        None if is_union(&**aggregate.input()) => input.times(Estimate::exactly(GROUPS_PER_UNITED_ROW)),
        None => input.times(Estimate::exactly(GROUPS_PER_ROW)),
    }
}

fn is_union(plan: &dyn ExecutionPlan) -> bool {
    plan.is::<UnionExec>()
        || matches!(plan.children()[..], [only] if only.schema() == plan.schema() && is_union(&**only))
}

/// The sources of two columns that a join compares.
pub(super) type KeySources<'p> = [Option<Source<'p>>; 2];

/// Returns the share of all pairs of rows whose keys are equal. `table_rows` is that of the smaller input.
pub(super) fn key_share(keys: &[KeySources<'_>], table_rows: f64) -> f64 {
    let share_of = |[left, right]: &KeySources<'_>| match (
        left.and_then(Source::statistics),
        right.and_then(Source::statistics),
    ) {
        (Some(left), Some(right)) => Some(left.match_share(right)),
        (left, right) => left.or(right).map(|column| column.average_share()),
    };
    if let Some((scan, key, rows)) = compared_unique_key(keys) {
        let is_of_key = |source: &Source<'_>| source.scan.id == scan.id && key.contains(&source.column);
        let others = keys.iter().filter(|pair| !pair.iter().flatten().any(is_of_key));
        return others.filter_map(share_of).product::<f64>() / rows.max(1.0);
    }
    let follows_foreign_key = 1.0 / table_rows.max(1.0);
    let Some(shares) = keys.iter().map(share_of).collect::<Option<Vec<f64>>>() else { return follows_foreign_key };
    // The columns of a composite key are seldom independent.
    shares.iter().product::<f64>().max(shares.iter().copied().fold(follows_foreign_key, f64::min))
}

/// Finds the largest table of which a join compares a whole unique key. Returns its scan, the key and its rows.
fn compared_unique_key<'p>(keys: &[KeySources<'p>]) -> Option<(&'p ScanExec, &'p Vec<usize>, f64)> {
    let sources = || keys.iter().flatten().flatten();
    let with_key = |source: &Source<'p>| {
        let scan = source.scan;
        let is_compared = |column: &usize| sources().any(|it| it.scan.id == scan.id && it.column == *column);
        let unique = scan.table.indexes.iter().filter(|index| index.unique).map(|index| &index.columns);
        let key = unique.chain([&scan.table.primary_key]).find(|key| key.iter().all(is_compared))?;
        Some((scan, key, estimate_scan(scan)?.table_rows))
    };
    sources().filter_map(with_key).max_by(|a, b| a.2.total_cmp(&b.2))
}

/// Estimates a join from its inputs and from the pairs of their rows that have equal keys.
fn join_result(
    kind: JoinType,
    left: Estimate,
    right: Estimate,
    pairs: Estimate,
    condition: Option<&JoinFilter>,
) -> Estimate {
    let mut matches = pairs.filtered(condition.map_or(1.0, |condition| selectivity(&**condition.expression())));
    if matches.basis == Basis::Sample {
        matches.basis = Basis::JoinOfSamples;
    }
    match kind {
        JoinType::Inner => matches,
        JoinType::Left => matches.at_least(left),
        JoinType::Right => matches.at_least(right),
        JoinType::Full => matches.at_least(left).at_least(right),
        JoinType::LeftSemi => matches.at_most(left),
        JoinType::RightSemi => matches.at_most(right),
        JoinType::LeftAnti | JoinType::LeftMark => left,
        JoinType::RightAnti | JoinType::RightMark => right,
    }
}

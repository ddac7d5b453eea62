//! Estimates how many rows a physical plan returns in the whole cluster.
//!
//! The only statistic used here is the row count of each table, so conditions have fixed selectivities, and an equi-join is taken
//! to follow a foreign key: to the table whose unique key it compares, or else to its smaller table. DataFusion's
//! estimates need statistics of columns: without them, a range condition keeps all rows.
//!
//! With 1,000 customers and 10,000 orders, `city = 'Oslo'` leaves 100 customers, a tenth of their table. So their join
//! with the orders has a tenth of those: 1,000 rows.

use super::column_sources::{Broadcasts, column_source};
use crate::engine::run::gather::{BroadcastExec, GatherExec};
use crate::engine::run::scan::ScanExec;
use datafusion::common::JoinType;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, NotExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::union::UnionExec;

/// The selectivities of an equality or a pattern, of an inequality, and of any other condition.
const EQUAL: f64 = 0.1;
const LESS: f64 = 1.0 / 3.0;
const UNKNOWN: f64 = 0.5;
/// The number of groups for each row of an aggregate's input.
const GROUPS_PER_ROW: f64 = 0.25;
const VALUE_BYTES: f64 = 16.0;

#[derive(Clone, Copy, Debug)]
pub(super) struct Estimate {
    pub rows: f64,
    /// The estimated rows if only the conditions that an index applies removed any.
    pub unfiltered_rows: f64,
    /// The estimated rows if no condition removed any. For a scan, this is the size of its table.
    table_rows: f64,
}

impl Estimate {
    fn exactly(rows: f64) -> Self {
        Self { rows, unfiltered_rows: rows, table_rows: rows }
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
        Estimate { table_rows: scan.table_rows? as f64, ..Estimate::exactly(scan.estimated_rows()? as f64) }
    } else if let Some(broadcast) = plan.downcast_ref::<BroadcastExec>() {
        estimate(&**broadcasts.get(broadcast.id as usize)?, broadcasts)?
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        input(0)?.filtered(selectivity(&**filter.predicate()))
    } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        match aggregate.mode() {
            _ if aggregate.group_expr().is_empty() => Estimate::exactly(1.0),
            AggregateMode::Final | AggregateMode::FinalPartitioned => input(0)?,
            _ => input(0)?.times(Estimate::exactly(GROUPS_PER_ROW)),
        }
    } else if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let (left, right) = (input(0)?, input(1)?);
        let key_count = unique_key_count(join, broadcasts).unwrap_or(left.table_rows.min(right.table_rows)).max(1.0);
        let matches = left.times(right).times(Estimate::exactly(1.0 / key_count));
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

/// If a join compares a whole unique key of a table, returns the number of that table's rows.
fn unique_key_count(join: &HashJoinExec, broadcasts: Broadcasts<'_>) -> Option<f64> {
    let sources = join.on().iter().flat_map(|(left, right)| [(join.left(), left), (join.right(), right)]);
    let sources: Vec<_> = sources.filter_map(|(input, key)| column_source(&**input, &**key, broadcasts)).collect();
    let is_key_compared = |scan: &&ScanExec| {
        let is_compared = |column: &usize| sources.iter().any(|(of, at)| of.id == scan.id && at == column);
        let unique = scan.table.indexes.iter().filter(|index| index.unique).map(|index| &index.columns);
        unique.chain([&scan.table.primary_key]).any(|key| key.iter().all(is_compared))
    };
    let counts = sources.iter().map(|(scan, _)| *scan).filter(is_key_compared).filter_map(|scan| scan.table_rows);
    counts.max().map(|rows| rows as f64)
}

/// Estimates a join from its inputs and from the pairs of their rows that have equal keys.
fn join_result(
    kind: JoinType,
    left: Estimate,
    right: Estimate,
    pairs: Estimate,
    condition: Option<&JoinFilter>,
) -> Estimate {
    let matches = pairs.filtered(condition.map_or(1.0, |condition| selectivity(&**condition.expression())));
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

/// The share of rows for which a condition holds.
fn selectivity(condition: &dyn PhysicalExpr) -> f64 {
    let negated_if = |is_negated: bool, share: f64| if is_negated { 1.0 - share } else { share };
    if let Some(binary) = condition.downcast_ref::<BinaryExpr>() {
        let operands = || (selectivity(&**binary.left()), selectivity(&**binary.right()));
        match (binary.op(), matches!(binary.op(), Operator::And | Operator::Or).then(operands)) {
            (Operator::And, Some((a, b))) => a * b,
            (_, Some((a, b))) => a + b - a * b,
            (Operator::Eq | Operator::IsNotDistinctFrom, _) => EQUAL,
            (Operator::NotEq | Operator::IsDistinctFrom, _) => 1.0 - EQUAL,
            (Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq, _) => LESS,
            _ => UNKNOWN,
        }
    } else if let Some(list) = condition.downcast_ref::<InListExpr>() {
        negated_if(list.negated(), UNKNOWN.min(EQUAL * list.list().len() as f64))
    } else if let Some(like) = condition.downcast_ref::<LikeExpr>() {
        negated_if(like.negated(), EQUAL)
    } else if let Some(not) = condition.downcast_ref::<NotExpr>() {
        1.0 - selectivity(&**not.arg())
    } else if condition.is::<IsNullExpr>() || condition.is::<IsNotNullExpr>() {
        negated_if(condition.is::<IsNotNullExpr>(), EQUAL)
    } else {
        UNKNOWN
    }
}

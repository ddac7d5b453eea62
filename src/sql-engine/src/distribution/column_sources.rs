//! Traces a column of a physical plan back to the table column that it copies, for row estimates.

use crate::run::broadcast::BroadcastExec;
use crate::run::gather::GatherExec;
use crate::run::scan::ScanExec;
use datafusion::common::JoinType;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use light::statistics::ColumnStatistics;
use std::sync::Arc;

/// The plans of the broadcast inputs, by their ids.
pub(super) type Broadcasts<'p> = &'p [Arc<dyn ExecutionPlan>];

/// A column of a table that a plan scans.
#[derive(Clone, Copy)]
pub(super) struct Source<'p> {
    pub scan: &'p ScanExec,
    /// The position in the table.
    pub column: usize,
}

impl<'p> Source<'p> {
    pub fn statistics(self) -> Option<&'p ColumnStatistics> {
        self.scan.statistics.as_ref()?.table.column(self.column)
    }

    /// The estimated number of distinct values in the table.
    pub fn distinct(self) -> Option<f64> {
        self.statistics().map(|column| column.distinct)
    }
}

/// Returns the scan of a plan that only filters its rows and computes columns.
pub(super) fn plain_scan(plan: &dyn ExecutionPlan) -> Option<&ScanExec> {
    match plan.is::<FilterExec>() || plan.is::<ProjectionExec>() {
        true => plain_scan(&***plan.children().first()?),
        false => plan.downcast_ref(),
    }
}

/// Returns the source of an expression over the rows of a plan, if it is a column or a cast of one.
pub(super) fn column_source<'p>(
    plan: &'p dyn ExecutionPlan,
    expr: &dyn PhysicalExpr,
    broadcasts: Broadcasts<'p>,
) -> Option<Source<'p>> {
    match expr.downcast_ref::<CastExpr>() {
        Some(cast) => column_source(plan, &**cast.expr(), broadcasts),
        None => source_of_column(plan, expr.downcast_ref::<Column>()?.index(), broadcasts),
    }
}

pub(super) fn source_of_column<'p>(
    plan: &'p dyn ExecutionPlan,
    at: usize,
    broadcasts: Broadcasts<'p>,
) -> Option<Source<'p>> {
    let selected = |kept: Option<&[usize]>| kept.map_or(Some(at), |kept| kept.get(at).copied());
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        return Some(Source { scan, column: *scan.projection.get(at)? });
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return column_source(&**projection.input(), &*projection.expr().get(at)?.expr, broadcasts);
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let source = column_source(&**aggregate.input(), &*aggregate.group_expr().expr().get(at)?.0, broadcasts);
        return source.filter(|source| source.scan.statistics.is_some());
    }
    let (input, at) = if let Some(broadcast) = plan.downcast_ref::<BroadcastExec>() {
        (broadcasts.get(broadcast.id as usize)?, at)
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        (filter.input(), selected(filter.projection().as_deref())?)
    } else if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let at = selected(join.projection.as_deref())?;
        match (join.join_type(), at.checked_sub(join.left().schema().fields().len())) {
            (JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark, _) => (join.right(), at),
            (JoinType::LeftMark, _) | (_, None) => (join.left(), at),
            (_, Some(at)) => (join.right(), at),
        }
    } else {
        // Sorts, limits and gathers pass the columns of their input on.
        let children = plan.children();
        let input = *children.first().filter(|_| children.len() == 1 || plan.is::<GatherExec>())?;
        (input.schema() == plan.schema()).then_some((input, at))?
    };
    source_of_column(&**input, at, broadcasts)
}

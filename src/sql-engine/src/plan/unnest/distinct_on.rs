//! Decorrelates DISTINCT ON that contains subqueries or outer columns. Its expressions are moved to a projection below
//! it, where they are handled like any others.

use crate::plan::distinct_on::SplitDistinctOn;
use crate::plan::unnest::push::{DecorrelatedPlan, DistinctOuterValues};
use crate::plan::unnest::{Unnester, column_exprs};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{DistinctOn, Limit, LogicalPlan, Projection, Sort};
use datafusion::prelude::ident;
use std::sync::Arc;

impl Unnester {
    /// Rewrites the subqueries of a DISTINCT ON as joins.
    pub(super) fn distinct_on(&mut self, on: &DistinctOn) -> DfResult<LogicalPlan> {
        let split = self.split(on)?;
        let input = self.node(split.projection.clone())?.data;
        split.build_over(input)
    }

    /// Applies DISTINCT ON separately to each combination of outer values.
    pub(super) fn push_distinct_on(
        &mut self,
        on: &DistinctOn,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        let mut split = self.split(on)?;
        let (input, keys) = self.push_dependent_join(&split.projection, domain)?;
        split.keys.splice(0..0, column_exprs(&keys));
        split.outputs.extend(column_exprs(&keys));
        if let Some(order) = &mut split.order {
            order.splice(0..0, column_exprs(&keys).into_iter().map(|key| key.sort(true, false)));
        }
        Ok((split.build_over(input)?, keys))
    }

    /// Inserts a sort between a LIMIT and the DISTINCT ON below it, whose own ORDER BY is the order that the limit
    /// needs.
    pub(super) fn insert_sort_below_limit(&mut self, limit: &Limit, on: &DistinctOn) -> DfResult<LogicalPlan> {
        let mut split = self.split(on)?;
        let mut order = Vec::new();
        for key in split.order.iter().flatten() {
            let name = self.new_name("column");
            split.outputs.push(key.expr.clone().alias(&name));
            order.push(key.with_expr(ident(name)));
        }
        let input = split.projection.clone();
        let sorted = LogicalPlan::Sort(Sort { expr: order, input: Arc::new(split.build_over(input)?), fetch: None });
        let limited = LogicalPlan::Limit(Limit { input: Arc::new(sorted), ..limit.clone() });
        Projection::try_new(column_exprs(&on.schema.columns()), Arc::new(limited)).map(LogicalPlan::Projection)
    }

    fn split(&mut self, on: &DistinctOn) -> DfResult<SplitDistinctOn> {
        SplitDistinctOn::new(on, &mut || self.new_name("column"))
    }
}

//! Decorrelates DISTINCT ON that contains subqueries or outer columns. DataFusion cannot rebuild the node with other
//! expressions, so they are moved to a projection below it, where they are handled like any others.

use crate::engine::plan::unnest::push::{DecorrelatedPlan, Domain};
use crate::engine::plan::unnest::{Unnester, column_exprs};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Distinct, DistinctOn, Expr, Limit, LogicalPlan, Projection, Sort, SortExpr};
use datafusion::prelude::ident;
use std::sync::Arc;

/// A DISTINCT ON that reads only the columns of a projection.
struct SplitDistinctOn {
    projection: LogicalPlan,
    keys: Vec<Expr>,
    outputs: Vec<Expr>,
    order: Option<Vec<SortExpr>>,
}

impl SplitDistinctOn {
    fn above(self, input: LogicalPlan) -> DfResult<LogicalPlan> {
        let on = DistinctOn::try_new(self.keys, self.outputs, self.order, Arc::new(input))?;
        Ok(LogicalPlan::Distinct(Distinct::On(on)))
    }
}

impl Unnester {
    /// Rewrites the subqueries of a DISTINCT ON as joins.
    pub(super) fn distinct_on(&mut self, on: &DistinctOn) -> DfResult<LogicalPlan> {
        let split = self.split(on)?;
        let input = self.node(split.projection.clone())?.data;
        split.above(input)
    }

    /// Applies DISTINCT ON separately to each combination of outer values.
    pub(super) fn push_distinct_on(&mut self, on: &DistinctOn, domain: &Domain) -> DfResult<DecorrelatedPlan> {
        let mut split = self.split(on)?;
        let (input, keys) = self.push(&split.projection, domain)?;
        split.keys.splice(0..0, column_exprs(&keys));
        split.outputs.extend(column_exprs(&keys));
        if let Some(order) = &mut split.order {
            order.splice(0..0, column_exprs(&keys).into_iter().map(|key| key.sort(true, false)));
        }
        Ok((split.above(input)?, keys))
    }

    /// Inserts a sort between a LIMIT and the DISTINCT ON below it, whose own ORDER BY is the order that the limit
    /// needs.
    pub(super) fn limit_above_sort(&mut self, limit: &Limit, on: &DistinctOn) -> DfResult<LogicalPlan> {
        let mut split = self.split(on)?;
        let mut order = Vec::new();
        for key in split.order.iter().flatten() {
            let name = self.new_name("column");
            split.outputs.push(key.expr.clone().alias(&name));
            order.push(key.with_expr(ident(name)));
        }
        let input = split.projection.clone();
        let sorted = LogicalPlan::Sort(Sort { expr: order, input: Arc::new(split.above(input)?), fetch: None });
        let limited = LogicalPlan::Limit(Limit { input: Arc::new(sorted), ..limit.clone() });
        Projection::try_new(column_exprs(&on.schema.columns()), Arc::new(limited)).map(LogicalPlan::Projection)
    }

    fn split(&mut self, on: &DistinctOn) -> DfResult<SplitDistinctOn> {
        let mut computed: Vec<(Expr, String)> = Vec::new();
        let mut column = |expr: &Expr| {
            let expr = expr.clone().unalias();
            let at = computed.iter().position(|(known, _)| *known == expr).unwrap_or_else(|| {
                computed.push((expr, self.new_name("column")));
                computed.len() - 1
            });
            ident(&computed[at].1)
        };
        let keys = on.on_expr.iter().map(&mut column).collect();
        let named = on.select_expr.iter().zip(on.schema.columns());
        let outputs = named.map(|(expr, name)| column(expr).alias_qualified(name.relation, name.name)).collect();
        let order =
            on.sort_expr.as_ref().map(|order| order.iter().map(|key| key.with_expr(column(&key.expr))).collect());
        let exprs = computed.into_iter().map(|(expr, name)| expr.alias(name)).collect();
        let projection = LogicalPlan::Projection(Projection::try_new(exprs, on.input.clone())?);
        Ok(SplitDistinctOn { projection, keys, outputs, order })
    }
}

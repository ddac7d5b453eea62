//! Splits DISTINCT ON into a projection of its expressions and a DISTINCT ON of columns.
//!
//! DataFusion requires the keys of the node to equal its first sort keys, so it cannot rebuild the node after each
//! expression has been rewritten separately. In a projection, equal expressions occur once and can be rewritten freely.

use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Distinct, DistinctOn, Expr, LogicalPlan, Projection, SortExpr};
use datafusion::prelude::ident;
use std::sync::Arc;

/// A DISTINCT ON that reads only the columns of a projection.
pub struct SplitDistinctOn {
    pub projection: LogicalPlan,
    pub keys: Vec<Expr>,
    pub outputs: Vec<Expr>,
    pub order: Option<Vec<SortExpr>>,
}

impl SplitDistinctOn {
    pub fn new(on: &DistinctOn, new_name: &mut dyn FnMut() -> String) -> DfResult<Self> {
        let mut computed: Vec<(Expr, String)> = Vec::new();
        let is_key = |expr: &Expr| {
            let mut keys = on.on_expr.iter().chain(on.sort_expr.iter().flatten().map(|key| &key.expr));
            keys.any(|key| key.clone().unalias() == *expr)
        };
        let mut column = |expr: &Expr| {
            let expr = expr.clone().unalias();
            // In `SELECT DISTINCT ON (a) random(), random()` the two values differ.
            let is_shared = !expr.is_volatile() || is_key(&expr);
            let at = computed.iter().position(|(known, _)| is_shared && *known == expr).unwrap_or_else(|| {
                computed.push((expr, new_name()));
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
        Ok(Self { projection, keys, outputs, order })
    }

    /// Builds the DISTINCT ON over `input`, which is the projection or a plan with the same columns.
    pub fn build_over(self, input: LogicalPlan) -> DfResult<LogicalPlan> {
        let on = DistinctOn::try_new(self.keys, self.outputs, self.order, Arc::new(input))?;
        Ok(LogicalPlan::Distinct(Distinct::On(on)))
    }
}

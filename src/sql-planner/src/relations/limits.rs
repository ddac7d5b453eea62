//! LIMIT, OFFSET, WITH TIES and DISTINCT ON.

use super::{Rows, filtered};
use crate::Planner;
use crate::exprs::is_server_call;
use binder::relation::{Computed, Query, Relation, SortKey, Step, Window};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, LogicalPlanBuilder, lit};
use model::Value;
use scalar::Expr;
use scalar::errors::data_error;
use sql_functions::errors::to_datafusion_error;

const INVALID_LIMIT: &str = "2201W";
const INVALID_OFFSET: &str = "2201X";

fn is_zero(count: &df::Expr) -> bool {
    count.as_literal() == Some(&ScalarValue::Int64(Some(0)))
}

impl Planner<'_> {
    /// None for NULL, which means the same as no clause.
    fn row_count(&mut self, count: Option<&Expr>, sqlstate: &str) -> DfResult<Option<df::Expr>> {
        let Some(count) = count.map(|count| self.lower(count, &DFSchema::empty())).transpose()? else {
            return Ok(None);
        };
        match count.as_constant() {
            Some(Value::Null) => Ok(None),
            Some(Value::Integer(..0)) => {
                Err(to_datafusion_error(data_error(sqlstate, "LIMIT and OFFSET must not be negative")))
            }
            _ => Ok(Some(count.expr)),
        }
    }

    /// Returns the rows of a query, and its outputs as expressions over them. As in PostgreSQL, the rows that OFFSET
    /// skips make the calls of the outputs too.
    pub(super) fn rows_and_outputs(&mut self, query: &Query) -> DfResult<(Rows, Vec<Expr>)> {
        let mut outputs: Vec<Expr> = query.outputs.iter().map(|output| output.value.clone()).collect();
        let has_calls = || outputs.iter().flat_map(Expr::nodes).any(is_server_call);
        let (input, limit) = match &query.relation {
            Relation::Step(input, limit @ Step::Limit { offset: Some(_), .. }) if has_calls() => (input, limit),
            relation => return Ok((self.relation(relation)?, outputs)),
        };
        let (Rows { plan, order }, mut computed) = (self.relation(input)?, Vec::new());
        for output in &mut outputs {
            let (column, ty) = (self.new_id(), output.ty.clone());
            computed.push(Computed { column, value: std::mem::replace(output, Expr::column(column, ty)) });
        }
        let plan = self.sorted(plan, &order).and_then(|plan| self.compute(plan, &computed))?;
        Ok((self.step(Rows { plan, order }, limit)?, outputs))
    }

    pub(super) fn limit(
        &mut self,
        rows: Rows,
        offset: Option<&Expr>,
        count: Option<&Expr>,
        with_ties: bool,
    ) -> DfResult<Rows> {
        let (offset, mut count) = (self.row_count(offset, INVALID_OFFSET)?, self.row_count(count, INVALID_LIMIT)?);
        let Rows { mut plan, order } = rows;
        if let Some(count) = count.take_if(|_| with_ties) {
            let (ranked, rank) = self.numbered(plan, "rank", &Window { order: order.clone(), ..Window::default() })?;
            let is_within = (rank - offset.clone().unwrap_or(lit(0_i64))).lt_eq(count.clone());
            plan = filtered(ranked, is_within.and(count.gt(lit(0_i64))))?;
        }
        // The optimizer would remove `OFFSET 0`, which programs write to keep conditions out of a subquery.
        if !with_ties && count.is_none() && offset.as_ref().is_none_or(is_zero) {
            return Ok(Rows { plan: self.barrier(plan)?, order });
        }
        let plan = LogicalPlanBuilder::from(self.sorted(plan, &order)?).limit_by_expr(offset, count)?.build()?;
        Ok(Rows { plan, order })
    }

    pub(super) fn distinct_on(&mut self, rows: Rows, keys: &[Expr], order: &[SortKey]) -> DfResult<Rows> {
        let order = order.iter().chain(&rows.order).filter(|key| !keys.contains(&key.value)).cloned().collect();
        let (plan, number) =
            self.numbered(rows.plan, "row_number", &Window { partition: keys.to_vec(), order, frame: None })?;
        Ok(filtered(plan, number.eq(lit(1_i64)))?.into())
    }
}

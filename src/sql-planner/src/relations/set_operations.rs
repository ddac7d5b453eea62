//! UNION, INTERSECT and EXCEPT. All put the rows of both sides together, and group them unless it is UNION ALL.
//!
//! INTERSECT and EXCEPT then keep a group by the sides that its rows come from. With ALL, the equal rows of each side
//! are numbered first, so that the n-th of one side meets the n-th of the other.

use super::sources::{Derived, typed};
use super::{Rows, filtered};
use crate::exprs::{Lowered, common_form};
use crate::{Planner, expected};
use binder::relation::{AggregateCall, Computed, Query, SetOperator, Window};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{LogicalPlan, Projection, Union, lit};
use scalar::{ColumnId, Expr, Type, builtins};
use std::sync::Arc;

const LEFT: i32 = 1;
const RIGHT: i32 = 2;

impl Planner<'_> {
    /// Each input comes with its values for the columns.
    pub(super) fn union_all(&mut self, inputs: Vec<(LogicalPlan, Vec<Lowered>)>, types: &[Type]) -> DfResult<Derived> {
        let column = |(at, ty)| (self.new_name().name, common_form(inputs.iter().map(|(_, values)| &values[at]), ty));
        let columns: Vec<_> = types.iter().enumerate().map(column).collect();
        let mut plans = Vec::new();
        for (plan, values) in inputs {
            let exprs = values
                .iter()
                .zip(&columns)
                .map(|(value, (name, form))| Ok(self.convert(value, form)?.expr.alias(name)));
            plans.push(Arc::new(LogicalPlan::Projection(Projection::try_new(
                exprs.collect::<DfResult<_>>()?,
                Arc::new(plan),
            )?)));
        }
        let plan = match &plans[..] {
            [only] => LogicalPlan::clone(only),
            _ => LogicalPlan::Union(Union::try_new_with_loose_types(plans)?),
        };
        Ok(typed(plan, types))
    }

    pub(super) fn set_operation(
        &mut self,
        operator: SetOperator,
        is_all: bool,
        operands: &[Query; 2],
        ids: &[ColumnId],
    ) -> DfResult<Rows> {
        let (mut keys, mut types): (Vec<_>, Vec<_>) = ids.iter().map(|id| (*id, self.type_of(*id))).unzip();
        let is_numbered = is_all && operator != SetOperator::Union;
        let mut inputs = Vec::new();
        for (query, side) in operands.iter().zip([LEFT, RIGHT]) {
            let Derived { mut plan, mut columns, mut order } = self.derived(query)?;
            let sort_columns = columns.split_off(ids.len());
            // The branches of UNION ALL come in turn, each in its own order.
            if is_all && operator == SetOperator::Union {
                order.iter_mut().zip(sort_columns).for_each(|(key, value)| key.value = self.as_column(value));
                plan = self.sorted(plan, &order)?;
            }
            if is_numbered {
                let partition = columns.iter().map(|column| self.as_column(column.clone())).collect();
                let (numbered, number) =
                    self.numbered(plan, "row_number", &Window { partition, ..Window::default() })?;
                plan = numbered;
                columns.push(Lowered::general(number, Type::INT8));
            }
            columns.push(Lowered::general(lit(side), Type::INT4));
            inputs.push((plan, columns));
        }
        keys.extend(is_numbered.then(|| self.new_id()));
        types.extend(is_numbered.then_some(Type::INT8).into_iter().chain([Type::INT4]));
        let (all, side) = (self.union_all(inputs, &types)?, self.new_id());
        let rows = self.rows_of(all, &[&keys[..], &[side]].concat());
        let wanted = match operator {
            SetOperator::Union if is_all => return Ok(rows),
            SetOperator::Union => return self.aggregate(rows, &keys, None, &[]),
            SetOperator::Intersect => LEFT | RIGHT,
            SetOperator::Except => LEFT,
        };
        let (entry, arguments) =
            (expected(builtins().by_id("bit_or(int4)"), "bit_or")?, vec![Expr::column(side, Type::INT4)]);
        let (call, column) =
            (AggregateCall { entry, arguments, is_distinct: false, order: Vec::new(), filter: None }, self.new_id());
        let groups = self.aggregate(rows, &keys, None, &[Computed { column, value: (&call, Type::INT4) }])?;
        let kept = filtered(groups.plan, self.columns[&column].expr.clone().eq(lit(wanted)))?;
        // A condition must not fail for a row that EXCEPT removes.
        Ok(if operator == SetOperator::Except { self.barrier(kept)? } else { kept }.into())
    }
}

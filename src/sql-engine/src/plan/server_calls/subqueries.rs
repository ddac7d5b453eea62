//! Makes a subquery that has calls run for exactly the outer rows that reach it.
//!
//! The parts that read no outer column have their calls made first, once. For the others, the outer rows are stored
//! and numbered, and the subquery is made to read that number. `unnest` then turns it into a join that computes it for
//! each of these rows, even if several have the same values. The calls are ordinary ones in that join's input.

use super::constants::is_lazy;
use super::rounds::{AddedColumn, Call, stored_rows};
use super::{is_server_call, plan_calls, with_added_columns, with_columns, with_inputs};
use crate::plan::replace::map_keeping_names;
use crate::plan::semantics::evaluation_order::guard_with_case;
use crate::plan::unnest::{subquery_of, with_subquery};
use datafusion::arrow::array::{ArrayRef, Int64Array};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ScalarValue, Spans};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ExprSchemable, Filter, Join, LogicalPlan, Sort, Subquery, SubqueryAlias, lit};
use datafusion::prelude::ident;
use generics::{Plan, Tree};
use std::sync::Arc;

/// Returns the distinct subqueries in the expressions of a node that have calls.
pub fn subqueries_with_calls(node: &LogicalPlan) -> DfResult<Vec<Subquery>> {
    let mut found = Vec::new();
    node.apply_exprs(&mut |expr| {
        expr.apply(&mut |part| {
            if let Some(subquery) = subquery_of(part)
                && plan_calls(&subquery.subquery, is_server_call)
                && !found.contains(subquery)
            {
                found.push(subquery.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(found)
}

/// Whether a node only asks if a subquery has a row.
pub fn is_tested_for_rows(node: &LogicalPlan, subquery: &Subquery) -> bool {
    let mut reads_values = |part: &Expr| Ok(subquery_of(part) == Some(subquery) && !matches!(part, Expr::Exists(_)));
    !node.expressions().iter().any(|expr| expr.exists(&mut reads_values).unwrap_or(true))
}

/// Gives subqueries in the expressions of a node other plans.
pub fn replace_subqueries(node: LogicalPlan, plans: &[(Subquery, LogicalPlan)]) -> DfResult<LogicalPlan> {
    let mut replace = |part: Expr| -> DfResult<Transformed<Expr>> {
        Ok(match plans.iter().find(|(old, _)| subquery_of(&part) == Some(old)) {
            Some((_, plan)) => Transformed::yes(with_subquery(part, plan.clone())),
            None => Transformed::no(part),
        })
    };
    map_keeping_names(node, &mut |expr| Ok(expr.transform_up(&mut replace)?.data))?.recompute_schema()
}

/// Whether a node is a filter that evaluates all its subqueries for every row. Their uncorrelated calls can be made
/// without storing its input, which leaves `id IN (SELECT f())` to the optimiser.
pub fn is_unconditional_filter(node: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = node else { return false };
    !filter.predicate.exists(&mut |part| Ok(is_lazy(part))).unwrap_or(true)
}

/// Stored outer rows, with a column that numbers them.
pub struct NumberedRows {
    plan: LogicalPlan,
    /// The field of the numbers, whose name is unique in the query.
    number: Field,
}

impl NumberedRows {
    /// `batches` are those of a plan with the schema `planned`.
    pub fn new(name: &str, planned: &DFSchema, batches: &[RecordBatch]) -> DfResult<Self> {
        let (mut arrays, mut first) = (Vec::<ArrayRef>::with_capacity(batches.len()), 0_i64);
        for batch in batches {
            let end = first + batch.num_rows() as i64;
            arrays.push(Arc::new(Int64Array::from_iter_values(first..end)));
            first = end;
        }
        let number = Field::new(name, DataType::Int64, true);
        let added = [AddedColumn { field: number.clone(), arrays }];
        Ok(Self { plan: stored_rows(name, planned, planned.fields().len(), batches, &added)?, number })
    }

    /// Adds the result of a round's subquery to the rows of that round. `reached_count` of them reach it.
    pub fn with_result(&self, subquery: &Call, reached_count: usize) -> DfResult<LogicalPlan> {
        let value = match reached_count {
            0 => lit(ScalarValue::try_new_null(&subquery.expr.get_type(self.plan.schema())?)?),
            _ => guard_with_case(ident(subquery.reached_column()), subquery.expr.clone(), None),
        };
        with_added_columns(self.plan.clone(), vec![value.alias(&subquery.result)])
    }

    /// Makes the subqueries that have calls, in a node above these rows, run for each row.
    pub fn for_each_row(&self, node: LogicalPlan) -> DfResult<LogicalPlan> {
        let mut plans = Vec::new();
        for subquery in subqueries_with_calls(&node)? {
            // `unnest` leaves no subquery with an alias to DataFusion, which would see the calls.
            let plan = SubqueryAlias::try_new(Arc::new(self.reading_number(&subquery)?), "calls")?;
            plans.push((subquery, LogicalPlan::SubqueryAlias(plan)));
        }
        replace_subqueries(node, &plans)
    }

    /// Puts these rows in place of the left side of a lateral join, whose subquery then runs for each of them.
    pub fn joined(&self, join: Join) -> DfResult<LogicalPlan> {
        let lateral = |subquery: &Subquery| -> DfResult<LogicalPlan> {
            let plan = self.reading_number(subquery)?;
            let outer_ref_columns = plan.all_out_ref_exprs();
            Ok(LogicalPlan::Subquery(Subquery { subquery: Arc::new(plan), outer_ref_columns, spans: Spans::new() }))
        };
        let right = join.right.as_ref().clone().transform_down(&mut |node| match &node {
            LogicalPlan::Subquery(subquery) => Ok(Transformed::new(lateral(subquery)?, true, TreeNodeRecursion::Jump)),
            _ => Ok(Transformed::no(node)),
        })?;
        let columns = join.schema.columns();
        with_columns(with_inputs(LogicalPlan::Join(join), vec![self.plan.clone(), right.data])?, columns)
    }

    /// Restores the order of the rows, which joins have lost.
    pub fn in_order(&self, plan: LogicalPlan) -> LogicalPlan {
        let expr = vec![ident(self.number.name()).sort(true, false)];
        LogicalPlan::Sort(Sort { expr, input: Arc::new(plan), fetch: None })
    }

    fn reading_number(&self, subquery: &Subquery) -> DfResult<LogicalPlan> {
        let column = Column::new_unqualified(self.number.name());
        let number = Expr::OuterReferenceColumn(Arc::new(self.number.clone()), column);
        Filter::try_new(number.is_not_null(), Arc::clone(&subquery.subquery)).map(LogicalPlan::Filter)
    }
}

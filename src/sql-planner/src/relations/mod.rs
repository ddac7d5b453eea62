//! Lowers the nodes of a query.
//!
//! A sort is not planned where it is written. Its keys travel up with the rows, also out of a subquery, to whatever
//! depends on the order: a limit, an aggregate such as `array_agg`, or the result.

mod aggregates;
mod frames;
mod groups;
mod limits;
mod partitions;
mod series;
mod set_operations;
mod sources;
mod windows;

pub use sources::{Derived, without_padding};

use crate::Planner;
use crate::exprs::{Lowered, call};
use crate::forms::general_form;
use binder::relation::{Computed, JoinKind, Relation, SortKey, Step, Window};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, JoinConstraint, JoinType, NullEquality, Spans, TableReference, UnnestOptions};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{
    self as df, Filter, Join, LogicalPlan, LogicalPlanBuilder, Projection, Sort, cast, lit,
};
use model::Value;
use scalar::{ColumnId, Expr, Type};
use sql_engine::planning::{depends_on_row_order, outer_columns_of};
use sql_syntax::SECURITY_BARRIER_ALIAS;
use std::sync::Arc;

pub struct Rows {
    pub plan: LogicalPlan,
    /// The order that the rows should have, but do not have yet.
    pub order: Vec<SortKey>,
}

impl From<LogicalPlan> for Rows {
    fn from(plan: LogicalPlan) -> Self {
        Self { plan, order: Vec::new() }
    }
}

pub fn subquery_of(plan: LogicalPlan) -> DfResult<df::Subquery> {
    let outer = outer_columns_of(&plan)?.into_iter().map(|(field, name)| df::Expr::OuterReferenceColumn(field, name));
    Ok(df::Subquery { outer_ref_columns: outer.collect(), subquery: Arc::new(plan), spans: Spans::new() })
}

fn filtered(plan: LogicalPlan, condition: df::Expr) -> DfResult<LogicalPlan> {
    Filter::try_new(condition, Arc::new(plan)).map(LogicalPlan::Filter)
}

impl Planner<'_> {
    pub(crate) fn statement(&mut self) -> DfResult<LogicalPlan> {
        // A write in WITH must run even if nothing reads it, and then no step below would meet it.
        if self.query.has_write() {
            return Err(crate::unsupported("a write"));
        }
        let (rows, outputs) = self.rows_and_outputs(&self.query.query)?;
        let outputs = self.lower_all(&outputs, rows.plan.schema())?;
        // A subquery among the outputs becomes a join, which must come before the sort.
        let (plan, outputs) = self.extend(rows.plan, &outputs)?;
        let plan = self.sorted(plan, &rows.order)?;
        let columns = outputs.iter().map(|output| self.result_column(output)).collect::<DfResult<_>>()?;
        Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
    }

    pub(crate) fn relation(&mut self, relation: &Relation) -> DfResult<Rows> {
        match relation {
            Relation::OneRow => Ok(LogicalPlanBuilder::empty(true).build()?.into()),
            Relation::Source(source, columns) => self.source(source, columns),
            Relation::Join { kind, left, right, condition } => self.join(*kind, [left, right], condition.as_ref()),
            Relation::Step(input, Step::Expand { calls, ordinality: None })
                if matches!(**input, Relation::OneRow)
                    && let Some(rows) = self.series(calls)? =>
            {
                Ok(rows)
            }
            Relation::Step(input, step) => self.relation(input).and_then(|rows| self.step(rows, step)),
        }
    }

    fn step(&mut self, rows: Rows, step: &Step) -> DfResult<Rows> {
        match step {
            Step::Filter(condition) => {
                let condition = self.lower_condition(condition, rows.plan.schema())?.expr;
                let order = if depends_on_row_order(&condition) { &rows.order[..] } else { &[] };
                Ok(Rows { plan: filtered(self.sorted(rows.plan, order)?, condition)?, ..rows })
            }
            Step::Compute(values) => Ok(Rows { plan: self.compute(rows.plan, values)?, ..rows }),
            Step::Mark(column) if !self.query.columns[column.0].is_used => Ok(rows),
            Step::Mark(column) => {
                self.step(rows, &Step::Compute(vec![Computed { column: *column, value: Expr::boolean(true) }]))
            }
            Step::Expand { calls, ordinality } => self.expand(rows, calls, *ordinality),
            Step::Aggregate { keys, sets, calls } => {
                let calls: Vec<_> = calls
                    .iter()
                    .map(|it| Computed { column: it.column, value: (&it.value, self.type_of(it.column)) })
                    .collect();
                self.aggregate(rows, keys, sets.as_deref(), &calls)
            }
            Step::Window(calls) => calls.iter().try_fold(rows, |rows, call| self.window_call(rows, call)),
            Step::Distinct(keys) => self.distinct(rows.plan, keys),
            Step::DistinctOn { keys, order } => self.distinct_on(rows, keys, order),
            Step::Sort(keys) => Ok(Rows { order: keys.clone(), ..rows }),
            Step::Limit { offset, count, with_ties } => self.limit(rows, offset.as_ref(), count.as_ref(), *with_ties),
            Step::Barrier => Ok(Rows { plan: self.barrier(rows.plan)?, ..rows }),
            Step::Lock(_) => Err(crate::unsupported("a locking clause")),
            Step::Write(_) => Err(crate::unsupported("a write")),
        }
    }

    pub(crate) fn filter(&mut self, plan: LogicalPlan, condition: &Expr) -> DfResult<LogicalPlan> {
        let condition = self.lower_condition(condition, plan.schema())?;
        filtered(plan, condition.expr)
    }

    /// Keeps conditions that may fail from being pushed into a plan. Its columns keep their names.
    fn barrier(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        let alias = TableReference::bare(format!("{SECURITY_BARRIER_ALIAS}{}", self.new_id().0));
        let (mut inner, mut outer) = (Vec::new(), Vec::new());
        for column in plan.schema().columns() {
            let name = self.new_name().name;
            inner.push(df::Expr::Column(column.clone()).alias(&name));
            let hidden = df::Expr::Column(Column::new(Some(alias.clone()), name));
            outer.push(hidden.alias_qualified(column.relation, column.name));
        }
        let inner = LogicalPlan::Projection(Projection::try_new(inner, Arc::new(plan))?);
        let aliased = LogicalPlan::SubqueryAlias(df::SubqueryAlias::try_new(Arc::new(inner), alias)?);
        Projection::try_new(outer, Arc::new(aliased)).map(LogicalPlan::Projection)
    }

    /// The keys become columns: DataFusion compares sort keys often, and two calls by all of its settings.
    fn sorted(&mut self, plan: LogicalPlan, order: &[SortKey]) -> DfResult<LogicalPlan> {
        let mut keys = self.sort_exprs(order, plan.schema())?;
        keys.retain(|key| key.expr.any_column_refs() || key.expr.is_volatile());
        if keys.is_empty() {
            return Ok(plan);
        }
        let mut computed = Vec::new();
        for key in keys.iter_mut().filter(|key| key.expr.try_as_col().is_none()) {
            let name = self.new_name();
            computed.push(std::mem::replace(&mut key.expr, name.clone().into()).alias(name.name));
        }
        let input = if computed.is_empty() {
            plan
        } else {
            let exprs = plan.schema().columns().into_iter().map(df::Expr::Column).chain(computed).collect();
            LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(plan))?)
        };
        Ok(LogicalPlan::Sort(Sort { expr: keys, input: Arc::new(input), fetch: None }))
    }

    /// Returns a plan with just these values, and their columns.
    pub(crate) fn project(&mut self, plan: LogicalPlan, values: &[Lowered]) -> DfResult<(LogicalPlan, Vec<Lowered>)> {
        self.projection(plan, Vec::new(), values)
    }

    /// Like `project`, and keeps the columns of the input.
    fn extend(&mut self, plan: LogicalPlan, values: &[Lowered]) -> DfResult<(LogicalPlan, Vec<Lowered>)> {
        if values.is_empty() {
            return Ok((plan, Vec::new()));
        }
        let kept = plan.schema().columns();
        self.projection(plan, kept, values)
    }

    fn projection(
        &mut self,
        plan: LogicalPlan,
        kept: Vec<Column>,
        values: &[Lowered],
    ) -> DfResult<(LogicalPlan, Vec<Lowered>)> {
        let (mut exprs, mut columns): (Vec<_>, _) = (kept.into_iter().map(df::Expr::Column).collect(), Vec::new());
        for value in values {
            let name = self.new_name();
            exprs.push(value.expr.clone().alias(&name.name));
            columns.push(value.in_column(name));
        }
        Ok((LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(plan))?), columns))
    }

    fn compute(&mut self, plan: LogicalPlan, computed: &[Computed]) -> DfResult<LogicalPlan> {
        let values = self.lower_all(computed.iter().map(|it| &it.value), plan.schema())?;
        let (plan, columns) = self.extend(plan, &values)?;
        self.columns.extend(computed.iter().map(|it| it.column).zip(columns));
        Ok(plan)
    }

    fn join(&mut self, kind: JoinKind, sides: [&Relation; 2], condition: Option<&Expr>) -> DfResult<Rows> {
        let (left, mut right) = (self.relation(sides[0])?.plan, self.relation(sides[1])?.plan);
        if outer_columns_of(&right)?.iter().any(|(_, name)| left.schema().has_column(name)) {
            right = LogicalPlan::Subquery(subquery_of(right)?);
        }
        let kind = match kind {
            JoinKind::Inner => JoinType::Inner,
            JoinKind::Left => JoinType::Left,
            JoinKind::Right => JoinType::Right,
            JoinKind::Full => JoinType::Full,
        };
        let filter = match condition {
            Some(condition) => Some(self.lower_condition(condition, &left.schema().join(right.schema())?)?.expr),
            None => (kind != JoinType::Inner).then(|| lit(true)),
        };
        let (left, right, nulls) = (Arc::new(left), Arc::new(right), NullEquality::NullEqualsNothing);
        Ok(LogicalPlan::Join(Join::try_new(left, right, Vec::new(), filter, kind, JoinConstraint::On, nulls, false)?)
            .into())
    }

    /// Each call gives a list, and the lists are unnested together. The rows keep the order of the lists.
    fn expand(&mut self, rows: Rows, calls: &[Computed], ordinality: Option<ColumnId>) -> DfResult<Rows> {
        let Rows { mut plan, mut order } = rows;
        let ascending = |value| SortKey { value, is_descending: false, are_nulls_first: false };
        if !order.is_empty() {
            // The lists of two rows with equal keys must not be interleaved.
            let (numbered, number) = self.numbered(plan, "row_number", &Window { order, ..Window::default() })?;
            (plan, order) = (numbered, vec![ascending(self.as_column(Lowered::general(number, Type::INT8)))]);
        }
        let mut plan = self.compute(plan, calls)?;
        let mut lists: Vec<ColumnId> = calls.iter().map(|call| call.column).collect();
        if let Some(column) = ordinality.or_else(|| (!order.is_empty()).then(|| self.new_id())) {
            let length =
                |id| Ok(cast(self.function("array_length", vec![self.columns[id].expr.clone()])?, DataType::Int64));
            let longest = self.function("greatest", lists.iter().map(length).collect::<DfResult<_>>()?)?;
            let bounds =
                [Expr::constant(Value::Integer(1), Type::INT8), self.as_column(Lowered::general(longest, Type::INT8))];
            plan = self.compute(
                plan,
                &[Computed { column, value: call("generate_series(int8,int8)", bounds, Type::INT8)? }],
            )?;
            lists.push(column);
            order.push(ascending(Expr::column(column, Type::INT8)));
        }
        let mut names = Vec::new();
        for list in self.columns.iter_mut().filter(|(id, _)| lists.contains(id)).map(|(_, list)| list) {
            list.form = general_form(&list.ty);
            names.extend(list.expr.try_as_col().cloned());
        }
        let options = UnnestOptions::new().with_preserve_nulls(false);
        Ok(Rows { plan: LogicalPlanBuilder::from(plan).unnest_columns_with_options(names, options)?.build()?, order })
    }
}

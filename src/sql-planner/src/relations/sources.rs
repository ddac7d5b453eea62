//! Tables, VALUES, subqueries in FROM and WITH queries.

use super::Rows;
use crate::Planner;
use crate::exprs::{Lowered, Origin, call, common_form, has_bytewise_equality};
use crate::forms::general_form;
use binder::TableDescription;
use binder::relation::{Computed, Query, Recursion, SortKey, Source};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::{DFSchema, TableReference};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, Values};
use model::budget::check_room;
use scalar::{ColumnId, Expr, Operation, Type};
use sql_engine::planning::{MATERIALIZED_PREFIX, depends_on_row_order, is_self_contained};
use sql_functions::functions::arrays::dimensions_and_element_type;
use sql_functions::limits::budget_error;
use std::sync::Arc;

/// An estimate of the memory of a plan for each of its columns.
const PLANNED_COLUMN_BYTES: usize = 2 << 10;

/// A planned query. Its columns are its outputs, and then the values of its `order`.
#[derive(Clone)]
pub struct Derived {
    pub plan: LogicalPlan,
    pub columns: Vec<Lowered>,
    pub order: Vec<SortKey>,
}

impl Derived {
    /// Replaces the plan with one that has the same columns under other names.
    fn with_plan(self, plan: LogicalPlan) -> Self {
        let columns = self.columns.iter().zip(plan.schema().columns()).map(|(old, name)| old.in_column(name)).collect();
        Self { plan, columns, order: self.order }
    }
}

fn work_table_name(position: usize) -> String {
    format!("work:{position}")
}

/// Before format 23, a NUMERIC without a precision is stored with ten places, of which clients do not see the zeros at the end.
pub fn without_padding(stored: Expr) -> DfResult<Option<Expr>> {
    let trimmed = |number| call("trim_scale(numeric)", [number], Type::NUMERIC);
    Ok(match stored.ty.clone() {
        ty if ty == Type::NUMERIC => Some(trimmed(stored)?),
        ty if ty.element() == Some(&Type::NUMERIC) => Some(Expr::new(
            Operation::ForEach,
            [stored, trimmed(Expr::new(Operation::Subject, [], Type::NUMERIC))?],
            ty,
        )),
        _ => None,
    })
}

impl Planner<'_> {
    pub(super) fn source(&mut self, source: &Source, ids: &[ColumnId]) -> DfResult<Rows> {
        let types: Vec<Type> = ids.iter().map(|id| self.type_of(*id)).collect();
        let derived = match source {
            Source::Table(table) => return self.scan(table, ids),
            Source::SetOperation { operator, is_all, operands } => {
                return self.set_operation(*operator, *is_all, operands, ids);
            }
            Source::Values(rows) => self.values(rows, &types)?,
            Source::Derived(query) => self.derived(query)?,
            Source::With(position) => self.with_query(*position, &types)?,
            Source::WorkTable(position) => self.work_table(*position, &types)?,
        };
        Ok(self.rows_of(derived, ids))
    }

    pub(crate) fn derived(&mut self, query: &Query) -> DfResult<Derived> {
        let (Rows { plan, order }, outputs) = self.rows_and_outputs(query)?;
        let exprs = outputs.iter().chain(order.iter().map(|key| &key.value));
        let values = self.lower_all(exprs, plan.schema())?;
        if !values.iter().any(|value| depends_on_row_order(&value.expr)) {
            let (plan, columns) = self.project(plan, &values)?;
            return Ok(Derived { plan, columns, order });
        }
        // The calls are made in the order of this query. No later sort is moved below the barrier.
        let plan = self.sorted(plan, &order)?;
        let (plan, columns) = self.project(plan, &values)?;
        Ok(Derived { plan: self.barrier(plan)?, columns, order })
    }

    /// Gives the outputs of a query their numbers in the tree around it.
    pub(crate) fn rows_of(&mut self, derived: Derived, ids: &[ColumnId]) -> Rows {
        let Derived { plan, mut columns, mut order } = derived;
        for (key, value) in order.iter_mut().zip(columns.split_off(ids.len())) {
            key.value = self.as_column(value);
        }
        self.columns.extend(ids.iter().copied().zip(columns));
        Rows { plan, order }
    }

    fn scan(&mut self, table: &TableDescription, ids: &[ColumnId]) -> DfResult<Rows> {
        let source = self.names.get_table_source(self.catalog.source_name(table))?;
        let plan =
            LogicalPlanBuilder::scan(TableReference::bare(format!("t{}", self.new_id().0)), source, None)?.build()?;
        let mut trimmed = Vec::new();
        for (id, column) in ids.iter().zip(&table.columns).filter(|(id, _)| self.query.columns[id.0].is_used) {
            let (qualifier, field) = plan.schema().qualified_field_with_unqualified_name(&column.name)?;
            let (ty, form) = (self.type_of(*id), field.data_type().clone());
            if dimensions_and_element_type(&form).1.is_decimal() {
                let value = without_padding(Expr::column(*id, ty.clone()))?;
                trimmed.extend(value.map(|value| Computed { column: *id, value }));
            }
            self.columns.insert(*id, Lowered { expr: (qualifier, field).into(), ty, form, origin: Origin::Stored });
        }
        Ok(self.compute(plan, &trimmed)?.into())
    }

    fn values(&mut self, rows: &[Vec<Expr>], types: &[Type]) -> DfResult<Derived> {
        let rows = rows.iter().map(|row| self.lower_all(row, &DFSchema::empty())).collect::<DfResult<Vec<_>>>()?;
        if rows.iter().flatten().any(|value| value.as_constant().is_none()) {
            let one_row = LogicalPlanBuilder::empty(true).build()?;
            return self.union_all(rows.into_iter().map(|row| (one_row.clone(), row)).collect(), types);
        }
        let forms: Vec<_> =
            types.iter().enumerate().map(|(at, ty)| common_form(rows.iter().map(|row| &row[at]), ty)).collect();
        let row = |row: &Vec<Lowered>| {
            row.iter().zip(&forms).map(|(value, form)| Ok(self.convert(value, form)?.expr)).collect()
        };
        let values = rows.iter().map(row).collect::<DfResult<_>>()?;
        let fields: Vec<Field> = forms.into_iter().map(|form| Field::new(self.new_name().name, form, true)).collect();
        let schema = Arc::new(DFSchema::try_from(Schema::new(fields))?);
        Ok(typed(LogicalPlan::Values(Values { schema, values }), types))
    }

    /// The engine computes a marked query once if the plan has it several times. Programs write MATERIALIZED to keep a
    /// condition from the rows that the query removes.
    fn with_query(&mut self, position: usize, types: &[Type]) -> DfResult<Derived> {
        if let Some((shared, columns)) = self.with_queries.get(&position).cloned() {
            // The copies share their nodes for now, but each pass visits and rebuilds them all.
            self.repeated_columns = self.repeated_columns.saturating_add(columns);
            check_room(self.repeated_columns.saturating_mul(PLANNED_COLUMN_BYTES)).map_err(budget_error)?;
            return self.renamed(shared);
        }
        let columns_before = self.next_number + self.repeated_columns;
        let with = &self.query.with_queries[position];
        let mut derived = match &with.recursion {
            Some(recursion) => self.recursive_query(position, recursion, types)?,
            None => self.derived(&with.query)?,
        };
        if with.is_materialized == Some(true) {
            derived.plan = self.barrier(derived.plan)?;
        }
        if is_self_contained(&derived.plan)? {
            let name = TableReference::bare(format!("{MATERIALIZED_PREFIX}{position}"));
            let marked = LogicalPlanBuilder::from(derived.plan.clone()).alias(name)?.build()?;
            derived = derived.with_plan(marked);
            let columns = self.next_number + self.repeated_columns - columns_before;
            self.with_queries.insert(position, (derived.clone(), columns));
        }
        self.renamed(derived)
    }

    fn renamed(&mut self, derived: Derived) -> DfResult<Derived> {
        let (plan, columns) = self.project(derived.plan, &derived.columns)?;
        Ok(Derived { plan, columns, order: derived.order })
    }

    /// Both terms have the general forms, since each round may add digits.
    fn recursive_query(&mut self, position: usize, recursion: &Recursion, types: &[Type]) -> DfResult<Derived> {
        let first = &self.query.with_queries[position].query;
        let mut term = |query: &Query| -> DfResult<LogicalPlanBuilder> {
            let Derived { plan, columns, .. } = self.derived(query)?;
            let value = |(at, ty)| {
                let value = self.convert(&columns[at], &general_form(ty))?;
                Ok(self.without_marks(value, plan.schema())?.expr.alias(format!("w{at}")))
            };
            let values = types.iter().enumerate().map(value).collect::<DfResult<Vec<_>>>()?;
            LogicalPlanBuilder::from(plan).project(values)
        };
        let (first, next) = (term(first)?, term(&recursion.query)?.build()?);
        let all = typed(first.to_recursive_query(work_table_name(position), next, !recursion.is_all)?.build()?, types);
        if recursion.is_all || types.iter().all(has_bytewise_equality) {
            return Ok(all);
        }
        // The engine has removed only the rows with equal bytes, so 1.0 and 1.00 are both left.
        let ids: Vec<ColumnId> = types.iter().map(|_| self.new_id()).collect();
        let rows = self.rows_of(all, &ids);
        let Rows { plan, order } = self.aggregate(rows, &ids, None, &[])?;
        Ok(Derived { plan, columns: ids.iter().map(|id| self.columns[id].clone()).collect(), order })
    }

    fn work_table(&mut self, position: usize, types: &[Type]) -> DfResult<Derived> {
        let fields: Vec<Field> =
            types.iter().enumerate().map(|(at, ty)| Field::new(format!("w{at}"), general_form(ty), true)).collect();
        let name = work_table_name(position);
        let source = self.names.create_cte_work_table(&name, Arc::new(Schema::new(fields)))?;
        self.renamed(typed(LogicalPlanBuilder::scan(TableReference::bare(name), source, None)?.build()?, types))
    }
}

/// For a plan whose columns have these types.
pub fn typed(plan: LogicalPlan, types: &[Type]) -> Derived {
    let columns =
        plan.schema().iter().zip(types).map(|(it, ty)| Lowered::new(it.into(), ty.clone(), it.1.data_type().clone()));
    Derived { columns: columns.collect(), plan, order: Vec::new() }
}

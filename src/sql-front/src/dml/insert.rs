//! Plans INSERT: obtains its rows from VALUES or a query, fills in defaults and handles ON CONFLICT.

use crate::dml::arbiter::Arbiter;
use crate::dml::returning::Returning;
use crate::dml::values::{GivenRow, ValuesLayout};
use crate::dml::{ChangedKeys, ConflictUpdate, DmlExecution, Retries, WritePlan, inserted_value, target_types};
use crate::names::NameResolver;
use crate::params::substitute;
use crate::program::variable_of_placeholder;
use crate::queries::RowStream;
use crate::statement::{Insert, InsertSource, OnConflict};
use model::{Code, Error, Result, Table, Value};
use sql_cluster::{RowChange, Schema};
use sql_syntax::literal;
use sql_syntax::time_zone::defer_instant_literal;
use sqlparser::ast::{Expr, Query};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A resolved INSERT: its table, its target columns and the source of its rows.
pub(crate) struct ResolvedInsert {
    pub table: Arc<Table>,
    pub columns: Vec<usize>,
    pub rows: InsertRows,
}

pub(crate) enum InsertRows {
    Constant(Vec<GivenRow>),
    Query {
        query: Box<Query>,
        /// Set if the query was made from the statement's VALUES.
        layout: Option<ValuesLayout>,
    },
}

impl DmlExecution<'_> {
    /// DO NOTHING finds no conflict with the `deleted` rows, which earlier parts of the statement remove.
    pub(super) async fn plan_insert(&self, insert: &Insert, deleted: &ChangedKeys) -> Result<WritePlan> {
        let schema = self.cluster.schema();
        let inserted = self.resolve_insert(insert, &*schema)?;
        self.plan_resolved(insert, inserted, schema, deleted).await
    }

    /// Executes an INSERT into a new table whose query has already run. Returns the number of rows.
    pub(crate) async fn insert_computed(
        &self,
        insert: &Insert,
        computed: Box<dyn RowStream>,
        began_writing: &AtomicBool,
    ) -> Result<u64> {
        let schema = self.cluster.schema();
        let mut inserted = self.resolve_insert(insert, &*schema)?;
        let rows = self.rows_of_widths(computed, 0, &target_types(&inserted.table, 0, &inserted.columns)).await?;
        inserted.rows = InsertRows::Constant(rows.into_iter().map(|row| row.into_iter().map(Some).collect()).collect());
        let plan = self.plan_resolved(insert, inserted, schema, &ChangedKeys::default()).await?;
        let written = self.write(plan, began_writing, &|_| Ok(()), &mut Retries::new(0)).await?;
        written.map(|it| it.count).ok_or_else(|| Error::new(Code::Conflict, "another statement wrote to the new table"))
    }

    async fn plan_resolved(
        &self,
        insert: &Insert,
        inserted: ResolvedInsert,
        schema: Arc<dyn Schema>,
        deleted: &ChangedKeys,
    ) -> Result<WritePlan> {
        let table = inserted.table;
        let qualifier = insert.alias.as_ref().unwrap_or(&insert.table).text.clone();
        let returning = insert.returning.as_deref();
        let returning = returning.map(|items| Returning::new(items, &table, &qualifier, self.params)).transpose()?;
        let mut given = self.evaluate_rows(insert, &table, &inserted.columns, inserted.rows).await?;
        self.apply_dialect(&table, &inserted.columns, &mut given)?;
        let rows = self.fill_defaults(&table, &inserted.columns, given).await?;
        let arbiters = arbiters(insert, &table, &NameResolver { schema: &*schema, text: self.text })?;
        let looks_for_keys = arbiters.iter().any(|arbiter| !arbiter.is_primary);
        if looks_for_keys || matches!(insert.on_conflict, OnConflict::Update { .. }) {
            self.catch_up(&table).await?;
        }
        let changed = match &insert.on_conflict {
            OnConflict::Update { .. } => {
                let names = NameResolver { schema: &*schema, text: self.text };
                let [arbiter] = &arbiters[..] else { return Err(Error::internal("DO UPDATE needs one conflict key")) };
                let update = ConflictUpdate::new(&table, &names, arbiter, insert, returning.as_ref(), self.params)?;
                self.update_or_insert(&table, &qualifier, arbiter, &update, rows).await?
            }
            // RETURNING shows only the inserted rows, so they must be known before the write.
            OnConflict::Skip if returning.is_some() || looks_for_keys => {
                self.insert_non_conflicting_rows(&table, &arbiters, rows, deleted).await?
            }
            other => rows.into_iter().map(|row| (unconditional_insert_change(other, row.clone()), row)).collect(),
        };
        let (changes, rows): (Vec<_>, Vec<_>) = changed.into_iter().unzip();
        let returned = match returning {
            Some(returning) => Some(self.compute_inserted(&returning, &changes, rows).await?),
            None => None,
        };
        Ok(WritePlan { table, changes, returned, has_looked_up_keys: looks_for_keys })
    }

    /// Evaluates the rows that the statement supplies, for these columns.
    pub(crate) async fn evaluate_rows(
        &self,
        insert: &Insert,
        table: &Table,
        columns: &[usize],
        rows: InsertRows,
    ) -> Result<Vec<GivenRow>> {
        let targets = target_types(table, 0, columns);
        Ok(match rows {
            InsertRows::Constant(rows) => rows,
            InsertRows::Query { query, layout: Some(layout) } => {
                layout.given_rows(self.rows(query, &layout.target_types(&targets)).await?)
            }
            InsertRows::Query { query, layout: None } => {
                // Without a column list, the values of trailing columns may be omitted.
                let least = if insert.columns.is_some() { columns.len() } else { 0 };
                let rows = self.rows_of_widths(self.run_query(query).await?, least, &targets).await?;
                let given = |(at, value): (usize, Value)| (!insert.default_positions.contains(&at)).then_some(value);
                rows.into_iter().map(|row| row.into_iter().enumerate().map(given).collect()).collect()
            }
        })
    }

    pub(crate) fn resolve_insert(&self, insert: &Insert, schema: &dyn Schema) -> Result<ResolvedInsert> {
        let names = NameResolver { schema, text: self.text };
        self.resolve_insert_into(names.table(&insert.table)?, insert, &names)
    }

    pub(crate) fn resolve_insert_into(
        &self,
        table: Arc<Table>,
        insert: &Insert,
        names: &NameResolver<'_>,
    ) -> Result<ResolvedInsert> {
        arbiters(insert, &table, names)?;
        let mut columns = match &insert.columns {
            Some(names_of_columns) => names.columns(&table, names_of_columns)?,
            None => table.visible_positions().collect(),
        };
        let rows = match &insert.source {
            InsertSource::Defaults => {
                columns.clear();
                InsertRows::Constant(vec![Vec::new()])
            }
            InsertSource::Query(query) => {
                let mut query = query.clone();
                substitute(&mut query, self.params);
                InsertRows::Query { query, layout: None }
            }
            InsertSource::Values(values) => {
                if insert.columns.is_none() {
                    columns.truncate(values.first().map_or(0, Vec::len));
                }
                self.values(&table, &columns, values, names.schema)?
            }
        };
        Ok(ResolvedInsert { table, columns, rows })
    }

    fn values(
        &self,
        table: &Table,
        columns: &[usize],
        values: &[Vec<Option<Expr>>],
        schema: &dyn Schema,
    ) -> Result<InsertRows> {
        let width = values.first().map_or(0, Vec::len);
        if width != columns.len() {
            let message = format!("the rows have {width} values, but there are {} target columns", columns.len());
            return Err(Error::new(Code::InvalidStatement, message));
        }
        let mut rows = values.to_vec();
        for expr in rows.iter_mut().flatten().flatten() {
            substitute(expr, self.params);
            defer_instant_literal(expr, self.zone);
        }
        if let Some(constants) = constants(&rows, values, self.params) {
            return constants.map(InsertRows::Constant);
        }
        for (cell, column) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
            *cell = cell.take().map(|value| inserted_value(value, table.columns[*column].ty, schema));
        }
        ValuesLayout::new(rows).map(|(query, layout)| InsertRows::Query { query, layout: Some(layout) })
    }
}

/// The unique keys that ON CONFLICT applies to.
///
/// Errors: `NoSuchColumn`, `InvalidStatement`; `Unsupported` for DO REPLACE of a key that is not the primary one.
pub(crate) fn arbiters(insert: &Insert, table: &Table, names: &NameResolver<'_>) -> Result<Vec<Arbiter>> {
    let named = match &insert.conflict_index {
        Some(target) => match Arbiter::inferred(table, names, target)? {
            all if insert.on_conflict == OnConflict::Skip => return Ok(all),
            mut all if all.len() == 1 => all.pop(),
            _ => {
                let message = "ON CONFLICT that matches several partial indexes is supported only with DO NOTHING";
                return Err(Error::new(Code::Unsupported, message).with_hint("write the predicate of one index"));
            }
        },
        None => {
            insert.conflict_target.as_deref().map(|target| Arbiter::for_columns(table, names, target)).transpose()?
        }
    };
    let constraint = insert.conflict_constraint.as_ref().map(|name| Arbiter::of_constraint(table, name)).transpose()?;
    match (&insert.on_conflict, named.or(constraint)) {
        (OnConflict::Replace, Some(Arbiter { is_primary: false, .. })) => {
            let message = "ON CONFLICT DO REPLACE of a key that is not the primary one is not supported";
            Err(Error::new(Code::Unsupported, message).with_hint("use DO UPDATE"))
        }
        (OnConflict::Fail | OnConflict::Replace, _) => Ok(Vec::new()),
        (_, Some(named)) => Ok(vec![named]),
        (_, None) => Ok(Arbiter::all_unique_keys(table)),
    }
}

pub(crate) fn unconditional_insert_change(on_conflict: &OnConflict, row: Vec<Value>) -> RowChange {
    match on_conflict {
        OnConflict::Skip => RowChange::InsertOrSkip { row },
        OnConflict::Replace => RowChange::Replace { row },
        OnConflict::Fail | OnConflict::Update { .. } => RowChange::Insert { row },
    }
}

/// The rows when they are literals; None when there is an expression among them. `written` still has the placeholders.
fn constants(
    rows: &[Vec<Option<Expr>>],
    written: &[Vec<Option<Expr>>],
    params: &[Value],
) -> Option<Result<Vec<GivenRow>>> {
    let value = |(expr, written): (&Option<Expr>, &Option<Expr>)| {
        let Some(expr) = expr else { return Some(Ok(None)) };
        match written.as_ref().and_then(variable_of_placeholder).and_then(|at| params.get(at)) {
            // These have become casts, which only a query evaluates.
            Some(value @ (Value::Decimal(_) | Value::Date(_) | Value::Timestamp(_) | Value::TimestampTz(_))) => {
                Some(Ok(Some(value.clone())))
            }
            _ => literal::exact_constant(expr).map(|value| value.map(Some)),
        }
    };
    let rows: Option<Vec<Vec<Result<Option<Value>>>>> =
        rows.iter().zip(written).map(|(row, written)| row.iter().zip(written).map(value).collect()).collect();
    rows.map(|rows| rows.into_iter().map(|row| row.into_iter().collect()).collect())
}

//! Splits a statement whose VOLATILE functions read the table that it changes, so that they see its earlier rows.
//!
//! In `INSERT INTO page SELECT id, free_slug(title) FROM draft`, the call is a *late value*:
//!
//! 1. The statement's query runs without it, and returns its inputs instead: `SELECT id, NULL, title FROM draft`.
//! 2. For each row in turn, a query of its own computes `free_slug` of that title, and the row is written.
//! 3. RETURNING follows each write, if it has such a call.
//!
//! `exec::triggers::row_by_row` takes these steps. Subqueries and other functions must not see the statement's rows.
//! So a value in which they read the table is not late, and a RETURNING or DO UPDATE with them prevents the split.

mod inputs;
mod readers;

use crate::decimal_scale::NeededDigits;
use crate::dml::values::GivenRow;
use crate::dml::whole_rows::with_values;
use crate::dml::{DmlExecution, EvaluatedInsert, TargetRowsQuery, literal_rows, query_of, target_types};
use crate::expand::{nextval, views};
use crate::locking::fixed_keys;
use crate::names::NameResolver;
use crate::params::substitute;
use crate::statement::returning::ExtraColumn;
use crate::statement::{CopyFrom, Insert, InsertSource, OnConflict, Statement, Update};
use inputs::{INPUTS_RELATION, input_name, take_late_items};
use model::{Column, ColumnType, Result, Table, Value};
use readers::Readers;
use sql_cluster::{RowVersions, Schema};
use sql_syntax::{PUBLIC_SCHEMA, literal, parts};
use sqlparser::ast::{Expr, Query, SelectItem, TableWithJoins};

/// A position among the columns that a statement gives or assigns, and its expression.
type LateValue = (usize, Expr);

pub(crate) struct RowByRow {
    /// The statement without its late values.
    pub statement: Statement,
    late: LateValues,
    /// Whether RETURNING must find its row written, and no later one.
    pub returns_late: bool,
}

enum LateValues {
    /// The same for all rows, such as assignments.
    Common(Vec<LateValue>),
    /// Those of each row of VALUES.
    OfRows(Vec<Vec<LateValue>>),
    /// Those of a select list. This query replaces the source of the INSERT, and its last columns are their inputs.
    OfQuery { query: Box<Query>, input_count: usize, values: Vec<LateValue> },
}

/// The inputs of the late values of an INSERT, for each of its rows.
#[derive(Default)]
pub(crate) struct LateInputs {
    columns: Vec<Column>,
    rows: Vec<Vec<Value>>,
}

fn null() -> Expr {
    literal::expression(&Value::Null)
}

impl RowByRow {
    /// Returns None if no function could tell that all rows are written at once, or if the statement is invalid.
    pub fn of(statement: &Statement, dml: &DmlExecution<'_>, schema: &dyn Schema) -> Option<Self> {
        let (name, returning) = match statement {
            _ if !schema.has_routines() || !schema.supports_format_14() => return None,
            Statement::Insert(insert) => (&insert.table, &insert.returning),
            Statement::Update(update) => (&update.table, &update.returning),
            Statement::Delete(delete) => (&delete.table, &delete.returning),
            _ => return None,
        };
        let table = schema.table(&name.text).filter(|table| !table.is_internal())?;
        let mut readers = Readers::new(&table, schema);
        let returned = returning.iter().flatten().filter_map(expr_of);
        let returns_late = returned.clone().any(|expr| readers.has_volatile_reader(expr));
        let split = match statement {
            Statement::Insert(insert) => split_insert(insert, &table, &mut readers, dml),
            Statement::Update(update) => split_update(update, &table, &mut readers),
            _ => None,
        };
        let (statement, late) =
            split.or_else(|| returns_late.then(|| (statement.clone(), LateValues::Common(Vec::new()))))?;
        let mut after_writes: Vec<&Expr> = returned.collect();
        if let Statement::Insert(Insert { on_conflict: OnConflict::Update { assignments, selection }, .. }) = &statement
        {
            let clauses = assignments.iter().flat_map(|(_, value)| value).chain(selection.as_deref());
            if clauses.clone().any(|expr| readers.has_volatile_reader(expr)) {
                return None;
            }
            after_writes.extend(clauses);
        }
        // A change of a locked row would fail the statement, which can otherwise keep both changes.
        let changes_own_rows = readers.has_seen_writer() && !matches!(statement, Statement::Insert(_));
        let is_possible = !changes_own_rows && !after_writes.into_iter().any(|expr| readers.has_other_reader(expr));
        is_possible.then_some(Self { statement, late, returns_late })
    }

    fn values_of(&self, row: usize) -> &[LateValue] {
        match &self.late {
            LateValues::Common(values) | LateValues::OfQuery { values, .. } => values,
            LateValues::OfRows(rows) => rows.get(row).map_or(&[], Vec::as_slice),
        }
    }
}

/// The columns that a COPY leaves out, and whose defaults must see its earlier rows.
pub(crate) fn late_defaults(copy: &CopyFrom, schema: &dyn Schema) -> Vec<usize> {
    let is_possible = !copy.columns.is_empty() && schema.has_routines() && schema.supports_format_14();
    let Some(table) = schema.table(&copy.table.text).filter(|_| is_possible) else { return Vec::new() };
    let mut readers = Readers::new(&table, schema);
    let is_omitted = |column: &Column| copy.columns.iter().all(|named| named.text != column.name);
    let is_late = |at: &usize| is_omitted(&table.columns[*at]) && readers.is_read_by_default(&table.columns[*at]);
    table.visible_positions().filter(is_late).collect()
}

fn expr_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

fn split_insert(
    insert: &Insert,
    table: &Table,
    readers: &mut Readers<'_>,
    dml: &DmlExecution<'_>,
) -> Option<(Statement, LateValues)> {
    let has_rows = match &insert.source {
        InsertSource::Values(rows) => rows.len() > 1,
        InsertSource::Query(_) => true,
        InsertSource::Defaults => false,
    };
    if !has_rows {
        return None;
    }
    let with_source = |source| Statement::Insert(Insert { source, ..insert.clone() });
    let columns = match &insert.columns {
        Some(named) => NameResolver { schema: readers.schema, text: dml.text }.columns(table, named).ok()?,
        None => table.visible_positions().collect(),
    };
    match &insert.source {
        InsertSource::Values(rows) if rows.iter().flatten().flatten().any(|cell| readers.is_late(cell)) => {
            let mut rows = rows.clone();
            let late = rows.iter_mut().map(|row| {
                let cells = row.iter_mut().enumerate().filter_map(|(at, cell)| Some((at, cell.as_mut()?)));
                let late = cells.filter(|(_, cell)| readers.is_late(cell));
                late.map(|(at, cell)| (at, std::mem::replace(cell, null()))).collect()
            });
            let late = LateValues::OfRows(late.collect());
            return Some((with_source(InsertSource::Values(rows)), late));
        }
        InsertSource::Query(query) => {
            if let Some((late, width)) = take_late_items(query, readers, dml.engine)
                && (width == columns.len() || width < columns.len() && insert.columns.is_none())
                && matches!(&late, LateValues::OfQuery { query, .. } if dml.can_plan(query, readers.schema))
            {
                return Some((with_source(InsertSource::Values(vec![vec![Some(null()); width]])), late));
            }
        }
        _ => {}
    }
    let mut defaults = (0..table.columns.len()).filter(|at| insert.may_take_default(&columns, *at));
    let has_late_default = defaults.any(|at| readers.is_read_by_default(&table.columns[at]));
    has_late_default.then(|| (Statement::Insert(insert.clone()), LateValues::Common(Vec::new())))
}

fn split_update(update: &Update, table: &Table, readers: &mut Readers<'_>) -> Option<(Statement, LateValues)> {
    let qualifier = &update.alias.as_ref().unwrap_or(&update.table).text;
    let reads_only_its_row = |value: &Expr| {
        ExtraColumn::find_all(&[SelectItem::UnnamedExpr(value.clone())], Some(table), qualifier).is_empty()
    };
    let values = update.assignments.iter().enumerate().filter_map(|(at, (_, value))| Some((at, value.as_ref()?)));
    let late = values.filter(|(_, value)| readers.is_late(value) && reads_only_its_row(value));
    let late: Vec<LateValue> = late.map(|(at, value)| (at, value.clone())).collect();
    let mut defaults = update.assignments.iter().filter(|(_, value)| value.is_none());
    let mut is_late_default =
        |name: &str| table.column_position(name).is_some_and(|at| readers.is_read_by_default(&table.columns[at]));
    if late.is_empty() && !defaults.any(|(name, _)| is_late_default(&name.text)) {
        return None;
    }
    let from = vec![parts::table(&[PUBLIC_SCHEMA, &table.name], qualifier)];
    let rows = parts::select(Vec::new(), from, update.selection.clone());
    if update.from.is_empty() && fixed_keys(&rows, readers.schema).is_some_and(|(_, keys)| keys.len() == 1) {
        return None;
    }
    let mut update = update.clone();
    for (at, _) in &late {
        let (column, value) = &mut update.assignments[*at];
        *value = Some(parts::column(qualifier, &column.text));
    }
    Some((Statement::Update(update), LateValues::Common(late)))
}

impl DmlExecution<'_> {
    /// An input that is no value by itself, such as a whole row, makes the query invalid.
    fn can_plan(&self, query: &Query, schema: &dyn Schema) -> bool {
        let mut query = query.clone();
        substitute(&mut query, self.params);
        let expanded = views::expand(&mut query, schema).and_then(|()| nextval::stub_nextval(&mut query, schema));
        expanded.and_then(|()| self.engine.fields(&self.cluster.schema(), &query)).is_ok()
    }

    /// Like `evaluate_insert`, for the `insert` of a split statement.
    pub(crate) async fn evaluate_early_values(
        &self,
        insert: &Insert,
        split: &RowByRow,
    ) -> Result<(EvaluatedInsert, LateInputs)> {
        let mut evaluated = self.evaluate_insert(insert).await?;
        let LateValues::OfQuery { query, input_count, .. } = &split.late else {
            return Ok((evaluated, LateInputs::default()));
        };
        let (table, width, mut query) = (&evaluated.table, evaluated.columns.len(), query.clone());
        substitute(&mut query, self.params);
        let mut targets = target_types(table, 0, &evaluated.columns);
        targets.resize(width + input_count, None);
        let stream = self.run_query(query).await?;
        let types = stream.exact_types();
        let mut rows = self.rows_of_widths(stream, targets.len(), &targets).await?;
        let inputs: Vec<Vec<Value>> = rows.iter_mut().map(|row| row.split_off(width)).collect();
        let columns = types.into_iter().skip(width).enumerate().map(|(at, ty)| {
            let digits = inputs.iter().filter_map(|row| row.get(at)).fold(NeededDigits::default(), NeededDigits::with);
            Column::new(input_name(at), digits.adjust(ty.unwrap_or(ColumnType::Text)), true)
        });
        let columns = columns.collect();
        let given = |(at, value): (usize, Value)| (!insert.default_positions.contains(&at)).then_some(value);
        evaluated.given = rows.into_iter().map(|row| row.into_iter().enumerate().map(given).collect()).collect();
        self.apply_dialect(table, &evaluated.columns, &mut evaluated.given)?;
        Ok((evaluated, LateInputs { columns, rows: inputs }))
    }

    /// Puts the late values into the row at this position of an INSERT. Without a row, only checks them.
    pub(crate) async fn complete_given_row(
        &self,
        split: &RowByRow,
        insert: &EvaluatedInsert,
        inputs: &LateInputs,
        at: usize,
        row: Option<&mut GivenRow>,
    ) -> Result<()> {
        let (late, mut from) = (split.values_of(at), Vec::new());
        if !inputs.columns.is_empty() {
            let (columns, own) = (Vec::from_iter(&inputs.columns), inputs.rows.get(at).map(Vec::as_slice));
            from.push(literal_rows::relation_of_columns(
                &columns,
                INPUTS_RELATION,
                own.into_iter(),
                &*self.cluster.schema(),
            )?);
        }
        let columns: Vec<usize> = late.iter().map(|(place, _)| insert.columns[*place]).collect();
        let values = late.iter().map(|(_, value)| self.bound(value)).collect();
        let values = self.compute_late(values, from, &insert.table, &columns, row.is_some()).await?;
        let mut given = [values.into_iter().map(Some).collect::<GivenRow>()];
        self.apply_dialect(&insert.table, &columns, &mut given)?;
        if let (Some(row), [values]) = (row, given) {
            late.iter().zip(values).for_each(|((place, _), value)| row[*place] = value);
        }
        Ok(())
    }

    /// Assigns the late values of an UPDATE to the new version of a row. Without a row, only checks them.
    pub(crate) async fn complete_new_version(
        &self,
        split: &RowByRow,
        target: &TargetRowsQuery,
        row: Option<&mut RowVersions>,
    ) -> Result<()> {
        let (table, late, set) = (&target.table, split.values_of(0), target.columns.set.as_deref().unwrap_or_default());
        let old = row.as_ref().and_then(|row| row.old.as_deref());
        let from = vec![literal_rows::relation(table, &target.qualifier, old.into_iter(), &*self.cluster.schema())?];
        let (columns, schema) = (Vec::from_iter(late.iter().map(|(place, _)| set[*place])), self.cluster.schema());
        let assigned = |((_, value), column): (&LateValue, &usize)| {
            crate::dml::assigned_value(self.bound(value), table.columns[*column].ty, &*schema)
        };
        let values = late.iter().zip(&columns).map(assigned).collect();
        let values = self.compute_late(values, from, table, &columns, row.is_some()).await?;
        if let Some(new) = row.and_then(|row| row.new.as_mut()) {
            *new = with_values(table, new, &columns, &values)?;
        }
        Ok(())
    }

    fn bound(&self, value: &Expr) -> Expr {
        let mut value = value.clone();
        substitute(&mut value, self.params);
        value
    }

    /// Computes values for these columns of a table. Without `has_row` it calls no function, and returns no values.
    async fn compute_late(
        &self,
        values: Vec<Expr>,
        from: Vec<TableWithJoins>,
        table: &Table,
        columns: &[usize],
        has_row: bool,
    ) -> Result<Vec<Value>> {
        if values.is_empty() {
            return Ok(Vec::new());
        }
        let mut query = query_of(values, from, None);
        if !has_row {
            query = views::with_limit_zero(&query)?;
            nextval::stub_nextval(&mut query, &*self.cluster.schema())?;
        }
        self.catch_up(table).await?;
        Ok(self.rows(query, &target_types(table, 0, columns)).await?.concat())
    }
}

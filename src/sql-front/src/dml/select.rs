//! Rewrites UPDATE and DELETE as queries that return the rows to change and their new values.

use crate::dml::defaults::check_assigned;
use crate::dml::joined_wildcards::JoinedItems;
use crate::dml::moved::rekey_if_key_changed;
use crate::dml::returning::Returning;
use crate::dml::{
    Attempts, ChangedKeys, DmlExecution, TargetTypes, WritePlan, assigned_value, coerce_to_column, default_expression,
    target_types,
};
use crate::expand::views;
use crate::locking::table_references;
use crate::names::NameResolver;
use crate::params::substitute;
use crate::queries::QueryEngine;
use crate::row_identity;
use crate::statement::{Assignment, Delete, Statement, Update};
use crud::change::ChangeColumns;
use model::{Error, Result, Table, Value};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, Schema};
use sql_syntax::Name;
use sql_syntax::fold_case;
use sql_syntax::parts::{self, quoted};
use sql_syntax::walk;
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, Select, SelectItem, SetExpr, TableFactor,
    TableWithJoins, With,
};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// The number of rows that are looked up by key at once.
const LOOKUP_ROWS: usize = 1_000;

/// The query of an UPDATE or DELETE, and the layout of its result rows.
pub(crate) struct TargetRowsQuery {
    pub table: Arc<Table>,
    pub query: Box<Query>,
    /// The table's name in the statement, and WHERE, with values in place of parameters.
    pub qualifier: String,
    pub selection: Option<Expr>,
    pub columns: ChangeColumns,
    /// The positions in `columns.set` of columns that are assigned a computed default.
    pub defaults: Vec<usize>,
    /// Whether a join with other tables may return the same row more than once.
    pub is_joined: bool,
    /// Whether the primary key changes.
    pub moves: bool,
    pub returning: Option<Returning>,
}

/// The clauses that UPDATE and DELETE have in common.
struct DmlClauses<'s> {
    with: Option<&'s With>,
    table: &'s Name,
    alias: Option<&'s Name>,
    assignments: &'s [Assignment],
    others: &'s [TableWithJoins],
    selection: Option<&'s Expr>,
    returning: Option<&'s [SelectItem]>,
}

impl<'s> DmlClauses<'s> {
    fn of(statement: &'s Statement) -> Result<Self> {
        match statement {
            Statement::Update(Update { with, table, alias, assignments, from, selection, returning }) => {
                Ok(DmlClauses {
                    with: with.as_ref(),
                    table,
                    alias: alias.as_ref(),
                    assignments,
                    others: from,
                    selection: selection.as_ref(),
                    returning: returning.as_deref(),
                })
            }
            Statement::Delete(Delete { with, table, alias, using, selection, returning }) => Ok(DmlClauses {
                with: with.as_ref(),
                table,
                alias: alias.as_ref(),
                assignments: &[],
                others: using,
                selection: selection.as_ref(),
                returning: returning.as_deref(),
            }),
            other => Err(Error::internal(format!("expected UPDATE or DELETE, found {}", other.kind()))),
        }
    }
}

impl DmlExecution<'_> {
    /// `earlier` has the rows that the earlier parts change, if the statement is a part of another.
    pub(super) async fn plan_update_or_delete(
        &self,
        statement: &Statement,
        attempts: &mut Attempts,
        earlier: Option<&ChangedKeys>,
    ) -> Result<WritePlan> {
        let schema = self.cluster.schema();
        let selected = self.target_rows_query(statement, &*schema)?;
        let mut rows = self.target_rows(&selected, selected.query.clone(), earlier).await?;
        attempts.keep_first_pass_rows(&selected.table, &mut rows);
        self.plan_changes(&selected, rows).await
    }

    /// Runs a query with the columns of `selected`, and returns one row for each row to change.
    pub(crate) async fn target_rows(
        &self,
        selected: &TargetRowsQuery,
        query: Box<Query>,
        earlier: Option<&ChangedKeys>,
    ) -> Result<Vec<Vec<Value>>> {
        self.catch_up(&selected.table).await?;
        let mut rows = self.rows(query, &selected.target_types()).await?;
        if let Some(earlier) = earlier {
            rows = earlier.unchanged_rows(&selected.table, rows)?;
        }
        if selected.is_joined {
            keep_first_of_each(&selected.table, &mut rows);
        }
        Ok(rows)
    }

    /// Removes the target rows that were deleted or changed since they were read. Returns the newest versions of the
    /// changed ones, with all columns.
    ///
    /// Errors: `Conflict` if a missing row may have a new key.
    pub(crate) async fn take_changed_rows(
        &self,
        TargetRowsQuery { table, columns, .. }: &TargetRowsQuery,
        rows: &mut Vec<Vec<Value>>,
    ) -> Result<Vec<Vec<Value>>> {
        let stored = |positions: &[usize], values: &[Value]| -> Result<Vec<Value>> {
            positions.iter().zip(values).map(|(at, value)| coerce_to_column(table, *at, value.clone())).collect()
        };
        let mut changed = Vec::new();
        self.catch_up(table).await?;
        for chunk in std::mem::take(rows).chunks_mut(LOOKUP_ROWS) {
            let keys = chunk.iter().map(|row| stored(&table.primary_key, row)).collect::<Result<_>>()?;
            let found = self.cluster.rows(table, keys, self.deadline).await?;
            for (row, newest) in chunk.iter_mut().zip(found) {
                let newest = match newest {
                    Some(newest) => newest,
                    None if row_identity::survives_key_change(table) => return Err(row_identity::missing_row_error()),
                    None => continue,
                };
                let read = stored(&columns.read, &row[table.primary_key.len()..])?;
                match columns.read.iter().map(|at| &newest[*at]).eq(&read) {
                    true => rows.push(std::mem::take(row)),
                    false => changed.push(newest),
                }
            }
        }
        Ok(changed)
    }

    /// Turns target rows into changes, and computes RETURNING.
    pub(crate) async fn plan_changes(
        &self,
        selected: &TargetRowsQuery,
        mut rows: Vec<Vec<Value>>,
    ) -> Result<WritePlan> {
        for &place in &selected.defaults {
            let Some(column) = selected.columns.set.as_ref().and_then(|set| set.get(place)) else { continue };
            let values = self.defaults(&selected.table, *column, rows.len()).await?;
            let at = selected.table.primary_key.len() + selected.columns.read.len() + place;
            rows.iter_mut().zip(values).for_each(|(row, value)| row[at] = value);
        }
        let (mut changes, mut after) = (Vec::with_capacity(rows.len()), Vec::<Vec<Value>>::new());
        for mut row in rows {
            let extra = row.split_off(row.len().saturating_sub(selected.extra_columns().len()));
            let change = selected.columns.change(&selected.table, row)?;
            if selected.returning.is_some() {
                after.push(selected.columns.changed_row(&selected.table, &change)?.into_iter().chain(extra).collect());
            }
            changes.push(if selected.moves { rekey_if_key_changed(&selected.table, change)? } else { change });
        }
        let returned = match &selected.returning {
            Some(returning) => Some(self.compute_changed(returning, selected, &after).await?),
            None => None,
        };
        Ok(WritePlan { table: Arc::clone(&selected.table), changes, returned, has_looked_up_keys: false })
    }

    /// Builds the query that finds the rows that an UPDATE or a DELETE changes.
    pub(crate) fn target_rows_query(&self, statement: &Statement, schema: &dyn Schema) -> Result<TargetRowsQuery> {
        self.target_rows_query_with(statement, &BTreeSet::new(), schema)
    }

    /// Like `target_rows_query`, with the old values of further columns.
    pub(crate) fn target_rows_query_with(
        &self,
        statement: &Statement,
        further: &BTreeSet<usize>,
        schema: &dyn Schema,
    ) -> Result<TargetRowsQuery> {
        let names = NameResolver { schema, text: self.text };
        let parts = DmlClauses::of(statement)?;
        let table = names.table(parts.table)?;
        let targets: Vec<Name> = parts.assignments.iter().map(|(name, _)| name.clone()).collect();
        let set = names.columns(&table, &targets)?;
        let moves = set.iter().any(|column| table.primary_key.contains(column));
        let written = parts.assignments.iter().zip(&set);
        check_assigned(&table, written.filter(|((_, value), _)| value.is_some()).map(|(_, column)| *column))?;
        let defaults = computed_defaults(&table, parts.assignments, &set);
        let bound = |expr: &Expr| {
            let mut expr = expr.clone();
            substitute(&mut expr, self.params);
            expr
        };
        let selection = parts.selection.map(bound);
        let (mut with, mut others) = (parts.with.cloned(), parts.others.to_vec());
        substitute(&mut with, self.params);
        substitute(&mut others, self.params);
        let mut given: Vec<Option<Expr>> = parts.assignments.iter().map(|(_, it)| it.as_ref().map(bound)).collect();
        given.iter_mut().flatten().try_for_each(|value| self.share_volatile_row(value, &mut with, schema))?;
        let values = given.into_iter().zip(&set).map(|(value, column)| match value {
            None => default_expression(&table, *column),
            Some(value) => assigned_value(value, table.columns[*column].ty, schema),
        });
        let values: Vec<Expr> = values.collect();
        let qualifier = parts.alias.unwrap_or(parts.table);
        let joined = JoinedItems {
            engine: self.engine,
            schema,
            with: with.as_ref(),
            from: &others,
            renamed: Default::default(),
        };
        let returning =
            |items| Returning::new(&joined.expand(items, &qualifier.text)?, &table, &qualifier.text, self.params);
        let mut returning = parts.returning.map(returning).transpose()?;
        if let Some(returning) = &mut returning {
            returning.extra = joined.with_whole_rows(std::mem::take(&mut returning.extra))?;
        }
        let mut read = match moves {
            // A change of the primary key reinserts the row, so all other columns are read.
            true => (0..table.columns.len()).filter(|at| !table.primary_key.contains(at)).collect(),
            false => columns_read(&table, &qualifier.text, values.iter().chain(selection.as_ref())),
        };
        let returned = returning.iter().flat_map(Returning::columns_read);
        add_columns_read(&table, &mut read, returned.chain(further.iter().copied()));
        let column = |at: &usize| crate::dml::literal_rows::column(&qualifier.text, &table.columns[*at].name);
        let extra = returning.iter().filter(|_| !parts.others.is_empty()).flat_map(|returning| &returning.extra);
        let items = table.primary_key.iter().chain(&read).map(column).chain(values).chain(extra.map(|it| it.to_expr()));
        let mut from = vec![target_table_from_item(&table, parts.alias.map(|alias| alias.text.as_str()))];
        if with.is_some() {
            views::qualify(&mut from[0].relation, &table.name);
        }
        from.extend(joined.into_items());
        let mut query = query_of(items.collect(), from, selection.clone());
        query.with = with;
        let set = matches!(statement, Statement::Update(_)).then_some(set);
        let (qualifier, is_joined) = (qualifier.text.clone(), !parts.others.is_empty());
        let columns = ChangeColumns { read, set };
        Ok(TargetRowsQuery { table, query, qualifier, selection, columns, defaults, is_joined, moves, returning })
    }
}

impl TargetRowsQuery {
    /// Whether the query cannot just run again after a wait: it reads other rows, or picks at random. Subqueries of SET
    /// on the table itself do not count, so that `SET n = (SELECT max(n) FROM t) + 1` builds on the newest rows.
    pub fn needs_recheck(&self, engine: &dyn QueryEngine) -> Result<bool> {
        let (tables, condition) =
            (table_references(&self.query)?, parts::select(Vec::new(), Vec::new(), self.selection.clone()));
        let chooses_by_other_rows = self.is_joined || !table_references(&condition)?.is_empty();
        if tables.windows(2).any(|pair| chooses_by_other_rows || pair[0] != pair[1]) {
            return Ok(true);
        }
        if chooses_by_other_rows && let SetExpr::Select(select) = &*self.query.body {
            let choice = parts::select(Vec::new(), select.from.clone(), self.selection.clone());
            return engine.is_nondeterministic(&Query { with: self.query.with.clone(), ..choice });
        }
        Ok(self.selection.is_some() && engine.is_nondeterministic(&condition)?)
    }

    pub fn target_types(&self) -> TargetTypes {
        let set = self.columns.set.as_deref().unwrap_or_default();
        let mut types = target_types(&self.table, self.columns.width(&self.table) - set.len(), set);
        types.extend(self.extra_columns().iter().map(|_| None));
        types
    }
}

/// Adds columns to those whose old values a change expects. The primary key is known anyway.
pub(crate) fn add_columns_read(table: &Table, read: &mut Vec<usize>, more: impl IntoIterator<Item = usize>) {
    for column in more {
        if !read.contains(&column) && !table.primary_key.contains(&column) {
            read.push(column);
        }
    }
}

/// As in PostgreSQL, a row that joins several rows of other tables is changed once, using any one of them.
pub(crate) fn keep_first_of_each(table: &Table, rows: &mut Vec<Vec<Value>>) {
    let mut seen = HashSet::new();
    rows.retain(|row| {
        let mut key = Vec::new();
        row.iter().take(table.primary_key.len()).for_each(|value| value.write_stored(&mut key));
        seen.insert(key)
    });
}

/// Positions of assignments of DEFAULT to columns whose default is computed for each row.
pub(super) fn computed_defaults(table: &Table, assignments: &[Assignment], set: &[usize]) -> Vec<usize> {
    let is_computed = |place: &usize| assignments[*place].1.is_none() && table.columns[set[*place]].generated.is_some();
    (0..set.len()).filter(is_computed).collect()
}

/// The columns outside the primary key that the expressions name. A name in a subquery may belong to another table;
/// then an extra value is compared, which is harmless.
pub(super) fn columns_read<'e>(table: &Table, qualifier: &str, exprs: impl Iterator<Item = &'e Expr>) -> Vec<usize> {
    struct Names<'t>(&'t Table, BTreeSet<usize>, &'t str);
    impl Names<'_> {
        fn add_all(&mut self) {
            self.1.extend(self.0.visible_positions().filter(|column| !self.0.primary_key.contains(column)));
        }
    }
    impl walk::ReadingVisitor for Names<'_> {
        fn enter_select(&mut self, select: &Select) -> Result<()> {
            if select.projection.iter().any(|item| matches!(item, SelectItem::QualifiedWildcard(..))) {
                self.add_all();
            }
            Ok(())
        }

        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            if may_take_row(expr, self.0, self.2) {
                self.add_all();
            }
            let name = match expr {
                Expr::Identifier(ident) => Some(ident),
                Expr::CompoundIdentifier(parts) => parts.last(),
                _ => None,
            };
            let column = name.and_then(|ident| self.0.column_position(&fold_case(ident).text));
            self.1.extend(column.filter(|column| !self.0.primary_key.contains(column)));
            Ok(())
        }
    }
    let mut names = Names(table, BTreeSet::new(), qualifier);
    for expr in exprs {
        // The visitor never fails.
        let _ = walk::read(expr, &mut names);
    }
    names.1.into_iter().collect()
}

/// Whether an expression may be the whole row of the table that the statement calls `qualifier`, or pass it to a
/// function.
fn may_take_row(expr: &Expr, table: &Table, qualifier: &str) -> bool {
    let is_row = |arg: &FunctionArg| matches!(arg, FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_)));
    match expr {
        Expr::Identifier(name) => fold_case(name).text == qualifier && table.column_position(qualifier).is_none(),
        Expr::Function(call) => matches!(&call.args, FunctionArguments::List(list) if list.args.iter().any(is_row)),
        other => matches!(other, Expr::QualifiedWildcard(..)),
    }
}

/// Builds the FROM item for the target table.
pub(super) fn target_table_from_item(table: &Table, alias: Option<&str>) -> TableWithJoins {
    let known_as = alias.unwrap_or(&table.name);
    if !table.are_all_columns_visible() {
        return parts::table(&[HIDDEN_COLUMNS_SCHEMA, &table.name], known_as);
    }
    let mut from = parts::table(&[&table.name], known_as);
    if let (TableFactor::Table { alias: unwanted, .. }, None) = (&mut from.relation, alias) {
        *unwanted = None;
    }
    from
}

/// Builds a SELECT whose columns are named by position, so that their names cannot collide.
pub(crate) fn query_of(items: Vec<Expr>, from: Vec<TableWithJoins>, selection: Option<Expr>) -> Box<Query> {
    let number = |(at, expr): (usize, Expr)| SelectItem::ExprWithAlias { expr, alias: quoted(&format!("c{at}")) };
    Box::new(parts::select(items.into_iter().enumerate().map(number).collect(), from, selection))
}

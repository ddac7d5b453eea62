//! INSERT. A plain VALUES is no query here: each value is cast to its column's type on its own, and may be DEFAULT.
//! The literals and parameters among the outputs of a query get the types of their columns too.

use super::target::{Generation, Target, not_a_table};
use super::{Action, Given, NewRows};
use crate::Binder;
use crate::errors::{WINDOWING_ERROR, at, invalid, malformed, refuse_present};
use crate::privileges::add_columns;
use crate::queries::expand;
use crate::relation::{Query, Relation};
use crate::scope::Clause;
use model::{Result, sqlstate};
use sql_syntax::writes::{DetachedClauses, Overriding};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{self, SetExpr, Spanned};
use std::collections::BTreeSet;

/// The clauses between the table and the rows.
pub struct InsertedColumns {
    /// None without a list.
    listed: Option<Vec<usize>>,
    overriding: Option<Overriding>,
}

impl InsertedColumns {
    /// `insert` is the word INSERT.
    pub fn new(
        target: &Target,
        names: &[ast::ObjectName],
        insert: &AttachedToken,
        detached: &DetachedClauses,
    ) -> Result<Self> {
        let mut seen = BTreeSet::new();
        let position = |name: &ast::ObjectName| match target.position(name)? {
            position if seen.insert(position) => Ok(position),
            _ => Err(at(name.span())(invalid(sqlstate::DUPLICATE_COLUMN, format!("column {name} is listed twice")))),
        };
        let listed = Some(names.iter().map(position).collect::<Result<Vec<_>>>()?).filter(|it| !it.is_empty());
        let overriding = detached.overriding.iter().find(|(location, _)| *location == insert.0.span.start);
        Ok(Self { listed, overriding: overriding.map(|(_, kind)| *kind) })
    }

    /// The columns that get the values of a row. Without a list, a row may end early.
    fn positions(&self, target: &Target, row: &[Given]) -> Result<Vec<usize>> {
        let count = self.listed.as_ref().map_or(target.table.columns.len(), Vec::len);
        match (&self.listed, row.get(count)) {
            (_, Some(extra)) => Err(at(extra.span)(malformed("INSERT has more values than columns"))),
            (Some(_), None) if row.len() < count => Err(malformed("INSERT has more columns than values")),
            (Some(listed), None) => Ok(listed.clone()),
            (None, None) => Ok((0..row.len()).collect()),
        }
    }
}

fn check_clauses(insert: &ast::Insert) -> Result<()> {
    refuse_present([
        (!insert.into || insert.has_table_keyword, "INSERT without INTO, or with TABLE"),
        (insert.overwrite || insert.partitioned.is_some(), "INSERT with OVERWRITE or PARTITION"),
        (!insert.assignments.is_empty() || !insert.after_columns.is_empty(), "INSERT with SET"),
        (insert.output.is_some(), "OUTPUT"),
        (insert.ignore || insert.replace_into || insert.or.is_some(), "INSERT with IGNORE, REPLACE or OR"),
        (insert.priority.is_some() || insert.insert_alias.is_some(), "a priority or a row alias in INSERT"),
        (insert.settings.is_some() || insert.format_clause.is_some(), "INSERT with SETTINGS or FORMAT"),
        (insert.multi_table_insert_type.is_some(), "INSERT into several tables"),
    ])
}

/// The rows of a query that is nothing but VALUES, in any parentheses.
fn plain_values(mut query: &ast::Query) -> Option<&ast::Values> {
    while sql_syntax::has_only_body(query) {
        match &*query.body {
            SetExpr::Query(inner) => query = inner,
            SetExpr::Values(values) => return Some(values),
            _ => break,
        }
    }
    None
}

impl<'a> Binder<'a> {
    pub(super) fn insert(&mut self, insert: &'a ast::Insert, detached: &'a DetachedClauses) -> Result<Query> {
        check_clauses(insert)?;
        let ast::TableObject::TableName(name) = &insert.table else { return Err(not_a_table()) };
        let target = self.target(name, insert.table_alias.as_ref().map(|alias| &alias.alias))?;
        let columns = InsertedColumns::new(&target, &insert.columns, &insert.insert_token, detached)?;
        let (input, rows) = match insert.source.as_deref().map(|query| (query, plain_values(query))) {
            None => (Relation::OneRow, self.new_row(&target, &columns, Vec::new())?),
            Some((_, Some(values))) => self.inserted_values(&target, &columns, values)?,
            Some((query, None)) => {
                let Query { relation, outputs, .. } = self.untyped_query(query)?;
                (relation, self.new_row(&target, &columns, Given::all(outputs))?)
            }
        };
        let (conflict, old_row) =
            insert.on.as_ref().map(|it| self.on_conflict(&target, it, detached)).transpose()?.unzip();
        let returned = self.returning(&target, insert.returning.as_deref(), true)?;
        Ok(target.write(input, old_row.unwrap_or_default(), Action::Insert(rows, conflict.map(Box::new)), returned))
    }

    fn inserted_values(
        &mut self,
        target: &Target,
        columns: &InsertedColumns,
        values: &'a ast::Values,
    ) -> Result<(Relation, NewRows)> {
        // A single row may call set-returning functions, as a select list may.
        self.level.clause = if values.rows.len() == 1 { Clause::Select } else { Clause::Plain("VALUES") };
        let mut all = NewRows { positions: Vec::new(), rows: Vec::new() };
        for written in &values.rows {
            let mut bind = || {
                let row = self.given_row(written.iter())?;
                if !self.level.aggregates.is_empty() {
                    return Err(invalid(sqlstate::GROUPING_ERROR, "aggregate functions are not allowed in VALUES"));
                }
                if !self.level.windows.is_empty() {
                    return Err(invalid(WINDOWING_ERROR, "window functions are not allowed in VALUES"));
                }
                if row.is_empty() || all.rows.first().is_some_and(|first| first.len() != row.len()) {
                    return Err(malformed("VALUES lists must all be the same length, and not empty"));
                }
                self.new_row(target, columns, row)
            };
            let NewRows { positions, rows } = bind().map_err(at(written.opening_token.0.span))?;
            all.positions = positions;
            all.rows.extend(rows);
        }
        Ok((expand(Relation::OneRow, std::mem::take(&mut self.level.set_calls)), all))
    }

    /// Casts the values of one row to the types of their columns.
    pub(super) fn new_row(&mut self, target: &Target, columns: &InsertedColumns, row: Vec<Given>) -> Result<NewRows> {
        let positions = columns.positions(target, &row)?;
        add_columns(&mut self.needs(target).insert, positions.iter().copied());
        let mut values = Vec::with_capacity(row.len());
        for (Given { value, span }, position) in row.into_iter().zip(&positions) {
            let column = &target.table.columns[*position];
            let cast = |value| {
                let value = self.assigned(value, &column.ty, &column.name)?;
                match (target.rules.generated.get(position), columns.overriding) {
                    (Some(Generation::Expression), _) => Err(target.generated_error(*position)),
                    (Some(Generation::IdentityAlways), None) => {
                        Err(target.generated_error(*position).with_hint("add OVERRIDING SYSTEM VALUE"))
                    }
                    (Some(_), Some(Overriding::UserValue)) => Ok(None),
                    _ => self.constrained(value, target.domain(*position)).map(Some),
                }
            };
            values.push(value.map_or(Ok(None), cast).map_err(at(span))?);
        }
        Ok(NewRows { positions, rows: vec![values] })
    }
}

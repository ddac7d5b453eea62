//! INSERT ... ON CONFLICT forms that need to know the existing rows, which are looked up by key first (`arbiter`).
//!
//! A missing row is inserted on the condition that it is still absent. An existing row is updated on the condition that
//! it is unchanged. If a condition fails, the storage returns `Conflict` and the statement is retried.

use crate::dml::arbiter::Arbiter;
use crate::dml::defaults::check_assigned;
use crate::dml::literal_rows::{self, ROW_NUMBER_COLUMN};
use crate::dml::projection::Assigned;
use crate::dml::select::{columns_read, computed_defaults, query_of};
use crate::dml::whole_rows::with_values;
use crate::dml::{ChangedKeys, DmlExecution, Returning, coerce_to_column, null_violation, target_types};
use crate::names::NameResolver;
use crate::params::substitute;
use crate::statement::{Insert, OnConflict};
use model::{Code, Error, Result, Table, Value};
use sql_cluster::{RowChange, Schema};
use sql_syntax::Name;
use sql_syntax::parts::quoted;
use sql_syntax::whole_rows::EXCLUDED;
use sqlparser::ast::{BinaryOperator, Expr, Query};
use std::collections::HashSet;
use std::sync::Arc;

/// Rows whose new values are computed by one query.
const CHUNK_ROWS: usize = 1_000;

/// A change, and the row as it is afterwards.
pub(crate) type ChangedRow = (RowChange, Vec<Value>);

/// An existing row and the conflicting row proposed for insertion.
struct Pair {
    /// The position of `excluded` among the statement's rows.
    position: usize,
    old: Vec<Value>,
    excluded: Vec<Value>,
}

/// The resolved clauses of DO UPDATE.
pub(crate) struct ConflictUpdate {
    /// The assigned columns, and the expressions for them.
    pub set: Vec<usize>,
    values: Vec<Expr>,
    /// The positions in `set` of columns that are assigned a computed default.
    pub defaults: Vec<usize>,
    /// The columns that must be unchanged when the update is written.
    pub read: Vec<usize>,
    selection: Option<Expr>,
}

impl ConflictUpdate {
    /// Resolves the clauses of DO UPDATE. Fails for unknown names, and for columns that cannot be assigned.
    pub fn new(
        table: &Table,
        names: &NameResolver<'_>,
        arbiter: &Arbiter,
        insert: &Insert,
        returning: Option<&Returning>,
        params: &[Value],
    ) -> Result<Self> {
        let OnConflict::Update { assignments, selection } = &insert.on_conflict else {
            return Err(Error::internal("the INSERT has no DO UPDATE"));
        };
        let targets: Vec<Name> = assignments.iter().map(|(name, _)| name.clone()).collect();
        let set = names.columns(table, &targets)?;
        let written = assignments.iter().zip(&set);
        check_assigned(table, written.filter(|((_, value), _)| value.is_some()).map(|(_, column)| *column))?;
        let bound = |expr: &Expr| {
            let mut expr = expr.clone();
            substitute(&mut expr, params);
            expr
        };
        assignments
            .iter()
            .flat_map(|(_, value)| value)
            .try_for_each(crate::parse::assigned_rows::check_copies_agree)?;
        let selection = selection.as_deref().map(bound);
        let values = assignments.iter().zip(&set).map(|((_, value), column)| match value {
            Some(value) => crate::dml::assigned_value(bound(value), table.columns[*column].ty, names.schema),
            None => crate::dml::default_expression(table, *column),
        });
        let values: Vec<Expr> = values.collect();
        let qualifier = &insert.alias.as_ref().unwrap_or(&insert.table).text;
        let mut read = columns_read(table, qualifier, values.iter().chain(selection.as_ref()));
        // The arbiter key must be unchanged too, or the row no longer conflicts.
        read.extend(&arbiter.columns);
        read.extend(returning.into_iter().flat_map(Returning::columns_read).filter(|at| !set.contains(at)));
        read.retain(|at| !table.primary_key.contains(at));
        read.sort_unstable();
        read.dedup();
        Ok(Self { defaults: computed_defaults(table, assignments, &set), set, values, read, selection })
    }

    /// Builds a query for the new values. Its FROM clause has the columns of the existing and of the proposed row.
    pub fn projection_query(&self, table: &Table, qualifier: &str, schema: &dyn Schema) -> Result<Box<Query>> {
        let relations =
            [qualifier, EXCLUDED].map(|name| literal_rows::relation(table, name, std::iter::empty(), schema));
        Ok(query_of(self.values.clone(), relations.into_iter().collect::<Result<_>>()?, self.selection.clone()))
    }
}

impl DmlExecution<'_> {
    /// DO NOTHING: returns inserts for the rows that conflict on none of the keys, except with `deleted` rows.
    pub(super) async fn insert_non_conflicting_rows(
        &self,
        table: &Arc<Table>,
        arbiters: &[Arbiter],
        rows: Vec<Vec<Value>>,
        deleted: &ChangedKeys,
    ) -> Result<Vec<ChangedRow>> {
        let mut exists_already = vec![false; rows.len()];
        for arbiter in arbiters {
            let found = self.find_conflicting_rows(table, arbiter, &rows).await?;
            for (exists, found) in exists_already.iter_mut().zip(found) {
                *exists |= found.is_some_and(|row| !deleted.has_row(table, &row));
            }
        }
        Ok(inserts_for_absent_rows(arbiters, rows, exists_already))
    }

    /// Executes `INSERT ... ON CONFLICT DO UPDATE`.
    pub(super) async fn update_or_insert(
        &self,
        table: &Arc<Table>,
        qualifier: &str,
        arbiter: &Arbiter,
        update: &ConflictUpdate,
        rows: Vec<Vec<Value>>,
    ) -> Result<Vec<ChangedRow>> {
        let repeated = arbiter.repeated_keys(&rows);
        let found = self.find_conflicting_rows(table, arbiter, &rows).await?;
        let (mut changed, mut pairs) = (Vec::new(), Vec::new());
        for (position, (row, found)) in rows.into_iter().zip(found).enumerate() {
            match found {
                None => {
                    repeated.check_may_write(position)?;
                    changed.push((position, (insert_change(std::slice::from_ref(arbiter), row.clone()), row)));
                }
                Some(old) => pairs.push(Pair { position, old, excluded: row }),
            }
        }
        for chunk in pairs.chunks(CHUNK_ROWS) {
            for (pair, new) in self.assigned_values(table, qualifier, update, chunk).await? {
                repeated.check_may_write(pair.position)?;
                changed.push((pair.position, conditional_update(table, &pair.old, &update.set, &update.read, new)?));
            }
        }
        // Clients match the rows of RETURNING with their own by position.
        changed.sort_by_key(|(position, _)| *position);
        Ok(changed.into_iter().map(|(_, row)| row).collect())
    }

    /// Applies DO UPDATE to the existing row of each proposed one, and returns the results unchecked. Returns None
    /// where there is no such row, or it does not satisfy the condition.
    pub(crate) async fn conflict_updates(
        &self,
        table: &Table,
        qualifier: &str,
        update: &ConflictUpdate,
        existing: &[Option<Vec<Value>>],
        proposed: &[Vec<Value>],
    ) -> Result<Vec<Option<Vec<Value>>>> {
        let (mut pairs, mut updated) = (Vec::new(), vec![None; proposed.len()]);
        for (position, (old, excluded)) in existing.iter().zip(proposed).enumerate() {
            pairs.extend(old.clone().map(|old| Pair { position, old, excluded: excluded.clone() }));
        }
        for chunk in pairs.chunks(CHUNK_ROWS) {
            for (pair, values) in self.assigned_values(table, qualifier, update, chunk).await? {
                updated[pair.position] = Some(with_values(table, &pair.old, &update.set, &values)?);
            }
        }
        Ok(updated)
    }

    /// Returns each pair that satisfies the condition, with the values of the assignments.
    async fn assigned_values<'p>(
        &self,
        table: &Table,
        qualifier: &str,
        update: &ConflictUpdate,
        pairs: &'p [Pair],
    ) -> Result<Vec<(&'p Pair, Vec<Value>)>> {
        let mut new = match self.evaluate_update(table, qualifier, update, pairs) {
            Some(new) => new,
            None => self.new_values(table, qualifier, update, pairs).await?,
        };
        for &place in &update.defaults {
            let defaults = self.defaults(table, update.set[place], new.len()).await?;
            new.iter_mut().zip(defaults).for_each(|((_, row), value)| row[place] = value);
        }
        let unknown = || Error::internal("the query returned an unknown row number");
        new.into_iter().map(|(at, values)| Ok((pairs.get(at).ok_or_else(unknown)?, values))).collect()
    }

    /// Like `new_values`, without a query. Returns None if one is needed.
    fn evaluate_update(
        &self,
        table: &Table,
        qualifier: &str,
        update: &ConflictUpdate,
        pairs: &[Pair],
    ) -> Option<Vec<(usize, Vec<Value>)>> {
        let query = update.projection_query(table, qualifier, &*self.cluster.schema()).ok()?;
        let mut assignments = self.lower_assignments(query, &target_types(table, 0, &update.set))?;
        let mut new = Vec::with_capacity(pairs.len());
        for (at, pair) in pairs.iter().enumerate() {
            match self.evaluate_assignments(&mut assignments, &table.columns, &[&pair.old, &pair.excluded]) {
                Assigned::Values(values) => new.push((at, values)),
                Assigned::Skipped => {}
                Assigned::NeedsQuery => return None,
            }
        }
        Some(new)
    }

    /// Returns the index and the new values of each pair that satisfies the condition.
    async fn new_values(
        &self,
        table: &Table,
        qualifier: &str,
        ConflictUpdate { set, values, selection, .. }: &ConflictUpdate,
        pairs: &[Pair],
    ) -> Result<Vec<(usize, Vec<Value>)>> {
        let schema = self.cluster.schema();
        let old = literal_rows::relation(table, qualifier, pairs.iter().map(|pair| &pair.old[..]), &*schema)?;
        let excluded = literal_rows::relation(table, EXCLUDED, pairs.iter().map(|pair| &pair.excluded[..]), &*schema)?;
        let number = |relation: &str| Expr::CompoundIdentifier(vec![quoted(relation), quoted(ROW_NUMBER_COLUMN)]);
        let both = |left, op, right| Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) };
        let mut condition = both(number(qualifier), BinaryOperator::Eq, number(EXCLUDED));
        if let Some(selection) = selection {
            let selection = Expr::Nested(Box::new(selection.clone()));
            condition = both(condition, BinaryOperator::And, selection);
        }
        let items: Vec<Expr> = std::iter::once(number(qualifier)).chain(values.iter().cloned()).collect();
        let query = query_of(items, vec![old, excluded], Some(condition));
        let split = |mut row: Vec<Value>| match row.remove(0) {
            Value::Integer(number) => Ok((number as usize, row)),
            other => Err(Error::internal(format!("the row number {other} is not an integer"))),
        };
        self.rows(query, &target_types(table, 1, set)).await?.into_iter().map(split).collect()
    }
}

/// Returns inserts for the rows whose keys neither exist already nor occur in an earlier row.
pub(crate) fn inserts_for_absent_rows(
    arbiters: &[Arbiter],
    rows: Vec<Vec<Value>>,
    exists_already: Vec<bool>,
) -> Vec<ChangedRow> {
    let mut seen = HashSet::new();
    let mut is_first = |row: &[Value]| {
        let keys = arbiters.iter().enumerate().filter_map(|(at, arbiter)| Some((at, arbiter.encode_key(row)?)));
        let keys: Vec<(usize, Vec<u8>)> = keys.collect();
        let is_first = keys.iter().all(|key| !seen.contains(key));
        if is_first {
            seen.extend(keys);
        }
        is_first
    };
    let absent = rows.into_iter().zip(exists_already).filter(|(row, exists)| !exists && is_first(row));
    absent.map(|(row, _)| (insert_change(arbiters, row.clone()), row)).collect()
}

/// Builds the insert for a row that was not found. If the primary key was looked up, the row must still be absent.
/// Otherwise a duplicate primary key is an ordinary error, which ON CONFLICT does not cover.
pub(crate) fn insert_change(arbiters: &[Arbiter], row: Vec<Value>) -> RowChange {
    match arbiters.iter().any(|arbiter| arbiter.is_primary) {
        true => RowChange::InsertAbsent { row },
        false => RowChange::Insert { row },
    }
}

/// Builds the update of an existing row, on the condition that the columns in `read` are unchanged.
///
/// Errors: `Unsupported` if the primary key changes; those of the assignments.
pub(crate) fn conditional_update(
    table: &Table,
    old: &[Value],
    set: &[usize],
    read: &[usize],
    new: Vec<Value>,
) -> Result<ChangedRow> {
    let mut row = old.to_vec();
    let mut assigned = Vec::with_capacity(set.len());
    for (column, value) in set.iter().zip(new) {
        let value = coerce_to_column(table, *column, value)?;
        if value.is_null() && !table.columns[*column].accepts_null() {
            return Err(null_violation(table, *column));
        }
        if !table.primary_key.contains(column) {
            row[*column] = value.clone();
            assigned.push((*column, value));
        } else if value != old[*column] {
            let name = &table.columns[*column].name;
            let message = format!("changing column \"{name}\" of the primary key is not supported in DO UPDATE");
            return Err(Error::new(Code::Unsupported, message).with_hint("change the key with UPDATE"));
        }
    }
    if table.generated_columns().next().is_some() {
        table.complete_row(&mut row)?;
    }
    let key = table.primary_key.iter().map(|at| old[*at].clone()).collect();
    let expected = read.iter().map(|at| (*at, old[*at].clone())).collect();
    Ok((RowChange::Update { key, expected, set: assigned }, row))
}

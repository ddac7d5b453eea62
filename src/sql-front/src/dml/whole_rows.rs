//! Computes the changes of a statement that fires triggers, as whole rows that no other transaction can change.
//!
//! A trigger must fire once, so such a statement cannot find out from its write that it has to run again. It locks its
//! rows and reserves its keys first. The new rows are not checked yet, because BEFORE triggers may still change them.

use crate::dml::defaults::{coerce_given_values, merged_rows};
use crate::dml::moved::row_to_reinsert;
use crate::dml::values::GivenRow;
use crate::dml::{
    Arbiter, ConflictUpdate, DmlExecution, Retries, Returning, TargetRowsQuery, arbiters, coerce_to_column,
    insert_change, missing_defaults,
};
use crate::names::NameResolver;
use crate::statement::{Insert, OnConflict};
use model::{Code, Error, LockMode, LockWait, Result, Table, Value};
use sql_cluster::{LockRequest, RowChange, RowLock, RowVersions};
use std::sync::Arc;

/// An INSERT whose source has been evaluated.
pub(crate) struct EvaluatedInsert {
    pub table: Arc<Table>,
    /// The table's name in the statement.
    pub qualifier: String,
    /// The columns of `given`.
    pub columns: Vec<usize>,
    pub given: Vec<GivenRow>,
    pub on_conflict: ConflictAction,
    pub returning: Option<Returning>,
}

/// The resolved ON CONFLICT clause.
pub(crate) enum ConflictAction {
    Fail,
    Skip(Vec<Arbiter>),
    /// DO UPDATE, or without its clauses DO REPLACE.
    Update(Arbiter, Option<Box<ConflictUpdate>>),
}

/// A locked row of an UPDATE or DELETE.
pub(crate) struct TargetRow {
    pub versions: RowVersions,
    /// The values of the columns of FROM or USING that RETURNING reads.
    pub extra: Vec<Value>,
}

/// The outcome of locking the rows of an UPDATE or DELETE.
#[derive(Default)]
pub(crate) struct LockedRows {
    /// The rows that still have the values that the query has read.
    pub current: Vec<TargetRow>,
    /// The newest versions of the others.
    pub changed: Vec<Vec<Value>>,
    pub has_missing: bool,
}

impl LockedRows {
    /// Errors: `Conflict` unless all rows are as the query has read them.
    pub fn into_current(self) -> Result<Vec<TargetRow>> {
        if self.changed.is_empty() && !self.has_missing { Ok(self.current) } else { Err(changed_row_error()) }
    }
}

fn changed_row_error() -> Error {
    Error::new(Code::Conflict, "a row changed before the statement had locked it")
}

impl DmlExecution<'_> {
    /// Resolves an INSERT, and evaluates the values that it supplies.
    pub(crate) async fn evaluate_insert(&self, insert: &Insert) -> Result<EvaluatedInsert> {
        let schema = self.cluster.schema();
        let (names, inserted) =
            (NameResolver { schema: &*schema, text: self.text }, self.resolve_insert(insert, &*schema)?);
        let (table, columns) = (inserted.table, inserted.columns);
        let qualifier = insert.alias.as_ref().unwrap_or(&insert.table).text.clone();
        let returning = insert.returning.as_deref();
        let returning = returning.map(|items| Returning::new(items, &table, &qualifier, self.params)).transpose()?;
        let mut keys = arbiters(insert, &table, &names)?;
        let on_conflict = match &insert.on_conflict {
            OnConflict::Fail => ConflictAction::Fail,
            OnConflict::Skip => ConflictAction::Skip(keys),
            OnConflict::Replace => ConflictAction::Update(Arbiter::primary(&table), None),
            OnConflict::Update { .. } => {
                let (Some(key), true) = (keys.pop(), keys.is_empty()) else {
                    return Err(Error::internal("DO UPDATE needs one conflict key"));
                };
                let update = ConflictUpdate::new(&table, &names, &key, insert, None, self.params)?;
                ConflictAction::Update(key, Some(Box::new(update)))
            }
        };
        let mut given = self.evaluate_rows(insert, &table, &columns, inserted.rows).await?;
        self.apply_dialect(&table, &columns, &mut given)?;
        Ok(EvaluatedInsert { table, qualifier, columns, given, on_conflict, returning })
    }

    /// Like `fill_defaults`, but checks only the types of the values.
    pub(crate) async fn unchecked_rows(
        &self,
        table: &Table,
        columns: &[usize],
        mut given: Vec<GivenRow>,
    ) -> Result<Vec<Vec<Value>>> {
        let (missing, mut generated) = (missing_defaults(table, columns, &given, self.overrides)?, Vec::new());
        coerce_given_values(table, columns, &mut given)?;
        for (position, count) in missing {
            generated.push((position, self.defaults(table, position, count).await?));
        }
        Ok(merged_rows(table, columns, given, generated))
    }

    /// Locks the rows that the query of `target` has returned, and applies its assignments to their newest versions.
    pub(crate) async fn lock_target_rows(&self, target: &TargetRowsQuery, rows: Vec<Vec<Value>>) -> Result<LockedRows> {
        let (table, columns) = (&target.table, &target.columns);
        let keys = rows.iter().map(|row| coerced(table, &table.primary_key, row)).collect::<Result<Vec<_>>>()?;
        let mode = if columns.set.is_none() || target.moves { LockMode::Update } else { LockMode::NoKeyUpdate };
        let (newest, mut locked) = (self.lock_by_keys(table, keys, mode).await?, LockedRows::default());
        for (mut row, old) in rows.into_iter().zip(newest) {
            let Some(old) = old else {
                locked.has_missing = true;
                continue;
            };
            let extra = row.split_off(row.len().saturating_sub(target.extra_columns().len()));
            let (read, assigned) = row[table.primary_key.len()..].split_at(columns.read.len());
            let read = coerced(table, &columns.read, read)?;
            if !columns.read.iter().zip(&read).all(|(at, value)| is_unchanged(table, *at, value, &old[*at])) {
                locked.changed.push(old);
                continue;
            }
            let new = columns.set.as_ref().map(|set| with_values(table, &old, set, assigned)).transpose()?;
            locked.current.push(TargetRow { versions: RowVersions { old: Some(old), new }, extra });
        }
        Ok(locked)
    }

    /// Gives the columns that an UPDATE sets to a computed default their values.
    pub(crate) async fn assign_computed_defaults(
        &self,
        target: &TargetRowsQuery,
        rows: &mut [TargetRow],
    ) -> Result<()> {
        let set = target.columns.set.as_deref().unwrap_or_default();
        for &place in &target.defaults {
            let values = self.defaults(&target.table, set[place], rows.len()).await?;
            let new_rows = rows.iter_mut().filter_map(|row| row.versions.new.as_mut());
            new_rows.zip(values).for_each(|(new, value)| new[set[place]] = value);
        }
        Ok(())
    }

    /// Returns the newest versions of the rows, or None where there is none.
    async fn lock_by_keys(
        &self,
        table: &Arc<Table>,
        keys: Vec<Vec<Value>>,
        mode: LockMode,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (table, count_max) = (Arc::clone(table), keys.len());
        let request = LockRequest { table, keys, mode, wait: LockWait::Wait, count_max, is_ordered: false };
        let locks = self.cluster.lock_rows(request, self.deadline).await?;
        if locks.len() != count_max {
            return Err(Error::internal("not all rows of a statement were locked"));
        }
        Ok(locks.into_iter().map(|lock| if let RowLock::Locked(row) = lock { Some(row) } else { None }).collect())
    }

    /// DO NOTHING: returns the rows that conflict with none, with their keys reserved; None if it must be called again.
    pub(crate) async fn reserve_absent_rows(
        &self,
        table: &Arc<Table>,
        arbiters: &[Arbiter],
        rows: &[Vec<Value>],
        retries: &mut Retries,
    ) -> Result<Option<Vec<Vec<Value>>>> {
        self.catch_up(table).await?;
        let absent =
            self.insert_non_conflicting_rows(table, arbiters, rows.to_vec(), &super::ChangedKeys::default()).await?;
        let (insertions, rows): (Vec<_>, Vec<_>) = absent.into_iter().unzip();
        Ok(self.try_reserve(table, arbiters, insertions, retries).await?.then_some(rows))
    }

    /// DO UPDATE: returns for each row the locked one that it conflicts with, and reserves the keys of the others.
    /// Returns None if it must be called again. The keys of the rows must differ.
    pub(crate) async fn lock_conflicting_rows(
        &self,
        table: &Arc<Table>,
        arbiter: &Arbiter,
        rows: &[Vec<Value>],
        retries: &mut Retries,
    ) -> Result<Option<Vec<Option<Vec<Value>>>>> {
        self.catch_up(table).await?;
        let mut existing = self.find_conflicting_rows(table, arbiter, rows).await?;
        let keys: Vec<Vec<Value>> = existing.iter().flatten().map(|row| primary_key_of(table, row)).collect();
        let newest = self.lock_by_keys(table, keys, LockMode::NoKeyUpdate).await?;
        for (found, newest) in existing.iter_mut().flatten().zip(newest) {
            match newest {
                Some(row) if arbiter.columns.iter().all(|at| is_unchanged(table, *at, &found[*at], &row[*at])) => {
                    *found = row;
                }
                _ => return retries.check(changed_row_error()).map(|()| None),
            }
        }
        let arbiters = std::slice::from_ref(arbiter);
        let mut insertions = Vec::new();
        for (row, found) in rows.iter().zip(&existing) {
            insertions.extend(found.is_none().then(|| insert_change(arbiters, row.clone())));
        }
        Ok(self.try_reserve(table, arbiters, insertions, retries).await?.then_some(existing))
    }

    /// Returns false if another transaction has taken one of the keys since they were looked up.
    async fn try_reserve(
        &self,
        table: &Arc<Table>,
        arbiters: &[Arbiter],
        insertions: Vec<RowChange>,
        retries: &mut Retries,
    ) -> Result<bool> {
        if insertions.is_empty() {
            return Ok(true);
        }
        retries.before_write(&insertions, arbiters.iter().any(|arbiter| !arbiter.is_primary));
        match self.cluster.reserve_keys(table, insertions, self.deadline).await {
            Ok(()) => Ok(true),
            Err(error) => retries.check(error).map(|()| false),
        }
    }
}

fn coerced(table: &Table, positions: &[usize], values: &[Value]) -> Result<Vec<Value>> {
    positions.iter().zip(values).map(|(at, value)| coerce_to_column(table, *at, value.clone())).collect()
}

/// Compares two values of a column as a master compares a row with its expected values.
fn is_unchanged(table: &Table, column: usize, read: &Value, newest: &Value) -> bool {
    let stored = |value: &Value| {
        let mut bytes = Vec::new();
        value.write_stored(&mut bytes);
        bytes
    };
    read == newest || crud::compare::is_same_value(table.columns[column].ty, &stored(read), &stored(newest))
}

fn primary_key_of(table: &Table, row: &[Value]) -> Vec<Value> {
    table.primary_key.iter().map(|at| row[*at].clone()).collect()
}

/// Returns a copy of a row with values assigned to some columns.
///
/// Errors: those of `coerce_to_column`.
pub(super) fn with_values(table: &Table, row: &[Value], columns: &[usize], values: &[Value]) -> Result<Vec<Value>> {
    let mut row = row.to_vec();
    columns.iter().zip(coerced(table, columns, values)?).for_each(|(at, value)| row[*at] = value);
    Ok(row)
}

/// Returns the change between two versions of a row, on the condition that the row still has the old one. `arbiters`
/// are the keys that were looked up for an insertion.
pub(crate) fn change_between(table: &Table, row: RowVersions, arbiters: &[Arbiter]) -> Result<RowChange> {
    let Some(old) = row.old else {
        return row.new.map(|new| insert_change(arbiters, new)).ok_or_else(|| Error::internal("a change has no row"));
    };
    let values_of = |row: &[Value]| -> Vec<(usize, Value)> {
        let others = table.assignable_positions().filter(|at| !table.primary_key.contains(at));
        others.map(|at| (at, row[at].clone())).collect()
    };
    let (key, expected) = (primary_key_of(table, &old), values_of(&old));
    Ok(match row.new {
        None => RowChange::Delete { key, expected },
        Some(new) if super::moved::has_key(table, &new, &key) => {
            RowChange::Update { key, expected, set: values_of(&new) }
        }
        Some(new) => RowChange::Rekey { key, expected, row: row_to_reinsert(table, new)? },
    })
}

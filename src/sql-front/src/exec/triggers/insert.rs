//! Takes the rows of INSERT and COPY through their triggers.
//!
//! With ON CONFLICT, a row passes its BEFORE INSERT triggers first, and their result is what may conflict. The row
//! that it conflicts with is locked before the BEFORE UPDATE triggers fire, and the key of a new row is reserved, so
//! that only the lookup is ever repeated.

use super::events::EventTriggers;
use super::firing::Firing;
use super::statements::StatementTriggers;
use crate::dml::{
    Arbiter, ConflictAction, ConflictUpdate, DmlExecution, EvaluatedInsert, Retries, changed_twice_error,
};
use crate::statement::{CopyFrom, Statement};
use crate::triggered::TableEvent;
use model::trigger::TriggerEvent;
use model::{Result, Value};
use postgres::copy::line_context;
use sql_cluster::RowVersions;
use std::collections::HashSet;
use std::sync::Arc;

/// The number of rows that a COPY collects before it writes them.
const COPY_BATCH_ROWS: usize = 10_000;

/// An INSERT ... ON CONFLICT DO UPDATE, or without `update` DO REPLACE.
struct Upsert<'u> {
    dml: &'u DmlExecution<'u>,
    triggers: &'u StatementTriggers,
    insert: &'u EvaluatedInsert,
    arbiter: &'u Arbiter,
    update: Option<&'u ConflictUpdate>,
}

fn insertion(row: Vec<Value>) -> RowVersions {
    RowVersions { old: None, new: Some(row) }
}

impl Firing<'_> {
    pub async fn insert_rows(
        &mut self,
        dml: &DmlExecution<'_>,
        triggers: &StatementTriggers,
        insert: &mut EvaluatedInsert,
    ) -> Result<()> {
        let mut given = std::mem::take(&mut insert.given).into_iter();
        let (insert, on_insert) = (&*insert, triggers.of(TriggerEvent::Insert)?);
        // A trigger may use the sequence of a default, so each row gets its defaults just before its triggers.
        let step = if triggers.needs_single_rows() { 1 } else { usize::MAX };
        while !given.as_slice().is_empty() {
            let next: Vec<_> = given.by_ref().take(step).collect();
            let mut proposed: Vec<Vec<Value>> = Vec::new();
            for row in dml.unchecked_rows(&insert.table, &insert.columns, next).await? {
                if matches!(insert.on_conflict, ConflictAction::Fail) {
                    self.change_row(on_insert, insertion(row)).await?;
                } else if let Some(row) = self.prepare_row(on_insert, insertion(row)).await? {
                    proposed.extend(row.new);
                }
            }
            match &insert.on_conflict {
                ConflictAction::Skip(arbiters) if !proposed.is_empty() => {
                    self.insert_absent_rows(dml, on_insert, arbiters, &proposed).await?;
                }
                ConflictAction::Update(arbiter, update) => {
                    let upsert = Upsert { dml, triggers, insert, arbiter, update: update.as_deref() };
                    for rows in runs_of_distinct_keys(arbiter, &proposed) {
                        self.upsert_rows(&upsert, rows).await?;
                    }
                }
                ConflictAction::Skip(_) | ConflictAction::Fail => {}
            }
        }
        Ok(())
    }

    async fn insert_absent_rows(
        &mut self,
        dml: &DmlExecution<'_>,
        triggers: &EventTriggers,
        arbiters: &[Arbiter],
        rows: &[Vec<Value>],
    ) -> Result<()> {
        if self.has_pending_changes(&triggers.table) {
            self.flush().await?;
        }
        let mut retries = Retries::new(dml.limits.retries_max);
        let absent = loop {
            match dml.reserve_absent_rows(&triggers.table, arbiters, rows, &mut retries).await? {
                Some(absent) => break absent,
                None => self.renew_snapshot(),
            }
        };
        for row in absent {
            self.add_row(triggers, insertion(row), arbiters).await?;
        }
        Ok(())
    }

    /// Inserts rows whose keys differ, or updates those that they conflict with.
    async fn upsert_rows(&mut self, upsert: &Upsert<'_>, rows: &[Vec<Value>]) -> Result<()> {
        let &Upsert { dml, triggers, insert, arbiter, update } = upsert;
        let table = &insert.table;
        if self.has_pending_changes(table) {
            self.flush().await?;
        }
        let mut retries = Retries::new(dml.limits.retries_max);
        let existing = loop {
            match dml.lock_conflicting_rows(table, arbiter, rows, &mut retries).await? {
                Some(existing) => break existing,
                None => self.renew_snapshot(),
            }
        };
        let updated = self.updated_versions(upsert, &existing, rows).await?;
        for ((row, old), new) in rows.iter().zip(existing).zip(updated) {
            match old {
                None => {
                    let arbiters = std::slice::from_ref(arbiter);
                    self.add_row(triggers.of(TriggerEvent::Insert)?, insertion(row.clone()), arbiters).await?;
                }
                Some(old) if update.is_some() && self.changed.has_row(table, &old) => return Err(changed_twice_error()),
                Some(old) if new.is_some() => {
                    self.change_row(triggers.of(TriggerEvent::Update)?, RowVersions { old: Some(old), new }).await?;
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the new version of each existing row; None where there is no row, or WHERE leaves it alone.
    async fn updated_versions(
        &self,
        upsert: &Upsert<'_>,
        existing: &[Option<Vec<Value>>],
        proposed: &[Vec<Value>],
    ) -> Result<Vec<Option<Vec<Value>>>> {
        let EvaluatedInsert { table, qualifier, .. } = upsert.insert;
        let Some(update) = upsert.update else {
            return Ok(existing.iter().zip(proposed).map(|(old, row)| old.is_some().then(|| row.clone())).collect());
        };
        if self.has_written() && existing.iter().any(Option::is_some) {
            let query = update.projection_query(table, qualifier, &*self.execution.cluster.schema())?;
            self.check_reads_unwritten(&Statement::Query(query))?;
        }
        upsert.dml.conflict_updates(table, qualifier, update, existing, proposed).await
    }

    /// Inserts the rows that the client sends, up to the AFTER triggers. Returns their number.
    /// `late` is the result of `late_defaults`.
    pub async fn copy_rows(&mut self, dml: &DmlExecution<'_>, copy: &CopyFrom, late: Vec<usize>) -> Result<u64> {
        let (execution, is_row_by_row) = (self.execution, !late.is_empty());
        let mut input = dml.open_copy(copy, late, &execution.context.began_writing)?;
        let event = TableEvent { table: Arc::clone(input.table()), event: TriggerEvent::Insert, assigned: Vec::new() };
        let triggers = EventTriggers::new(&event, &*execution.cluster.schema());
        self.begin_event(&triggers).await?;
        let mut unwritten = 0;
        while let Some((line, row)) = dml.next_copied_row(&mut input).await? {
            let mut changed = self.change_row(&triggers, insertion(row)).await;
            if is_row_by_row && changed.is_ok() {
                changed = self.flush().await;
            }
            changed.map_err(|error| error.with_context(line_context(&event.table.name, line)))?;
            unwritten += 1;
            if unwritten == COPY_BATCH_ROWS {
                self.flush().await?;
                unwritten = 0;
            }
        }
        self.queue.end_event(&triggers);
        Ok(self.count)
    }
}

/// Splits rows before each one that repeats a key, because it has to meet the result of the earlier one.
fn runs_of_distinct_keys<'r>(arbiter: &Arbiter, rows: &'r [Vec<Value>]) -> Vec<&'r [Vec<Value>]> {
    let (mut runs, mut keys, mut start) = (Vec::new(), HashSet::new(), 0);
    for (at, row) in rows.iter().enumerate() {
        let Some(key) = arbiter.encode_key(row) else { continue };
        if keys.contains(&key) {
            runs.push(&rows[start..at]);
            (keys, start) = (HashSet::new(), at);
        }
        keys.insert(key);
    }
    runs.extend(Some(&rows[start..]).filter(|last| !last.is_empty()));
    runs
}

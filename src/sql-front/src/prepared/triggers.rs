//! Fires the triggers of a prepared write, if they are pure (`routine::pure_trigger`).
//!
//! The statement reads the columns that they need, and its changes expect those values. So if a row changes meanwhile,
//! the write fails as for any other column that was read, and the triggers fire again with the statement.

use super::Host;
use crate::routine::pure_trigger::{PureTrigger, TriggerInputs};
use crate::statement::{OnConflict, Statement};
use crate::trigger_call::TriggerCall;
use crate::triggered::{TableEvent, events_with_triggers, own_events};
use light::planner::unsupported;
use light::{Abort, Outcome};
use model::budget::with_work_limit;
use model::trigger::{TriggerEvent, TriggerLevel, TriggerTiming};
use model::{Error, Result, Table, Value};
use postgres::values::Style;
use sql_cluster::{RowChange, RowVersions, Schema, matching_triggers};
use std::collections::BTreeSet;

/// The work of the triggers of one event, for all rows: about 10 ms.
const WORK_MAX: usize = 8 << 20;

/// The triggers that a statement fires.
#[derive(Debug, Default)]
pub(super) struct StatementTriggers {
    pub on_insert: RowTriggers,
    /// Those of an UPDATE or DELETE, or of DO UPDATE.
    pub on_change: RowTriggers,
    /// Whether the table has triggers on these events, even if the statement assigns none of their columns.
    pub exist: bool,
}

/// The triggers of one event, in the order of firing.
#[derive(Debug, Default)]
pub(super) struct RowTriggers {
    triggers: Vec<PureTrigger>,
    assigned: BTreeSet<usize>,
}

pub(super) fn interpreter_needed() -> Error {
    unsupported("it fires triggers")
}

impl StatementTriggers {
    /// Errors: `Unsupported` unless all are pure row triggers of the statement's own table.
    pub fn of(statement: &Statement, schema: &dyn Schema) -> Result<Self> {
        let (events, mut found) = (events_with_triggers(statement, schema), Self::default());
        let Some(first) = events.first() else { return Ok(found) };
        let target = match statement {
            Statement::Insert(insert) if !matches!(insert.on_conflict, OnConflict::Replace) => &insert.table,
            Statement::Update(update) => &update.table,
            Statement::Delete(delete) => &delete.table,
            _ => return Err(interpreter_needed()),
        };
        let own_count =
            own_events(statement, &first.table).iter().filter(|it| it.table.has_triggers_on(it.event)).count();
        // Any further event is that of a referential action.
        if first.table.name != target.text || events.len() != own_count {
            return Err(interpreter_needed());
        }
        for event in &events {
            let place = if event.event == TriggerEvent::Insert { &mut found.on_insert } else { &mut found.on_change };
            *place = RowTriggers::of(event, schema).ok_or_else(interpreter_needed)?;
        }
        Ok(Self { exist: true, ..found })
    }

    pub fn size_bytes(&self) -> usize {
        self.on_insert.triggers.iter().chain(&self.on_change.triggers).map(|trigger| trigger.size_bytes).sum()
    }
}

impl RowTriggers {
    fn of(TableEvent { table, event, assigned }: &TableEvent, schema: &dyn Schema) -> Option<Self> {
        let mut matching: Vec<_> = matching_triggers(table, *event, assigned).map(|(_, trigger)| trigger).collect();
        matching.sort_by_key(|trigger| trigger.timing == TriggerTiming::After);
        let mut found = Self::default();
        for trigger in matching {
            if trigger.level != TriggerLevel::Row || trigger.old_table.is_some() || trigger.new_table.is_some() {
                return None;
            }
            let call =
                TriggerCall { table, trigger, event: *event, old: None, new: None, old_rows: &[], new_rows: &[] };
            let pure = PureTrigger::compile(&call, schema)?;
            found.assigned.extend(&pure.assigned);
            found.triggers.push(pure);
        }
        // The change of a referenced key could reach the triggers of other tables.
        let is_assigned = |at: &usize| found.assigned.contains(at) || table.columns[*at].expression.is_some();
        let may_change_referenced_key = *event == TriggerEvent::Update
            && !found.assigned.is_empty()
            && !table.constraints.referenced_by.is_empty()
            && table.unique_indexes().flat_map(|index| &index.columns).any(is_assigned);
        (!may_change_referenced_key).then_some(found)
    }

    pub fn is_empty(&self) -> bool {
        self.triggers.is_empty()
    }

    /// The columns whose old values the triggers need.
    pub fn read(&self) -> BTreeSet<usize> {
        self.triggers.iter().flat_map(|trigger| &trigger.read).copied().collect()
    }

    /// Fires the triggers for rows that are to be inserted, and are not checked yet.
    pub fn fire_for_rows(
        &self,
        table: &Table,
        rows: &mut [Vec<Value>],
        arguments: &[Value],
        host: &dyn Host,
    ) -> Outcome<()> {
        if self.is_empty() {
            return Ok(());
        }
        let versions = rows.iter_mut().map(|row| RowVersions { old: None, new: Some(std::mem::take(row)) });
        let mut versions: Vec<RowVersions> = versions.collect();
        self.fire(table, &mut versions, arguments, host)?;
        rows.iter_mut().zip(versions).for_each(|(row, versions)| *row = versions.new.unwrap_or_default());
        Ok(())
    }

    /// Fires the triggers for the updates and deletions among the changes, which expect the columns of `read`.
    pub fn fire_for_changes<'c>(
        &self,
        table: &Table,
        changes: impl Iterator<Item = &'c mut RowChange>,
        arguments: &[Value],
        host: &dyn Host,
    ) -> Outcome<()> {
        if self.is_empty() {
            return Ok(());
        }
        let with_versions = changes.filter_map(|change| Some((versions_of(table, change)?, change)));
        let (mut versions, changes): (Vec<RowVersions>, Vec<_>) = with_versions.unzip();
        self.fire(table, &mut versions, arguments, host)?;
        for (change, versions) in changes.into_iter().zip(versions) {
            let (RowChange::Update { set, .. }, Some(mut new)) = (change, versions.new) else { continue };
            set.retain(|(column, _)| !self.assigned.contains(column));
            for &column in &self.assigned {
                if new[column].is_null() && !table.columns[column].accepts_null() {
                    return Err(Abort::evaluation(crate::dml::null_violation(table, column)));
                }
                set.push((column, std::mem::replace(&mut new[column], Value::Null)));
            }
        }
        Ok(())
    }

    fn fire(&self, table: &Table, rows: &mut [RowVersions], arguments: &[Value], host: &dyn Host) -> Outcome<()> {
        let style = Style { now_us: Some(super::text::transaction_time_us(arguments)), ..host.style() };
        let inputs = TriggerInputs { style, random: &|| host.random() };
        let fire_all = || self.triggers.iter().try_for_each(|trigger| trigger.fire(table, rows, inputs));
        with_work_limit(WORK_MAX, fire_all).map_err(Abort::evaluation)
    }

    /// The abort for a value that its column does not accept. A trigger may still correct it.
    pub fn abort_for(&self, error: Error) -> Abort {
        if self.is_empty() { Abort::from_assignment_error(error) } else { Abort::evaluation(error) }
    }
}

/// The known values of a row before and after an update or a deletion.
fn versions_of(table: &Table, change: &RowChange) -> Option<RowVersions> {
    let known = change.known_values(table);
    match change {
        RowChange::Delete { .. } => Some(RowVersions { old: Some(known), new: None }),
        RowChange::Update { expected, .. } => {
            let mut old = known.clone();
            expected.iter().for_each(|(column, value)| old[*column] = value.clone());
            Some(RowVersions { old: Some(old), new: Some(known) })
        }
        _ => None,
    }
}

//! Finds the triggers that a statement can fire, on its own table or through referential actions.
//!
//! Only `exec::triggers` can run such a statement, so every other path asks here and declines it.

use crate::statement::{Assignment, OnConflict, Statement};
use model::trigger::TriggerEvent;
use model::{ReferentialAction, Table};
use sql_cluster::Schema;
use std::collections::BTreeSet;
use std::sync::Arc;

/// One kind of change of a table.
pub(super) struct TableEvent {
    pub table: Arc<Table>,
    pub event: TriggerEvent,
    /// The columns that an update assigns.
    pub assigned: Vec<usize>,
}

/// Whether a statement changes a table that has an enabled trigger for that event, or its referential actions may.
pub(super) fn fires_triggers(statement: &Statement, schema: &dyn Schema) -> bool {
    match statement {
        Statement::Compound(compound) => compound.parts.iter().any(|part| fires_triggers(&part.statement, schema)),
        _ => !events_with_triggers(statement, schema).is_empty(),
    }
}

/// Returns the events of an INSERT, UPDATE, DELETE or COPY that have enabled triggers, its own ones first.
pub(super) fn events_with_triggers(statement: &Statement, schema: &dyn Schema) -> Vec<TableEvent> {
    let name = match statement {
        Statement::Insert(insert) => &insert.table,
        Statement::Update(update) => &update.table,
        Statement::Delete(delete) => &delete.table,
        Statement::Copy(copy) => &copy.table,
        _ => return Vec::new(),
    };
    let is_concerned = |table: &Arc<Table>| !table.triggers.is_empty() || !table.constraints.referenced_by.is_empty();
    let Some(table) = schema.table(&name.text).filter(is_concerned) else { return Vec::new() };
    let (mut events, mut followed, mut next) = (own_events(statement, &table), BTreeSet::new(), 0);
    while let Some(parent) = events.get(next) {
        for action in actions_of(parent, schema) {
            if followed.insert((action.table.id, action.event, action.assigned.clone())) {
                events.push(action);
            }
        }
        next += 1;
    }
    events.retain(|it| it.table.has_triggers_on(it.event));
    events
}

/// Returns the events that a statement causes in its own table.
pub(super) fn own_events(statement: &Statement, table: &Arc<Table>) -> Vec<TableEvent> {
    let event = |event, assigned| TableEvent { table: Arc::clone(table), event, assigned };
    let update = |assignments: &[Assignment]| {
        let assigned = assignments.iter().filter_map(|(name, _)| table.column_position(&name.text));
        event(TriggerEvent::Update, assigned.collect::<Vec<usize>>())
    };
    match statement {
        Statement::Insert(insert) => {
            let on_conflict = match &insert.on_conflict {
                OnConflict::Fail | OnConflict::Skip => None,
                OnConflict::Replace => Some(event(TriggerEvent::Update, table.assignable_positions().collect())),
                OnConflict::Update { assignments, .. } => Some(update(assignments)),
            };
            std::iter::once(event(TriggerEvent::Insert, Vec::new())).chain(on_conflict).collect()
        }
        Statement::Copy(_) => vec![event(TriggerEvent::Insert, Vec::new())],
        Statement::Update(statement) => vec![update(&statement.assignments)],
        Statement::Delete(_) => vec![event(TriggerEvent::Delete, Vec::new())],
        _ => Vec::new(),
    }
}

/// Returns the events that referential actions may cause in the children of a table.
fn actions_of(parent: &TableEvent, schema: &dyn Schema) -> Vec<TableEvent> {
    let (table, is_deleted) = (&parent.table, parent.event == TriggerEvent::Delete);
    let may_change = |at: &usize| parent.assigned.contains(at) || table.columns[*at].expression.is_some();
    // Only a unique key can be referenced, so most updates need not look at the children.
    let mut keys = table.primary_key.iter().chain(table.unique_indexes().flat_map(|index| &index.columns));
    let may_lose_key = is_deleted || parent.event == TriggerEvent::Update && keys.any(may_change);
    let mut actions = Vec::new();
    if !may_lose_key {
        return actions;
    }
    for child in table.constraints.referenced_by.iter().filter_map(|id| schema.table_by_id(*id)) {
        for key in child
            .constraints
            .foreign_keys
            .iter()
            .filter(|key| key.parent == table.id && table.constraints.enforces(key))
        {
            let event = match if is_deleted { key.on_delete } else { key.on_update } {
                ReferentialAction::NoAction | ReferentialAction::Restrict => continue,
                _ if !is_deleted && !key.parent_columns.iter().any(may_change) => continue,
                ReferentialAction::Cascade if is_deleted => TriggerEvent::Delete,
                _ => TriggerEvent::Update,
            };
            actions.push(TableEvent { table: Arc::clone(&child), event, assigned: key.columns.clone() });
        }
    }
    actions
}

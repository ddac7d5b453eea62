//! The triggers that one event of a table fires, by their timing and level.

use super::reads::{may_read_tables, runs_sql};
use crate::trigger_call::TriggerCall;
use crate::triggered::TableEvent;
use model::trigger::{TriggerEvent, TriggerLevel, TriggerTiming};
use model::{Table, Value};
use sql_cluster::{Schema, matching_triggers};
use std::sync::Arc;

/// The lists hold positions in `Table::triggers`, in the order of firing.
pub(super) struct EventTriggers {
    pub table: Arc<Table>,
    pub event: TriggerEvent,
    pub before_statement: Vec<usize>,
    pub before_row: Vec<BeforeRowTrigger>,
    pub after_row: Vec<usize>,
    pub after_statement: Vec<usize>,
    pub has_transition_tables: bool,
}

pub(super) struct BeforeRowTrigger {
    pub position: usize,
    /// Whether WHEN must find the statement's earlier rows written, and whether the function must.
    pub condition_reads: bool,
    pub function_reads: bool,
}

impl EventTriggers {
    pub fn new(TableEvent { table, event, assigned }: &TableEvent, schema: &dyn Schema) -> Self {
        let mut found = Self {
            table: Arc::clone(table),
            event: *event,
            before_statement: Vec::new(),
            before_row: Vec::new(),
            after_row: Vec::new(),
            after_statement: Vec::new(),
            has_transition_tables: false,
        };
        for (position, trigger) in matching_triggers(table, *event, assigned) {
            found.has_transition_tables |= trigger.old_table.is_some() || trigger.new_table.is_some();
            match (trigger.timing, trigger.level) {
                (TriggerTiming::Before, TriggerLevel::Statement) => found.before_statement.push(position),
                (TriggerTiming::Before, TriggerLevel::Row) => found.before_row.push(BeforeRowTrigger {
                    position,
                    condition_reads: trigger.condition.as_ref().is_some_and(|text| may_read_tables(text, schema)),
                    function_reads: !trigger.is_built_in() && runs_sql(&trigger.function, schema),
                }),
                (TriggerTiming::After, TriggerLevel::Row) => found.after_row.push(position),
                (TriggerTiming::After, TriggerLevel::Statement) => found.after_statement.push(position),
            }
        }
        found
    }

    /// Whether a BEFORE ROW trigger could tell if the rows were processed in a batch.
    pub fn needs_single_rows(&self) -> bool {
        self.before_row.iter().any(|trigger| trigger.condition_reads || trigger.function_reads)
    }

    /// Returns the call of one of the triggers, without any rows.
    pub fn call(&self, position: usize) -> TriggerCall<'_> {
        let (table, trigger) = (&self.table, &self.table.triggers[position]);
        TriggerCall { table, trigger, event: self.event, old: None, new: None, old_rows: &[], new_rows: &[] }
    }

    /// Returns the values that a trigger sees of a version of a row.
    pub fn visible(&self, row: Option<&Vec<Value>>) -> Option<Vec<Value>> {
        row.map(|row| self.table.visible_positions().map(|at| row[at].clone()).collect())
    }
}

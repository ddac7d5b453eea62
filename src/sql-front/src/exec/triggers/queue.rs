//! The AFTER triggers that a statement has yet to fire, and the rows that they will see.
//!
//! All parts and referential actions of a statement share one queue. As in PostgreSQL, they also share the transition
//! tables and the statement triggers of each table and event: those fire once, after the last of their rows.

use super::events::EventTriggers;
use crate::exec::Execution;
use crate::trigger_call::TriggerCall;
use model::trigger::TriggerEvent;
use model::{Code, Error, Result, Table, Value};
use sql_cluster::RowVersions;
use std::ops::Range;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct AfterQueue {
    logs: Vec<EventLog>,
    calls: Vec<QueuedCall>,
}

/// The rows that one kind of change has affected in a table, as far as triggers need them.
struct EventLog {
    table: Arc<Table>,
    event: TriggerEvent,
    old_rows: Vec<Vec<Value>>,
    new_rows: Vec<Vec<Value>>,
    /// The positions of the latest calls of its statement triggers. Earlier ones do not fire.
    statement_calls: Range<usize>,
}

struct QueuedCall {
    log: usize,
    trigger: usize,
    /// The position of the row in the log; None for a statement trigger.
    row: Option<usize>,
}

impl AfterQueue {
    /// Notes that an event begins. Returns false if it has begun before in this statement.
    pub fn begin_event(&mut self, triggers: &EventTriggers) -> bool {
        let count = self.logs.len();
        self.log_of(triggers) == count
    }

    fn log_of(&mut self, EventTriggers { table, event, .. }: &EventTriggers) -> usize {
        // The position of a trigger is valid for one version of its table.
        let is_same =
            |log: &EventLog| (log.table.id, log.table.version, log.event) == (table.id, table.version, *event);
        self.logs.iter().position(is_same).unwrap_or_else(|| {
            let (table, old_rows, new_rows) = (Arc::clone(table), Vec::new(), Vec::new());
            self.logs.push(EventLog { table, event: *event, old_rows, new_rows, statement_calls: 0..0 });
            self.logs.len() - 1
        })
    }

    /// Queues the row triggers whose conditions hold for a changed row.
    ///
    /// Errors: those of the conditions; `LimitExceeded`.
    pub async fn add_row(
        &mut self,
        execution: &Execution<'_>,
        triggers: &EventTriggers,
        row: &RowVersions,
    ) -> Result<()> {
        if triggers.after_row.is_empty() && !triggers.has_transition_tables {
            return Ok(());
        }
        let (log, call_count) = (self.log_of(triggers), self.calls.len());
        let (old, new) = (triggers.visible(row.old.as_ref()), triggers.visible(row.new.as_ref()));
        let position = self.logs[log].old_rows.len().max(self.logs[log].new_rows.len());
        for &trigger in &triggers.after_row {
            let call = TriggerCall { old: old.as_deref(), new: new.as_deref(), ..triggers.call(trigger) };
            if execution.trigger_applies(&call).await? {
                self.calls.push(QueuedCall { log, trigger, row: Some(position) });
            }
        }
        if self.calls.len() == call_count && !triggers.has_transition_tables {
            return Ok(());
        }
        let rows_max = execution.executor.limits.change.rows_max;
        if position >= rows_max {
            let message = format!("AFTER triggers of table \"{}\" get more than {rows_max} rows", triggers.table.name);
            return Err(Error::new(Code::LimitExceeded, message).with_hint("change them in several statements"));
        }
        self.logs[log].old_rows.extend(old);
        self.logs[log].new_rows.extend(new);
        Ok(())
    }

    /// Queues the statement triggers of an event, in place of those that it has queued before.
    pub fn end_event(&mut self, triggers: &EventTriggers) {
        if !triggers.after_statement.is_empty() {
            let (log, first) = (self.log_of(triggers), self.calls.len());
            self.calls.extend(triggers.after_statement.iter().map(|&trigger| QueuedCall { log, trigger, row: None }));
            self.logs[log].statement_calls = first..self.calls.len();
        }
    }

    /// Fires the queued triggers.
    pub async fn fire(&self, execution: &Execution<'_>) -> Result<()> {
        for (at, queued) in self.calls.iter().enumerate() {
            let (log, call) = (&self.logs[queued.log], self.call_of(queued));
            execution.check_interrupts().await?;
            if queued.row.is_some() || log.statement_calls.contains(&at) && execution.trigger_applies(&call).await? {
                execution.call_trigger(&call).await?;
            }
        }
        Ok(())
    }

    fn call_of(&self, queued: &QueuedCall) -> TriggerCall<'_> {
        let EventLog { table, event, old_rows, new_rows, .. } = &self.logs[queued.log];
        let trigger = &table.triggers[queued.trigger];
        TriggerCall {
            table,
            trigger,
            event: *event,
            old: queued.row.and_then(|at| old_rows.get(at)).map(Vec::as_slice),
            new: queued.row.and_then(|at| new_rows.get(at)).map(Vec::as_slice),
            old_rows: if trigger.old_table.is_some() { old_rows.as_slice() } else { &[] },
            new_rows: if trigger.new_table.is_some() { new_rows.as_slice() } else { &[] },
        }
    }
}

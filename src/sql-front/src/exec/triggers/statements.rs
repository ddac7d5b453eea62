//! Takes the computed rows of INSERT, UPDATE and DELETE through their triggers, and computes RETURNING from the result.

use super::events::EventTriggers;
use super::firing::{Firing, ReturnedRows, compare_old_keys};
use crate::dml::{
    DmlExecution, DmlResult, EvaluatedInsert, LateInputs, Returning, RowByRow, TargetRow, TargetRowsQuery,
};
use crate::statement::{Insert, Statement};
use crate::triggered::{TableEvent, own_events};
use model::trigger::TriggerEvent;
use model::{Error, Result, Table};
use std::sync::Arc;

/// The order of the BEFORE STATEMENT triggers of a statement with several events. The AFTER ones fire in reverse.
const EVENT_ORDER: [TriggerEvent; 3] = [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete];

/// An INSERT, UPDATE or DELETE.
#[derive(Clone, Copy)]
pub(in crate::exec) struct Change<'s> {
    /// It lacks the late values of `split`.
    pub statement: &'s Statement,
    pub split: Option<&'s RowByRow>,
}

impl<'s> Change<'s> {
    pub fn new(written: &'s Statement, split: Option<&'s RowByRow>) -> Self {
        Self { statement: split.map_or(written, |split| &split.statement), split }
    }
}

/// A statement whose query has run.
pub(super) enum ComputedChange {
    Insert(Box<EvaluatedInsert>, LateInputs),
    /// An UPDATE or DELETE, with its locked rows.
    Existing(Box<TargetRowsQuery>, Vec<TargetRow>),
}

impl ComputedChange {
    pub async fn of_insert(dml: &DmlExecution<'_>, insert: &Insert, split: Option<&RowByRow>) -> Result<Self> {
        let (insert, inputs) = match split {
            Some(split) => Box::pin(dml.evaluate_early_values(insert, split)).await?,
            None => (dml.evaluate_insert(insert).await?, LateInputs::default()),
        };
        Ok(Self::Insert(Box::new(insert), inputs))
    }

    fn table(&self) -> &Arc<Table> {
        match self {
            Self::Insert(insert, _) => &insert.table,
            Self::Existing(target, _) => &target.table,
        }
    }
}

/// The triggers of each event that a statement causes in its table.
pub(super) struct StatementTriggers(Vec<EventTriggers>);

impl StatementTriggers {
    pub fn of(&self, event: TriggerEvent) -> Result<&EventTriggers> {
        let found = self.0.iter().find(|triggers| triggers.event == event);
        found.ok_or_else(|| Error::internal(format!("the statement does not cause the event {}", event.name())))
    }

    pub fn needs_single_rows(&self) -> bool {
        self.0.iter().any(EventTriggers::needs_single_rows)
    }
}

impl Firing<'_> {
    /// Runs one statement, or the actions of a MERGE, up to the AFTER triggers. `computed` has an item for each.
    pub async fn run_changes(&mut self, changes: &[Change<'_>], computed: Vec<ComputedChange>) -> Result<DmlResult> {
        let (execution, triggers) = (self.execution, self.triggers_of(changes, &computed));
        self.begin_events(&triggers).await?;
        let mut returned = None;
        self.count = 0;
        for (change, computed) in changes.iter().zip(computed) {
            let dml = execution.dml_execution(change.statement);
            if let Some(split) = change.split {
                returned = Box::pin(self.write_row_by_row(&dml, &triggers, split, computed)).await?;
                continue;
            }
            match computed {
                ComputedChange::Insert(mut insert, _) => {
                    self.returned = insert.returning.is_some().then(ReturnedRows::default);
                    Box::pin(self.insert_rows(&dml, &triggers, &mut insert)).await?;
                    if let Some(returning) = &insert.returning {
                        let ReturnedRows { rows, are_updated } = self.take_returned(returning)?;
                        returned = Some(dml.compute_upserted(returning, &are_updated, rows).await?);
                    }
                }
                ComputedChange::Existing(target, rows) => {
                    self.returned = target.returning.is_some().then(ReturnedRows::default);
                    self.change_existing_rows(&dml, &triggers, &target, rows).await?;
                    if let Some(returning) = &target.returning {
                        let rows = self.take_returned(returning)?.rows;
                        returned = Some(dml.compute_changed(returning, &target, &rows).await?);
                    }
                }
            }
        }
        self.end_events(&triggers);
        Ok(DmlResult { count: self.count, returned })
    }

    async fn begin_events(&mut self, triggers: &StatementTriggers) -> Result<()> {
        for of_event in &triggers.0 {
            self.begin_event(of_event).await?;
        }
        Ok(())
    }

    fn end_events(&mut self, triggers: &StatementTriggers) {
        for of_event in triggers.0.iter().rev() {
            self.queue.end_event(of_event);
        }
    }

    fn triggers_of(&self, changes: &[Change<'_>], computed: &[ComputedChange]) -> StatementTriggers {
        let mut events: Vec<TableEvent> = Vec::new();
        for (change, computed) in changes.iter().zip(computed) {
            for event in own_events(change.statement, computed.table()) {
                match events.iter_mut().find(|known| known.event == event.event) {
                    Some(known) => known.assigned.extend(event.assigned),
                    None => events.push(event),
                }
            }
        }
        events.sort_by_key(|it| EVENT_ORDER.iter().position(|event| *event == it.event));
        let schema = self.execution.cluster.schema();
        StatementTriggers(events.iter().map(|event| EventTriggers::new(event, &*schema)).collect())
    }

    pub async fn change_existing_rows(
        &mut self,
        dml: &DmlExecution<'_>,
        triggers: &StatementTriggers,
        target: &TargetRowsQuery,
        mut rows: Vec<TargetRow>,
    ) -> Result<()> {
        let event = if target.columns.set.is_some() { TriggerEvent::Update } else { TriggerEvent::Delete };
        let triggers = triggers.of(event)?;
        rows.sort_by(|a, b| compare_old_keys(&target.table, &a.versions, &b.versions));
        dml.assign_computed_defaults(target, &mut rows).await?;
        for TargetRow { versions, extra } in rows {
            let Some(row) = self.prepare_row(triggers, versions).await? else { continue };
            self.add_row(triggers, row, &[]).await?;
            if let Some(last) = self.returned.as_mut().and_then(|returned| returned.rows.last_mut()) {
                last.extend(extra);
            }
        }
        Ok(())
    }

    /// Errors: `Unsupported` if the list reads a table that the statement has written to.
    fn take_returned(&mut self, returning: &Returning) -> Result<ReturnedRows> {
        if self.has_written() && returning.plain_columns().is_none() {
            self.check_reads_unwritten(&Statement::Query(returning.query(&[], &*self.execution.cluster.schema())?))?;
        }
        Ok(self.returned.take().unwrap_or_default())
    }
}

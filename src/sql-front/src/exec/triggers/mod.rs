//! Runs the statements that fire triggers, in PostgreSQL's order and in one transaction:
//!
//! 1. The statement's query runs, and its rows are locked (`locks`). Only this step is ever repeated, so each trigger
//!    fires once. As in PostgreSQL, the query does not see what the triggers write.
//! 2. The BEFORE STATEMENT triggers fire.
//! 3. Each row passes its BEFORE ROW triggers and the table's checks, and joins the pending changes (`firing`). These
//!    are written in one batch at the end, or earlier if a trigger could tell the difference (`reads`).
//! 4. The referential actions run, with steps 2 and 3 for each child table that has triggers. Then the foreign keys are
//!    checked.
//! 5. The AFTER triggers fire, in the order in which their events happened (`queue`).

mod compound;
mod events;
mod firing;
mod insert;
mod locks;
mod queue;
mod reads;
mod row_by_row;
mod statements;
mod truncate;

pub(super) use statements::Change;
pub(super) use truncate::{check_truncation_fires_none, is_truncation_with_triggers};

use super::Execution;
use crate::dml::{DmlResult, RowByRow, RowCheck, late_defaults};
use crate::statement::{CopyFrom, Statement};
use crate::triggered::{events_with_triggers, fires_triggers};
use firing::Firing;
use futures::future::BoxFuture;
use model::Result;
use sql_cluster::{Schema, matching_triggers};
use statements::ComputedChange;

impl Execution<'_> {
    /// See `RowByRow::of`.
    pub(super) fn split_of(&self, statement: &Statement) -> Option<RowByRow> {
        RowByRow::of(statement, &self.dml_execution(statement), &*self.cluster.schema())
    }

    /// Executes a change that is split, or for which `fires_triggers` holds.
    pub(super) fn run_change_with_triggers<'s>(
        &'s self,
        change: Change<'s>,
        check: RowCheck<'s>,
    ) -> BoxFuture<'s, Result<DmlResult>> {
        Box::pin(async move {
            let (mut firing, statement) = (Firing::begin(self).await?, change.statement);
            let computed = match statement {
                Statement::Insert(insert) => {
                    ComputedChange::of_insert(&self.dml_execution(statement), insert, change.split).await?
                }
                _ => Box::pin(locks::lock_rows_of(self, statement)).await?,
            };
            let result = firing.run_changes(&[change], vec![computed]).await?;
            result.returned.iter().try_for_each(check)?;
            firing.finish().await.map(|()| result)
        })
    }

    /// Executes `statement`, which is this COPY FROM, with or without triggers. Returns the number of inserted rows.
    pub(super) async fn run_copy(&self, statement: &Statement, copy: &CopyFrom) -> Result<u64> {
        let dml = self.dml_execution(statement);
        let late = late_defaults(copy, &*self.cluster.schema());
        if late.is_empty() && !fires_triggers(statement, &*self.cluster.schema()) {
            return dml.copy(copy, &self.context.began_writing).await;
        }
        let mut firing = Firing::begin(self).await?;
        let count = Box::pin(firing.copy_rows(&dml, copy, late)).await?;
        Box::pin(firing.finish()).await.map(|()| count)
    }
}

/// Returns the lines of EXPLAIN that list the triggers that a statement can fire.
pub(super) fn describe_triggers(statement: &Statement, schema: &dyn Schema) -> Vec<String> {
    let mut lines = Vec::new();
    for reached in events_with_triggers(statement, schema) {
        for (_, trigger) in matching_triggers(&reached.table, reached.event, &reached.assigned) {
            let line = format!(
                "  trigger \"{}\" on \"{}\": {} {} FOR EACH {}",
                trigger.name,
                reached.table.name,
                trigger.timing.name(),
                reached.event.name(),
                trigger.level.name()
            );
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    lines
}

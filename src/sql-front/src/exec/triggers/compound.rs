//! Runs a MERGE, or a WITH that changes rows, that fires triggers. Also a MERGE whose functions must see its rows.
//!
//! The parts read one snapshot, as in `exec::compound`. But the RETURNING of a part depends on its BEFORE triggers, so
//! each part locks its rows and fires those before the next is computed. The AFTER triggers of all parts fire at the
//! end. If a row has changed before it was locked, only that part is computed again, in a new snapshot.

use super::firing::Firing;
use super::statements::{Change, ComputedChange};
use crate::dml::{DmlResult, Retries, RowByRow, RowCheck};
use crate::exec::Execution;
use crate::exec::compound::{RETRIES_MAX, tables_of};
use crate::statement::compound::Definitions;
use crate::statement::{Compound, Statement};
use futures::future::BoxFuture;
use model::{Code, Result};
use sql_cluster::result::StatementResult;

impl Execution<'_> {
    /// Executes `statement`, which is this compound one. `order` is that of its parts.
    pub(in crate::exec) fn run_compound_with_triggers<'s>(
        &'s self,
        statement: &'s Statement,
        compound: &'s Compound,
        order: &'s [usize],
        check: RowCheck<'s>,
    ) -> BoxFuture<'s, Result<StatementResult>> {
        Box::pin(async move {
            let mut firing = Firing::begin(self).await?;
            firing.shared_tables = Some(tables_of(statement, &*self.cluster.schema())?);
            firing.renew_snapshot();
            let result = firing.run_parts(compound, order).await;
            self.cluster.share_snapshot(None);
            let DmlResult { count, returned } = result?;
            returned.iter().try_for_each(check)?;
            firing.finish().await?;
            Ok(returned.map_or(StatementResult::Count(count), StatementResult::Rows))
        })
    }
}

impl Firing<'_> {
    /// Returns the result of the main statement.
    async fn run_parts(&mut self, compound: &Compound, order: &[usize]) -> Result<DmlResult> {
        let (execution, schema) = (self.execution, self.execution.cluster.schema());
        let (mut definitions, mut bytes) = (Definitions::new(compound, &*schema), 0);
        let (mut result, mut changes) = (DmlResult { count: 0, returned: None }, Vec::new());
        let last_main = order.iter().copied().rfind(|at| compound.parts[*at].alias.is_none());
        for &at in order {
            let (part, statement) = (&compound.parts[at], definitions.statement(at)?);
            if let Statement::Query(query) = &statement {
                self.check_reads_unwritten(&statement)?;
                let rows = execution.compute_query_part(compound, at, query, &mut definitions, &mut bytes).await?;
                result.returned = rows.or(result.returned);
            } else if part.alias.is_some() {
                let returned = self.run_together(&[statement], PartKind::Plain).await?.returned;
                if compound.read_count(at) > 0 {
                    let rows = execution.materialize(&definitions.query(at), returned, &mut bytes).await?;
                    definitions.set_rows(at, rows);
                }
            } else {
                // The actions of a MERGE run together, because a row that has changed may belong to another one.
                changes.push(statement);
                if Some(at) == last_main {
                    let kind = if compound.is_merge { PartKind::MergeAction } else { PartKind::Plain };
                    result = self.run_together(&changes, kind).await?;
                }
            }
        }
        Ok(result)
    }

    async fn run_together(&mut self, statements: &[Statement], kind: PartKind) -> Result<DmlResult> {
        statements.iter().try_for_each(|statement| self.check_reads_unwritten(statement))?;
        let (execution, mut retries) = (self.execution, Retries::new(RETRIES_MAX));
        // The later parts of a WITH must not see the rows of this one.
        let split = |statement| (kind == PartKind::MergeAction).then(|| execution.split_of(statement)).flatten();
        let splits: Vec<Option<RowByRow>> = statements.iter().map(split).collect();
        let mut changes = Vec::with_capacity(statements.len());
        for (statement, split) in statements.iter().zip(&splits) {
            changes.push(Change::new(statement, split.as_ref()));
        }
        let calls = execution.context.call.effects.mark();
        loop {
            match self.compute_together(&changes, kind).await {
                Ok(computed) => return self.run_changes(&changes, computed).await,
                Err(error) if error.code == Code::Conflict => retries.check(error)?,
                Err(error) => return Err(error),
            }
            calls.undo_writes(&**execution.cluster, execution.deadline).await?;
            self.renew_snapshot();
        }
    }

    /// Errors: `Conflict` if a row has changed before it was locked.
    async fn compute_together(&self, changes: &[Change<'_>], kind: PartKind) -> Result<Vec<ComputedChange>> {
        let (execution, mut earlier, mut computed) = (self.execution, self.changed.clone(), Vec::new());
        earlier.is_merging = kind == PartKind::MergeAction;
        for &Change { statement, split } in changes {
            let dml = execution.dml_execution(statement);
            if let Statement::Insert(insert) = statement {
                computed.push(ComputedChange::of_insert(&dml, insert, split).await?);
                continue;
            }
            let target = dml.target_rows_query(statement, &*execution.cluster.schema())?;
            let rows = dml.target_rows(&target, target.query.clone(), Some(&earlier)).await?;
            let rows = dml.lock_target_rows(&target, rows).await?.into_current()?;
            rows.iter().flat_map(|row| &row.versions.old).for_each(|old| earlier.add_row(&target.table, old));
            computed.push(ComputedChange::Existing(Box::new(target), rows));
        }
        Ok(computed)
    }
}

/// Decides what a part does with a row that another has changed: only for a MERGE is that an error.
#[derive(Clone, Copy, PartialEq)]
enum PartKind {
    Plain,
    MergeAction,
}

//! Finds and locks the rows of an UPDATE or DELETE, and computes their new values from their newest versions.
//!
//! A row may change before it is locked. The query is then evaluated again for that row (`exec::recheck`), in the
//! snapshot of the first pass if it also reads other rows. Where that is not possible, the whole query runs again.

use super::statements::ComputedChange;
use crate::dml::{Attempts, DmlExecution, KeyedChange, LockedRows, Retries, TargetRow, TargetRowsQuery};
use crate::exec::Execution;
use crate::exec::recheck::recheck_rows;
use crate::row_identity;
use crate::statement::Statement;
use model::{Code, Error, Result};

/// Computes an UPDATE or DELETE that is a statement by itself.
pub(super) async fn lock_rows_of(execution: &Execution<'_>, statement: &Statement) -> Result<ComputedChange> {
    let dml = execution.dml_execution(statement);
    let target = dml.target_rows_query(statement, &*execution.cluster.schema())?;
    let needs_snapshot = target.needs_recheck(dml.engine)?;
    if needs_snapshot {
        let without_waits = Box::pin(lock_unchanged(&dml, &target));
        let in_snapshot = Box::pin(lock_in_snapshot(execution, statement));
        let locked = execution.with_snapshot_if_contended(statement, without_waits, in_snapshot).await?;
        if let Some(rows) = locked {
            return Ok(ComputedChange::Existing(Box::new(target), rows));
        }
    }
    let (mut retries, mut attempts) = (Retries::new(dml.limits.retries_max), Attempts::default());
    loop {
        let locked = find_and_lock(&dml, &target, &mut attempts).await?;
        let rows = if needs_snapshot { locked.into_current() } else { with_rechecks(&dml, &target, locked).await };
        match rows {
            Ok(rows) => return Ok(ComputedChange::Existing(Box::new(target), rows)),
            // A recheck also fails if its rows cannot be written as literals.
            Err(error) if matches!(error.code, Code::Conflict | Code::LimitExceeded | Code::Unsupported) => {
                retries.check(Error { code: Code::Conflict, ..error })?;
            }
            Err(error) => return Err(error),
        }
        dml.undo_calls().await?;
    }
}

async fn find_and_lock(
    dml: &DmlExecution<'_>,
    target: &TargetRowsQuery,
    attempts: &mut Attempts,
) -> Result<LockedRows> {
    let by_key = match KeyedChange::of(target, dml) {
        Some(change) => dml.target_row_by_key(target, change).await?,
        None => None,
    };
    let mut rows = match by_key {
        Some(rows) => rows,
        None => dml.target_rows(target, target.query.clone(), None).await?,
    };
    attempts.keep_first_pass_rows(&target.table, &mut rows);
    dml.lock_target_rows(target, rows).await
}

async fn lock_unchanged(dml: &DmlExecution<'_>, target: &TargetRowsQuery) -> Result<Vec<TargetRow>> {
    find_and_lock(dml, target, &mut Attempts::default()).await?.into_current()
}

async fn lock_in_snapshot(execution: &Execution<'_>, statement: &Statement) -> Result<Vec<TargetRow>> {
    let dml = execution.dml_execution(statement);
    let mut target = dml.target_rows_query(statement, &*execution.cluster.schema())?;
    execution.materialize_subqueries(&mut target.query).await?;
    let locked = find_and_lock(&dml, &target, &mut Attempts::default()).await?;
    with_rechecks(&dml, &target, locked).await
}

/// Returns the rows that have not changed, and those changed ones that the query still returns.
///
/// Errors: `Conflict` if the whole query has to run again; those of `recheck_rows`.
async fn with_rechecks(dml: &DmlExecution<'_>, target: &TargetRowsQuery, locked: LockedRows) -> Result<Vec<TargetRow>> {
    if locked.has_missing && row_identity::survives_key_change(&target.table) {
        return Err(row_identity::missing_row_error());
    }
    if locked.has_missing || !locked.changed.is_empty() {
        dml.calls.check_recheck_is_possible()?;
    }
    let (rechecked, mut rows) = (recheck_rows(dml, target, &locked.changed).await?, locked.current);
    rows.extend(dml.lock_target_rows(target, rechecked).await?.into_current()?);
    Ok(rows)
}

//! Rechecks on the light executor, for a statement that has met a lock and also reads other tables.
//!
//! The statement pins a snapshot, finds its rows there, and locks them. A master that grants such a lock replaces the
//! row in that snapshot with its newest version. So the same plan, run again, sees the locked rows as they are now and
//! all others as they were. A plan that reads a locked table twice needs both versions, and is left to DataFusion.
//!
//! A master of an older build replaces nothing. That is noticed, because the rows then differ from the locked ones.

use super::plan_run::Attempt;
use crate::router::coordinator::StatementSnapshot;
use crate::router::fragments::{ExecutionReads, StatementHost};
use crud::retry::AttemptFailure;
use light::{Abort, Outcome};
use model::{Table, Value};
use sql::cluster::RowLock;
use sql::front::prepared::{Attempts, Prepared};
use sql::front::row_identity::survives_key_change;
use sql::result::StatementResult;
use std::cell::OnceCell;
use std::sync::Arc;
use transactions::protocol::SnapshotRef;

/// The snapshot that a statement keeps while it waits for locks. Its first execution pins it.
pub struct KeptSnapshot {
    locked_tables: Vec<Arc<Table>>,
    pinned: OnceCell<StatementSnapshot>,
}

impl KeptSnapshot {
    pub fn new(locked_tables: Vec<Arc<Table>>) -> Self {
        Self { locked_tables, pinned: OnceCell::new() }
    }

    pub fn reference(&self) -> Option<SnapshotRef> {
        self.pinned.get().map(|snapshot| snapshot.reference)
    }

    /// Runs a query, or locks and changes the rows of an UPDATE or DELETE.
    ///
    /// Errors: those of the locks and of the write. DataFusion reports any others.
    pub fn run(
        &self,
        prepared: &Prepared,
        arguments: &[Value],
        host: &StatementHost<'_>,
    ) -> Result<Attempt, AttemptFailure> {
        if self.locked_tables.iter().any(|table| table.is_global() || prepared.scan_count(table.id) > 1) {
            return Ok(Attempt::Contended);
        }
        match self.execute(prepared, arguments, host) {
            Ok(result) => Ok(Attempt::Done(result)),
            Err(Abort::Failed(failure)) if prepared.target().is_some() => Err(*failure),
            Err(_) => Ok(Attempt::Contended),
        }
    }

    fn execute(&self, prepared: &Prepared, arguments: &[Value], host: &StatementHost<'_>) -> Outcome<StatementResult> {
        let deadline = host.options.write_deadline;
        if self.pinned.get().is_none() {
            host.statement.open(deadline)?;
            _ = self.pinned.set(host.pin(prepared.table_ids())?);
        }
        host.reads.set(ExecutionReads::at(self.reference()));
        let mut attempts = Attempts::default();
        if let Some(request) = prepared.rows_to_lock(arguments, host, &mut attempts)? {
            let locks = host.statement.lock_rows_in(self.reference(), &request, deadline)?;
            if survives_key_change(&request.table) && locks.iter().any(|lock| matches!(lock, RowLock::Deleted)) {
                return Err(Abort::RowsChanged);
            }
        }
        prepared.execute(arguments, host, &mut attempts)
    }
}

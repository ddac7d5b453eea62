//! Makes a migration's statement take effect only once if it runs a DO block, functions or triggers.
//!
//! A step has one receipt, which is stored either with its rows or with its schema change. So such a statement is one
//! transaction that ends with the receipt, or it makes one schema change.

use super::ClusterAdapter;
use super::call::SharedCall;
use crate::host::Deadline;
use crate::router::{self, coordinator::StatementScope};
use model::{Code, Error, Result};
use postgres::control::is_schema_change;
use postgres::words::Words;
use sql::cluster::TransactionBoundary;
use sql::result::StatementResult;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl ClusterAdapter {
    /// Runs a statement with this adapter. A step of a migration that has been applied before is rolled back, and
    /// succeeds.
    pub fn run_once(
        self,
        statement: &StatementScope,
        text: &str,
        deadline: Deadline,
        run: impl FnOnce(Self) -> Result<StatementResult>,
    ) -> Result<StatementResult> {
        let Some(receipt) = self.once.as_ref().map(|once| once.receipt) else { return run(self) };
        let (call, start) = (Arc::clone(&self.call), statement.transaction.next_command());
        let progress = &call.migration;
        // A block of statements on keys would commit by itself.
        if Words::new(text).take("do") && !is_schema_change(text) {
            statement.open(deadline)?;
            progress.writes_in_steps.store(true, Relaxed);
        }
        let result = run(self);
        if !progress.writes_in_steps.load(Relaxed) || progress.has_receipt.load(Relaxed) {
            return result;
        }
        match &result {
            Ok(_) if !statement.transaction.has_changes() => return result,
            Ok(_) if progress.has_changed_catalog.load(Relaxed) => return Err(several_effects_error()),
            Ok(_) => {}
            // A repetition may fail on the rows of the first run, and must still look for the receipt.
            Err(error) => {
                let is_final = !error.code.is_retryable() && !progress.has_changed_catalog.load(Relaxed);
                if !is_final || statement.recover(start, deadline).is_err() {
                    return result;
                }
            }
        }
        if router::get()?.stage_receipt(statement, receipt, deadline)? {
            return result;
        }
        statement.recover(start, deadline).map(|()| StatementResult::Count(0))
    }
}

/// Errors: `Unsupported` if a routine of a migration would commit more than once.
pub(super) fn check_boundary(
    call: &SharedCall,
    statement: &StatementScope,
    boundary: TransactionBoundary,
) -> Result<()> {
    let is_allowed = match boundary {
        TransactionBoundary::Commit | TransactionBoundary::Rollback => false,
        TransactionBoundary::BeforeSchemaChange => !call.migration.has_changed_catalog.load(Relaxed),
        TransactionBoundary::AfterSchemaChange => true,
    };
    if is_allowed && !statement.transaction.has_changes() { Ok(()) } else { Err(several_effects_error()) }
}

/// No handler may catch this error, because the migration would then count as applied.
fn several_effects_error() -> Error {
    let message = "a statement of a migration can make one schema change, or change rows in one transaction";
    Error::new(Code::Unsupported, message).with_hint("split it into several DO blocks").mark_partly_applied()
}

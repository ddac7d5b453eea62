//! Implements `picodata.autocommit_before_ddl = auto`: work that a transaction could not roll back commits it first.

use super::ClusterAdapter;
use model::{Error, Result, sqlstate};
use sql::cluster::{NestedExecution, TransactionBoundary};
use std::time::Instant;

impl ClusterAdapter {
    pub(super) fn allows_early_commit(&self) -> bool {
        self.client_session.as_ref().is_some_and(|client| client.variables().current().allows_early_commit)
    }

    /// Whether a change that was refused with this error runs after an early commit instead.
    pub(super) fn commits_early_for(&self, refusal: &Error) -> bool {
        refusal.sqlstate() == sqlstate::ACTIVE_SQL_TRANSACTION && self.allows_early_commit()
    }

    /// Commits the transaction, runs the work, and begins a transaction with the same modes and savepoints.
    pub(super) async fn between_transactions<T>(
        &self,
        work: impl Future<Output = Result<T>>,
        deadline: Instant,
    ) -> Result<T> {
        self.end_transaction(TransactionBoundary::BeforeSchemaChange, deadline).await?;
        let result = work.await;
        let resumed = self.end_transaction(TransactionBoundary::AfterSchemaChange, deadline).await;
        result.and_then(|value| resumed.map(|()| value))
    }
}

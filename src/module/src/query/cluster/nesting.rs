//! Gives each call of a routine an adapter of its own, and carries out its subtransactions and commits.

use super::call::SharedCall;
use super::writer::shortly_before;
use super::{ClusterAdapter, migrations, notices};
use crate::bridge;
use crate::host::Deadline;
use crate::query::admission::StatementAuthorization;
use crate::router::coordinator::{LocksOnRollback, StatementScope};
use async_trait::async_trait;
use model::{Code, Error, Result};
use postgres::session::{ClientSession, Severity};
use sql::cluster::{BodyOptions, Cluster, NestedExecution, TransactionBoundary, UndoPoint, invalid_termination_error};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Instant;

/// The routines that an adapter's running statement has called.
#[derive(Default)]
pub(super) struct CalledRoutines {
    /// The start of its latest query, whose scans must not see the changes of later routines.
    pub query_start: Option<UndoPoint>,
    /// Whether it has called a routine since.
    pub has_called: bool,
}

impl ClusterAdapter {
    pub(super) fn called(&self) -> MutexGuard<'_, CalledRoutines> {
        self.called.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an adapter for the same call, with another authorization and no snapshot.
    pub(super) fn with_admission(&self, admission: StatementAuthorization) -> Self {
        Self {
            admission,
            client: self.client.clone(),
            client_session: self.client_session.clone(),
            unreplicated_reads: self.unreplicated_reads.clone(),
            once: self.once.clone(),
            call: Arc::clone(&self.call),
            is_for_body: self.is_for_body,
            last_timeout: self.last_timeout(),
            rows_read: self.rows_read(),
            ..Self::default()
        }
    }

    /// Returns a function for the tx thread, which runs work in the statement with the settings of this adapter.
    pub(super) fn work_in_statement<T, F: FnOnce(&StatementScope) -> Result<T>>(
        &self,
        work: F,
    ) -> impl FnOnce() -> Result<T> + use<T, F> {
        let call = Arc::clone(&self.call);
        // A routine may have set the parameter since the call began.
        let client = self.client_session.as_ref().filter(|_| self.is_for_body);
        let lock_timeout = client.map(|client| client.variables().current().lock_timeout);
        move || {
            let statement = call.begin_work()?;
            match lock_timeout {
                Some(timeout) => statement.with_lock_timeout(timeout, || work(&statement)),
                None => work(&statement),
            }
        }
    }
}

#[async_trait]
impl NestedExecution for ClusterAdapter {
    fn for_body(&self, body: BodyOptions<'_>) -> Result<Arc<dyn Cluster>> {
        let admission = match body.owner {
            Some(owner) => self.admission.acting_as(owner)?,
            None => self.admission.for_next_statement(),
        };
        self.called().has_called = true;
        Ok(Arc::new(Self {
            caller: self.caller.filter(|_| body.owner.is_none()),
            is_for_body: true,
            ..self.with_admission(
                admission.with_trigger_depth(body.trigger_depth).with_path_of_body(&self.admission, body),
            )
        }))
    }

    fn undo_point(&self) -> UndoPoint {
        self.call.undo_point()
    }

    async fn undo_to(&self, point: &UndoPoint, deadline: Instant) -> Result<()> {
        let Some(command) = point.position() else { return Ok(()) };
        let key = self.call.required_key()?;
        bridge::on_tx_fiber(move || key.failed_statement()?.recover(command, Deadline::at(deadline))).await
    }

    async fn undo_writes(&self, point: &UndoPoint, deadline: Instant) -> Result<()> {
        let Some(command) = point.position() else { return Ok(()) };
        self.in_statement(move |statement| {
            statement.rollback_to(command, LocksOnRollback::Keep, Deadline::at(deadline))
        })
        .await
    }

    async fn failure(&self) -> Option<Error> {
        let key = self.call.key()?;
        bridge::on_tx(move || Ok(key.failed_statement()?.recoverable_failure())).await.ok().flatten()
    }

    async fn end_transaction(&self, boundary: TransactionBoundary, deadline: Instant) -> Result<()> {
        let (call, client, is_migration) = (Arc::clone(&self.call), self.client_session.clone(), self.once.is_some());
        bridge::on_tx_fiber(move || {
            let statement = call.begin_work()?;
            if is_migration {
                migrations::check_boundary(&call, &statement, boundary)?;
            }
            let is_noticeable = check_boundary(&call, &statement, client.as_deref(), boundary)?;
            let ended = statement.end_early(boundary, shortly_before(deadline));
            call.follow(&statement);
            ended?;
            if let Some(client) = client.filter(|_| is_noticeable) {
                client.table_locks.clear();
                client.notify_of_early_commit();
            }
            Ok(())
        })
        .await
    }

    async fn is_in_writable_transaction(&self) -> Result<bool> {
        self.in_statement(|statement| statement.check_writable().map(|()| statement.is_open())).await
    }

    async fn clean_temporary_schema(&self, deadline: Instant) -> Result<()> {
        let Some(client) = self.client_session.clone() else { return Ok(()) };
        bridge::on_tx_fiber(move || crate::query::temporary::clean(&client, || Deadline::at(deadline))).await
    }

    fn log_notice(&self, severity: Severity, message: &Error) {
        notices::write_to_log(severity, self.admission.user().map_or("admin", |user| &user.name), message);
    }
}

/// Checks that a routine may end the call's transaction. Returns whether a PostgreSQL client must be told of that.
fn check_boundary(
    call: &SharedCall,
    statement: &StatementScope,
    client: Option<&ClientSession>,
    boundary: TransactionBoundary,
) -> Result<bool> {
    let transaction = &statement.transaction;
    match boundary {
        // The session of a PostgreSQL client also opens a transaction for a single statement, to give it its modes.
        TransactionBoundary::Commit | TransactionBoundary::Rollback => {
            let is_in_block = call.is_bound || (transaction.is_interactive && client.is_none());
            if is_in_block { Err(invalid_termination_error()) } else { Ok(false) }
        }
        TransactionBoundary::AfterSchemaChange => Ok(false),
        TransactionBoundary::BeforeSchemaChange if call.is_bound => {
            let message = "a schema change cannot be part of a transaction, because it commits by itself";
            Err(Error::new(Code::InvalidStatement, message).with_hint("run it before or after the transaction"))
        }
        TransactionBoundary::BeforeSchemaChange => {
            statement.check_writable()?;
            let Some(variables) = client.map(ClientSession::variables) else { return Ok(false) };
            let is_within = transaction.has_changes()
                || transaction.has_draft()
                || (transaction.is_interactive && variables.is_in_block());
            if is_within && !variables.current().allows_early_commit {
                return Err(postgres::control::schema_change_in_transaction_error());
            }
            Ok(is_within)
        }
    }
}

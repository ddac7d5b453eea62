//! Carries out the SQL functions that act on sessions, channels and advisory locks.

use super::ClusterAdapter;
use crate::bridge;
use crate::host::Deadline;
use crate::query::activity::cluster::{self, Signal, SignalOutcome};
use crate::query::advisory::{self, LockOptions};
use crate::router::coordinator::StatementScope;
use catalog::Identity;
use model::DatabaseId;
use model::table_lock::LockTarget;
use model::{Result, sqlstate};
use postgres::session::{ClientSession, Notice, Severity};
use sql::cluster::ServerCall;
use std::sync::Arc;
use std::time::Instant;

impl ClusterAdapter {
    pub(super) async fn run_server_call(&self, call: ServerCall, deadline: Instant) -> Result<bool> {
        let (client, database) = (self.client_session.clone(), self.admission.database);
        let by = self.admission.user().map_or_else(Identity::admin, |user| user.identity.clone());
        self.on_own_fiber(move |statement| run(call, database, client.as_ref(), statement, &by, Deadline::at(deadline)))
            .await
    }

    /// Like `in_statement`, for work that may wait for long.
    pub(super) async fn on_own_fiber<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StatementScope) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let last_timeout = self.last_timeout();
        let work =
            self.work_in_statement(move |it: &StatementScope| work(it).inspect_err(|error| last_timeout.record(error)));
        bridge::on_own_fiber("pico_server_call", work).await
    }
}

fn run(
    call: ServerCall,
    database: DatabaseId,
    shared_client: Option<&Arc<ClientSession>>,
    statement: &StatementScope,
    by: &Identity,
    deadline: Deadline,
) -> Result<bool> {
    let client = shared_client.map(Arc::as_ref);
    let session = || client.ok_or_else(advisory::no_session_error);
    let signal = |pid, signal| {
        let message = match cluster::signal(by, pid, signal, deadline)? {
            SignalOutcome::Delivered => return Ok(true),
            SignalOutcome::NoSuchSession => format!("there is no session with pid {pid}"),
            SignalOutcome::StillRunning => format!("session {pid} has not ended within the timeout"),
        };
        client.inspect(|it| it.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message }));
        Ok(false)
    };
    match call {
        ServerCall::Lock { lock, is_for_transaction, waits } => {
            advisory::lock(client, statement, lock, LockOptions { database, is_for_transaction, waits }, deadline)
        }
        ServerCall::LockTable { table, mode, waits } => {
            let client = shared_client.ok_or_else(advisory::no_session_error)?;
            statement.take_lock(client, LockTarget::Table(table), mode, waits, deadline).map(|()| true)
        }
        ServerCall::Unlock(lock) => {
            // A repetition of the statement would release the lock twice.
            statement.mark_not_restartable();
            session().map(|client| advisory::unlock(client, lock))
        }
        ServerCall::UnlockAll => session().map(advisory::unlock_all).map(|()| true),
        ServerCall::Channels(actions) => {
            statement.act_on_channels(database, shared_client, actions, deadline).map(|()| true)
        }
        ServerCall::Cancel { pid } => signal(pid, Signal::Cancel),
        ServerCall::Terminate { pid, wait_ms } => signal(pid, Signal::Terminate { wait_ms }),
    }
}

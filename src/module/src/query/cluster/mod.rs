//! Implements the traits of `sql::cluster`, one in each file, on top of the catalog, the storage, the router and the
//! connections.

mod authorizer;
mod call;
mod catalog;
mod early_commit;
mod light_queries;
mod migrations;
mod nesting;
mod notices;
mod reader;
mod replicas;
mod routine_plans;
mod routines;
mod sequences;
mod server_calls;
mod snapshots;
mod write_groups;
mod writer;

use crate::host::Session;
use crate::host::audit::Client;
use crate::query::admission::StatementAuthorization;
use crate::query::replicas::ReplicaChoice;
use crate::router::coordinator::{StatementKey, StatementScope};
use crate::storage;
use ::catalog::CasGuard;
use call::SharedCall;
use model::DatabaseId;
use model::access::ADMIN;
use model::{Code, Error, Result, RoleId, TableId};
use nesting::CalledRoutines;
use postgres::session::ClientSession;
use replicas::ReplicaUse;
use snapshots::SnapshotHandle;
use sql::cluster::QueryKey;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use transactions::protocol::Context;

/// The interface to the cluster for one SQL statement or fragment that runs on worker threads.
#[derive(Default)]
pub struct ClusterAdapter {
    /// The user who sent the statement, and what it is authorized for.
    admission: StatementAuthorization,
    /// The client to name in audit events.
    client: Option<Client>,
    client_session: Option<Arc<ClientSession>>,
    /// That of the session, also for a console.
    pid: Option<i32>,
    unreplicated_reads: UnreplicatedReads,
    /// The caller of the role's function that sent the statement: its tasks belong to that user.
    caller: Option<RoleId>,
    /// The key of the fragment, when running part of another instance's query.
    fragment: Option<QueryKey>,
    once: Option<MigrationStatementGuard>,
    /// The statement's call in its transaction.
    call: Arc<SharedCall>,
    /// Whether it runs the body of a routine, rather than a client's own statement.
    is_for_body: bool,
    called: Mutex<CalledRoutines>,
    /// The rows that a fragment sees, if they are not just the newest ones.
    fragment_context: Option<Context>,
    /// The snapshot of the query that is running.
    snapshot: Arc<Mutex<Option<SnapshotHandle>>>,
    /// Set while several queries share `snapshot`: the tables that they may read.
    shared_tables: Mutex<Option<Vec<TableId>>>,
    replicas: ReplicaUse,
    avoids_lock_waits: AtomicBool,
    /// Whether the statement has used sequence values or random numbers.
    has_generated_values: AtomicBool,
    last_timeout: LastTimeoutError,
    /// The rows that the statement's queries have read.
    rows_read: Arc<AtomicU64>,
}

/// The last timeout of the statement's work on the tx thread. It names what the statement was waiting for, but the
/// statement's own deadline can pass before a worker thread has handed it on.
#[derive(Clone, Default)]
pub struct LastTimeoutError(Arc<Mutex<Option<Error>>>);

impl LastTimeoutError {
    fn record(&self, error: &Error) {
        if error.code == Code::Timeout {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone());
        }
    }

    pub fn take(&self) -> Option<Error> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Prevents a statement of a migration from taking effect twice.
#[derive(Clone)]
pub struct MigrationStatementGuard {
    /// The precondition attached to the statement's Raft entries.
    pub guard: CasGuard,
    /// The idempotency marker stored in each bucket that the statement changes; a retry skips buckets that have it.
    pub receipt: i64,
}

/// Whether the statement read local rows that may not be replicated yet, so that its response must wait.
#[derive(Clone, Debug, Default)]
pub struct UnreplicatedReads(Arc<AtomicBool>);

impl UnreplicatedReads {
    /// Waits until the rows that were read are replicated. Must run on a fiber of the tx thread.
    ///
    /// Errors: `Timeout`.
    pub fn await_replication(&self) -> Result<()> {
        if self.0.load(Ordering::Acquire) { storage::get()?.await_all_replicated() } else { Ok(()) }
    }
}

impl ClusterAdapter {
    /// Creates the adapter for a statement of a session.
    ///
    /// Errors: `AccessDenied` when the session's user was dropped or may not log in any more.
    pub fn for_session(session: &Session, statement: &StatementScope) -> Result<Self> {
        Ok(Self { call: Arc::new(SharedCall::new(statement)), ..Self::for_planning(session)? })
    }

    /// Like `for_session`, for a statement that does not run.
    pub fn for_planning(session: &Session) -> Result<Self> {
        let admission = StatementAuthorization::of_session(session)?;
        let origin = session.origin();
        Ok(Self {
            admission,
            client: origin.client.clone(),
            client_session: session.client_session().cloned(),
            caller: origin.function_caller,
            pid: session.pid(),
            ..Self::default()
        })
    }

    pub fn for_fragment(
        key: QueryKey,
        database: DatabaseId,
        fragment_context: Option<Context>,
        replicas: Option<ReplicaChoice>,
    ) -> Self {
        let admission = StatementAuthorization::of_fragment(database, fragment_context.map(|context| context.id));
        Self {
            admission,
            fragment: Some(key),
            fragment_context,
            replicas: ReplicaUse::chosen(replicas),
            ..Self::default()
        }
    }

    pub fn internal(statement: &StatementScope, once: Option<MigrationStatementGuard>) -> Self {
        Self { once, call: Arc::new(SharedCall::new(statement)), ..Self::default() }
    }

    pub fn statement_key(&self) -> Result<StatementKey> {
        self.call.required_key()
    }

    /// Runs work for the statement on a fiber of the tx thread.
    async fn in_statement<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StatementScope) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        crate::bridge::await_in_place(self.in_statement_concurrently(work)).await
    }

    /// Like `in_statement`, for a task that has other work to do meanwhile.
    async fn in_statement_concurrently<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StatementScope) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (waits, last_timeout) = (!self.avoids_lock_waits.load(Ordering::Relaxed), self.last_timeout());
        let work = self.work_in_statement(move |statement: &StatementScope| {
            work(&statement.with_lock_waits(waits)).inspect_err(|error| last_timeout.record(error))
        });
        crate::bridge::on_tx_fiber(work).await
    }

    fn role(&self) -> RoleId {
        self.admission.user().map_or(ADMIN, |user| user.identity.role)
    }

    pub fn last_timeout(&self) -> LastTimeoutError {
        self.last_timeout.clone()
    }

    pub fn rows_read(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.rows_read)
    }

    pub fn unreplicated_reads(&self) -> UnreplicatedReads {
        self.unreplicated_reads.clone()
    }
}

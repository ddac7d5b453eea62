//! Implements the traits of `sql::cluster`, one in each file, on top of the catalog, the storage, the router and the
//! connections.

mod authorizer;
mod catalog;
mod reader;
mod routines;
mod writer;

use crate::access;
use crate::host::Session;
use crate::host::audit::Client;
use crate::query::admission::StatementAuthorization;
use crate::storage;
use ::catalog::CasGuard;
use model::access::ADMIN;
use model::{Result, RoleId};
use sql::cluster::QueryKey;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The interface to the cluster for one SQL statement or fragment that runs on worker threads.
#[derive(Default)]
pub struct ClusterAdapter {
    /// The user who sent the statement, and what it is authorized for.
    admission: StatementAuthorization,
    /// The client to name in audit events.
    client: Option<Client>,
    unreplicated_reads: UnreplicatedReads,
    /// The caller of the role's function that sent the statement: its tasks belong to that user.
    caller: Option<RoleId>,
    /// The key of the fragment, when running part of another instance's query.
    fragment: Option<QueryKey>,
    once: Option<MigrationStatementGuard>,
    /// Whether the statement has used sequence values or random numbers.
    has_generated_values: AtomicBool,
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
#[derive(Clone, Default)]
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
    /// Errors: `AccessDenied` when the session's user was dropped or may not log in any more.
    pub fn for_session(session: &Session) -> Result<Self> {
        let admission = StatementAuthorization::of(access::caller(session)?);
        let origin = session.origin();
        Ok(Self { admission, client: origin.client.clone(), caller: origin.function_caller, ..Self::default() })
    }

    pub fn for_fragment(key: QueryKey) -> Self {
        Self { fragment: Some(key), ..Self::default() }
    }

    pub fn internal(once: Option<MigrationStatementGuard>) -> Self {
        Self { once, ..Self::default() }
    }

    fn role(&self) -> RoleId {
        self.admission.user().map_or(ADMIN, |user| user.identity.role)
    }

    pub fn unreplicated_reads(&self) -> UnreplicatedReads {
        self.unreplicated_reads.clone()
    }
}

//! Running the statements of a routine within the statement that has called it.

use super::Cluster;
use async_trait::async_trait;
use model::{Code, Error, Result, sqlstate};
use postgres::session::Severity;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// Divides a client's call into nested statements, subtransactions and transactions.
#[async_trait]
pub trait NestedExecution: Send + Sync {
    /// Returns the cluster for the statements of a body. They share the call's transaction, but have an authorization
    /// and snapshots of their own. A query that is running here does not see their changes.
    ///
    /// Errors: `AccessDenied` when the owner no longer exists.
    fn for_body(&self, body: BodyOptions<'_>) -> Result<Arc<dyn Cluster>>;

    /// Marks the present state of the call's transaction. Sends nothing.
    fn undo_point(&self) -> UndoPoint;

    /// Undoes the writes, locks and tasks since a point, and lets the call go on after its `failure`.
    ///
    /// Errors: the reason why the transaction cannot go on.
    async fn undo_to(&self, point: &UndoPoint, deadline: Instant) -> Result<()>;

    /// Undoes the writes and tasks since a point, but keeps the locks.
    ///
    /// Errors: as `undo_to`.
    async fn undo_writes(&self, point: &UndoPoint, deadline: Instant) -> Result<()>;

    /// The error behind a `TransactionAborted` of this call, if `undo_to` can recover from it.
    async fn failure(&self) -> Option<Error>;

    /// Ends the call's transaction. The call goes on in a new one with the same modes, and is never restarted.
    ///
    /// Errors: `InvalidStatement` or `Unsupported` if the call may not end its transaction; those of a commit.
    async fn end_transaction(&self, boundary: TransactionBoundary, deadline: Instant) -> Result<()>;

    /// Whether the call's writes are part of an open transaction. Only a PostgreSQL client's call has to tell.
    ///
    /// Errors: `InvalidStatement` if that transaction is read only.
    async fn is_in_writable_transaction(&self) -> Result<bool> {
        Ok(false)
    }

    /// Does the work of `TemporarySchema::due_cleanup`, if the caller is a PostgreSQL client.
    ///
    /// Errors: those of a schema change.
    async fn clean_temporary_schema(&self, _deadline: Instant) -> Result<()> {
        Ok(())
    }

    /// Writes a message of RAISE to the instance's log.
    fn log_notice(&self, severity: Severity, message: &Error);
}

/// How the body of a routine runs.
#[derive(Clone, Copy, Debug)]
pub struct BodyOptions<'a> {
    /// The role whose privileges replace the caller's.
    pub owner: Option<&'a str>,
    /// The number of triggers that are running, including this body if it is one.
    pub trigger_depth: usize,
    /// Its `SET search_path`, if there is no PostgreSQL session to hold that.
    pub search_path: Option<&'a str>,
}

/// The effects of the running routines on the search path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathOverrides {
    /// The owner of the innermost SECURITY DEFINER routine, for whom `"$user"` stands.
    pub owner: Option<Arc<str>>,
    /// The innermost `BodyOptions::search_path`.
    pub setting: Option<Arc<str>>,
}

impl PathOverrides {
    /// The overrides within a further routine.
    pub fn within(&self, body: BodyOptions<'_>) -> Self {
        Self {
            owner: body.owner.map(Arc::from).or_else(|| self.owner.clone()),
            setting: body.search_path.map(Arc::from).or_else(|| self.setting.clone()),
        }
    }
}

/// The reason why a transaction ends in the middle of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionBoundary {
    Commit,
    Rollback,
    /// Commits, but keeps the advisory locks, as does the next one.
    BeforeSchemaChange,
    /// Commits the rows that the change has written. A snapshot that follows includes the change.
    AfterSchemaChange,
}

/// A state of a transaction. It gets its position with the first work that follows it, so an unused one is nearly free.
#[derive(Clone, Debug, Default)]
pub struct UndoPoint(Arc<OnceLock<u32>>);

impl UndoPoint {
    pub fn place(&self, position: u32) {
        self.0.get_or_init(|| position);
    }

    /// None while nothing has happened since the point.
    pub fn position(&self) -> Option<u32> {
        self.0.get().copied()
    }
}

/// The error for a COMMIT or ROLLBACK in a routine that does not control its transaction.
pub fn invalid_termination_error() -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_TRANSACTION_TERMINATION, "invalid transaction termination")
        .with_hint("only a DO block or procedure that is called outside a transaction, not by a function, can end one")
}

//! The client's call, as the adapters of its statement and of the routines within it share it.

use crate::node::cancellable_change::CancellableChange;
use crate::router::coordinator::table_locks::WeakLocks;
use crate::router::coordinator::{BucketOwners, SnapshotCatalog, StatementKey, StatementScope};
use model::{Error, Result};
use sql::cluster::UndoPoint;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// The default is that of a fragment, or of a statement that does not run.
#[derive(Default)]
pub(super) struct SharedCall {
    transaction: Mutex<CurrentTransaction>,
    /// Whether the transaction belongs to a stream, a Lua function or a Lua procedure, which expects it not to end.
    pub is_bound: bool,
    /// Whether a client controls the transaction.
    pub is_interactive: bool,
    pub weak_locks: Option<Arc<WeakLocks>>,
    /// The first schema change of a PostgreSQL client's statement. Its later ones complete or undo that one.
    pub first_change: OnceLock<Arc<CancellableChange>>,
    /// Whether its next changes must keep their table locks from start to end.
    pub has_change_deadlocked: AtomicBool,
    pub migration: MigrationProgress,
    /// Whether it has tried to advance or to set a sequence.
    pub changes_sequence: AtomicBool,
    /// The number of times that its routines have planned a statement.
    pub plannings: AtomicU64,
}

/// The part of a call that a routine replaces when it commits.
#[derive(Default)]
struct CurrentTransaction {
    statement: Option<StatementKey>,
    /// The owners of buckets in the transaction's snapshot.
    bucket_owners: Option<BucketOwners>,
    snapshot_catalog: Option<Arc<SnapshotCatalog>>,
    /// The point that all those share which were taken since the last work on the tx thread.
    next_point: Option<UndoPoint>,
}

/// The effects that the statement of a migration has had so far.
#[derive(Default)]
pub(super) struct MigrationProgress {
    /// Whether it may write several times, and so stores its receipt at its end.
    pub writes_in_steps: AtomicBool,
    /// Whether a write has stored the receipt.
    pub has_receipt: AtomicBool,
    pub has_changed_catalog: AtomicBool,
}

impl SharedCall {
    /// Must be called on the fiber of the call.
    pub fn new(statement: &StatementScope) -> Self {
        let call = Self {
            is_bound: crate::interactive::binding::is_bound(),
            is_interactive: statement.transaction.is_interactive,
            weak_locks: Some(Arc::clone(&statement.transaction.weak_locks)),
            ..Self::default()
        };
        call.follow(statement);
        call
    }

    fn transaction(&self) -> MutexGuard<'_, CurrentTransaction> {
        self.transaction.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the transaction in which the call goes on.
    pub fn follow(&self, statement: &StatementScope) {
        let (key, owners) = (statement.key(), statement.transaction.bucket_owners());
        let mut current = self.transaction();
        (current.statement, current.bucket_owners) = (Some(key), owners);
        current.snapshot_catalog = statement.transaction.snapshot_catalog();
    }

    pub fn key(&self) -> Option<StatementKey> {
        self.transaction().statement
    }

    pub fn required_key(&self) -> Result<StatementKey> {
        self.key().ok_or_else(|| Error::internal("a fragment cannot use the transaction of its query"))
    }

    pub fn bucket_owners(&self) -> Option<BucketOwners> {
        self.transaction().bucket_owners.clone()
    }

    pub fn snapshot_catalog(&self) -> Option<Arc<SnapshotCatalog>> {
        self.transaction().snapshot_catalog.clone()
    }

    pub fn undo_point(&self) -> UndoPoint {
        self.transaction().next_point.get_or_insert_default().clone()
    }

    /// Returns the statement for work that may write or lock, and places the undo points that precede it. Must be
    /// called on the tx thread.
    ///
    /// Errors: `TransactionAborted` when the call has ended or must fail.
    pub fn begin_work(&self) -> Result<StatementScope> {
        let statement = self.required_key()?.statement()?;
        let point = self.transaction().next_point.take();
        point.inspect(|point| point.place(statement.transaction.next_command()));
        Ok(statement)
    }
}

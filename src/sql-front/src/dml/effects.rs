//! Keeps a statement that is computed again from repeating the writes of its functions.
//!
//! Take `UPDATE t SET n = f(n)`, where `f` inserts a row. If another transaction changes `t` first, the write only
//! locks the rows, and the query runs again. The insertions of the first pass are undone before that, and the locks are
//! kept, so that the next pass succeeds. A pass is undone as a whole, so one that has written cannot keep the results
//! for some rows and recheck only the others.
//!
//! The session's advisory locks that a pass has taken are released too, because they count how often they are taken.

use model::{Code, Error, Result};
use sql_cluster::{AdvisoryLock, Cluster, ServerCall, UndoPoint};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

/// Counts the statements of routines that may have changed rows or the catalog, without those that were rolled back.
#[derive(Debug, Default)]
pub struct Effects {
    count: AtomicU64,
    /// The start that all those marks share which were taken since the last call.
    next_start: Mutex<Option<Arc<OnceLock<CallsStart>>>>,
    session_locks: Mutex<SessionLocks>,
}

/// The advisory locks of the session that the client's call has taken and still holds.
#[derive(Debug, Default)]
struct SessionLocks {
    /// Each with the number of those that were taken before it.
    held: Vec<(u64, AdvisoryLock)>,
    taken_count: u64,
}

/// The state before the first call that follows a mark.
#[derive(Debug)]
struct CallsStart {
    point: UndoPoint,
    count: u64,
}

impl Effects {
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    pub(crate) fn record(&self) {
        self.count.fetch_add(1, Relaxed);
    }

    /// Returns to an earlier `count`, after a rollback.
    pub(crate) fn restore(&self, count: u64) {
        self.count.store(count, Relaxed);
    }

    pub(crate) fn mark(&self) -> CallMark<'_> {
        let locks_before = self.session_locks().taken_count;
        CallMark { effects: self, start: Arc::clone(self.next_start().get_or_insert_default()), locks_before }
    }

    /// Must follow each call on the session's advisory locks that has succeeded.
    pub(crate) fn record_server_call(&self, call: &ServerCall) {
        let SessionLocks { held, taken_count } = &mut *self.session_locks();
        match call {
            ServerCall::Lock { lock, is_for_transaction: false, .. } => {
                held.push((*taken_count, *lock));
                *taken_count += 1;
            }
            ServerCall::Unlock(lock) => _ = held.iter().rposition(|it| it.1 == *lock).map(|at| held.remove(at)),
            ServerCall::UnlockAll => held.clear(),
            _ => {}
        }
    }

    /// Releases the session's advisory locks, except the first `kept` that the call has taken.
    pub(crate) async fn release_locks(&self, kept: u64, cluster: &dyn Cluster, deadline: Instant) -> Result<()> {
        let released: Vec<_> = self.session_locks().held.extract_if(.., |(number, _)| *number >= kept).collect();
        for (_, lock) in released {
            cluster.call_server(ServerCall::Unlock(lock), deadline).await?;
        }
        Ok(())
    }

    fn session_locks(&self) -> MutexGuard<'_, SessionLocks> {
        self.session_locks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Must precede each call of a function from a query.
    pub(crate) fn before_call(&self, cluster: &dyn Cluster) {
        if let Some(start) = self.next_start().take() {
            start.get_or_init(|| CallsStart { point: cluster.undo_point(), count: self.count() });
        }
    }

    fn next_start(&self) -> MutexGuard<'_, Option<Arc<OnceLock<CallsStart>>>> {
        self.next_start.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The moment before the first pass of a statement. No trigger of that statement may fire before its last use.
pub struct CallMark<'a> {
    effects: &'a Effects,
    start: Arc<OnceLock<CallsStart>>,
    locks_before: u64,
}

impl CallMark<'_> {
    fn start_of_writes(&self) -> Option<&CallsStart> {
        self.start.get().filter(|start| start.count != self.effects.count())
    }

    /// Whether a function has written since the mark.
    pub(crate) fn has_writes(&self) -> bool {
        self.start_of_writes().is_some()
    }

    /// Errors: `Conflict` if the whole query has to run again, instead of a recheck of the rows that have changed.
    pub(crate) fn check_recheck_is_possible(&self) -> Result<()> {
        if self.has_writes() || self.effects.session_locks().taken_count > self.locks_before {
            return Err(Error::new(Code::Conflict, "a row changed after the statement's functions had written"));
        }
        Ok(())
    }

    /// Undoes the writes of the functions, and keeps the locks of the transaction. Must precede each further pass.
    ///
    /// Errors: the reason why the transaction cannot go on.
    pub(crate) async fn undo_writes(&self, cluster: &dyn Cluster, deadline: Instant) -> Result<()> {
        self.effects.release_locks(self.locks_before, cluster, deadline).await?;
        let Some(start) = self.start_of_writes() else { return Ok(()) };
        cluster.undo_writes(&start.point, deadline).await?;
        self.effects.restore(start.count);
        Ok(())
    }
}

//! Undoes the first step of a schema statement that is stopped before its last one.
//!
//! A statement that times out or is cancelled is dropped at its next await, so its own handling of errors never runs.

use super::Execution;
use crate::ddl::constraints::version_checked_batch;
use crate::ddl::schema_change::{self, Context};
use crate::statement::SchemaAction;
use model::{Error, Result, SchemaChange};
use sql_cluster::Cluster;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

const UNDO_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a first step may outlast its statement, so that its outcome is known and it can be undone.
const FIRST_STEP_GRACE: Duration = Duration::from_secs(5);

/// The deadline for undoing a step. That of the statement may be so near that the undoing would be rolled back.
pub(super) fn undo_deadline() -> Instant {
    Instant::now() + UNDO_TIMEOUT
}

/// Applies a schema change in the background when it is dropped, unless it was dismissed.
#[must_use]
pub(super) struct UndoOnDrop {
    cluster: Arc<dyn Cluster>,
    workers: Option<Handle>,
    change: Option<SchemaChange>,
}

impl Execution<'_> {
    /// Applies an action in a task of its own, which also undoes it if the statement is stopped meanwhile.
    ///
    /// Errors: those of the action.
    pub(super) async fn apply_first_step(
        &self,
        action: SchemaAction,
        undo: SchemaChange,
        deadline: Instant,
    ) -> Result<UndoOnDrop> {
        self.context.began_writing.store(true, Ordering::Relaxed);
        // The TIMEOUT of a schema statement may be earlier, and does not stop it from outside.
        let deadline = deadline.checked_add(FIRST_STEP_GRACE).filter(|_| deadline >= self.deadline).unwrap_or(deadline);
        let (cluster, text) = (Arc::clone(self.cluster), self.text.to_owned());
        let step = Box::pin(async move {
            let applied = schema_change::run(&action, Context::default(), &text, &cluster, deadline).await;
            applied.map(|_| UndoOnDrop::new(&cluster, undo))
        });
        let Ok(workers) = Handle::try_current() else { return step.await };
        workers.spawn(step).await.map_err(|error| Error::internal(format!("a schema change has failed: {error}")))?
    }
}

impl UndoOnDrop {
    /// The change applies only while its table is defined as it is now, so it cannot undo anybody's later work.
    pub(super) fn new(cluster: &Arc<dyn Cluster>, change: SchemaChange) -> Self {
        let change =
            (!cluster.has_transactional_ddl()).then(|| version_checked_batch(vec![change], &*cluster.schema()));
        Self { cluster: Arc::clone(cluster), workers: Handle::try_current().ok(), change }
    }

    pub(super) fn dismiss(mut self) {
        self.change = None;
    }
}

impl Drop for UndoOnDrop {
    fn drop(&mut self) {
        let (Some(workers), Some(change)) = (&self.workers, self.change.take()) else { return };
        let cluster = Arc::clone(&self.cluster);
        // A failure is not reported: the client has been told that the outcome of its statement is unknown.
        drop(workers.spawn(async move { cluster.undo_schema_change(change, undo_deadline()).await }));
    }
}

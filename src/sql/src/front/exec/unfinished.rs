//! Undoes the first step of a schema statement that is stopped before its last one.
//!
//! A statement that times out or is cancelled is dropped at its next await, so its own handling of errors never runs.

use super::Execution;
use crate::cluster::Cluster;
use crate::front::ddl::constraints::version_checked_batch;
use model::SchemaChange;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

const UNDO_TIMEOUT: Duration = Duration::from_secs(30);

/// Applies a schema change in the background when it is dropped, unless it was dismissed.
#[must_use]
pub(super) struct UndoOnDrop {
    cluster: Arc<dyn Cluster>,
    workers: Option<Handle>,
    change: Option<SchemaChange>,
}

impl Execution<'_> {
    /// The change applies only while its table is defined as it is now, so it cannot undo anybody's later work.
    pub(super) fn undo_if_stopped(&self, change: SchemaChange) -> UndoOnDrop {
        let change = Some(version_checked_batch(vec![change], &*self.cluster.schema()));
        UndoOnDrop { cluster: Arc::clone(self.cluster), workers: Handle::try_current().ok(), change }
    }
}

impl UndoOnDrop {
    pub(super) fn dismiss(mut self) {
        self.change = None;
    }
}

impl Drop for UndoOnDrop {
    fn drop(&mut self) {
        let (Some(workers), Some(change)) = (&self.workers, self.change.take()) else { return };
        let cluster = Arc::clone(&self.cluster);
        // A failure is not reported: the client has been told that the outcome of its statement is unknown.
        drop(workers.spawn(async move { cluster.change_schema(change, Instant::now() + UNDO_TIMEOUT).await }));
    }
}

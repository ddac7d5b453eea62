//! Rejects a write that is too large for one of its masters before any replicaset receives its part.

use super::scatter::EncodedRows;
use super::{MasterRoute, ReplicasetRoute, Router, TableRoute};
use crate::host::Deadline;
use crate::net::ARGS_BYTES_MAX;
use model::{BucketId, Code, Result, TableId};
use std::collections::HashMap;
use std::rc::Rc;

impl Router {
    /// Checks that these rows fit the size limit of each master.
    ///
    /// Errors: as `check_sizes`.
    pub fn check_row_sizes(&self, route: &TableRoute, rows: &EncodedRows, deadline: Deadline) -> Result<()> {
        let sizes = rows.spans.iter().map(|(place, bucket)| (*bucket, place.len()));
        self.check_sizes(route.layout.table.id, sizes, deadline)
    }

    /// Checks that a write, given as buckets with their byte counts, fits the size limit of each master.
    ///
    /// Errors: `LimitExceeded`; `SchemaChanged` when the table was dropped.
    pub fn check_sizes(
        &self,
        table: TableId,
        changes: impl Iterator<Item = (BucketId, usize)> + Clone,
        deadline: Deadline,
    ) -> Result<()> {
        // Every master accepts at least this much.
        if changes.clone().map(|(_, bytes)| bytes).sum::<usize>() <= ARGS_BYTES_MAX {
            return Ok(());
        }
        let mut parts: HashMap<*const ReplicasetRoute, (Rc<ReplicasetRoute>, usize)> = HashMap::new();
        for (bucket, bytes) in changes {
            let target = self.bucket_owner(table, bucket)?;
            parts.entry(Rc::as_ptr(&target)).or_insert((target, 0)).1 += bytes;
        }
        for (target, bytes) in parts.into_values() {
            let Some(MasterRoute::Remote(peer, _)) = &target.master else { continue };
            match peer.check_size(bytes, deadline) {
                Err(failure) if failure.error.code == Code::LimitExceeded => return Err(failure.error),
                // Ignore other failures: the write that follows this size check waits for an unreachable master.
                _ => {}
            }
        }
        Ok(())
    }
}

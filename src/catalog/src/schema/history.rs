//! The ids and the outcomes of recent schema changes, which belong to the cluster and not to a database.

use super::{PendingChanges, Schema, SchemaChangeId};
use std::mem::swap;

/// The number of past changes whose outcomes are remembered.
const FINISHED_MAX: usize = 32;

impl Schema {
    /// The id of the last finished change; 0 before the first.
    pub fn last_finished_change_id(&self) -> SchemaChangeId {
        self.finished.keys().last().copied().unwrap_or(0)
    }

    /// Gives an id to the change that the log entry `index` prepares.
    pub(crate) fn next_change_id(&mut self, index: u64) -> SchemaChangeId {
        self.id_last += 1;
        self.prepared.insert(index, self.id_last);
        while self.prepared.len() > FINISHED_MAX {
            self.prepared.pop_first();
        }
        self.id_last
    }

    /// Takes the pending changes, and the record of the finished ones, from another schema.
    pub(crate) fn copy_history_from(&mut self, other: &Schema) {
        (self.pending, self.id_last, self.overtaken) = (other.pending.clone(), other.id_last, other.overtaken);
        (self.finished, self.prepared) = (other.finished.clone(), other.prepared.clone());
        self.concurrent.clone_from(&other.concurrent);
    }

    /// Exchanges the fields that all databases share.
    pub(crate) fn swap_cluster_fields(&mut self, other: &mut Schema) {
        swap(&mut self.version, &mut other.version);
        swap(&mut self.pending, &mut other.pending);
        swap(&mut self.finished, &mut other.finished);
        swap(&mut self.prepared, &mut other.prepared);
        swap(&mut self.truncated, &mut other.truncated);
        swap(&mut self.overtaken, &mut other.overtaken);
        swap(&mut self.concurrent, &mut other.concurrent);
        swap(&mut self.id_last, &mut other.id_last);
        swap(&mut self.table_id_last, &mut other.table_id_last);
    }

    pub(crate) fn finish(&mut self, id: SchemaChangeId, reason: Option<String>) {
        self.pending.0.retain(|pending| pending.id != id);
        self.finished.insert(id, reason);
        // An overtaken change has a low id, but has finished late.
        let is_late = |id: &SchemaChangeId| *id == self.overtaken.0 || self.concurrent.contains(id);
        while self.finished.len() > FINISHED_MAX + self.concurrent.len()
            && let Some(oldest) = self.finished.keys().copied().find(|id| !is_late(id))
        {
            self.finished.remove(&oldest);
        }
    }

    /// Counts an edit of the tables as a finished change, so that the masters bring their spaces in line with it.
    pub(crate) fn record_instant_change(&mut self, version: u64) {
        self.id_last += 1;
        self.version = version;
        self.finish(self.id_last, None);
    }

    /// Makes changes pending again, after another has overtaken them or has begun beside them.
    pub(crate) fn resume(&mut self, earlier: &PendingChanges) {
        self.overtaken = (earlier.first().map_or(0, |oldest| oldest.id), self.id_last);
        self.pending.0.splice(..0, earlier.iter().cloned());
        if self.pending.len() > 1 {
            self.concurrent.retain(|id| !self.pending.has(*id));
            self.concurrent.splice(..0, self.pending.iter().map(|pending| pending.id));
            self.concurrent.truncate(FINISHED_MAX);
        }
    }

    /// Whether a change may have been committed before the masters had its spaces.
    pub fn may_have_overtaken(&self, id: SchemaChangeId) -> bool {
        id <= self.overtaken.1
    }

    /// Whether a change that was prepared is committed or aborted.
    pub fn is_finished(&self, id: SchemaChangeId) -> bool {
        id <= self.last_finished_change_id() && !self.pending.has(id)
    }

    pub(crate) fn finished_count(&self) -> u64 {
        let last = self.last_finished_change_id();
        last - self.pending.iter().filter(|pending| pending.id < last).count() as u64
    }
}

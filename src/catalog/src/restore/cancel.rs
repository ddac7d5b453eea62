//! Cancels the restore of a whole cluster, and lets another one begin afterwards.
//!
//! The ids of the removed objects stay allocated, as after DROP. Only another restore uses them again, and must not
//! meet anything that instances have kept under them. Here it gets new versions and epochs; its proposer first waits
//! until the old spaces are gone.

use super::Restores;
use crate::apply::{Change, Changes, conflict};
use crate::shared::Shared;
use crate::state::State;
use model::{SequenceId, TableId};
use serde::{Deserialize, Serialize};

/// The ids and sequence epochs that the cancelled restores of a cluster have used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelledRestores {
    /// The id of the last cancelled restore.
    id: u64,
    pub(super) table_id_last: TableId,
    pub(super) sequence_id_last: SequenceId,
    /// An epoch above those of all sequences that the cancelled restores had created.
    epoch_next: u64,
}

impl State {
    /// Removes all that `Begin` has installed. No other change of the schema can have followed it.
    pub(super) fn cancel_restore(&mut self, id: u64) -> Changes {
        if self.restores.require_in_progress(id)?.table.is_some() {
            return Err(conflict("the restore of a table is cancelled by dropping the table".into()));
        }
        let all: Vec<_> = self.database_ids().into_iter().map(|id| self.in_database(id).sequences).collect();
        let epochs = all.iter().flat_map(|it| it.running.values()).map(|running| running.epoch.saturating_add(1));
        let cancelled = CancelledRestores {
            id,
            table_id_last: self.schema.table_id_last,
            sequence_id_last: self.sequences.id_last,
            epoch_next: epochs.chain(self.restores.cancelled.map(|earlier| earlier.epoch_next)).max().unwrap_or(0),
        };
        self.restores = Shared::new(Restores { cancelled: Some(cancelled), ..Restores::default() });
        self.sequences = Shared::new(crate::Sequences { id_last: self.sequences.id_last, ..Default::default() });
        self.databases = Shared::default();
        self.schema.make_mut().remove_all_objects(self.version + 1);
        Ok(vec![Change::RestoreCancelled])
    }

    /// Invalidates the leases of sequences and the compiled routines of cancelled restores, when another has begun.
    pub(super) fn supersede_cancelled_restores(&mut self, version: u64) {
        let Some(cancelled) = self.restores.cancelled else { return };
        let sequences = self.sequences.make_mut();
        sequences.id_last = sequences.id_last.max(cancelled.sequence_id_last);
        sequences.running.values_mut().for_each(|running| running.epoch = running.epoch.max(cancelled.epoch_next));
        self.schema.make_mut().routines.values_mut().for_each(|routine| routine.make_mut().version = version);
    }
}

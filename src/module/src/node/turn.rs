//! Tells when a schema change need no longer wait for the pending one.

use catalog::State;
use catalog::transactions::{DraftChange, QueuedChange, StepRequest};
use model::{DatabaseId, TableId};
use std::cell::Cell;

pub struct Turn<'c> {
    database: DatabaseId,
    change: QueuedChange<'c>,
    /// The catalog version at which it had to wait. Finding that out tries the change.
    refused_at: Cell<u64>,
}

impl<'c> Turn<'c> {
    pub fn new(database: DatabaseId, change: QueuedChange<'c>) -> Self {
        Self { database, change, refused_at: Cell::new(0) }
    }

    /// A table that the change names and that the pending one works on.
    pub fn contested_table(&self, state: &State) -> Option<TableId> {
        let change = match self.change {
            QueuedChange::Online { change, .. } => change,
            QueuedChange::Step { request: StepRequest { change: DraftChange::Schema(change), .. }, .. } => change,
            QueuedChange::Step { .. } => return None,
        };
        let (tables, work) = (&state.schema_in(self.database).tables, state.pending_table_work());
        let mut named = change.parts().iter().filter_map(|part| tables.get(part.object_name())).map(|table| table.id);
        named.find(|id| work.iter().any(|work| work.table.id == *id || work.replaces == Some(*id)))
    }

    pub fn has_come(&self, state: &State) -> bool {
        let has_come = state.schema.pending.is_none()
            || self.refused_at.get() != state.version && state.in_database(self.database).has_turn(self.change);
        self.refused_at.set(if has_come { 0 } else { state.version });
        has_come
    }
}

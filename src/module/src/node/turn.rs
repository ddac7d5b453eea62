//! Tells when a schema change need no longer wait for the pending one.

use catalog::State;
use catalog::transactions::QueuedChange;
use model::DatabaseId;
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

    pub fn has_come(&self, state: &State) -> bool {
        let has_come = state.schema.pending.is_none()
            || self.refused_at.get() != state.version && state.in_database(self.database).has_turn(self.change);
        self.refused_at.set(if has_come { 0 } else { state.version });
        has_come
    }
}

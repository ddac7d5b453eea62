//! The definitions and privileges at the time of a transaction's snapshot, which its reads of `pg_catalog` show.
//!
//! Statements are still planned and authorized with the newest ones.

use catalog::State;
use catalog::transactions::is_draft_version;
use model::DatabaseId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Committed states with the same result have the same definitions and privileges, in all databases.
pub(super) fn definitions_version(state: &State) -> u64 {
    state.schema.version.max(state.access.version)
}

/// A result of `SnapshotCatalog::state_for`.
struct ShownState {
    /// The database, and the version of the draft.
    key: (DatabaseId, Option<u64>),
    state: Option<State>,
}

pub struct SnapshotCatalog {
    pub(super) state: Arc<State>,
    last_shown: Mutex<Option<ShownState>>,
    has_own_changes: AtomicBool,
    /// The instance's cache keeps only one version of a database, which should stay the newest.
    pub cache: pgcatalog::Cache,
}

impl std::fmt::Debug for SnapshotCatalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotCatalog({})", self.state.version)
    }
}

impl SnapshotCatalog {
    pub(super) fn new(state: Arc<State>) -> Self {
        Self { state, last_shown: Mutex::default(), has_own_changes: false.into(), cache: pgcatalog::Cache::new() }
    }

    /// Records a change outside a draft, such as that of a temporary table.
    pub fn note_own_change(&self) {
        self.has_own_changes.store(true, Ordering::Relaxed);
    }

    /// Whether reads must show this in place of the newest committed state.
    pub fn replaces(&self, committed: &State) -> bool {
        definitions_version(&self.state) != definitions_version(committed)
            && !self.has_own_changes.load(Ordering::Relaxed)
    }

    /// The snapshot with the database and the draft of the transaction's newest state; None if the draft does not fit.
    pub fn state_for(&self, newest: &State) -> Option<State> {
        let key = (newest.database(), Some(newest.schema.version).filter(|it| is_draft_version(*it)));
        let mut last = self.last_shown.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|shown| shown.key != key);
        last.get_or_insert_with(|| ShownState { key, state: self.state.with_draft_of(newest) }).state.clone()
    }
}

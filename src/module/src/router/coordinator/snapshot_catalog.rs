//! The definitions and privileges at the time of a transaction's snapshot, which its reads of `pg_catalog` show.
//!
//! Statements are still planned and authorized with the newest ones.

use catalog::State;
use model::DatabaseId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Committed states with the same result have the same definitions and privileges, in all databases.
pub(super) fn definitions_version(state: &State) -> u64 {
    state.schema.version.max(state.access.version)
}

pub struct SnapshotCatalog {
    pub(super) state: Arc<State>,
    in_database: OnceLock<State>,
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
        Self { state, in_database: OnceLock::new(), has_own_changes: false.into(), cache: pgcatalog::Cache::new() }
    }

    /// Records a change outside a draft, such as that of a temporary table.
    pub fn note_own_change(&self) {
        self.has_own_changes.store(true, Ordering::Relaxed);
    }

    /// Whether reads must show this in place of the transaction's newest state. Only that has its own changes.
    pub fn replaces(&self, newest: &State) -> bool {
        definitions_version(&self.state) != definitions_version(newest)
            && !catalog::transactions::is_draft_version(newest.schema.version)
            && !self.has_own_changes.load(Ordering::Relaxed)
    }

    /// None for another database than the first that was asked for. A handle over IPROTO can be used in several.
    pub fn state_in(&self, database: DatabaseId) -> Option<&State> {
        Some(self.in_database.get_or_init(|| self.state.in_database(database))).filter(|it| it.database() == database)
    }
}

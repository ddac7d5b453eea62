//! Whether a statement reads replicas, and which.

use super::ClusterAdapter;
use crate::node;
use crate::query::replicas::ReplicaChoice;
use crate::router::coordinator::StatementScope;
use crate::router::global;
use model::Result;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The default is to read masters.
#[derive(Default)]
pub(super) struct ReplicaUse(Mutex<State>);

#[derive(Default)]
struct State {
    /// The session's setting, until the statement has chosen replicas or given them up.
    staleness_max: Option<Duration>,
    /// Whether the statement is of a kind that replicas can run.
    is_permitted: bool,
    /// The last choice. It is kept to end the read views there.
    choice: Option<Arc<ReplicaChoice>>,
    is_in_use: bool,
}

impl ReplicaUse {
    /// Returns the state of a fragment, whose router has chosen.
    pub fn chosen(choice: Option<ReplicaChoice>) -> Self {
        Self(Mutex::new(State { choice: choice.map(Arc::new), is_in_use: true, ..State::default() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the replicas that the running query reads.
    pub fn current(&self) -> Option<Arc<ReplicaChoice>> {
        let state = self.state();
        state.choice.clone().filter(|_| state.is_in_use)
    }

    pub fn last(&self) -> Option<Arc<ReplicaChoice>> {
        self.state().choice.clone()
    }

    pub fn permit(&self, is_permitted: bool) {
        self.state().is_permitted = is_permitted;
    }

    fn take_staleness_max(&self) -> Option<Duration> {
        let mut state = self.state();
        state.staleness_max.take().filter(|_| state.is_permitted)
    }

    /// Makes the rest of the statement read masters.
    pub fn stop(&self) {
        let mut state = self.state();
        (state.staleness_max, state.is_in_use) = (None, false);
    }
}

impl ClusterAdapter {
    /// Lets the statement read replicas whose rows are at most this old.
    pub fn with_replicas(self, staleness_max: Option<Duration>) -> Self {
        self.replicas.state().staleness_max = staleness_max;
        self
    }

    /// Chooses replicas for the statement, if it may read them. Returns whether it does.
    pub(super) async fn choose_replicas(&self) -> Result<bool> {
        let Some(staleness_max) = self.replicas.take_staleness_max() else {
            return Ok(self.replicas.current().is_some());
        };
        let choose = move |statement: &StatementScope| {
            // Only masters have a transaction's snapshot and its own rows.
            if statement.transaction.has_snapshot() || statement.transaction.has_changes() {
                return Ok(None);
            }
            global::await_acknowledged_writes()?;
            Ok(ReplicaChoice::new(node::get()?, staleness_max).map(Arc::new))
        };
        let choice = self.in_statement(choose).await?;
        let mut state = self.replicas.state();
        (state.is_in_use, state.choice) = (choice.is_some(), choice);
        Ok(state.is_in_use)
    }
}

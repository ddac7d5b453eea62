//! The state that all routines of one client's call share. They run in turn, so the atomics only make it shareable.

use crate::dml::Effects;
use crate::statement::Statement;
use sql_cluster::Cluster;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

/// The progress of a call's transaction, as far as its routines must know it.
#[derive(Debug, Default)]
pub struct CallState {
    /// Whether the call's writes are known to be one transaction.
    pub(super) has_transaction: AtomicBool,
    /// Whether a procedure, rather than only a function or a trigger, has asked for that.
    pub(super) has_procedure_transaction: AtomicBool,
    /// The number of transactions that have ended within the call.
    pub(super) transactions_ended: AtomicU64,
    pub(crate) effects: Effects,
    /// The number of `effects` that cannot be undone any more.
    pub(super) committed_effects: AtomicU64,
    pub(super) subtransactions: AtomicUsize,
    /// The number of running statements that a commit would split.
    pub(super) indivisible_statements: AtomicUsize,
    /// Whether a routine has begun a statement that may write, whatever its outcome.
    pub(super) has_tried_write: AtomicBool,
    session_user: OnceLock<String>,
}

/// Keeps a counter of `CallState` raised until it is dropped.
pub(crate) struct Counted {
    state: Arc<CallState>,
    counter: fn(&CallState) -> &AtomicUsize,
}

impl Counted {
    fn new(state: &Arc<CallState>, counter: fn(&CallState) -> &AtomicUsize) -> Self {
        counter(state).fetch_add(1, Relaxed);
        Self { state: Arc::clone(state), counter }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        (self.counter)(&self.state).fetch_sub(1, Relaxed);
    }
}

impl CallState {
    /// Whether a routine has made the rest of the call one transaction.
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.has_transaction.load(Relaxed)
    }

    pub fn has_tried_write(&self) -> bool {
        self.has_tried_write.load(Relaxed)
    }

    /// Whether a transaction has ended within the call, so that it cannot be restarted.
    pub(crate) fn has_ended_transaction(&self) -> bool {
        self.transactions_ended.load(Relaxed) > 0
    }

    /// The value of SESSION_USER. The first call must come before the statement acts as another role.
    pub(crate) fn session_user(&self, cluster: &dyn Cluster) -> &str {
        self.session_user.get_or_init(|| {
            cluster.client_session().map_or_else(|| cluster.user(), |client| client.identity.user.clone())
        })
    }

    pub(super) fn has_procedure_transaction(&self) -> bool {
        self.has_procedure_transaction.load(Relaxed)
    }

    pub(super) fn count_subtransaction(self: &Arc<Self>) -> Counted {
        Counted::new(self, |state| &state.subtransactions)
    }

    /// Keeps the routines that a statement calls from committing, if it has writes or locks of its own.
    pub(crate) fn count_if_indivisible(self: &Arc<Self>, statement: &Statement) -> Option<Counted> {
        match statement {
            Statement::Query(query) if query.locks.is_empty() => None,
            Statement::Call(_) | Statement::Do(_) => None,
            _ => Some(Counted::new(self, |state| &state.indivisible_statements)),
        }
    }
}

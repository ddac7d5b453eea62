//! The instruments for transactions and locks. Only the tx thread updates them.

use crate::{Counter, Histogram, Snapshot, registry};
use model::Code;

pub static TRANSACTIONS_BEGUN: Counter = Counter::new();
pub static LOCK_WAIT_DURATION: Histogram = Histogram::new();
pub static DEADLOCKS: Counter = Counter::new();

static COMMIT_DURATION: Histogram = Histogram::new();
static COMMITTED: Counter = Counter::new();
static COMMITS_FAILED: Counter = Counter::new();
static COMMITS_UNKNOWN: Counter = Counter::new();

/// Counts an attempt to commit a transaction.
pub fn record_commit(seconds: f64, error: Option<Code>) {
    COMMIT_DURATION.observe(seconds);
    match error {
        None => COMMITTED.increment(),
        Some(Code::Unknown) => COMMITS_UNKNOWN.increment(),
        Some(_) => COMMITS_FAILED.increment(),
    }
}

pub fn collect(snapshot: &mut Snapshot) {
    snapshot.add(&registry::TRANSACTIONS_BEGUN, &[], TRANSACTIONS_BEGUN.get());
    for (outcome, count) in [("committed", &COMMITTED), ("failed", &COMMITS_FAILED), ("unknown", &COMMITS_UNKNOWN)] {
        snapshot.add(&registry::COMMITS, &[outcome], count.get());
    }
    snapshot.add_histogram(&registry::COMMIT_DURATION, &[], &COMMIT_DURATION);
    snapshot.add_histogram(&registry::LOCK_WAIT_DURATION, &[], &LOCK_WAIT_DURATION);
    snapshot.add(&registry::DEADLOCKS, &[], DEADLOCKS.get());
}

//! The instruments for SQL statements, transactions and locks. Only the tx thread updates them.

use crate::{Counter, Histogram, Snapshot, registry};
use model::Code;

pub static SQL_ROWS: Counter = Counter::new();
pub static SQL_ROWS_READ: Counter = Counter::new();
pub static SQL_COMPILATIONS: Counter = Counter::new();
pub static SQL_HAND_OVERS: Counter = Counter::new();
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
    snapshot.add(&registry::SQL_ROWS, &[], SQL_ROWS.get());
    snapshot.add(&registry::SQL_ROWS_READ, &[], SQL_ROWS_READ.get());
    snapshot.add(&registry::SQL_COMPILATIONS, &[], SQL_COMPILATIONS.get());
    snapshot.add(&registry::SQL_HAND_OVERS, &[], SQL_HAND_OVERS.get());
    snapshot.add(&registry::TRANSACTIONS_BEGUN, &[], TRANSACTIONS_BEGUN.get());
    for (outcome, count) in [("committed", &COMMITTED), ("failed", &COMMITS_FAILED), ("unknown", &COMMITS_UNKNOWN)] {
        snapshot.add(&registry::COMMITS, &[outcome], count.get());
    }
    snapshot.add_histogram(&registry::COMMIT_DURATION, &[], &COMMIT_DURATION);
    snapshot.add_histogram(&registry::LOCK_WAIT_DURATION, &[], &LOCK_WAIT_DURATION);
    snapshot.add(&registry::DEADLOCKS, &[], DEADLOCKS.get());
}

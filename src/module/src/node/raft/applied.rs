//! The index of the last Raft entry that this instance has applied, for any thread.

use crate::host::logical_clock;
use model::Timestamp;
use std::sync::atomic::{AtomicU64, Ordering};

static APPLIED_INDEX: AtomicU64 = AtomicU64::new(0);

pub fn applied_index() -> u64 {
    APPLIED_INDEX.load(Ordering::Relaxed)
}

/// Records the index, and raises the logical clock to it. Called on the tx thread.
pub(super) fn publish_applied(index: u64) {
    APPLIED_INDEX.store(index, Ordering::Relaxed);
    logical_clock::observe(Timestamp::of_entry(index));
}

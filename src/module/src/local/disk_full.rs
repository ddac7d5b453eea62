//! Detects a full disk. Tarantool reports that only by failing a write, so after the first failure a small write is
//! retried until it succeeds.

use crate::host::{clock, fiber};
use crate::local::notes;
use std::cell::Cell;

/// How long WAL writes must keep failing before the disk counts as full. Shorter failures are ignored.
const FULL_S: f64 = 1.0;
const PAUSE_S: f64 = 0.25;

tx_local! {
    /// The time since which WAL writes have been failing.
    static SINCE_S: Cell<Option<f64>> = const { Cell::new(None) };
}

/// Whether WAL writes have been failing for a second.
pub fn is_full() -> bool {
    SINCE_S.get().is_some_and(|since_s| clock::now_s() - since_s >= FULL_S)
}

/// Records a failed WAL write and starts probing the disk.
pub fn on_write_failed() {
    if SINCE_S.get().is_some() {
        return;
    }
    let probe = || {
        while !fiber::is_cancelled() && notes::write_number(notes::WAL_BARRIER_KEY, 0).is_err() {
            fiber::sleep(if is_full() { FULL_S } else { PAUSE_S });
        }
        SINCE_S.set(None);
    };
    match fiber::spawn("pico_full", probe) {
        Ok(_) => SINCE_S.set(Some(clock::now_s())),
        Err(error) => log::warn!("storage: cannot start the fiber that checks for a full disk: {error}"),
    }
}

//! Detects a full disk. Tarantool reports that only by failing a write, so after the first failure a write is
//! retried until it succeeds.

use crate::host::lua::internal;
use crate::host::{clock, fiber};
use crate::local::notes;
use model::{Code, Error, Result, sqlstate};
use std::cell::Cell;

/// How long WAL writes must keep failing before the disk counts as full. Shorter failures are ignored.
const FULL_S: f64 = 1.0;
const PAUSE_S: f64 = 0.25;

tx_local! {
    /// The time since which WAL writes have been failing.
    static SINCE_S: Cell<Option<f64>> = const { Cell::new(None) };
    /// The size of the write that must succeed before the disk counts as free again.
    static REQUIRED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Whether WAL writes have been failing for a second.
pub fn is_full() -> bool {
    SINCE_S.get().is_some_and(|since_s| clock::now_s() - since_s >= FULL_S)
}

/// Whether no probe has succeeded since the last failure.
pub fn is_failing() -> bool {
    SINCE_S.get().is_some()
}

pub fn error() -> Error {
    let error = Error::new(Code::Storage, "the transaction is rolled back, because a master failed to write to disk");
    error
        .with_sqlstate(sqlstate::DISK_FULL)
        .with_hint("free space on the disk of the instance that `picodata status` names")
}

/// Holds back a write that is retried often: each failure would end the snapshots of readers. Errors: `Storage`.
pub fn check_not_full() -> Result<()> {
    if is_full() { Err(error()) } else { Ok(()) }
}

/// Like `on_write_failed`, for a write that has to be repeated. A disk with less space than this counts as full.
pub fn require_space(bytes: usize) {
    REQUIRED_BYTES.set(REQUIRED_BYTES.get().max(bytes));
    on_write_failed();
}

fn write_probe() -> Result<()> {
    notes::write_number(notes::WAL_BARRIER_KEY, 0)?;
    if REQUIRED_BYTES.get() > 0 {
        let args = wire::message::encode(&(notes::LOCAL_STATE_SPACE.0, notes::WAL_BARRIER_KEY, REQUIRED_BYTES.get()))?;
        internal::MEMORY.call_msgpack("write_to_wal", &args)?;
        REQUIRED_BYTES.set(0);
    }
    Ok(())
}

/// Records a failed WAL write and starts probing the disk.
pub fn on_write_failed() {
    if SINCE_S.get().is_some() {
        return;
    }
    let probe = || {
        while !fiber::is_cancelled() && write_probe().is_err() {
            fiber::sleep(if is_full() { FULL_S } else { PAUSE_S });
        }
        SINCE_S.set(None);
    };
    match fiber::spawn("pico_full", probe) {
        Ok(_) => SINCE_S.set(Some(clock::now_s())),
        Err(error) => log::warn!("storage: cannot start the fiber that checks for a full disk: {error}"),
    }
}

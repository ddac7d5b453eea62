//! This instance's master lease: the time until which no other instance can be master in its place.
//!
//! The Raft leader's report requests renew it; `replication::lease` explains why two leases never overlap. It is
//! checked before every piece of work, against a clock that keeps running while the thread is stopped or the machine is
//! suspended, so no timer has to fire on time.

use crate::host::clock;
use replication::lease;
use std::cell::Cell;
use std::time::Duration;

tx_local! {
    static END_NS: Cell<u64> = const { Cell::new(0) };
    static LEASE_COUNT: Cell<u64> = const { Cell::new(0) };
    /// The approximate start time of this process. An older lease timestamp cannot be its own.
    static PROCESS_START_NS: u64 = clock::since_boot_ns();
}

/// Whether the lease is valid now, so that this instance may serve as master.
#[inline]
pub fn is_valid() -> bool {
    clock::since_boot_ns() < END_NS.get()
}

/// Whether the lease is valid, or was so within the given time.
pub fn was_valid_within(time: Duration) -> bool {
    u128::from(clock::since_boot_ns()) < u128::from(END_NS.get()) + time.as_nanos()
}

/// Returns the number of master leases that this process has begun. A change means that it was without a lease in
/// between.
#[inline]
pub fn acquisition_count() -> u64 {
    LEASE_COUNT.get()
}

/// Renews the lease from a timestamp of this instance that the leader has echoed. Never shortens it. Returns whether a
/// new lease began.
///
/// A timestamp from an earlier process at this address is ignored: it may be from another boot or another machine, so
/// it means nothing on this clock.
pub fn renew(stamp_ns: u64, lease_ms: u64) -> bool {
    if !(PROCESS_START_NS.with(|began_ns| *began_ns)..=clock::since_boot_ns()).contains(&stamp_ns) {
        return false;
    }
    let had_lease = is_valid();
    END_NS.set(END_NS.get().max(lease::expiry_time(stamp_ns, lease_ms.saturating_mul(1_000_000))));
    let begins = !had_lease && is_valid();
    LEASE_COUNT.set(LEASE_COUNT.get() + u64::from(begins));
    begins
}

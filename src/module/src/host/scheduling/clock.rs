//! Clocks and deadlines. Deadlines use the event loop's cached monotonic time: reading it costs a few nanoseconds, and
//! it does not advance while a fiber runs without yielding.

use std::time::{Duration, Instant};
use tarantool::ffi::tarantool::{clock_monotonic64, fiber_clock};

/// The time by which something must finish, in seconds of the monotonic clock. `Deadline::NEVER` is later than all
/// others.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Deadline(f64);

impl Deadline {
    pub const NEVER: Deadline = Deadline(f64::INFINITY);

    pub fn after(timeout: Duration) -> Deadline {
        Deadline(now_s() + timeout.as_secs_f64())
    }

    pub fn after_ms(timeout_ms: u64) -> Deadline {
        Deadline(now_s() + timeout_ms as f64 / 1e3)
    }

    /// The same point in time as `instant`, which worker threads and the crate `sql` use.
    pub fn at(instant: Instant) -> Deadline {
        Deadline::after(instant.saturating_duration_since(Instant::now()))
    }

    /// Converts to an `Instant`, for worker threads. `NEVER` becomes a day from now.
    pub fn instant(self) -> Instant {
        const DAY_S: f64 = 86_400.0;
        Instant::now() + Duration::from_secs_f64(self.left_s().min(DAY_S))
    }

    /// Seconds until the deadline; 0 when it has passed.
    pub fn left_s(self) -> f64 {
        (self.0 - now_s()).max(0.0)
    }

    pub fn has_passed(self) -> bool {
        self.0 <= now_s()
    }

    pub fn min(self, other: Deadline) -> Deadline {
        if other.0 < self.0 { other } else { self }
    }

    pub fn max(self, other: Deadline) -> Deadline {
        if other.0 > self.0 { other } else { self }
    }
}

/// Seconds of the monotonic clock at the beginning of this loop turn. Works before `box.cfg`.
pub fn now_s() -> f64 {
    // SAFETY: reads the loop's cached time; every caller runs on the tx thread.
    unsafe { fiber_clock() }
}

/// Nanoseconds since boot. Unlike the other monotonic clocks, it includes time spent suspended. Works on any thread.
pub fn since_boot_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: writes to a structure on this stack; every Linux has this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// Nanoseconds of the monotonic clock right now, on any thread.
pub fn precise_ns() -> u64 {
    // SAFETY: a wrapper of clock_gettime without state.
    unsafe { clock_monotonic64() }
}

/// Microseconds since 1970 on the wall clock, which can jump.
pub fn wall_us() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

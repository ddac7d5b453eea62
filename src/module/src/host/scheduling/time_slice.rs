//! Tells a loop on the tx thread when it has computed long enough, and must let other fibers run.

use super::clock::precise_ns;
use crate::host::{Deadline, fiber, txn};
use model::{Code, Error, Result};

/// Reading the thread's CPU time is a system call, so it is done only this often.
const READING_INTERVAL_NS: u64 = 2_000_000;
const DEFAULT_MS: u64 = 40;

/// Measures CPU time, so that a busy machine does not shorten the slice.
pub struct TimeSlice {
    length_ms: u64,
    next_reading_ns: Option<u64>,
    began_cpu_ns: Option<u64>,
}

impl Default for TimeSlice {
    fn default() -> Self {
        Self::of_ms(DEFAULT_MS)
    }
}

impl TimeSlice {
    pub fn of_ms(length_ms: u64) -> Self {
        Self { length_ms, next_reading_ns: None, began_cpu_ns: None }
    }

    /// Whether the slice is used up. It begins with the first call.
    pub fn is_over(&mut self) -> bool {
        let now_ns = precise_ns();
        let next_reading_ns = self.next_reading_ns.get_or_insert(now_ns + READING_INTERVAL_NS);
        if now_ns < *next_reading_ns {
            return false;
        }
        let cpu_ns = thread_cpu_ns();
        let is_over = cpu_ns - *self.began_cpu_ns.get_or_insert(cpu_ns) >= self.length_ms * 1_000_000;
        if !is_over {
            *next_reading_ns = now_ns + READING_INTERVAL_NS;
        }
        is_over
    }

    /// Lets other fibers run if the slice is used up, and begins the next. It never yields within a box transaction.
    ///
    /// Errors: `Timeout`.
    pub fn yield_if_over(&mut self, deadline: Deadline) -> Result<()> {
        if !self.is_over() || txn::is_active() {
            return Ok(());
        }
        fiber::sleep_zero();
        *self = Self::of_ms(self.length_ms);
        if deadline.has_passed() {
            return Err(Error::new(Code::Timeout, "the request timed out while its rows were checked"));
        }
        Ok(())
    }
}

fn thread_cpu_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: writes only to `time`.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

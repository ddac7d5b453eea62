//! After the faults stop, the cluster recovers by itself within a bounded time: it has a leader, commits a write,
//! serves reads, finishes any membership change, and all members have the same state.

use super::CheckResult;

/// The time limit for recovery. It covers an election timeout (1.25 s on the slowest clock), a few more for split
/// votes, and a lost snapshot, which is detected after 40 ticks (2.5 s).
pub const RECOVERY_MAX_US: u64 = 10_000_000;

#[derive(Debug)]
pub struct Liveness {
    healed_us: u64,
    max_us: u64,
}

impl Liveness {
    pub fn new(healed_us: u64) -> Self {
        Self::with_limit(healed_us, RECOVERY_MAX_US)
    }

    /// Creates the invariant with a custom time limit.
    pub fn with_limit(healed_us: u64, max_us: u64) -> Self {
        Self { healed_us, max_us }
    }

    /// Fails if a recovery condition, described by `missing`, is still unmet after the time limit.
    pub fn check(&self, now_us: u64, missing: Option<&str>) -> CheckResult {
        match missing {
            Some(missing) if now_us > self.healed_us + self.max_us => {
                let late_ms = (now_us - self.healed_us) / 1000;
                Err(format!("liveness: {late_ms} ms after the last fault {missing}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_that_exceeds_the_time_limit_is_detected() {
        let invariant = Liveness::new(1000);
        invariant.check(1000 + RECOVERY_MAX_US, Some("there is no leader")).unwrap();
        invariant.check(1001 + RECOVERY_MAX_US, None).unwrap();
        assert!(invariant.check(1001 + RECOVERY_MAX_US, Some("there is no leader")).is_err());
    }
}

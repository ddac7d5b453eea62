//! Quiescence: once faults and changes stop, the governor stops moving buckets, masters and instances.

use super::CheckResult;

/// Longer than any rule of the governor waits before it acts.
const QUIET_US: u64 = 7_000_000;
/// The time after the last fault during which the catalog may still change.
pub const CONVERGENCE_MAX_US: u64 = 90_000_000;

#[derive(Debug, Default)]
pub struct Quiescence {
    version: u64,
    since_us: u64,
}

impl Quiescence {
    /// Records the catalog version at `healed_us` after the last fault, and fails if it changed too late.
    pub fn check_version(&mut self, version: u64, healed_us: u64) -> CheckResult {
        if version > self.version {
            *self = Self { version, since_us: healed_us };
        }
        match self.since_us > CONVERGENCE_MAX_US {
            true => Err(format!("rest: the catalog still changes {} ms after the last fault", healed_us / 1000)),
            false => Ok(()),
        }
    }

    pub fn is_reached(&self, healed_us: u64) -> bool {
        healed_us >= self.since_us + QUIET_US
    }
}

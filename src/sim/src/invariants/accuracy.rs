//! No reachable instance is marked offline. False suspicions cause needless changes of master, and exclude members that
//! should be consulted (Chandra and Toueg, "Unreliable failure detectors for reliable distributed systems", 1996:
//! accuracy).

use super::CheckResult;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct FailureDetectorAccuracy {
    /// The time since which all links are up, lossless and fast; None while they are not.
    links_healthy_since_us: Option<u64>,
    /// For each machine, the time until which it was down or frozen.
    outage_until_us: BTreeMap<u64, u64>,
    /// The time until which some disk was full or stalled. That makes no instance offline, but it delays writes.
    disk_until_us: u64,
}

impl FailureDetectorAccuracy {
    pub fn record_network_health(&mut self, are_fine: bool, now_us: u64) {
        self.links_healthy_since_us = are_fine.then(|| self.links_healthy_since_us.unwrap_or(now_us));
    }

    pub fn record_outage(&mut self, number: u64, until_us: u64) {
        let known_us = self.outage_until_us.entry(number).or_default();
        *known_us = until_us.max(*known_us);
    }

    pub fn record_disk_stall(&mut self, until_us: u64) {
        self.disk_until_us = self.disk_until_us.max(until_us);
    }

    /// Checks a leader's decision to mark a machine offline that did not ask for it. The leader, the machine or the
    /// links must have had a fault within `timeout_us`.
    pub fn check_offline(&self, leader: u64, number: u64, now_us: u64, timeout_us: u64) -> CheckResult {
        let disturbed_us = |number: u64| self.outage_until_us.get(&number).copied().unwrap_or(0);
        match self.healthy_ms(disturbed_us(leader).max(disturbed_us(number)), now_us, timeout_us) {
            Some(ms) => Err(format!("accuracy: i{leader} marks i{number} offline, but both were healthy for {ms} ms")),
            None => Ok(()),
        }
    }

    /// Checks the removal of a lagging member from the in-sync set. The leader tells a member which master to follow,
    /// so a recent fault on any machine justifies it.
    pub fn check_removed(&self, member: u64, now_us: u64, timeout_us: u64) -> CheckResult {
        let disturbed_us = self.outage_until_us.values().copied().max().unwrap_or(0);
        match self.healthy_ms(disturbed_us.max(self.disk_until_us), now_us, timeout_us) {
            Some(ms) => {
                Err(format!("accuracy: i{member} is removed from the in-sync set, but all were healthy for {ms} ms"))
            }
            None => Ok(()),
        }
    }

    /// Returns the time since the last link fault and since `disturbed_us`; None if it does not exceed `timeout_us`.
    fn healthy_ms(&self, disturbed_us: u64, now_us: u64, timeout_us: u64) -> Option<u64> {
        let fine_us = self.links_healthy_since_us?.max(disturbed_us);
        (now_us > fine_us + timeout_us).then(|| (now_us - fine_us) / 1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marking_a_healthy_instance_offline_is_detected() {
        let mut invariant = FailureDetectorAccuracy::default();
        invariant.check_offline(1, 2, 5000, 1000).unwrap();
        invariant.record_network_health(true, 5000);
        invariant.record_network_health(true, 5500);
        invariant.check_offline(1, 2, 6000, 1000).unwrap();
        assert!(invariant.check_offline(1, 2, 6001, 1000).is_err());
        invariant.record_outage(2, 6000);
        invariant.record_outage(2, 5000);
        invariant.check_offline(1, 2, 7000, 1000).unwrap();
        invariant.check_offline(2, 1, 7000, 1000).unwrap();
        assert!(invariant.check_offline(1, 3, 7000, 1000).is_err());
        assert!(invariant.check_offline(1, 2, 7001, 1000).is_err());
        invariant.record_network_health(false, 7000);
        invariant.check_offline(1, 2, 9000, 1000).unwrap();
    }
}

//! Nothing applied is lost: an instance restarts with at least the data that its disk reported durable, and in the end
//! every member has every acknowledged write.

use super::CheckResult;
use model::RaftId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Durability {
    /// The last index that each instance's disk reported durable.
    durable: BTreeMap<RaftId, u64>,
    /// The number of commands up to and including the last acknowledged write.
    acknowledged: u64,
}

impl Durability {
    pub fn record_durable(&mut self, raft_id: RaftId, applied: u64) {
        self.durable.insert(raft_id, applied);
    }

    pub fn check_restart(&mut self, raft_id: RaftId, applied: u64) -> CheckResult {
        match self.durable.get(&raft_id) {
            Some(durable) if applied < *durable => {
                Err(format!("durability: {raft_id} had applied {durable} durably and is back at {applied}"))
            }
            _ => Ok(()),
        }
    }

    /// Records an acknowledged write; `ordinal` is its position among all commands, from 0.
    pub fn record_acknowledged(&mut self, ordinal: u64) {
        self.acknowledged = self.acknowledged.max(ordinal + 1);
    }

    /// Checks that a caught-up member, which has applied `version` commands, has all acknowledged writes.
    pub fn check_final(&self, raft_id: RaftId, version: u64) -> CheckResult {
        match version < self.acknowledged {
            true => Err(format!("durability: {raft_id} has {version} of {} acknowledged writes", self.acknowledged)),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_writes_are_detected() {
        let mut invariant = Durability::default();
        invariant.record_durable(1, 10);
        invariant.check_restart(1, 10).unwrap();
        invariant.check_restart(2, 0).unwrap();
        assert!(invariant.check_restart(1, 9).is_err());
        invariant.record_acknowledged(4);
        invariant.check_final(1, 5).unwrap();
        assert!(invariant.check_final(1, 4).is_err());
    }
}

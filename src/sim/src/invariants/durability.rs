//! Nothing applied is lost: an instance restarts with at least the data that its disk reported durable, and in the end
//! every member has every acknowledged write.

use super::Verdict;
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
    pub fn made_durable(&mut self, raft_id: RaftId, applied: u64) {
        self.durable.insert(raft_id, applied);
    }

    pub fn restarts_with(&mut self, raft_id: RaftId, applied: u64) -> Verdict {
        match self.durable.get(&raft_id) {
            Some(durable) if applied < *durable => {
                Err(format!("durability: {raft_id} had applied {durable} durably and is back at {applied}"))
            }
            _ => Ok(()),
        }
    }

    /// Records an acknowledged write; `ordinal` is its position among all commands, from 0.
    pub fn acknowledges(&mut self, ordinal: u64) {
        self.acknowledged = self.acknowledged.max(ordinal + 1);
    }

    /// Checks that a caught-up member, which has applied `version` commands, has all acknowledged writes.
    pub fn ends_with(&self, raft_id: RaftId, version: u64) -> Verdict {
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
        invariant.made_durable(1, 10);
        invariant.restarts_with(1, 10).unwrap();
        invariant.restarts_with(2, 0).unwrap();
        assert!(invariant.restarts_with(1, 9).is_err());
        invariant.acknowledges(4);
        invariant.ends_with(1, 5).unwrap();
        assert!(invariant.ends_with(1, 4).is_err());
    }
}

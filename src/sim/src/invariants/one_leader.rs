//! Election safety: at most one leader per term (Ongaro, "Consensus: bridging theory and practice", figure 3.2). A
//! restarted node counts as a different leader: it must have persisted the term in which it led, and continue in a
//! later one.

use super::CheckResult;
use model::RaftId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct OneLeader {
    /// Term -> its leader, and the number of the leader's process start.
    by_term: BTreeMap<u64, (RaftId, u64)>,
}

impl OneLeader {
    pub fn check_leader(&mut self, raft_id: RaftId, start: u64, term: u64) -> CheckResult {
        match *self.by_term.entry(term).or_insert((raft_id, start)) {
            leader if leader == (raft_id, start) => Ok(()),
            (leader, _) if leader == raft_id => {
                Err(format!("one_leader: {raft_id} leads in term {term} before and after a restart"))
            }
            (leader, _) => Err(format!("one_leader: {leader} and {raft_id} both lead in term {term}")),
        }
    }

    /// The number of terms that had a leader.
    pub fn elections(&self) -> u64 {
        self.by_term.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_leader_of_a_term_is_detected() {
        let mut invariant = OneLeader::default();
        invariant.check_leader(1, 1, 5).unwrap();
        invariant.check_leader(1, 1, 5).unwrap();
        invariant.check_leader(2, 1, 6).unwrap();
        assert!(invariant.check_leader(2, 1, 5).is_err());
        assert!(invariant.check_leader(1, 2, 5).is_err(), "the same node after a restart");
    }
}

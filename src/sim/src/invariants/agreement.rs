//! State machine safety: all instances apply the same entry at each index, exactly once and in order, and reach equal
//! states (Ongaro, figure 3.2).

use super::CheckResult;
use consensus::LogPosition;
use model::RaftId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Agreement {
    /// Index -> (term, digest of the state after the entry), from the first instance that applied it.
    applied: BTreeMap<u64, (u64, u64)>,
    /// The last applied index of each running instance.
    last: BTreeMap<RaftId, u64>,
}

impl Agreement {
    /// Checks the state as of `index` with which an instance starts, from its disk or from a snapshot.
    pub fn check_initial_state(&mut self, raft_id: RaftId, index: u64, digest: u64) -> CheckResult {
        self.last.insert(raft_id, index);
        match self.applied.get(&index) {
            Some((_, known)) if *known != digest => {
                Err(format!("agreement: {raft_id} starts with a different state at {index} than the others had"))
            }
            _ => Ok(()),
        }
    }

    pub fn check_apply(&mut self, raft_id: RaftId, position: LogPosition, digest: u64) -> CheckResult {
        let last = self.last.entry(raft_id).or_default();
        if position.index != *last + 1 {
            return Err(format!("agreement: {raft_id} applies {} after {last}", position.index));
        }
        *last = position.index;
        let known = self.applied.entry(position.index).or_insert((position.term, digest));
        match *known {
            (term, _) if term != position.term => Err(format!(
                "agreement: {raft_id} applies the entry of term {} at {}, others that of {term}",
                position.term, position.index
            )),
            (_, other) if other != digest => {
                Err(format!("agreement: {raft_id} has a different state after {} than the others", position.index))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { index, term }
    }

    #[test]
    fn gaps_repeats_and_differing_entries_or_states_are_detected() {
        let mut invariant = Agreement::default();
        invariant.check_initial_state(1, 4, 40).unwrap();
        invariant.check_apply(1, at(5, 1), 50).unwrap();
        invariant.check_apply(1, at(6, 1), 60).unwrap();
        let mut other = |start, position, digest| {
            invariant.check_initial_state(2, start, 0).ok();
            invariant.check_apply(2, position, digest)
        };
        other(4, at(5, 1), 50).unwrap();
        assert!(other(4, at(6, 1), 60).is_err(), "a gap");
        assert!(other(5, at(5, 1), 50).is_err(), "again");
        assert!(other(4, at(5, 2), 50).is_err(), "another entry");
        assert!(other(4, at(5, 1), 51).is_err(), "a different state");
        assert!(invariant.check_initial_state(2, 5, 51).is_err());
        invariant.check_initial_state(2, 5, 50).unwrap();
    }
}

//! Log matching up to the commit index: all nodes that consider an index committed have an entry of the same term there
//! (Ongaro, figure 3.2, "log matching" and "leader completeness").

use super::CheckResult;
use consensus::LogPosition;
use model::RaftId;

#[derive(Debug, Default)]
pub struct CommittedEntriesAgree {
    /// The term of the committed entry at each index; 0 until a node reports it.
    terms: Vec<u64>,
}

impl CommittedEntriesAgree {
    pub fn check_commit(&mut self, raft_id: RaftId, position: LogPosition) -> CheckResult {
        let index = position.index as usize;
        if self.terms.len() <= index {
            self.terms.resize(index + 1, 0);
        }
        match &mut self.terms[index] {
            term if *term == 0 => *term = position.term,
            term if *term == position.term => {}
            term => {
                return Err(format!(
                    "commit: entry {index} is committed in term {term}, and for {raft_id} in {}",
                    position.term
                ));
            }
        }
        Ok(())
    }

    /// The last index that is committed anywhere.
    pub fn last(&self) -> u64 {
        self.terms.len().saturating_sub(1) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_entries_at_one_index_are_detected() {
        let mut invariant = CommittedEntriesAgree::default();
        invariant.check_commit(1, LogPosition { index: 7, term: 2 }).unwrap();
        invariant.check_commit(2, LogPosition { index: 7, term: 2 }).unwrap();
        invariant.check_commit(2, LogPosition { index: 6, term: 1 }).unwrap();
        assert!(invariant.check_commit(3, LogPosition { index: 7, term: 3 }).is_err());
        assert_eq!(invariant.last(), 7);
    }
}

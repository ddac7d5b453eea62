//! The history of a replicaset's master changes, used to detect diverged replicas.
//!
//! Each master term has a *switch point*: the new master's vector clock when the term began. An instance with rows past
//! a switch point has diverged. If others replicated those rows, they would overwrite newer writes.
//!
//! 1. Member 1 is the master in term 1. It writes row 101, which reaches only member 2 and is never acknowledged.
//! 2. Members 1 and 2 are cut off. Member 3 becomes the master of term 2, with the switch point `{1:100}`.
//! 3. Member 2 returns. It last followed term 1, so its clock `{1:101}` is compared with the switch points of all later
//!    terms. It is past that of term 2, so it discards its data and rejoins.
//!
//! Member numbers are reused, so a number alone does not identify a row's author; the order of terms does. The new
//! master's own component is not compared, because that master keeps writing. The exception is a master that also led
//! the previous term: it may have lost the end of its log and reused those row numbers. A follower that received some
//! of the new rows before it learned of the new term then counts as diverged too.

use crate::clock::Vclock;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of switch points that are kept. An instance that missed more master changes counts as diverged.
pub const SWITCH_POINTS_MAX: usize = 64;

/// A member's number and vector clock; in a switch point, those of the new master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberPosition {
    pub number: u32,
    pub clock: Vclock,
    /// The rows that all in-sync members are known to have. They count as acknowledged, even if the old master lost its
    /// followers before it received the acknowledgement.
    #[serde(default)]
    pub shared: Vclock,
}

impl MemberPosition {
    pub fn new(number: u32, clock: Vclock) -> Self {
        Self { number, clock, shared: Vclock::default() }
    }
}

/// The position at which a master term began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchPoint {
    pub term: u64,
    pub kept: MemberPosition,
    /// Whether the same instance was also master in the previous master term. It has restarted since, and may have lost
    /// the end of its WAL.
    #[serde(default)]
    pub is_same: bool,
}

/// The changes of master of one replicaset, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    cuts: Vec<SwitchPoint>,
    /// The last term whose switch point was dropped; 0 if none was.
    forgotten: u64,
}

/// The reason why an instance's rows are not part of the replicaset's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// The instance has more WAL rows from member `number` (`has`) than the switch point of a later master term
    /// includes (`kept`).
    Tail { term: u64, number: u32, has: u64, kept: u64 },
    /// Too many terms have begun since the instance last followed a master.
    TooOld { seen: u64 },
}

impl History {
    /// Records the switch point of a new term. `is_same` means that the master also led the previous term.
    pub fn begin_term(&mut self, term: u64, kept: MemberPosition, is_same: bool) {
        self.cuts.push(SwitchPoint { term, kept, is_same });
        if self.cuts.len() > SWITCH_POINTS_MAX {
            self.forgotten = self.cuts.remove(0).term;
        }
    }

    /// Returns the latest switch point.
    pub fn last(&self) -> Option<&SwitchPoint> {
        self.cuts.last()
    }

    /// Whether there is a switch point after term `seen`.
    pub fn has_switch_after(&self, seen: u64) -> bool {
        self.last().is_some_and(|cut| cut.term > seen)
    }

    /// Checks the clock of an instance that last followed the master of term `seen`. Returns None if it has not
    /// diverged.
    pub fn divergence(&self, seen: u64, clock: &Vclock) -> Option<Divergence> {
        if seen < self.forgotten {
            return Some(Divergence::TooOld { seen });
        }
        self.cuts.iter().filter(|cut| cut.term > seen).find_map(|cut| {
            let others = clock.iter().filter(|(number, _)| cut.is_same || *number != cut.kept.number);
            others.into_iter().find_map(|(number, has)| {
                let kept = cut.kept.clock.get(number);
                (has > kept).then_some(Divergence::Tail { term: cut.term, number, has, kept })
            })
        })
    }

    /// Detects rows that a member wrote when it was already following the master of term `seen`. Tarantool commits a
    /// transaction that began before the instance became read-only, and an index build can take minutes.
    pub fn writes_after_demotion(&self, seen: u64, member: &MemberPosition) -> Option<Divergence> {
        let cut = self.last().filter(|cut| cut.term == seen && cut.kept.number != member.number)?;
        let (has, kept) = (member.clock.get(member.number), cut.kept.clock.get(member.number));
        (has > kept).then_some(Divergence::Tail { term: seen, number: member.number, has, kept })
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Divergence::Tail { term, number, has, kept } => {
                write!(f, "it has {has} rows of member {number}, of which master term {term} kept {kept}")
            }
            Divergence::TooOld { seen } => write!(f, "it last followed the master of term {seen}, too many terms ago"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_a_replica_wrote_itself_after_the_last_switch_point_are_late_writes() {
        let rows = |number, first, second| MemberPosition::new(number, [(1, first), (2, second)].into_iter().collect());
        let mut history = History::default();
        history.begin_term(2, rows(2, 7, 0), false);
        assert_eq!(
            history.writes_after_demotion(2, &rows(1, 8, 5)),
            Some(Divergence::Tail { term: 2, number: 1, has: 8, kept: 7 })
        );
        assert_eq!(history.writes_after_demotion(2, &rows(1, 7, 5)), None);
        // The master itself, and a member that has led a later term than this history knows.
        assert_eq!(
            (history.writes_after_demotion(2, &rows(2, 7, 5)), history.writes_after_demotion(3, &rows(1, 8, 5))),
            (None, None)
        );
    }
}

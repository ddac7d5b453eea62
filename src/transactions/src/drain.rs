//! Decides which transactions a master waits for, and which it refuses, before a planned switchover.
//!
//! Snapshots tend to live longer than locks, so they go first, and writers pause only while other writers finish:
//!
//! | stage | waits for | refuses transactions that hold nothing here |
//! |---|---|---|
//! | snapshots | the snapshots that exist | if they pin one |
//! | locks | all that hold something | always |
//!
//! A refused transaction may hold a lock elsewhere that an awaited one needs. It is then admitted, and awaited too.
//! So is one that another master's drain awaits: otherwise each drain could wait for one that the other refuses.

use crate::deadlock::Wait;
use model::{Code, TransactionId};
use std::collections::{BTreeMap, BTreeSet};

/// The error code with which a draining master refuses a request. Coordinators of all releases send the request again
/// after it.
pub const REFUSAL: Code = Code::BucketLocked;

/// The transactions on the master.
pub trait Holders {
    /// The transactions for which `holds_anything` is true.
    fn all(&self) -> BTreeSet<TransactionId>;
    fn holds_anything(&self, id: TransactionId) -> bool;
    fn has_snapshot(&self, id: TransactionId) -> bool;
}

/// The resource that a request acquires on the master, for which a drain then waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Snapshots,
    Locks,
}

/// The progress of a master that waits for its transactions to end before a switchover.
#[derive(Debug)]
pub struct Drain {
    timeout_ms: u64,
    /// What is being waited for; None when the drain is complete.
    stage: Option<Resource>,
    stage_end_ms: u64,
    awaited: BTreeSet<TransactionId>,
    /// The holders at the beginning, and the time until which they are awaited in either stage.
    first: (BTreeSet<TransactionId>, u64),
    blockers: BTreeSet<TransactionId>,
}

impl Drain {
    pub fn begin(holders: &impl Holders, now_ms: u64, timeout_ms: u64) -> Self {
        let (all, stage_end_ms) = (holders.all(), now_ms + timeout_ms);
        let awaited = all.iter().copied().filter(|id| holders.has_snapshot(*id)).collect();
        let (stage, first) = (Some(Resource::Snapshots), (all, stage_end_ms));
        Self { timeout_ms, stage, stage_end_ms, awaited, first, blockers: BTreeSet::new() }
    }

    /// Whether a transaction that holds nothing on this master may acquire the resource.
    pub fn admit(&mut self, id: TransactionId, resource: Resource) -> bool {
        match self.stage {
            Some(Resource::Snapshots) => resource == Resource::Locks || self.blockers.contains(&id),
            Some(Resource::Locks) if self.blockers.contains(&id) => {
                self.awaited.insert(id);
                true
            }
            _ => false,
        }
    }

    pub fn awaited(&self) -> Vec<TransactionId> {
        self.awaited.iter().copied().collect()
    }

    /// Finds the transactions that delay a drain: those that other masters await, and those that any awaited one waits
    /// for, directly or not, in the waits of all masters.
    pub fn find_blockers(&mut self, waits: &[Wait], awaited_elsewhere: &[TransactionId]) {
        let mut graph: BTreeMap<_, Vec<TransactionId>> = BTreeMap::new();
        waits.iter().for_each(|wait| graph.entry(wait.waiter).or_default().extend(&wait.blockers));
        let mut waiters: Vec<_> = graph.keys().copied().filter(|id| self.awaited.contains(id)).collect();
        waiters.extend(awaited_elsewhere);
        self.blockers.extend(awaited_elsewhere);
        while let Some(waiter) = waiters.pop() {
            let blockers = graph.remove(&waiter).unwrap_or_default();
            self.blockers.extend(&blockers);
            waiters.extend(blockers);
        }
    }

    /// Advances past each stage that has no transaction left to wait for. Returns whether the drain is complete.
    pub fn advance(&mut self, holders: &impl Holders, now_ms: u64) -> bool {
        while let Some(stage) = self.stage {
            let Some(&id) = self.awaited.first().filter(|_| now_ms < self.stage_end_ms) else {
                self.stage = (stage == Resource::Snapshots).then_some(Resource::Locks);
                (self.awaited, self.stage_end_ms) = (holders.all(), now_ms + self.timeout_ms);
                continue;
            };
            let holds =
                if stage == Resource::Snapshots { holders.has_snapshot(id) } else { holders.holds_anything(id) };
            if holds && (now_ms < self.first.1 || !self.first.0.contains(&id)) {
                return false;
            }
            self.awaited.pop_first();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::Resource::{Locks, Snapshots};
    use super::*;

    fn id(number: u64) -> TransactionId {
        TransactionId { coordinator: 1, number }
    }

    impl<const N: usize> Holders for [(u64, Resource); N] {
        fn all(&self) -> BTreeSet<TransactionId> {
            self.iter().map(|(number, _)| id(*number)).collect()
        }

        fn holds_anything(&self, id: TransactionId) -> bool {
            self.all().contains(&id)
        }

        fn has_snapshot(&self, id: TransactionId) -> bool {
            self.contains(&(id.number, Snapshots))
        }
    }

    #[test]
    fn writers_go_on_while_snapshots_end_and_then_get_the_whole_timeout() {
        let mut drain = Drain::begin(&[(1, Snapshots)], 0, 100);
        assert!(!drain.advance(&[(1, Snapshots)], 50));
        assert!(drain.admit(id(2), Locks) && !drain.admit(id(3), Snapshots));
        assert!(!drain.advance(&[(2, Locks)], 60));
        assert!(!drain.admit(id(4), Locks));
        assert!(!drain.advance(&[(2, Locks)], 159));
        assert!(drain.advance(&[(2, Locks)], 160));
    }

    #[test]
    fn a_transaction_is_not_waited_for_twice() {
        let holders = [(1, Snapshots), (2, Locks)];
        let mut drain = Drain::begin(&holders, 0, 100);
        assert!(!drain.advance(&holders, 99));
        assert!(drain.advance(&holders, 100));
    }

    #[test]
    fn blockers_of_awaited_transactions_are_admitted_and_awaited() {
        let wait = |(waiter, blocker)| Wait {
            waiter: id(waiter),
            started_us: 0,
            instance: "i2".into(),
            number: waiter,
            blockers: vec![id(blocker)],
        };
        let mut drain = Drain::begin(&[(1, Locks)], 0, 100);
        assert!(!drain.advance(&[(1, Locks)], 0));
        drain.find_blockers(&[(1, 2), (2, 3), (4, 5)].map(wait), &[]);
        assert!(drain.admit(id(3), Locks) && !drain.admit(id(5), Locks));
        assert!(!drain.advance(&[(3, Locks)], 10));
        assert!(drain.advance(&[], 20));
        assert!(!drain.admit(id(2), Locks));
    }
}

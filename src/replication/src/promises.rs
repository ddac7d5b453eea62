//! Adds a follower to the in-sync set safely: the master starts waiting for it before anybody else relies on it.
//!
//! 1. The master is at row 100 and the follower at row 10. The master remembers 100 as the follower's target.
//! 2. At a later check the follower has reached 100, and the master is at 160. The master makes a *promise*: from now
//!    on it acknowledges no write without this follower.
//! 3. The follower reaches 160. It now has every acknowledged write and can be added to the in-sync set.
//!
//! A promise ends when the follower's catalog record changes, because the follower may have been offline in between.

use crate::Vclock;
use std::collections::BTreeMap;

/// The master's promise to wait for a follower that is not in sync yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Promise {
    /// The version of the follower's catalog record at the time of the promise.
    version: u64,
    /// The master's LSN when it began to wait for this follower's acknowledgements.
    floor: u64,
}

/// A follower as its master sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower<N> {
    pub name: N,
    /// The version of its catalog record.
    pub version: u64,
    /// The vector clock that the follower is known to have reached.
    pub clock: Vclock,
}

impl<N> Follower<N> {
    /// Returns the number of rows that the follower has from the given master. None if that number is not enough to
    /// describe the follower: it lacks rows of earlier masters, or has rows that the master lacks.
    pub(crate) fn position(&self, master: u32, clock: &Vclock) -> Option<u64> {
        let has_older_rows = clock.iter().all(|(number, rows)| number == master || self.clock.get(number) >= rows);
        (has_older_rows && clock.covers(&self.clock)).then(|| self.clock.get(master))
    }
}

/// The followers that a master is adding to the in-sync set, by name. It promises to wait for each on every write
/// before the follower counts as in sync.
#[derive(Clone, Debug)]
pub struct InSyncCandidates<N> {
    given: BTreeMap<N, Promise>,
    /// Followers that are not yet candidates for the in-sync set, with the master's LSN at their last check.
    behind: BTreeMap<N, u64>,
}

impl<N> Default for InSyncCandidates<N> {
    fn default() -> Self {
        Self { given: BTreeMap::new(), behind: BTreeMap::new() }
    }
}

impl<N: Ord + Clone> InSyncCandidates<N> {
    /// Makes writes wait for each follower that has reached the master's position as of its previous check, so that it
    /// can join the in-sync set. A follower that is far behind or stalled is skipped, because it would block every
    /// write. `master` and `clock` are the master's replica id and vector clock; `is_required` tells whether writes
    /// already wait for a member.
    pub fn add_caught_up(
        &mut self,
        followers: &[Follower<N>],
        master: u32,
        clock: &Vclock,
        is_required: impl Fn(&N) -> bool,
    ) {
        let written = clock.get(master);
        self.behind.retain(|name, _| followers.iter().any(|follower| follower.name == *name));
        for follower in followers.iter().filter(|follower| !is_required(&follower.name)) {
            let Some(position) = follower.position(master, clock) else { continue };
            if position >= self.behind.get(&follower.name).copied().unwrap_or(written) {
                let promise = Promise { version: follower.version, floor: written };
                self.given.insert(follower.name.clone(), promise);
                self.behind.remove(&follower.name);
            } else {
                self.behind.insert(follower.name.clone(), written);
            }
        }
    }

    /// Whether a follower has all rows written before the master promised to wait for it on every write. Always true
    /// for members that are already in sync.
    pub fn is_caught_up(&self, name: &N, position: u64) -> bool {
        position >= self.given.get(name).map_or(0, |promise| promise.floor)
    }

    /// Drops the in-sync candidates for which `holds` returns false, given the follower's name and the version of its
    /// catalog record when it became a candidate.
    pub fn retain(&mut self, mut holds: impl FnMut(&N, u64) -> bool) {
        self.given.retain(|name, promise| holds(name, promise.version));
    }

    pub fn clear(&mut self) {
        self.given.clear();
    }

    /// Returns the followers that writes already wait for, as candidates for the in-sync set.
    pub fn names(&self) -> impl Iterator<Item = &N> {
        self.given.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(position: u64) -> Follower<&'static str> {
        Follower { name: "i2", version: 7, clock: written(position) }
    }

    /// A clock with `rows` rows of master 1 and 30 of an earlier master.
    fn written(rows: u64) -> Vclock {
        Vclock::from_iter([(1, rows), (3, 30)])
    }

    #[test]
    fn writes_do_not_wait_for_a_lagging_follower_until_it_catches_up() {
        let mut promises = InSyncCandidates::default();
        promises.add_caught_up(&[follower(10)], 1, &written(100), |_| false);
        assert_eq!(promises.names().count(), 0);
        promises.add_caught_up(&[follower(99)], 1, &written(150), |_| false);
        assert_eq!(promises.names().count(), 0, "it has not reached what was there before");
        promises.add_caught_up(&[follower(150)], 1, &written(160), |_| false);
        assert!(promises.names().eq(&["i2"]));
        assert!(!promises.is_caught_up(&"i2", 159) && promises.is_caught_up(&"i2", 160));
    }

    #[test]
    fn writes_stop_waiting_for_an_in_sync_candidate_when_its_catalog_record_changes() {
        let mut promises = InSyncCandidates::default();
        promises.add_caught_up(&[follower(5)], 1, &written(5), |_| false);
        promises.retain(|_, version| version == 7);
        assert_eq!(promises.names().count(), 1);
        promises.retain(|_, version| version == 8);
        assert_eq!(promises.names().count(), 0);
    }

    #[test]
    fn a_follower_whose_vclock_differs_for_other_members_is_not_an_in_sync_candidate() {
        for rows in [(3, 29), (3, 31), (2, 1)] {
            let (mut promises, mut follower) = (InSyncCandidates::default(), follower(0));
            follower.clock.set(rows.0, rows.1);
            promises.add_caught_up(&[follower], 1, &written(0), |_| false);
            assert_eq!(promises.names().count(), 0, "{rows:?}");
        }
    }

    #[test]
    fn a_member_that_writes_already_wait_for_counts_as_caught_up() {
        let mut promises = InSyncCandidates::default();
        promises.add_caught_up(&[follower(5)], 1, &written(5), |_| true);
        assert_eq!(promises.names().count(), 0);
        assert!(promises.is_caught_up(&"i2", 0));
    }
}

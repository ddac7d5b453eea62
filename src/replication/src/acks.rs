//! What a master waits for before it answers a write: the members in sync, and the followers that will be added to them.
//!
//! The catalog and the followers' positions come in, in rows of this master's own; out goes up to where its writes are
//! acknowledged, and who keeps them from it.
//!
//! ```text
//! take_over     the catalog: i1 is the master, i1 and i2 are in sync
//! write         row 7 is in the log of i1; its client waits
//! acknowledged  6, the position of i2
//! promise i3    it has all rows up to 7: from now on writes wait for i3 too, and i1 reports it as in step
//! acknowledged  7, when both have it: the client is answered
//! stuck         i3, when it has not acknowledged row 7 for too long: the governor removes it from the in-sync set
//! ```

use crate::{Follower, Promises, Vclock};
use std::collections::{BTreeMap, BTreeSet};

/// What the catalog says of an instance's replicaset.
#[derive(Clone, Debug)]
pub struct Standing<'a, N> {
    pub me: &'a N,
    pub master: Option<&'a N>,
    pub master_term: u64,
    pub in_sync: &'a BTreeSet<N>,
    /// How many members have to be in sync for a write to be taken.
    pub min_in_sync: usize,
    /// How many rows of this instance all members in sync had when the present master took over.
    pub shared: u64,
}

/// Acknowledgements of one instance's writes. `N` names members.
#[derive(Clone, Debug)]
pub struct Acks<N> {
    /// The members to wait for, with their numbers in the replicaset.
    required: BTreeMap<N, u32>,
    promised: Promises<N>,
    is_deposed: bool,
    shared: u64,
    /// How many members are in sync, and how many have to be.
    in_sync: (usize, usize),
    /// The term that this instance was the master of last.
    led: u64,
    /// What had been written when that was looked at last, and when; it is looked at again once all have it.
    looked: (u64, u64),
}

impl<N> Default for Acks<N> {
    fn default() -> Self {
        Self {
            required: BTreeMap::new(),
            promised: Promises::default(),
            is_deposed: false,
            shared: 0,
            in_sync: (0, 0),
            led: 0,
            looked: (0, 0),
        }
    }
}

impl<N: Ord + Clone> Acks<N> {
    /// Takes over what the catalog says. `holds` tells whether a follower is online with a record of this version, `number`
    /// its number; `written` is how many rows this instance has written by now.
    pub fn take_over(
        &mut self,
        standing: &Standing<'_, N>,
        holds: impl Fn(&N, u64) -> bool,
        number: impl Fn(&N) -> u32,
        (written, now): (u64, u64),
    ) {
        self.in_sync = (standing.in_sync.len(), standing.min_in_sync);
        let is_master = standing.master == Some(standing.me);
        // While a term has no master, members that still follow this one acknowledge what they have, and keep it: whoever
        // becomes master is one of them.
        self.is_deposed = !is_master && standing.master.is_some();
        if !is_master {
            self.promised.clear();
        } else if self.led != standing.master_term {
            self.led = standing.master_term;
            // Its followers have had no time yet to acknowledge anything.
            self.looked = (written, now);
        }
        if self.is_deposed {
            self.shared = standing.shared;
        }
        self.promised.retain(|name, version| !standing.in_sync.contains(name) && holds(name, version));
        let members = standing.in_sync.iter().chain(self.promised.names()).filter(|name| *name != standing.me);
        self.required = members.map(|name| (name.clone(), number(name))).collect();
    }

    /// Which of these followers can be added to the members in sync, with the versions of their records: from now on no write
    /// is acknowledged without them, they have all that was written before, and no rows that this instance lacks.
    /// It has the number `me` and the rows of `clock`.
    pub fn promise(
        &mut self,
        followers: &[Follower<N>],
        (me, clock): (u32, &Vclock),
        number: impl Fn(&N) -> u32,
    ) -> BTreeMap<N, u64> {
        self.promised.give(followers, me, clock, |name| self.required.contains_key(name));
        self.required.extend(self.promised.names().map(|name| (name.clone(), 0)));
        // One that has just joined may have got its number since.
        self.required.iter_mut().for_each(|(name, known)| *known = number(name));
        let keeps_up = |follower: &&Follower<N>| {
            let position = follower.position(me, clock).filter(|_| self.required.contains_key(&follower.name));
            position.is_some_and(|position| self.promised.is_kept_up(&follower.name, position))
        };
        followers.iter().filter(keeps_up).map(|follower| (follower.name.clone(), follower.version)).collect()
    }

    /// Whether another instance is the master: it decides what is kept.
    pub fn is_deposed(&self) -> bool {
        self.is_deposed
    }

    /// As a deposed master: whether all members in sync had this many of its rows.
    pub fn is_shared(&self, target: u64) -> bool {
        target <= self.shared
    }

    /// Whether nobody else has to have a write.
    pub fn is_alone(&self) -> bool {
        self.required.is_empty()
    }

    /// How many rows of this instance all members have that are waited for.
    pub fn acknowledged(&self, position: impl Fn(&N, u32) -> u64) -> u64 {
        self.required.iter().map(|(name, number)| position(name, *number)).min().unwrap_or(u64::MAX)
    }

    /// How many members are in sync, and how many have to be for a write to be taken.
    pub fn in_sync(&self) -> (usize, usize) {
        self.in_sync
    }

    /// Whether the members in sync are enough to answer a write; what is read is as safe as it can be.
    pub fn are_enough(&self, is_write: bool) -> bool {
        !is_write || self.in_sync.0 >= self.in_sync.1
    }

    /// The members that lack some of this many rows.
    pub fn missing(&self, target: u64, position: impl Fn(&N, u32) -> u64) -> BTreeSet<N> {
        let lacks = |(name, number): &(&N, &u32)| position(name, **number) < target;
        self.required.iter().filter(lacks).map(|(name, _)| name.clone()).collect()
    }

    /// The members that have not acknowledged for `after` what this instance had written, whether or not a client waits for it.
    /// `oldest` is what the client that waits longest waits for, and since when.
    pub fn stuck(
        &mut self,
        oldest: Option<(u64, u64)>,
        (written, now): (u64, u64),
        after: u64,
        position: impl Fn(&N, u32) -> u64,
    ) -> BTreeSet<N> {
        let looked = self.looked;
        if self.acknowledged(&position) >= looked.0 {
            self.looked = (written, now);
        }
        let late = oldest.into_iter().chain([looked]).find(|(_, since)| now.saturating_sub(*since) >= after);
        late.map(|(target, _)| self.missing(target, position)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: &str = "i1";

    fn standing<'a>(
        master: &'a &'static str,
        term: u64,
        in_sync: &'a BTreeSet<&'static str>,
    ) -> Standing<'a, &'static str> {
        Standing { me: &ME, master: Some(master), master_term: term, in_sync, min_in_sync: 2, shared: 5 }
    }

    fn take_over(acks: &mut Acks<&'static str>, standing: &Standing<'_, &'static str>, written: u64, now: u64) {
        acks.take_over(standing, |_, _| true, |_| 2, (written, now));
    }

    #[test]
    fn writes_wait_for_the_members_in_sync_and_for_those_that_were_promised_it() {
        let (mut acks, in_sync) = (Acks::default(), BTreeSet::from([ME, "i2"]));
        take_over(&mut acks, &standing(&ME, 1, &in_sync), 0, 0);
        assert_eq!(acks.acknowledged(|_, _| 7), 7);
        let clock = Vclock::from_iter([(1, 10)]);
        let follower = Follower { name: "i3", version: 9, clock: clock.clone() };
        let at = |name: &&'static str, _| if *name == "i3" { 10 } else { 12 };
        assert_eq!(acks.promise(&[follower], (1, &clock), |_| 3), BTreeMap::from([("i3", 9)]));
        assert_eq!(acks.acknowledged(at), 10);
        assert_eq!(acks.missing(11, at), BTreeSet::from(["i3"]));
        take_over(&mut acks, &standing(&"i2", 2, &in_sync), 12, 0);
        assert!(acks.is_deposed() && acks.is_shared(5) && !acks.is_shared(6));
    }

    #[test]
    fn followers_of_a_new_master_have_time_to_acknowledge() {
        let (mut acks, in_sync) = (Acks::default(), BTreeSet::from([ME, "i2"]));
        take_over(&mut acks, &standing(&ME, 1, &in_sync), 10, 0);
        assert!(acks.stuck(None, (10, 50), 100, |_, _| 0).is_empty());
        assert_eq!(acks.stuck(None, (10, 100), 100, |_, _| 0), BTreeSet::from(["i2"]));
        take_over(&mut acks, &standing(&ME, 3, &in_sync), 10, 200);
        assert!(acks.stuck(None, (10, 250), 100, |_, _| 0).is_empty(), "a term later");
        assert_eq!(acks.stuck(Some((10, 100)), (10, 250), 100, |_, _| 0), BTreeSet::from(["i2"]), "a client waits");
        assert!(acks.stuck(None, (10, 300), 100, |_, _| 10).is_empty());
    }

    #[test]
    fn too_few_members_in_sync_answer_reads_only() {
        let (mut acks, in_sync) = (Acks::default(), BTreeSet::from([ME]));
        take_over(&mut acks, &standing(&ME, 1, &in_sync), 0, 0);
        assert!(acks.is_alone() && acks.are_enough(false) && !acks.are_enough(true));
    }
}

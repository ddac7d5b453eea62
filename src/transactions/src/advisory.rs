//! The table of advisory locks, which the Raft leader keeps in memory for one term.
//!
//! A *claim* is one owner's request for one lock. The owner's process gives it a number that it never uses again. So
//! every message can be repeated, and a process can say which claims it has given up by listing those that it has not.
//!
//! A process holds its claims under a lease. It stops trusting them `HOLDER_LEASE_NS` after it sent its last successful
//! renewal; the table frees them `TABLE_LEASE_NS` after it received that renewal. A new leader *recovers* first: it
//! restores the claims that processes report, until all have reported or the leases of the earlier term have expired.

use model::DatabaseId;
use model::{RaftId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const HOLDER_LEASE_NS: u64 = 4_000_000_000;
/// Longer than `HOLDER_LEASE_NS`. The difference covers clock drift, and the time that a holder needs to end its
/// sessions.
pub const TABLE_LEASE_NS: u64 = 5_000_000_000;

/// The name of a lock. As in PostgreSQL, the two forms never name the same lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    One(i64),
    Two(i32, i32),
    /// The same forms outside the main database. Since format 18.
    OneIn(DatabaseId, i64),
    TwoIn(DatabaseId, i32, i32),
}

impl Key {
    pub const MIN: Self = Self::One(i64::MIN);
    pub const MAX: Self = Self::TwoIn(DatabaseId(u32::MAX), i32::MAX, i32::MAX);

    pub fn database(self) -> DatabaseId {
        match self {
            Self::One(_) | Self::Two(..) => DatabaseId::MAIN,
            Self::OneIn(database, _) | Self::TwoIn(database, ..) => database,
        }
    }
}

/// A transaction, or a session. Sessions have ids of the same type, so that one graph of waits can have both.
pub type Owner = TransactionId;

/// The coordinator in the id of an owner that is a session. No instance has this Raft id.
const SESSIONS: RaftId = 0;

pub fn session_owner(pid: i32) -> Owner {
    Owner { coordinator: SESSIONS, number: pid.cast_unsigned().into() }
}

/// The pid of an owner that is a session.
pub fn pid_of(owner: Owner) -> Option<i32> {
    i32::try_from(owner.number).ok().filter(|_| owner.coordinator == SESSIONS)
}

/// One process of an instance, from its start until it exits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Process {
    pub raft_id: RaftId,
    pub nonce: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub process: Process,
    pub number: u64,
    pub owner: Owner,
    pub key: Key,
    pub is_shared: bool,
}

pub type ClaimId = (Process, u64);

impl Claim {
    pub fn id(&self) -> ClaimId {
        (self.process, self.number)
    }

    fn has_owner_of(&self, other: &Self) -> bool {
        (self.process, self.owner) == (other.process, other.owner)
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        !(self.has_owner_of(other) || self.is_shared && other.is_shared)
    }
}

/// All claims of a process at one instant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Claims {
    pub process: Process,
    /// The claims with lower numbers that are not listed have been given up.
    pub next_number: u64,
    pub held: Vec<Claim>,
    pub requested: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    Granted,
    Blocked,
    /// The claim was taken out of the queue to break a deadlock.
    Deadlocked,
}

/// A claim that is granted or waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimInfo {
    pub claim: Claim,
    /// Tells this claim from all others of the table, and grows with time.
    pub serial: u64,
    /// None if it is granted; otherwise the holders that block it, and the nearest waiter that does.
    pub blockers: Option<Vec<Owner>>,
}

#[derive(Debug, Default)]
struct Lock {
    holders: Vec<Claim>,
    queue: Vec<Claim>,
}

impl Lock {
    fn blocking_holders(&self, claim: Claim) -> impl Iterator<Item = &Claim> {
        self.holders.iter().filter(move |holder| holder.conflicts_with(&claim))
    }

    /// The nearest of the first `ahead` waiters that blocks a claim. An owner that already holds the lock skips the
    /// queue, because the waiters may be waiting for it.
    fn blocking_waiter(&self, claim: Claim, ahead: usize) -> Option<&Claim> {
        let nearest = self.queue[..ahead].iter().rfind(|waiter| waiter.conflicts_with(&claim));
        nearest.filter(|_| !self.holders.iter().any(|holder| holder.has_owner_of(&claim)))
    }

    fn is_free_for(&self, claim: Claim, ahead: usize) -> bool {
        self.blocking_holders(claim).next().is_none() && self.blocking_waiter(claim, ahead).is_none()
    }
}

#[derive(Debug)]
struct Entry {
    key: Key,
    status: Status,
    serial: u64,
}

#[derive(Debug, Default)]
pub struct AdvisoryLocks {
    locks: BTreeMap<Key, Lock>,
    claims: BTreeMap<ClaimId, Entry>,
    /// The end of each process's lease.
    leases: BTreeMap<Process, u64>,
    last_serial: u64,
    /// The claims that have stopped waiting.
    woken: Vec<ClaimId>,
}

impl AdvisoryLocks {
    /// Renews a process's lease, and removes the claims that it has given up. During recovery, the first report of a
    /// process restores its claims. Returns the numbers of the claims that it lists as held but does not hold.
    pub fn renew(&mut self, claims: &Claims, now_ns: u64, is_recovering: bool) -> Vec<u64> {
        let process = claims.process;
        if self.leases.insert(process, now_ns + TABLE_LEASE_NS).is_none() && is_recovering {
            claims.held.iter().for_each(|claim| _ = self.acquire(*claim, false));
        }
        let held = || claims.held.iter().map(|claim| claim.number);
        let kept: BTreeSet<u64> = held().chain(claims.requested.iter().copied()).collect();
        let known = self.claims.range((process, 0)..(process, claims.next_number)).map(|(id, _)| *id);
        known.filter(|id| !kept.contains(&id.1)).collect::<Vec<_>>().into_iter().for_each(|id| self.release(id));
        held().filter(|number| self.status((process, *number)) != Some(Status::Granted)).collect()
    }

    /// Grants a claim if it can. Otherwise the claim joins the queue if it `waits`. Returns None if its process has no
    /// lease.
    pub fn acquire(&mut self, claim: Claim, waits: bool) -> Option<Status> {
        self.leases.get(&claim.process)?;
        if let Some(status) = self.status(claim.id()) {
            return Some(status);
        }
        let lock = self.locks.entry(claim.key).or_default();
        let (status, list) = match lock.is_free_for(claim, lock.queue.len()) {
            true => (Status::Granted, &mut lock.holders),
            false if waits => (Status::Blocked, &mut lock.queue),
            false => return Some(Status::Blocked),
        };
        list.push(claim);
        self.last_serial += 1;
        self.claims.insert(claim.id(), Entry { key: claim.key, status, serial: self.last_serial });
        Some(status)
    }

    pub fn status(&self, id: ClaimId) -> Option<Status> {
        self.claims.get(&id).map(|entry| entry.status)
    }

    pub fn release(&mut self, id: ClaimId) {
        if let Some(entry) = self.claims.remove(&id) {
            self.remove_from_lock(id, entry.key);
        }
    }

    /// Takes a claim out of its queue, to break a deadlock.
    pub fn fail(&mut self, id: ClaimId) {
        if let Some(entry) = self.claims.get_mut(&id).filter(|entry| entry.status == Status::Blocked) {
            entry.status = Status::Deadlocked;
            let key = entry.key;
            self.remove_from_lock(id, key);
        }
    }

    fn remove_from_lock(&mut self, id: ClaimId, key: Key) {
        self.woken.push(id);
        let Some(lock) = self.locks.get_mut(&key) else { return };
        lock.holders.retain(|claim| claim.id() != id);
        for claim in std::mem::take(&mut lock.queue).into_iter().filter(|claim| claim.id() != id) {
            if lock.is_free_for(claim, lock.queue.len()) {
                lock.holders.push(claim);
                self.claims.entry(claim.id()).and_modify(|entry| entry.status = Status::Granted);
                self.woken.push(claim.id());
            } else {
                lock.queue.push(claim);
            }
        }
        if lock.holders.is_empty() {
            self.locks.remove(&key);
        }
    }

    pub fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    pub fn has_expired_leases(&self, now_ns: u64) -> bool {
        self.leases.values().any(|end_ns| *end_ns <= now_ns)
    }

    /// Frees the claims of processes whose leases had ended at `now_ns`. The caller must have confirmed after that time
    /// that it is the leader: otherwise they may have renewed their leases with its successor.
    pub fn expire(&mut self, now_ns: u64) {
        self.leases.retain(|_, end_ns| *end_ns > now_ns);
        let expired: Vec<ClaimId> = self.claims.keys().filter(|id| !self.leases.contains_key(&id.0)).copied().collect();
        expired.into_iter().for_each(|id| self.release(id));
    }

    /// Returns the claims whose status has changed since the last call.
    pub fn take_woken(&mut self) -> Vec<ClaimId> {
        std::mem::take(&mut self.woken)
    }

    /// Lists the waiting claims and, with `includes_granted`, the others.
    pub fn list(&self, includes_granted: bool) -> Vec<ClaimInfo> {
        let info = |claim: &Claim, blockers| ClaimInfo {
            claim: *claim,
            serial: self.claims.get(&claim.id()).map_or(0, |entry| entry.serial),
            blockers,
        };
        let mut list = Vec::new();
        for lock in self.locks.values() {
            list.extend(lock.holders.iter().filter(|_| includes_granted).map(|claim| info(claim, None)));
            list.extend(lock.queue.iter().enumerate().map(|(ahead, claim)| {
                let blockers = lock.blocking_holders(*claim).chain(lock.blocking_waiter(*claim, ahead));
                info(claim, Some(blockers.map(|blocker| blocker.owner).collect()))
            }));
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::Status::{Blocked, Deadlocked, Granted};
    use super::*;

    const SHARED: bool = true;
    const EXCLUSIVE: bool = false;

    /// Each session is in a process of its own.
    fn claim(pid: i32, number: u64, is_shared: bool) -> Claim {
        let process = Process { raft_id: 1, nonce: pid.into() };
        Claim { process, number, owner: session_owner(pid), key: Key::One(7), is_shared }
    }

    fn report(pid: i32, next_number: u64, held: &[Claim]) -> Claims {
        Claims { process: claim(pid, 0, SHARED).process, next_number, held: held.to_vec(), requested: Vec::new() }
    }

    fn table() -> AdvisoryLocks {
        let mut table = AdvisoryLocks::default();
        (1..=4).for_each(|pid| _ = table.renew(&report(pid, 0, &[]), 0, false));
        table
    }

    #[test]
    fn waiters_are_granted_in_order_and_shared_ones_together() {
        let claims = [claim(1, 0, SHARED), claim(2, 0, EXCLUSIVE), claim(3, 0, SHARED), claim(4, 0, SHARED)];
        let mut table = table();
        assert_eq!(claims.map(|claim| table.acquire(claim, true).unwrap()), [Granted, Blocked, Blocked, Blocked]);
        assert_eq!(table.list(false)[1].blockers, Some(vec![session_owner(2)]));
        table.release(claims[0].id());
        assert_eq!(claims.map(|claim| table.status(claim.id())), [None, Some(Granted), Some(Blocked), Some(Blocked)]);
        table.release(claims[1].id());
        assert_eq!(claims.map(|claim| table.status(claim.id())), [None, None, Some(Granted), Some(Granted)]);
    }

    #[test]
    fn a_holder_passes_the_queue_and_a_failed_try_leaves_nothing() {
        let mut table = table();
        table.acquire(claim(1, 0, SHARED), true);
        table.acquire(claim(2, 0, EXCLUSIVE), true);
        assert_eq!(table.acquire(claim(1, 1, EXCLUSIVE), false), Some(Granted));
        assert_eq!(table.acquire(claim(3, 0, SHARED), false), Some(Blocked));
        assert_eq!(table.list(true).len(), 3);
    }

    #[test]
    fn the_victim_of_a_deadlock_no_longer_blocks_the_queue() {
        let claims = [claim(1, 0, SHARED), claim(2, 0, EXCLUSIVE), claim(3, 0, SHARED)];
        let mut table = table();
        claims.iter().for_each(|claim| _ = table.acquire(*claim, true));
        table.fail(claims[1].id());
        assert_eq!(claims.map(|claim| table.acquire(claim, true).unwrap()), [Granted, Deadlocked, Granted]);
    }

    #[test]
    fn a_renewal_replaces_a_lost_release_but_spares_newer_claims() {
        let mut table = table();
        table.acquire(claim(1, 0, SHARED), true);
        table.acquire(claim(1, 1, EXCLUSIVE), true);
        table.renew(&report(1, 1, &[]), 0, false);
        assert_eq!(table.list(true).iter().map(|info| info.claim.number).collect::<Vec<_>>(), [1]);
    }

    #[test]
    fn claims_are_restored_only_during_recovery_and_end_with_their_lease() {
        let (held, waiter) = (claim(1, 0, EXCLUSIVE), claim(2, 0, EXCLUSIVE));
        let mut table = AdvisoryLocks::default();
        assert_eq!(table.acquire(waiter, true), None);
        assert_eq!(table.renew(&report(1, 1, &[held]), 0, true), [0; 0]);
        table.renew(&report(2, 0, &[]), 1, true);
        assert_eq!(table.acquire(waiter, true), Some(Blocked));
        assert!(!table.has_expired_leases(TABLE_LEASE_NS - 1));
        table.expire(TABLE_LEASE_NS);
        assert_eq!(table.status(waiter.id()), Some(Granted));
        assert_eq!(table.renew(&report(1, 1, &[held]), TABLE_LEASE_NS, false), [0]);
    }
}

//! A disk with a single write-ahead log, as in Tarantool. Raft's rows, the replicaset's rows and term records become
//! durable in write order, and a crash keeps a prefix.

use super::store::{Row, Store};
use crate::catalog_machine::Catalog;
use crate::disk::{DiskImage as RaftImage, Transaction as RaftTransaction};
use crate::invariants::CheckResult;
use std::collections::VecDeque;
use std::ops::Range;

/// The delay after which an instance reports that its disk is full.
const FULL_AFTER_US: u64 = 1_000_000;

/// One transaction, and the action that follows once it is durable.
#[derive(Clone, Debug)]
pub struct Transaction<T> {
    pub raft: Option<RaftTransaction>,
    pub rows: Vec<Row>,
    /// The master term to record as followed.
    pub followed_term: Option<u64>,
    pub on_durable: T,
}

/// The durable contents of a disk, which survive a crash.
#[derive(Clone, Debug, Default)]
pub struct DurableState {
    pub raft: RaftImage<Catalog>,
    pub store: Store,
}

impl DurableState {
    fn write<T>(&mut self, transaction: &Transaction<T>) -> CheckResult {
        if let Some(raft) = &transaction.raft {
            self.raft.write(raft)?;
        }
        transaction.rows.iter().for_each(|row| self.store.apply(row));
        self.store.last_term = self.store.last_term.max(transaction.followed_term.unwrap_or(0));
        Ok(())
    }
}

#[derive(Clone, Debug)]
pub struct Journal<T> {
    pub image: DurableState,
    unsynced: VecDeque<Transaction<T>>,
    busy_until_us: u64,
    /// The period during which the disk is full.
    full_us: Range<u64>,
}

impl<T> Default for Journal<T> {
    fn default() -> Self {
        Self { image: DurableState::default(), unsynced: VecDeque::new(), busy_until_us: 0, full_us: 0..0 }
    }
}

impl<T> Journal<T> {
    /// Starts a write; returns when it will be durable.
    pub fn write(&mut self, transaction: Transaction<T>, now_us: u64, latency_us: u64) -> u64 {
        self.unsynced.push_back(transaction);
        self.busy_until_us = self.busy_until_us.max(now_us + latency_us);
        self.busy_until_us
    }

    /// Makes the disk full: new writes wait until `until_us`.
    pub fn simulate_full_disk(&mut self, now_us: u64, until_us: u64) {
        self.full_us = now_us..until_us;
        self.busy_until_us = self.busy_until_us.max(until_us);
    }

    /// Whether the disk has been full long enough for the instance to report it.
    pub fn is_full(&self, now_us: u64) -> bool {
        (self.full_us.start + FULL_AFTER_US..self.full_us.end).contains(&now_us)
    }

    /// Makes the oldest write durable and returns its follow-up action.
    pub fn sync(&mut self) -> Result<T, String> {
        let Some(transaction) = self.unsynced.pop_front() else {
            return Err("the disk synced with no write pending".into());
        };
        self.image.write(&transaction)?;
        Ok(transaction.on_durable)
    }

    pub fn unsynced(&self) -> u64 {
        self.unsynced.len() as u64
    }

    /// Simulates a crash: the first `survivors` unsynced writes become durable, and the rest are lost.
    pub fn crash(&mut self, survivors: u64, now_us: u64) -> CheckResult {
        for _ in 0..survivors.min(self.unsynced()) {
            self.sync()?;
        }
        self.unsynced.clear();
        self.busy_until_us = now_us.max(self.full_us.end);
        Ok(())
    }
}

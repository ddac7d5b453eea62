//! No two transactions hold a table in conflicting modes.
//!
//! A lock in the catalog counts until its record ends, and a weak lock until the lease of its instance does.

use super::CheckResult;
use model::table_lock::TableLockMode;
use model::{TableId, TransactionId};

/// One uninterrupted lease of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub machine: u64,
    pub start: u64,
    pub expirations: u64,
}

/// A lock that a client was told it has.
#[derive(Clone, Copy, Debug)]
pub struct HeldLock {
    pub holder: TransactionId,
    pub command: u32,
    pub table: TableId,
    pub mode: TableLockMode,
    /// None for a lock in the catalog.
    pub lease: Option<Lease>,
}

#[derive(Default)]
pub struct Exclusion(Vec<HeldLock>);

impl Exclusion {
    pub fn check_grant(&mut self, new: HeldLock, counts: impl Fn(&HeldLock) -> bool) -> CheckResult {
        self.0.retain(&counts);
        if !counts(&new) {
            return Ok(());
        }
        self.0.push(new);
        let mut others = self.0.iter().filter(|old| old.holder != new.holder && old.table == new.table);
        let conflict = others.find(|old| old.mode.conflicts_with(new.mode));
        conflict.map_or(Ok(()), |old| Err(format!("exclusion: {new:?} is granted beside {old:?}")))
    }

    pub fn release_from(&mut self, holder: TransactionId, command: u32) {
        self.0.retain(|lock| lock.holder != holder || lock.command < command);
    }
}

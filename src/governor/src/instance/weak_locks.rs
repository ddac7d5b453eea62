//! The table locks that a transaction's queries and writes take by themselves. Worker threads take them too.

use catalog::State;
use model::table_lock::{LockTarget, TableLockMode};
use model::{Rights, Table, TableId, TransactionId};
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub struct WeakLocks {
    /// The first command of the running call.
    command: AtomicU32,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    locks: Vec<(LockTarget, TableLockMode, u32)>,
    /// The id of the transaction's own locks in the catalog.
    holder: Option<TransactionId>,
}

/// The locks for using a table with these rights. Masters may check its foreign keys without the coordinator, so the
/// parents are locked in advance.
pub fn implicit_locks(
    table: &Table,
    rights: Rights,
    is_query: bool,
) -> impl Iterator<Item = (LockTarget, TableLockMode)> {
    let mode = match rights.without(Rights::SELECT).is_empty() {
        true => TableLockMode::AccessShare,
        false if is_query => TableLockMode::RowShare,
        false => TableLockMode::RowExclusive,
    };
    let adds_references = !is_query && (rights.has(Rights::INSERT) || rights.has(Rights::UPDATE));
    let parents = table.constraints.foreign_keys.iter().filter(move |_| adds_references).map(|key| key.parent);
    let children = table.constraints.referenced_by.iter().copied().filter(move |_| rights.has(Rights::DELETE));
    let related = parents.chain(children).map(|id| (LockTarget::Table(id), TableLockMode::RowShare));
    std::iter::once((LockTarget::Table(table.id), mode)).chain(related)
}

impl WeakLocks {
    #[inline]
    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    pub fn begin_call(&self, command: u32) {
        self.command.store(command, Ordering::Relaxed);
    }

    pub fn set_holder(&self, id: TransactionId) {
        self.held().holder = Some(id);
    }

    /// Takes a lock unless the catalog has a conflicting one, granted or not.
    ///
    /// The catalog is read under the mutex. So either this call sees a request, or its requester sees this lock.
    pub fn try_take<S: Deref<Target = State>>(
        &self,
        target: LockTarget,
        mode: TableLockMode,
        state: impl FnOnce() -> Option<S>,
    ) -> bool {
        let mut held = self.held();
        if held.locks.iter().rev().any(|lock| lock.0 == target && lock.1 >= mode) {
            return true;
        }
        let is_free = state().is_some_and(|it| it.transactions.conflicts(held.holder, target, mode).next().is_none());
        held.locks.extend(is_free.then(|| (target, mode, self.command.load(Ordering::Relaxed))));
        is_free
    }

    pub fn take(&self, target: LockTarget, mode: TableLockMode) {
        self.held().locks.push((target, mode, self.command.load(Ordering::Relaxed)));
    }

    pub fn conflicts_with(&self, target: LockTarget, mode: TableLockMode) -> bool {
        self.held().locks.iter().any(|lock| lock.0 == target && lock.1.conflicts_with(mode))
    }

    pub fn list(&self) -> Vec<(LockTarget, TableLockMode)> {
        self.held().locks.iter().map(|lock| (lock.0, lock.1)).collect()
    }

    /// The tables in which the transaction may have uncommitted rows.
    pub fn written_tables(&self) -> Vec<TableId> {
        let written = self.list().into_iter().filter_map(|lock| match lock {
            (LockTarget::Table(table), TableLockMode::RowExclusive) => Some(table),
            _ => None,
        });
        written.collect()
    }

    /// Releases the locks of the calls from a command on.
    pub fn release_from(&self, command: u32) {
        self.held().locks.retain(|lock| lock.2 < command);
    }
}

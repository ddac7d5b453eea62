//! The queues of table locks, and the locks that a schema change needs.
//!
//! The weak locks that queries and writes take by themselves are not here: each instance keeps its own, and the
//! requester of a lock asks for them after the grant.

use super::{OpenTransactions, busy_error, limit_error};
use crate::apply::{Change, Changes};
use crate::op::{CasGuard, Entry, Op};
use crate::schema::PendingChange;
use crate::state::State;
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, Error, PlacementChange, Result, RoleId, SchemaChange, Table, TableId, TransactionId};
use serde::{Deserialize, Serialize};

/// Enough to dump a database with the most tables, several times at once.
const LOCKS_MAX: usize = 65_536;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub target: LockTarget,
    pub mode: TableLockMode,
    pub holder: TransactionId,
    pub is_granted: bool,
    /// The log index of its first request.
    pub index: u64,
    pub(super) command: u32,
}

impl OpenTransactions {
    pub fn queue(&self, target: LockTarget) -> impl Iterator<Item = &Lock> {
        let first = self.locks.partition_point(|lock| lock.target < target);
        self.locks[first..].iter().take_while(move |lock| lock.target == target)
    }

    /// The locks and requests of other transactions that conflict with a mode.
    pub fn conflicts(
        &self,
        own: Option<TransactionId>,
        target: LockTarget,
        mode: TableLockMode,
    ) -> impl Iterator<Item = &Lock> {
        self.queue(target).filter(move |lock| Some(lock.holder) != own && lock.mode.conflicts_with(mode))
    }

    pub fn holds(&self, id: TransactionId, target: LockTarget, mode: TableLockMode) -> bool {
        self.queue(target).any(|lock| lock.holder == id && lock.is_granted && lock.mode.covers(mode))
    }

    /// Whether another transaction's lock keeps a writer out.
    pub fn blocks_writer(&self, writer: Option<TransactionId>, target: LockTarget) -> bool {
        self.conflicts(writer, target, TableLockMode::RowExclusive).any(|lock| lock.is_granted)
    }
}

/// The mode for a change of a table's definition; None for `after` means that it is dropped or emptied.
fn mode_for(before: &Table, after: Option<&Table>) -> TableLockMode {
    let Some(after) = after else { return TableLockMode::AccessExclusive };
    // The keys of an index on expressions are further columns.
    let is_as_read = (&after.name, &after.checks, &after.primary_key)
        == (&before.name, &before.checks, &before.primary_key)
        && after.columns.strip_prefix(&before.columns[..]).is_some_and(|new| new.iter().all(|it| it.is_key_column()))
        && after.indexes.starts_with(&before.indexes);
    match is_as_read {
        false => TableLockMode::AccessExclusive,
        // Row locks would stay behind in the old space.
        true if after.id != before.id => TableLockMode::Exclusive,
        true if differs_only_in_version(before, after) => TableLockMode::ShareUpdateExclusive,
        true => TableLockMode::ShareRowExclusive,
    }
}

pub(super) fn differs_only_in_version(before: &Table, after: &Table) -> bool {
    *after == Table { version: after.version, ..before.clone() }
}

pub(super) fn is_truncated(parts: &[PendingChange], table: TableId) -> bool {
    parts.iter().any(|part| part.table == table && matches!(part.change, SchemaChange::Truncate { .. }))
}

impl State {
    fn can_grant(&self, holder: TransactionId, target: LockTarget, mode: TableLockMode) -> bool {
        self.transactions.conflicts(Some(holder), target, mode).all(|lock| !lock.is_granted)
            && (self.change_held_by(holder).is_some() || !self.is_changed_online(target))
    }

    pub(super) fn request_locks(
        &mut self,
        holder: TransactionId,
        command: u32,
        locks: &[(LockTarget, TableLockMode)],
        may_grant: bool,
    ) -> Changes {
        let may_grant = may_grant && locks.iter().all(|(target, mode)| self.can_grant(holder, *target, *mode));
        for (target, mode) in locks {
            self.request_lock(holder, command, *target, *mode, may_grant)?;
        }
        Ok(vec![Change::Locks])
    }

    pub(super) fn request_lock(
        &mut self,
        holder: TransactionId,
        command: u32,
        target: LockTarget,
        mode: TableLockMode,
        may_grant: bool,
    ) -> Changes {
        let is_granted = may_grant && self.can_grant(holder, target, mode);
        let locks = &mut self.transactions.make_mut().locks;
        match locks.iter().position(|lock| (lock.target, lock.mode, lock.holder) == (target, mode, holder)) {
            Some(at) => locks[at].is_granted = is_granted,
            None if locks.len() >= LOCKS_MAX => {
                return Err(limit_error(format!("a cluster has at most {LOCKS_MAX} table locks")));
            }
            None => {
                let end = locks.partition_point(|lock| lock.target <= target);
                locks.insert(end, Lock { target, mode, holder, is_granted, index: self.index, command });
            }
        }
        Ok(vec![Change::Locks])
    }

    /// No savepoint precedes the adopted locks.
    pub(super) fn adopt_locks(&mut self, id: TransactionId, from: TransactionId) -> Changes {
        if self.transactions.require(from)?.draft.is_some() || from == id {
            return Err(super::lost_error());
        }
        let transactions = self.transactions.make_mut();
        transactions.all.retain(|open| open.id != from);
        transactions.locks.retain(|lock| lock.holder != from || lock.is_granted);
        for lock in transactions.locks.iter_mut().filter(|lock| lock.holder == from) {
            (lock.holder, lock.command) = (id, 0);
        }
        Ok(vec![Change::Locks])
    }

    /// Moves the granted locks of a table to its successor.
    pub(crate) fn transfer_locks(&mut self, old: TableId, new: TableId) {
        let locks = &mut self.transactions.make_mut().locks;
        for lock in locks.iter_mut().filter(|lock| lock.is_granted && lock.target == LockTarget::Table(old)) {
            lock.target = LockTarget::Table(new);
        }
        locks.sort_by_key(|lock| lock.target);
    }

    /// Whether a schema change outside any transaction is under way on a table.
    pub fn is_changed_online(&self, target: LockTarget) -> bool {
        self.online_change_of(target).is_some()
    }

    pub fn online_change_of(&self, target: LockTarget) -> Option<&PendingChange> {
        let LockTarget::Table(id) = target else { return None };
        self.schema.pending.iter().filter(|pending| pending.step().is_none()).find(|pending| {
            let tables = &self.schema_in(pending.database).tables;
            pending.change.parts().iter().any(|part| tables.get(part.object_name()).is_some_and(|it| it.id == id))
                || pending.staging.iter().flat_map(|batch| &batch.work).any(|work| work.table.id == id)
        })
    }

    /// The locks for the changes `parts`, which lead from this state to `after`.
    pub(super) fn locks_for(&self, after: &State, parts: &[PendingChange]) -> Vec<(LockTarget, TableLockMode)> {
        let mut locks = Vec::new();
        let touched = after.schema.tables.changed_since(&self.schema.tables).chain(parts.iter().map(|it| it.table));
        for before in self.schema.tables.with_ids(touched) {
            let now = after.schema.tables.get(&before.name).map(|now| &**now);
            let now = now.filter(|now| now.stable_id() == before.stable_id() && !is_truncated(parts, before.id));
            if now.is_none_or(|now| now.version != before.version) || parts.iter().any(|it| it.table == before.id) {
                locks.push((LockTarget::Table(before.id), mode_for(before, now)));
            }
        }
        // The table that the statement names comes first, so that users can choose an order that avoids deadlocks.
        let position = |target| parts.iter().position(|part| LockTarget::Table(part.table) == target);
        locks.sort_by_key(|(target, _)| position(*target).unwrap_or(usize::MAX));
        if after.sequences.is_same(&self.sequences) {
            return locks;
        }
        for (id, before) in &self.sequences.running {
            if after.sequences.running.get(id).is_some_and(|now| now != before) {
                locks.push((LockTarget::Sequence(*id), TableLockMode::ShareRowExclusive));
            }
        }
        locks
    }

    /// The transactions that a schema change outside any draft must wait for. `own` holds the locks of its session.
    pub fn blockers_of_change(
        &self,
        own: Option<TransactionId>,
        by: RoleId,
        change: &SchemaChange,
    ) -> Vec<TransactionId> {
        if self.transactions.all.is_empty() {
            return Vec::new();
        }
        // An invalid change is refused with its own error.
        let Ok((after, parts)) = self.dry_run(by, change, 0, self.version + 1) else { return Vec::new() };
        let locks = self.locks_for(&after, &parts).into_iter();
        let held = locks.flat_map(|(target, mode)| self.transactions.conflicts(own, target, mode));
        let holders: Vec<_> = held.filter(|lock| lock.is_granted).map(|lock| lock.holder).collect();
        if !holders.is_empty() {
            return holders;
        }
        let fits_after =
            |id| self.view(id).in_database(self.database()).run_parts(by, change, 0, self.version + 1).is_ok();
        let blocking =
            self.transactions.drafts().filter(|(id, it)| after.with_steps(&it.steps).is_err() || !fits_after(*id));
        blocking.map(|(id, _)| id).collect()
    }

    fn is_placement_blocked(&self, own: Option<TransactionId>, by: RoleId, change: &PlacementChange) -> bool {
        let mut after = self.clone();
        let is_held = |(target, mode)| self.transactions.conflicts(own, target, mode).any(|lock| lock.is_granted);
        !self.transactions.locks.is_empty()
            && after.change_placement(by, change, self.version + 1).is_ok()
            && self.locks_for(&after, &[]).into_iter().any(is_held)
    }

    /// Refuses a change of the schema, of placement or of global rows that must wait for a transaction.
    pub(crate) fn check_table_locks(&self, entry: &Entry) -> Result<()> {
        let own = if let CasGuard::LockHolder(id) = entry.guard { Some(id) } else { None };
        let is_locked = |target| self.transactions.blocks_writer(own, target) && !self.is_changed_online(target);
        match &entry.op {
            Op::SchemaPrepare { change, by, .. }
                if self.schema.pending.is_empty() && !self.blockers_of_change(own, *by, change).is_empty() =>
            {
                Err(busy_error())
            }
            Op::ChangePlacement { change, by } if self.is_placement_blocked(own, *by, change) => Err(busy_error()),
            Op::GlobalWrite { table, .. } if is_locked(LockTarget::Table(*table)) => {
                Err(Error::new(Code::SchemaChanged, "the table was locked while the statement ran"))
            }
            _ => Ok(()),
        }
    }
}

//! Commits of transactions that change global tables. The Raft log is their home: the entry that has their global rows
//! is also their decision.
//!
//! The catalog does not have the rows, so it cannot compare them with what a transaction has read. The coordinator does
//! that on its own copy, and the entry names the last write of each table that the comparison saw. If there has been
//! another since, the entry is rejected, and the coordinator compares again.

use crate::apply::{Change, Changes, conflict};
use crate::state::State;
use model::{Code, Error, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of aborted transactions that are remembered one by one.
const ABORTED_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GlobalCommits {
    /// The index of the last entry that wrote each global table.
    last_writes: BTreeMap<TableId, u64>,
    /// The committed transactions whose sharded rows may not be applied yet, each with the index of its entry.
    committed: Vec<(TransactionId, u64)>,
    /// The transactions that a participant has given up, each with the index of that entry.
    aborted: VecDeque<(TransactionId, u64)>,
    /// Transactions that began to prepare up to this index cannot commit: their abort may be forgotten.
    aborted_until: u64,
}

/// The changes of one table in a commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GlobalTableWrite {
    pub table: TableId,
    pub table_version: u64,
    /// `GlobalCommits::last_write` when the changes were checked.
    pub last_write: u64,
    #[serde(with = "serde_bytes")]
    pub changes: Vec<u8>,
}

/// A transaction that is prepared on some replicasets.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PreparedTransaction {
    pub id: TransactionId,
    /// An index that its coordinator had applied before it began to prepare.
    pub index: u64,
}

impl GlobalCommits {
    pub(crate) fn is_initial(&self) -> bool {
        *self == Self::default()
    }

    pub fn last_write(&self, table: TableId) -> u64 {
        self.last_writes.get(&table).copied().unwrap_or(0)
    }

    /// The committed transactions whose sharded rows may not be applied yet, each with the index of its entry.
    pub fn committed(&self) -> &[(TransactionId, u64)] {
        &self.committed
    }

    /// The index of the entry that has committed a prepared transaction.
    pub fn commit_index(&self, id: TransactionId) -> Option<u64> {
        self.committed.iter().find(|(other, _)| *other == id).map(|(_, index)| *index)
    }
}

impl State {
    pub(crate) fn record_global_write(&mut self, table: TableId, index: u64) {
        if self.format >= crate::op::FORMAT_WITH_TRANSACTIONS {
            let mut last_writes = std::mem::take(&mut self.global_commits.make_mut().last_writes);
            last_writes.retain(|table, _| self.table_by_id(*table).is_some());
            last_writes.insert(table, index);
            self.global_commits.make_mut().last_writes = last_writes;
        }
    }

    /// A schema change may empty global tables without changing their definitions.
    pub(crate) fn record_schema_commit(&mut self, index: u64) {
        let tables: Vec<_> = self.all_tables().filter(|it| it.is_global()).map(|it| it.id).collect();
        if self.format >= crate::op::FORMAT_WITH_TRANSACTIONS {
            self.global_commits.make_mut().last_writes = tables.into_iter().map(|table| (table, index)).collect();
        }
    }

    pub(crate) fn commit_global_rows(
        &mut self,
        index: u64,
        writes: &[GlobalTableWrite],
        prepared: Option<PreparedTransaction>,
    ) -> Changes {
        let commits = &self.global_commits;
        let is_aborted = |it: PreparedTransaction| {
            it.index <= commits.aborted_until || commits.aborted.iter().any(|(id, _)| *id == it.id)
        };
        if prepared.is_some_and(is_aborted) {
            return Err(Error::new(Code::TransactionAborted, "a replicaset has given the transaction up"));
        }
        let mut changes = Vec::new();
        for write in writes {
            changes.extend(self.validate_global_write(write.table, write.table_version)?);
            // A unique index that is being built could reject rows that the coordinator has found valid.
            if self.schema.is_building_unique_index(write.table) {
                return Err(Error::new(Code::SchemaChanged, "a table of the transaction is getting a unique index"));
            }
            if commits.last_write(write.table) != write.last_write {
                return Err(conflict("a global table was written while the transaction committed".into()));
            }
        }
        writes.iter().for_each(|write| self.record_global_write(write.table, index));
        prepared.into_iter().for_each(|prepared| self.global_commits.make_mut().committed.push((prepared.id, index)));
        Ok(changes)
    }

    /// Makes sure that a transaction never commits, unless it has.
    pub(crate) fn abort_transaction(&mut self, index: u64, id: TransactionId) -> Changes {
        if self.global_commits.commit_index(id).is_none() {
            let commits = self.global_commits.make_mut();
            commits.aborted.push_back((id, index));
            if commits.aborted.len() > ABORTED_MAX {
                commits.aborted_until = commits.aborted.pop_front().map_or(0, |(_, index)| index);
            }
        }
        Ok(vec![Change::TransactionOutcomes])
    }

    pub(crate) fn forget_transaction(&mut self, id: TransactionId) -> Changes {
        self.global_commits.make_mut().committed.retain(|(other, _)| *other != id);
        Ok(vec![Change::TransactionOutcomes])
    }
}

#[cfg(test)]
mod tests;

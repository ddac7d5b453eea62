//! The outcomes of transactions with schema changes.
//!
//! - `whole`: a commit installs exactly the changes that its client has not rolled back, and as the client was told.
//! - `contents`: a table has the committed rows since its last TRUNCATE, the reader's own, and no others.
//! - `stable`: nobody else changes the rows of a table that is locked against writers.

use super::CheckResult;
use catalog::State;
use catalog::transactions::DraftChange;
use model::{ReplicasetName, SchemaChange, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The rows of one table on one replicaset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub table: &'static str,
    pub replicaset: ReplicasetName,
}

/// The effect of a statement, as its client knows it. A table's later spaces have higher ids.
#[derive(Clone, Debug)]
pub enum Effect {
    Insert {
        shard: Shard,
        space: TableId,
        row: u64,
    },
    Change(Box<SchemaChange>),
    Truncate {
        table: &'static str,
        successor: TableId,
    },
    /// The rows that a read under a lock has returned.
    Read {
        shard: Shard,
        rows: BTreeSet<u64>,
    },
}

/// Transactions are identified by their numbers.
#[derive(Default)]
pub struct DraftHistory {
    /// The newest catalog that any instance has had.
    pub newest: State,
    /// The transactions that have begun to commit.
    pub effects: BTreeMap<u64, Vec<Effect>>,
    /// Whether each has committed, once the log, an answer or a read has shown it.
    outcomes: BTreeMap<u64, bool>,
    violation: Option<String>,
}

/// The inserted rows of a shard, in the spaces from `first` on.
fn inserted(effects: &[Effect], of: &Shard, first: TableId) -> BTreeSet<u64> {
    let rows = effects.iter().filter_map(|effect| match effect {
        Effect::Insert { shard, space, row } if shard == of && *space >= first => Some(*row),
        _ => None,
    });
    rows.collect()
}

impl DraftHistory {
    /// Reports the first violation that a `record_` method has found.
    pub fn check(&self) -> CheckResult {
        self.violation.clone().map_or(Ok(()), Err)
    }

    pub fn record_outcome(&mut self, number: u64, is_committed: bool) {
        if *self.outcomes.entry(number).or_insert(is_committed) != is_committed {
            self.violation.get_or_insert(format!("whole: transaction {number} has both failed and committed"));
        }
    }

    /// Records the entry that commits a transaction. `newest` must be the catalog before it.
    pub fn record_commit_entry(&mut self, id: model::TransactionId) {
        let steps = self.newest.transactions.draft_of(id).into_iter().flat_map(|draft| &draft.steps);
        let installed: Vec<_> = steps.map(|step| step.change.clone()).collect();
        let made = self.effects.get(&id.number).into_iter().flatten().filter_map(|effect| match effect {
            Effect::Change(change) => Some(DraftChange::Schema(change.clone())),
            _ => None,
        });
        let made: Vec<_> = made.collect();
        if installed != made {
            self.violation.get_or_insert(format!("whole: {id} commits {installed:?} instead of {made:?}"));
        }
        self.record_outcome(id.number, true);
    }

    pub fn committed(&self) -> BTreeSet<u64> {
        self.outcomes.iter().filter(|(_, is_committed)| **is_committed).map(|(number, _)| *number).collect()
    }

    /// Checks the rows of a shard. `committed` is from before the read began, and `own` has the reader's effects.
    pub fn check_contents(
        &mut self,
        shard: &Shard,
        rows: &BTreeSet<u64>,
        committed: &BTreeSet<u64>,
        own: &[Effect],
    ) -> CheckResult {
        let visible = || committed.iter().filter_map(|number| self.effects.get(number)).map(Vec::as_slice).chain([own]);
        let truncations = visible().flatten().filter_map(|effect| match effect {
            Effect::Truncate { table, successor } if *table == shard.table => Some(*successor),
            _ => None,
        });
        let first = truncations.max().unwrap_or(0);
        let expected: BTreeSet<_> = visible().flat_map(|effects| inserted(effects, shard, first)).collect();
        if let Some(row) = expected.difference(rows).next() {
            return Err(format!("contents: {shard:?} lacks row {row}"));
        }
        for row in rows.difference(&expected) {
            let writer = self.effects.iter().find(|(_, effects)| inserted(effects, shard, first).contains(row));
            let (number, _) = writer.ok_or_else(|| format!("contents: {shard:?} has the discarded row {row}"))?;
            self.record_outcome(*number, true);
        }
        self.check()
    }
}

/// Checks that a read under a lock has no rows of others that the holder's earlier reads lacked.
pub fn check_stable(of: &Shard, now: &BTreeSet<u64>, own: &[Effect]) -> CheckResult {
    let foreign = now - &inserted(own, of, 0);
    let added = own.iter().find_map(|effect| match effect {
        Effect::Read { shard, rows } if shard == of => foreign.difference(rows).next(),
        _ => None,
    });
    added.map_or(Ok(()), |row| Err(format!("stable: {of:?} has got row {row} while it was locked")))
}

//! Checks at commit that a serializable transaction's reads would return the same rows at its commit timestamp.

use super::{ROWS_PER_SLICE, Transactions};
use crate::host::{Space, fiber};
use crate::storage;
use crud::read_view::Change;
use crud::{Layout, RowWriter};
use model::{Engine, Result, Timestamp, TransactionId};
use transactions::intents::serialization_error;
use transactions::participant::lost_error;
use transactions::protocol::TRANSACTION_SNAPSHOT;
use transactions::read_set::ReadSet;

/// Errors: `Conflict` when the reads include this version of a row that another transaction has changed.
fn check_not_read(reads: &ReadSet, layout: &Layout, tuple: &[u8]) -> Result<()> {
    // The index of a read may have been dropped.
    if !reads.covers(layout, tuple).unwrap_or(true) {
        return Ok(());
    }
    let table = &layout.table.name;
    Err(serialization_error(&format!(
        "another transaction has changed rows of table \"{table}\" that this one has read"
    )))
}

impl Transactions {
    /// Does the part of `validate_reads` that may take long, in slices.
    ///
    /// Errors: `Conflict`.
    pub(super) fn validate_most_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        while !self.check_applied_changes(id, at, ROWS_PER_SLICE.get())? {
            fiber::sleep_zero();
        }
        Ok(())
    }

    /// Validates the reads against all changes and commits up to a timestamp. Does not yield.
    ///
    /// Errors: `Conflict`.
    pub(super) fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        self.check_applied_changes(id, at, usize::MAX)?;
        let (participants, tables) = (self.participants.borrow(), storage::get()?.tables());
        let reads = &participants.find(id).ok_or_else(lost_error)?.reads;
        for layout in reads.tables().filter_map(|table| tables.get(table)) {
            let commits = participants.commits().filter(|(other, from, _)| *other != id && *from <= at);
            for rows in commits.filter_map(|(.., other)| other.rows_of(layout.table.id)) {
                // Reading vinyl yields, so its old versions are unknown here.
                if layout.table.engine == Engine::Vinyl || rows.borrow().len() > ROWS_PER_SLICE.get() {
                    return Err(serialization_error("another transaction is committing to a table that was read"));
                }
                for (_, version) in rows.borrow().after(&[]) {
                    let mut key = Vec::new();
                    RowWriter::new(layout, 0).key_of_stored(&version.tuple, &mut key)?;
                    check_not_read(reads, layout, &version.tuple)?;
                    let old = Space(layout.table.id).get(0, &key)?;
                    old.map_or(Ok(()), |old| check_not_read(reads, layout, &old.to_vec()))?;
                }
            }
        }
        Ok(())
    }

    /// Checks up to `count` more of the changes between the snapshot and a timestamp. Returns whether none are left.
    fn check_applied_changes(&self, id: TransactionId, at: Timestamp, count: usize) -> Result<bool> {
        let participants = self.participants.borrow();
        let reads = &participants.find(id).ok_or_else(lost_error)?.reads;
        if reads.is_empty() {
            return Ok(true);
        }
        let (snapshot, tables) =
            (self.snapshots.find(id, TRANSACTION_SNAPSHOT).ok_or_else(lost_error)?, storage::get()?.tables());
        snapshot.check_no_buckets_lost()?;
        for table in reads.tables().filter(|table| !snapshot.rows.is_private(*table)) {
            let layout = tables.get(table).ok_or_else(|| serialization_error("a table that was read is dropped"))?;
            snapshot.check_changes_are_known(layout)?;
        }
        let from = snapshot.rows.view.borrow().timestamp();
        let check = |change: &Change| match tables.get(change.table).filter(|_| from < change.at && change.at <= at) {
            Some(layout) => change.tuples().try_for_each(|tuple| check_not_read(reads, layout, tuple)),
            None => Ok(()),
        };
        snapshot.rows.validate(&snapshot.validated, count, check)
    }
}

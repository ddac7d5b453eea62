//! The rows that a transaction has written before its pending schema change, which is checked against them too.

use crate::host::TimeSlice;
use crate::storage::transactions::commit::next_slice;
use crate::storage::transactions::definitions::rows_of_pending_step;
use catalog::State;
use crud::Key;
use crud::overlay::SharedOverlay;
use model::{Result, TableId};

/// It has no rows for a change outside a transaction.
pub(super) struct UncommittedRows {
    rows: Option<SharedOverlay>,
    last: Key,
}

impl UncommittedRows {
    pub fn of(state: &State, table: TableId) -> Self {
        Self { rows: rows_of_pending_step(state, table), last: Key::default() }
    }

    /// Whether the transaction has changed or deleted a stored row.
    pub fn replaces(&self, tuple: &[u8]) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.borrow().replaces(tuple))
    }

    /// Visits the next rows. Returns whether there may be more.
    pub fn visit_slice(&mut self, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<bool> {
        let slice = self.rows.as_ref().map(|rows| next_slice(rows.borrow().after(&self.last))).unwrap_or_default();
        let (has_more, mut time) = (!slice.is_empty(), TimeSlice::default());
        for (key, version) in slice {
            version.row().map_or(Ok(()), |row| visit(row))?;
            self.last = key;
            if time.is_over() {
                break;
            }
        }
        Ok(has_more)
    }
}

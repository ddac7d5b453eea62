//! Fails a transaction whose tables have changed under it. Every request, scan and step of a commit passes here.

use super::Transactions;
use crate::node;
use crate::storage::{TableSet, relocating};
use catalog::State;
use crud::Layout;
use model::temporary::is_temporary;
use model::{Result, TableId, TransactionId};
use std::sync::Arc;
use transactions::held_tables::HeldTable;
use transactions::intents::serialization_error;
use transactions::participant::Phase;

fn truncation_in(state: &State, table: TableId) -> u64 {
    state.schema.truncated.get(&table).copied().unwrap_or(0)
}

/// Returns the catalog's record of the last TRUNCATE of a table; 0 if it has none.
pub(super) fn last_truncation_of(table: TableId) -> Result<u64> {
    Ok(truncation_in(&node::get()?.state(), table))
}

/// Records a table as it is now, for `check_held_table`.
pub fn to_held_table(layout: &Layout) -> Result<HeldTable> {
    Ok(HeldTable { table: Arc::clone(&layout.table), truncation: last_truncation_of(layout.table.id)? })
}

/// Checks that the rows or locks that a transaction holds still fit their table.
///
/// Errors: `Conflict` when the table's rows were moved, rewritten, renamed or removed.
pub fn check_held_table(held: &HeldTable, state: &State) -> Result<()> {
    held.check(state.schema.tables.get(&held.table.name).map(|now| &**now), truncation_in(state, held.table.id))
}

impl Transactions {
    /// Checks that a transaction's locks and intents are valid for the present definitions of their tables.
    ///
    /// Errors: `Conflict`.
    pub(super) fn check_definitions(&self, id: TransactionId, tables: &TableSet) -> Result<()> {
        let (state, mut participants) = (node::get()?.state(), self.participants.borrow_mut());
        let participant = participants.get(id)?;
        // A transaction may drop a temporary table that it has written. Nobody needs those rows any more.
        if participant.phase == Phase::Active {
            let is_dropped = |held: &HeldTable| {
                is_temporary(&held.table.name)
                    && state.schema.tables.get(&held.table.name).is_none_or(|now| now.id != held.table.id)
                    && state.schema.tables.values().all(|now| now.stable_id() != held.table.stable_id())
            };
            for table in participant.held_tables.remove(is_dropped) {
                participant.intents.remove(&table);
            }
        }
        for held in participant.held_tables.iter() {
            check_held_table(held, &state)?;
            // The other tier may serve the rows of a sealed table before this instance learns of the switch.
            let sealed = tables.get(held.table.id).map_or(Ok(()), |layout| relocating::check_not_sealed(layout));
            sealed.map_err(|error| serialization_error(&error.message))?;
        }
        for (table, intents) in &participant.intents {
            let (written, now) = (Arc::clone(intents.rows.borrow().layout()), tables.get(*table));
            match now.filter(|_| intents.truncation == truncation_in(&state, *table)) {
                Some(now) if now.table.version == written.table.version => {}
                Some(now) if now.accepts_tuples_of(&written) => intents.rows.borrow_mut().set_layout(Arc::clone(now)),
                _ => {
                    let cause = format!("table \"{}\" was changed after the transaction wrote it", written.table.name);
                    return Err(serialization_error(&cause));
                }
            }
        }
        Ok(())
    }
}

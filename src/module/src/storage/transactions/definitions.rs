//! Fails a transaction whose tables have changed under it. Every request, scan and step of a commit passes here.

use super::Transactions;
use crate::host::Deadline;
use crate::node;
use crate::storage::{TableSet, relocating};
use catalog::State;
use crud::Layout;
use crud::overlay::SharedOverlay;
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
    held.check(state.table_named_like(&held.table), truncation_in(state, held.table.id))
}

/// Waits until no other transaction has uncommitted rows in a table, and returns those that still do. Those that are
/// ending get some time even without a wait, because their clients may know of their end.
pub fn await_writers(table: TableId, own: TransactionId, until: Deadline) -> Result<Vec<TransactionId>> {
    const FINISH_MS: u64 = 500;
    let storage = crate::storage::get()?;
    if storage.tables().get(table).is_some_and(|layout| layout.table.engine == model::Engine::Vinyl) {
        storage.await_barrier(&storage.in_flight.barrier(|_| false), Deadline::after_ms(FINISH_MS))?;
    }
    let Some(all) = super::existing() else { return Ok(Vec::new()) };
    let writers = || -> Vec<TransactionId> {
        let participants = all.participants.borrow();
        participants.iter().filter(|(id, it)| *id != own && it.intents.contains_key(&table)).map(|(id, _)| id).collect()
    };
    let are_ending = writers().iter().all(|id| all.participants.borrow().is_finishing(*id));
    let until = if are_ending { Deadline::after_ms(FINISH_MS) } else { until };
    _ = all.changed.wait_until(until, "the writers of a table", || writers().is_empty().then_some(()));
    Ok(writers())
}

/// The uncommitted rows that the transaction of a pending step has in a table of that step.
pub fn rows_of_pending_step(state: &State, table: TableId) -> Option<SharedOverlay> {
    let id = state.drafter_at_work_on(table)?;
    super::existing()?.participants.borrow().find(id)?.rows_of(table).cloned()
}

impl Transactions {
    /// Forgets the rows of the tables that a committing draft has dropped or replaced. Only ROLLBACK TO needed them.
    pub(super) fn forget_replaced_rows(&self, id: TransactionId) -> Result<()> {
        let state = node::get()?.state();
        if state.transactions.draft_of(id).is_some() {
            let view = state.view(id);
            self.participants.borrow_mut().get(id)?.intents.retain(|table, _| view.table_by_id(*table).is_some());
        }
        Ok(())
    }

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
                    && !tables.is_drafted(held.table.id)
                    && state.table_named_like(&held.table).is_none_or(|now| now.id != held.table.id)
                    && state.all_tables().all(|now| now.stable_id() != held.table.stable_id())
            };
            for table in participant.held_tables.remove(is_dropped) {
                participant.intents.remove(&table);
            }
        }
        // The steps of a draft have taken the rows of its own transaction into account, and nobody else has any.
        for held in participant.held_tables.iter().filter(|held| !tables.is_drafted(held.table.id)) {
            check_held_table(held, &state)?;
            // The other tier may serve the rows of a sealed table before this instance learns of the switch.
            let sealed = tables.get(held.table.id).map_or(Ok(()), |layout| relocating::check_not_sealed(layout));
            sealed.map_err(|error| serialization_error(&error.message))?;
        }
        for (table, intents) in &participant.intents {
            let (written, now) = (Arc::clone(intents.rows.borrow().layout()), tables.get(*table));
            match now.filter(|_| intents.truncation == truncation_in(&state, *table)) {
                Some(now) if now.table.version == written.table.version => {}
                // An older definition returns when a step is rolled back.
                Some(now)
                    if tables.is_drafted(*table)
                        || now.table.version < written.table.version
                        || now.accepts_tuples_of(&written) =>
                {
                    intents.rows.borrow_mut().set_layout(Arc::clone(now))
                }
                _ => {
                    let cause = format!("table \"{}\" was changed after the transaction wrote it", written.table.name);
                    return Err(serialization_error(&cause));
                }
            }
        }
        Ok(())
    }
}

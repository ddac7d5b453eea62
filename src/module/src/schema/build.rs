//! Prepares a pending schema change for commit: checks rows and builds spaces and indexes. A master does the work; a
//! replica waits for it to arrive by replication.

use super::progress::{self, Phase};
use super::{claims, provisional_indexes, reconciler, resharding, rows};
use crate::host::{Deadline, failpoint, space};
use crate::local::memory::{self, IndexReservation};
use crate::node::Node;
use crate::replication::acks;
use crate::storage::{self, spaces, watching};
use boot::memtx::INDEX_ENTRY_BYTES;
use catalog::schema::{SchemaChangeId, UNTIL_CANCELLED};
use catalog::{ExistingRowsAction, PendingChange, PendingTableWork};
use model::{Alteration, Code, Durability, Error, Result, SchemaChange, Table, TableState, sqlstate};
use std::cell::RefCell;
use std::collections::BTreeMap;

tx_local! {
    /// The changes that have failed here, and the times until which they may be repeated.
    static RETRIES_END: RefCell<BTreeMap<SchemaChangeId, Deadline>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns when this instance has completed its part of the change.
///
/// Errors: violations by existing rows, such as `DuplicateKey` for a new unique index; any Tarantool error. The caller
/// may repeat the call after a retryable error.
pub fn build(node: &Node, pending: &PendingChange, deadline: Deadline) -> Result<()> {
    let state = node.state();
    let all = state.table_work(pending.id);
    if all.is_empty() {
        return Ok(());
    }
    if node.master_term().is_none() {
        return all.iter().try_for_each(|work| {
            let has_come =
                || spaces::matches_definition(&work.table).map(|is_there| is_there.then_some(())).transpose();
            node.storage_changed.wait_until(deadline, "the master's schema change", has_come)?
        });
    }
    node.storage_changed.wait_until(deadline, "this master to take over", || (!space::is_read_only()).then_some(()))?;
    reconciler::reconcile(node)?;
    if all.iter().any(|work| work.adds_unique && work.table.is_global()) {
        reconciler::await_replicas_applied(node, pending.index, deadline)?;
    }
    let work = || {
        // The work may be done already, because the leader repeats its request while it lasts.
        if node.status.schema.borrow().get(&pending.id) == Some(&None) {
            return Ok(());
        }
        progress::begin_change(&node.state(), pending.id);
        // A transaction that was prepared before the change must be applied before rows are checked or indexed.
        reconciler::await_operations(node, pending.id)?;
        all.iter().try_for_each(|work| build_table(node, pending, work)).map_err(final_if_out_of_memory)?;
        let mut successors = all.iter().filter(|work| work.rows == ExistingRowsAction::Reshard);
        successors.try_for_each(|work| resharding::copy_rows(node, pending.id, work))?;
        // Wait for the in-sync members: if one becomes master, it must have the rows in the form that the committed
        // schema change requires.
        if all.iter().any(|work| work.rows == ExistingRowsAction::Backfill)
            || pending.change.parts().iter().any(makes_durable)
        {
            acks::await_in_sync().map_err(|error| Error { code: Code::NotReady, ..error })?;
        }
        Ok(())
    };
    let tables = all.iter().map(|work| work.table.id).collect();
    claims::with_claim(node, pending.id, &tables, deadline, || {
        work().map_err(|error| final_if_stalled(node, pending, error))
    })
}

/// A change without a timeout must not be repeated for ever, because others wait for it.
fn final_if_stalled(node: &Node, pending: &PendingChange, error: Error) -> Error {
    let state = node.state();
    let until = RETRIES_END.with_borrow_mut(|ends| {
        ends.retain(|id, _| state.schema.pending.has(*id));
        *ends.entry(pending.id).or_insert_with(|| Deadline::after_ms(state.schema_timeout_ms(0)))
    });
    if pending.timeout_ms != UNTIL_CANCELLED || !until.has_passed() || !error.code.is_retryable() {
        return error;
    }
    Error::precise(Code::InUse, sqlstate::SERIALIZATION_FAILURE, format!("it makes no progress: {}", error.message))
}

/// Rows are prepared first, because a replica treats the space's new format as the sign that they are done.
fn build_table(node: &Node, pending: &PendingChange, work: &PendingTableWork) -> Result<()> {
    rows::check_change_is_pending(node, pending.id)?;
    let (state, table) = (node.state(), &work.table);
    if spaces::has_space_disappeared(table.id, state.schema.truncated.get(&table.id).copied())? {
        return Err(storage::lost_table_error(&table.name));
    }
    if work.adds_unique && storage::transactions::definitions::rows_of_pending_step(&state, table.id).is_some() {
        return Err(Error::internal("a unique index would be built without the uncommitted rows of its transaction"));
    }
    let _reserved = reserve_new_indexes(table)?;
    rows::validate_and_backfill(node, pending.id, work)?;
    if state.spaces_among(&[table.id].into()).get(&table.id).is_some_and(|known| known.state == TableState::Operable) {
        spaces::update_format(table)?;
    }
    failpoint::trigger("schema.rows_prepared");
    let build_index = |index, row: &[u8]| {
        progress::begin(pending.id, Phase::Indexing, table.id);
        provisional_indexes::build(pending.id, table, index, row)
    };
    let built = rows::retry_without_moved_rows(node, pending.id, || spaces::create_or_update_with(table, build_index));
    watching::remove_unused_trigger(table.id);
    built
}

/// Tarantool alone would let an index take the memory that is reserved for commits and for the Raft log.
fn reserve_new_indexes(table: &Table) -> Result<IndexReservation> {
    memory::refresh();
    let rows = memory::space_stats(table.id)?.map_or(0, |space| space.rows);
    let count = table.built_indexes().filter(|index| !spaces::has_index(table.id, index.id).unwrap_or(false)).count();
    IndexReservation::new(count as i64 * rows * INDEX_ENTRY_BYTES)
}

/// A change that fails with `Storage` is repeated until its timeout, which frees no memory.
pub(super) fn final_if_out_of_memory(error: Error) -> Error {
    match memory::is_out_of_memory(&error) {
        true => Error { code: Code::LimitExceeded, ..error }.with_sqlstate(sqlstate::OUT_OF_MEMORY),
        false => error,
    }
}

fn makes_durable(change: &SchemaChange) -> bool {
    let durable = Alteration::SetDurability { durability: Durability::Replicated };
    matches!(change, SchemaChange::AlterTable { alteration, .. } if *alteration == durable)
}

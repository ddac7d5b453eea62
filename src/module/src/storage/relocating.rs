//! The storage's part in a relocation: decides which tuples change tier and which are hidden copies, and seals the
//! tables (blocks access) while the last changes are sent.

use super::Storage;
use crate::host::Deadline;
use crate::node;
use catalog::State;
use catalog::placement::relocation::RelocationStage;
use crud::row::bucket_of_stored;
use crud::{Layout, RowWriter};
use model::{BucketId, Code, Error, Result, Tiering};
use std::cell::Cell;
use tasks::Task;

/// The two steps of sealing. Function calls are rejected first, because running functions may still need the tables.
#[derive(Clone, Copy, PartialEq)]
enum Seal {
    Functions,
    Tables,
}

tx_local! {
    static SEAL: Cell<Option<(RelocationStage, Seal)>> = const { Cell::new(None) };
}

/// Returns a tuple's bucket under the table's current placement, and the bucket of its hidden copy during a relocation;
/// None unless they differ.
pub fn old_and_new_bucket(layout: &Layout, tuple: &[u8]) -> Option<(BucketId, BucketId)> {
    let both = |of: &Layout, bucket: &dyn Fn(&Tiering) -> Result<BucketId>| {
        let (shadow, present) = (of.table.location.shadow.as_ref()?, of.table.location.present.as_ref()?);
        Some((bucket(present).ok()?, bucket(shadow).ok()?)).filter(|(present, shadow)| present != shadow)
    };
    if !layout.table.is_internal() {
        return both(layout, &|tiering| layout.bucket_for_tiering(tiering, tuple));
    }
    let (task, state, tables) = (Task::from_tuple(tuple).ok()?, node::get().ok()?.state(), super::get().ok()?.tables());
    let (table, key) = match task.state {
        // An undelivered follow-up task is not relocated: its key is that of its destination, and it is delivered from
        // its current bucket.
        tasks::TaskState::Outgoing => return None,
        tasks::TaskState::Cursor => state.schedule_key(state.programs.schedules.get(&task.name)?)?,
        _ => task.table_and_key()?,
    };
    let successor = || {
        let layout = tables.iter().find(|layout| layout.table.stable_id() == table)?;
        // A key from before ADD PRIMARY KEY may now stand for other columns. Such a task stays where it is.
        let (hash, _) = RowWriter::new(layout, 0).sharding_and_full_key_hashes(key).ok()?;
        (hash == task.home as u64).then_some(layout)
    };
    let of = tables.get(table).or_else(successor)?;
    both(of, &|tiering| Ok(sharding::bucket_in(RowWriter::new(of, 0).tier_of_key(tiering, key)?, task.home as u64)))
}

/// The bucket that a tuple is relocated to; None if it stays or is itself a copy.
pub fn destination_bucket(layout: &Layout, tuple: &[u8]) -> Option<BucketId> {
    old_and_new_bucket(layout, tuple)
        .filter(|(present, _)| bucket_of_stored(tuple) == Ok(*present))
        .map(|(_, next)| next)
}

/// `Layout::hides` for the task table: a task is relocated together with the row of its key.
pub(super) fn is_task_hidden(layout: &Layout, tuple: &[u8]) -> bool {
    old_and_new_bucket(layout, tuple).is_some_and(|(_, shadow)| bucket_of_stored(tuple) == Ok(shadow))
}

/// Unblocks access to relocating tables once the catalog has left the stage in which they were blocked. Until then
/// their rows may change tier at any time.
pub(super) fn unblock_tables_if_stage_ended(state: &State) {
    let stage = state.placement.relocation.as_ref().map(|relocation| relocation.stage());
    SEAL.set(SEAL.get().filter(|(sealed, _)| Some(*sealed) == stage));
}

/// Errors: `BucketLocked` while the table is sealed, that is, blocked for the switch of its rows to another tier.
#[inline]
pub fn check_not_sealed(layout: &Layout) -> Result<()> {
    if layout.table.is_relocating() && SEAL.get().is_some_and(|(_, seal)| seal == Seal::Tables) {
        return Err(Error::new(
            Code::BucketLocked,
            format!("rows of table \"{}\" are moving to another tier", layout.table.name),
        ));
    }
    Ok(())
}

/// Rejects a function call, which may use any table, while rows are switching tier or if the router's placement differs
/// from ours. `switched` is the catalog version of the last relocation that the router knows.
///
/// Errors: `BucketLocked`.
pub(super) fn check_function_call_allowed(switched: u64) -> Result<()> {
    if SEAL.get().is_some() || node::get()?.state().placement.switched != switched {
        return Err(Error::new(Code::BucketLocked, "rows are moving to another tier"));
    }
    Ok(())
}

impl Storage {
    /// Stops serving the relocating tables for this stage of the relocation, and waits for the writes in flight.
    ///
    /// Errors: `Timeout`.
    pub fn block_relocating_tables(&self, stage: RelocationStage, deadline: Deadline) -> Result<()> {
        SEAL.set(Some((stage, Seal::Functions)));
        self.await_barrier(&self.in_flight.barrier(|_| true), deadline)?;
        SEAL.set(SEAL.get().map(|(stage, _)| (stage, Seal::Tables)));
        self.await_barrier(&self.in_flight.barrier(|_| true), deadline)
    }
}

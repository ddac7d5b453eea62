//! The storage during a relocation: which tuples leave, which are copies that nobody may see, and the seal under which
//! the last changes are sent.

use super::Storage;
use crate::host::Deadline;
use crate::node;
use catalog::State;
use catalog::relocation::Stage;
use crud::row::bucket_of_stored;
use crud::{Layout, RowWriter};
use model::{BucketId, Code, Error, Result, Tiering};
use std::cell::Cell;
use tasks::Task;

/// Functions are refused first: those that run may still want the tables.
#[derive(Clone, Copy, PartialEq)]
enum Seal {
    Functions,
    Tables,
}

thread_local! {
    static SEAL: Cell<Option<(Stage, Seal)>> = const { Cell::new(None) };
}

/// The buckets of a stored tuple by the present tiering and by the shadow, if they differ.
pub fn buckets(layout: &Layout, tuple: &[u8]) -> Option<(BucketId, BucketId)> {
    let both = |of: &Layout, bucket: &dyn Fn(&Tiering) -> Result<BucketId>| {
        let (shadow, present) = (of.table.location.shadow.as_ref()?, of.table.location.present.as_ref()?);
        Some((bucket(present).ok()?, bucket(shadow).ok()?)).filter(|(present, shadow)| present != shadow)
    };
    if !layout.table.is_internal() {
        return both(layout, &|tiering| layout.bucket_by(tiering, tuple));
    }
    let (task, state, tables) = (Task::from_tuple(tuple).ok()?, node::get().ok()?.state(), super::get().ok()?.tables());
    let (table, key) = match task.state {
        // It has the key of its destination, and is delivered from where it is.
        tasks::State::Outgoing => return None,
        tasks::State::Cursor => state.place_of(state.programs.schedules.get(&task.name)?)?,
        _ => task.place()?,
    };
    let of = tables.get(table)?;
    both(of, &|tiering| Ok(sharding::bucket_in(RowWriter::new(of, 0).tier_of_key(tiering, key)?, task.home as u64)))
}

/// The bucket that a tuple leaves for.
pub fn destination(layout: &Layout, tuple: &[u8]) -> Option<BucketId> {
    buckets(layout, tuple).filter(|(present, _)| bucket_of_stored(tuple) == Ok(*present)).map(|(_, next)| next)
}

/// `Layout::hides` for the table of tasks, whose rows go with those of their keys.
pub(super) fn hides_task(layout: &Layout, tuple: &[u8]) -> bool {
    buckets(layout, tuple).is_some_and(|(_, shadow)| bucket_of_stored(tuple) == Ok(shadow))
}

/// Only the catalog lifts a seal: until it has gone on, the rows may change their tier at any moment.
pub(super) fn install(state: &State) {
    let stage = state.placement.relocation.as_ref().map(|relocation| relocation.stage());
    SEAL.set(SEAL.get().filter(|(sealed, _)| Some(*sealed) == stage));
}

/// Errors: `BucketLocked` while the table is sealed.
#[inline]
pub fn check_open(layout: &Layout) -> Result<()> {
    if layout.table.is_relocating() && SEAL.get().is_some_and(|(_, seal)| seal == Seal::Tables) {
        return Err(Error::new(
            Code::BucketLocked,
            format!("rows of table \"{}\" are changing their tier", layout.table.name),
        ));
    }
    Ok(())
}

/// Checks a call of a function, which may use any table. `switched` is `Placement::switched` of its router.
///
/// Errors: `BucketLocked`.
pub(super) fn check_call(switched: u64) -> Result<()> {
    if SEAL.get().is_some() || node::get()?.state().placement.switched != switched {
        return Err(Error::new(Code::BucketLocked, "rows are changing their tier"));
    }
    Ok(())
}

impl Storage {
    /// Stops serving the relocating tables in the catalog's present stage, and waits for the writes under way.
    ///
    /// Errors: `Timeout`.
    pub fn seal(&self, stage: Stage, deadline: Deadline) -> Result<()> {
        SEAL.set(Some((stage, Seal::Functions)));
        self.pass(&self.underway.barrier(|_| true), deadline)?;
        SEAL.set(SEAL.get().map(|(stage, _)| (stage, Seal::Tables)));
        self.pass(&self.underway.barrier(|_| true), deadline)
    }
}

//! Finds the memory that the rows of a commit will take, and claims it before the commit is decided.
//!
//! The first estimate counts each row as new, and needs no reads. Only if that does not fit are the old rows looked up.

use super::ROWS_PER_SLICE;
use super::commit::next_slice;
use crate::host::{Space, fiber};
use crate::local::memory;
use boot::memtx::{Demand, Priority, SpaceStats};
use crud::overlay::Version;
use crud::{Key, Layout, RowWriter};
use model::{Result, TransactionId};
use std::collections::BTreeMap;
use transactions::participant::TableIntents;
use transactions::steps::participant::SLICE_BYTES;

#[derive(Default)]
struct Estimate {
    reads_old_rows: bool,
    demand: Demand,
    /// The size of the slots of the new rows minus that of the old ones.
    added_bytes: i64,
    /// The number of rows of each size class that replace a row of the same class.
    replaced: BTreeMap<i64, usize>,
}

impl Estimate {
    /// Yields only if a table has more rows than one box transaction takes.
    fn of(intents: &[TableIntents], reads_old_rows: bool) -> Result<Self> {
        let mut estimate = Self { reads_old_rows, ..Self::default() };
        for TableIntents { rows, .. } in intents {
            let (layout, mut last) = (rows.borrow().layout().clone(), Key::default());
            let Some(mut space) = memory::space_stats(layout.table.id)? else { continue };
            let mut left = rows.borrow().len();
            while left > ROWS_PER_SLICE.get() {
                let slice = next_slice(rows.borrow().after(&last));
                let Some((end, _)) = slice.last() else { break };
                (last, left) = (end.clone(), left - slice.len());
                slice.iter().try_for_each(|(_, version)| estimate.add(&layout, &mut space, version))?;
                fiber::sleep_zero();
            }
            rows.borrow().after(&last).try_for_each(|(_, version)| estimate.add(&layout, &mut space, version))?;
        }
        Ok(estimate)
    }

    fn add(&mut self, layout: &Layout, space: &mut SpaceStats, version: &Version) -> Result<()> {
        let old_bytes = if self.reads_old_rows { stored_bytes(layout, &version.tuple)? } else { None };
        self.added_bytes -= old_bytes.map_or(0, |bytes| memory::class_of(space, bytes));
        let Some(tuple) = version.row() else { return Ok(()) };
        let class = memory::class_of(space, tuple.len());
        self.added_bytes += class;
        if old_bytes.is_some_and(|bytes| memory::class_of(space, bytes) == class) {
            // The slots of old rows are free after each slice, so only one slice needs slots of its own.
            let count = self.replaced.entry(class).or_default();
            if *count >= ROWS_PER_SLICE.get() || *count * tuple.len() > SLICE_BYTES {
                return Ok(());
            }
            *count += 1;
        }
        self.demand.add(class, if old_bytes.is_none() { space.add_row() } else { 0 });
        Ok(())
    }
}

/// The size of the stored row that has the key of a tuple. A table that was dropped meanwhile has none.
fn stored_bytes(layout: &Layout, tuple: &[u8]) -> Result<Option<usize>> {
    let mut key = Vec::new();
    RowWriter::new(layout, 0).key_of_stored(tuple, &mut key)?;
    Ok(Space(layout.table.id).get(0, &key).ok().flatten().map(|old| old.size()))
}

/// Admits the rows of a commit. Unless it `may_yield`, they must fit in one box transaction.
///
/// Errors: `Storage` when they do not fit in memory.
pub(super) fn charge(intents: &[TableIntents], may_yield: bool) -> Result<Demand> {
    let rough = Estimate::of(intents, false)?.demand;
    if memory::try_charge(&rough, Priority::Growth)? {
        return Ok(rough);
    }
    while may_yield && memory::collect_garbage()? {
        fiber::sleep_zero();
    }
    let Estimate { demand, added_bytes, .. } = Estimate::of(intents, true)?;
    memory::charge(&demand, if added_bytes > 0 { Priority::Growth } else { Priority::Replacement })?;
    Ok(demand)
}

/// Whether a commit deletes more bytes of memtx than it writes. May yield.
pub(super) fn frees_memory(intents: &[TableIntents]) -> Result<bool> {
    Ok(Estimate::of(intents, true)?.added_bytes < 0)
}

/// Reserves the memory of a transaction that an earlier master has prepared, whether it fits or not.
pub(super) fn restore(id: TransactionId, intents: &[TableIntents]) -> Result<()> {
    memory::reserve(id, Estimate::of(intents, true)?.demand);
    memory::refresh();
    Ok(())
}

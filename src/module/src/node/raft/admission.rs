//! The leader's check that it has memory for an entry and for the global rows in it. A committed entry cannot be
//! refused, and an instance that cannot store it stops applying the log.

use super::disk;
use crate::host::{Space, tuple};
use crate::local::{format, memory};
use boot::memtx::{Demand, Priority};
use catalog::Entry;
use crud::wire::OpKind;
use model::msgpack::Reader;
use model::{Result, TableId};

/// Entries up to this size are accepted when memory is full, so that the cluster can still be managed.
const SMALL_ENTRY_BYTES: usize = 16 << 10;
/// The size of a tuple of the log without the entry's bytes.
const LOG_ROW_BYTES: usize = 16;

/// Errors: `Storage` when memory is short.
pub fn check_entry_fits(entry: &[u8]) -> Result<()> {
    let is_small = entry.len() <= SMALL_ENTRY_BYTES;
    if is_small && !memory::is_short() {
        return Ok(());
    }
    let writes = Entry::from_bytes(entry, format::newest_readable())?.op.into_global_writes();
    let mut rows = Demand::default();
    writes.iter().try_for_each(|(table, changes)| add_rows(&mut rows, *table, changes))?;
    let sizes = disk::entry_pieces(entry).into_iter().map(|piece| piece.len() + LOG_ROW_BYTES);
    if !is_small || !writes.is_empty() {
        memory::charge(&memory::demand_of(disk::LOG_SPACE_ID, sizes)?, Priority::Record)?;
    }
    memory::charge(&rows, if is_small { Priority::Replacement } else { Priority::Growth })
}

/// Adds the rows that changes of a table write. These have the format of `OpKind::Changes`.
fn add_rows(demand: &mut Demand, table: TableId, changes: &[u8]) -> Result<()> {
    let Some(mut space) = memory::space_stats(table)? else { return Ok(()) };
    let mut changes = Reader::new(changes);
    for _ in 0..changes.array_len()? {
        let mut change = Reader::new(changes.raw()?);
        let (fields, verb, row_or_key) = (change.array_len()?, change.uint()?, change.raw()?);
        if verb == OpKind::Update as u64 || verb == OpKind::Restore as u64 && fields == 3 {
            (3..fields).try_for_each(|_| change.skip())?;
            let operations = change.raw()?;
            // An update that fails writes nothing.
            if let Ok(Some(old)) = Space(table).get(0, row_or_key)
                && let Ok(new) = tuple::updated(&old.to_vec(), operations)
            {
                demand.add(memory::class_of(&space, new.len()), 0);
            }
        } else if fields == 2 && verb != OpKind::Delete as u64 {
            demand.add(memory::class_of(&space, row_or_key.len()), space.add_row());
        }
    }
    Ok(())
}

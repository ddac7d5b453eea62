//! Stores received payloads at the destination, where no query reads the rows yet.

use super::sweep::{self, ROWS_PER_TRANSACTION, SLICE_BYTES, key_of};
use crate::host::Space;
use crate::local::memory;
use crate::replication::acks;
use crate::storage::{self, TableSet};
use boot::memtx::Priority;
use crud::Layout;
use model::msgpack::{Reader, write_array_len};
use model::{BucketId, Code, Error, Result, TableId};
use sharding::BucketRange;
use std::sync::Arc;

/// A tuple to put, or a key to delete.
struct Change<'a> {
    layout: &'a Arc<Layout>,
    truncation: u64,
    bytes: &'a [u8],
    is_put: bool,
}

/// Applies a payload in small transactions, and waits until all members in sync have it. Idempotent.
///
/// Errors: `NotReady` when the rows are from after a truncation that is not yet applied here; any Tarantool error;
/// `Unknown`.
pub fn store(payload: &[u8]) -> Result<()> {
    let tables = storage::get()?.tables();
    let (mut reader, mut changes) = (Reader::new(payload), Vec::new());
    for _ in 0..reader.array_len()? {
        reader.array_len()?;
        let bucket = reader.uint()? as BucketId;
        (0..reader.array_len()?).try_for_each(|_| read_entry(&tables, bucket, &mut reader, &mut changes))?;
    }
    write(&changes).and_then(|()| acks::await_visible_rows_replicated())
}

fn read_entry<'a>(
    tables: &'a TableSet,
    bucket: BucketId,
    reader: &mut Reader<'a>,
    changes: &mut Vec<Change<'a>>,
) -> Result<()> {
    let list = |reader: &mut Reader<'a>| (0..reader.array_len()?).map(|_| reader.raw()).collect::<Result<Vec<_>>>();
    let (elements, table, truncation, tuples) = (reader.array_len()?, reader.uint()?, reader.uint()?, list(reader)?);
    let keeps_other_rows = elements > 3 && reader.bool()?;
    let keys = if elements > 4 { list(reader)? } else { Vec::new() };
    // Skip an unknown table: the local catalog is at least as new as the sender's, so the table has been dropped.
    let Some(layout) = TableId::try_from(table).ok().and_then(|id| tables.get(id)) else { return Ok(()) };
    if !storage::get()?.truncations.has_applied(layout.table.id, truncation) {
        return Err(Error::new(
            Code::NotReady,
            format!("table \"{}\" is not yet truncated on this instance", layout.table.name),
        ));
    }
    if !keeps_other_rows {
        write(&std::mem::take(changes))?;
        sweep::delete_bucket_rows(
            std::slice::from_ref(layout),
            BucketRange::new(bucket, bucket),
            |_, _| true,
            || Ok(()),
        )?;
    }
    let change = |is_put| move |bytes| Change { layout, truncation, bytes, is_put };
    changes.extend(tuples.into_iter().map(change(true)).chain(keys.into_iter().map(change(false))));
    Ok(())
}

fn write(changes: &[Change<'_>]) -> Result<()> {
    let mut left = changes.iter().peekable();
    while let Some(engine) = left.peek().map(|first| first.layout.table.engine) {
        sweep::write_and_await_replicas(|| {
            let mut bytes = 0;
            while let Some(change) = left.next_if(|next| bytes < SLICE_BYTES && next.layout.table.engine == engine) {
                bytes += change.bytes.len().max(SLICE_BYTES / ROWS_PER_TRANSACTION);
                change.apply()?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

impl Change<'_> {
    fn apply(&self) -> Result<()> {
        let (table, space) = (&self.layout.table, Space(self.layout.table.id));
        // The table may be truncated between two transactions.
        if self.truncation < storage::get()?.truncations.latest(table.id) {
            return Ok(());
        }
        if !self.is_put {
            // Vinyl mishandles statements that change nothing, so look the row up first.
            return space.get(0, self.bytes)?.map_or(Ok(()), |_| space.delete(0, self.bytes).map(drop));
        }
        memory::charge_row(table.id, self.bytes.len(), Priority::Growth)?;
        self.delete_conflicting_rows()?;
        space.replace(self.bytes).map(drop)
    }

    /// Deletes local rows that conflict with this one in a unique index. They have changed at the source since they
    /// were sent, so they will be sent again.
    fn delete_conflicting_rows(&self) -> Result<()> {
        let space = Space(self.layout.table.id);
        for index in self.layout.table.indexes.iter().filter(|index| index.unique) {
            let value =
                |column: &usize| self.layout.column(self.bytes, *column).filter(|value| !Reader::new(value).take_nil());
            let Some(values) = index.columns.iter().map(value).collect::<Option<Vec<_>>>() else { continue };
            let mut key = Vec::new();
            write_array_len(&mut key, values.len());
            key.extend(values.concat());
            if let Some(conflicting) = space.get(index.id, &key)? {
                space.delete(0, &key_of(self.layout, &conflicting.to_vec())?)?;
            }
        }
        Ok(())
    }
}

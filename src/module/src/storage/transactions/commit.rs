//! Writes the rows of a commit to box: in one box transaction, or in slices if they are many or on vinyl.

use super::definitions::last_truncation_of;
use super::host::FiberHost;
use super::{ROWS_PER_SLICE, Transactions, records};
use crate::host::fiber;
use crate::local::memory;
use crate::replication::acks;
use crate::storage::{self, BoxStore, Storage};
use crud::batch::Store;
use crud::ordered_key::KeyFormat;
use crud::overlay::Version;
use crud::row::bucket_of_stored;
use crud::{Key, Layout, RowWriter};
use model::{BucketId, Code, Result, TransactionId};
use std::cell::Cell;
use std::collections::BTreeSet;
use transactions::participant::{TableIntents, lost_error};
use transactions::steps::participant::{SLICE_BYTES, fits_one_box_transaction, intents_of};

tx_local! {
    static TASK_OBSERVER: Cell<TaskObserver> = const { Cell::new(|_| ()) };
}

/// A callback for each row that a commit adds to the task table. None means that such rows were rolled back.
pub type TaskObserver = fn(Option<&[u8]>);

pub fn set_task_observer(observer: TaskObserver) {
    TASK_OBSERVER.set(observer);
}

pub(super) fn on_failed_write(intents: &[TableIntents]) {
    if intents.iter().any(|intents| intents.rows.borrow().layout().table.is_internal()) {
        TASK_OBSERVER.get()(None);
    }
}

/// The buckets that a commit has written, until the members in sync have its rows.
pub struct WrittenBuckets {
    storage: &'static Storage,
    buckets: BTreeSet<BucketId>,
    is_in_doubt: bool,
}

impl WrittenBuckets {
    pub(super) fn new() -> Result<Self> {
        Ok(Self { storage: storage::get()?, buckets: BTreeSet::new(), is_in_doubt: false })
    }

    fn add(&mut self, tuple: &[u8]) -> Result<()> {
        let bucket = bucket_of_stored(tuple)?;
        if !self.buckets.contains(&bucket) {
            self.storage.guard.borrow_mut().begin_locked_write(bucket)?;
            self.buckets.insert(bucket);
        }
        Ok(())
    }

    /// Waits until the members in sync have the commit's rows.
    ///
    /// Errors: `Unknown`; the buckets are then marked as having writes in doubt.
    pub(super) fn await_replicas(mut self) -> Result<()> {
        acks::await_in_sync().inspect_err(|_| self.is_in_doubt = true)
    }
}

impl Drop for WrittenBuckets {
    fn drop(&mut self) {
        let mut guard = self.storage.guard.borrow_mut();
        for bucket in &self.buckets {
            if self.is_in_doubt { guard.end_write_in_doubt(*bucket) } else { guard.end_write(*bucket) }
        }
        self.storage.operation_ended.notify_all();
    }
}

/// The two passes over a table's intents. Values of a unique index may change places between rows, so all old ones are
/// removed before any new one is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Remove,
    Write,
}

fn apply_row(store: &mut BoxStore, layout: &Layout, version: &Version, pass: Pass) -> Result<()> {
    let (table, mut unique) = (layout.table.id, layout.table.indexes.iter().filter(|index| index.unique).peekable());
    if pass == Pass::Write {
        let Some(tuple) = version.row() else { return Ok(()) };
        if !layout.table.is_internal() {
            return store.replace(table, tuple);
        }
        // The row of a task exists already if this is the repetition of an interrupted commit.
        return match store.insert(table, tuple) {
            Err(error) if error.code == Code::DuplicateKey => Ok(()),
            result => result.map(|()| TASK_OBSERVER.get()(Some(tuple))),
        };
    }
    if version.exists && unique.peek().is_none() {
        return Ok(());
    }
    let (mut key, mut old) = (Vec::new(), Vec::new());
    RowWriter::new(layout, 0).key_of_stored(&version.tuple, &mut key)?;
    let differs = |old: &[u8], format: KeyFormat| format.encode_tuple(old) != format.encode_tuple(&version.tuple);
    let is_removed = store.get(table, &key, &mut old)?
        && (!version.exists || unique.any(|index| differs(&old, KeyFormat::of_columns(layout, &index.columns))));
    if is_removed { store.delete(table, &key, None).map(drop) } else { Ok(()) }
}

impl Transactions {
    /// Writes the rows and deletes the record. After a crash in between, all rows are written again.
    pub(super) fn apply_prepared(&'static self, id: TransactionId, written: &mut WrittenBuckets) -> Result<()> {
        let (mut intents, tables, epoch) =
            (intents_of(&FiberHost(self), id)?, storage::get()?.tables(), self.epoch.get());
        // A table that was dropped or emptied after the prepare has lost these rows with all others.
        intents.retain(|intents| {
            let table = intents.rows.borrow().layout().table.id;
            tables.get(table).is_some() && last_truncation_of(table).is_ok_and(|now| now == intents.truncation)
        });
        if fits_one_box_transaction(&FiberHost(self), &intents) {
            return records::delete_prepared(id, |store| apply_all(store, &intents, written));
        }
        self.participants.borrow_mut().get(id)?.is_partly_applied = true;
        for (rows, pass) in intents.iter().flat_map(|it| [(&it.rows, Pass::Remove), (&it.rows, Pass::Write)]) {
            let (layout, mut last) = (rows.borrow().layout().clone(), Key::default());
            let has_unique = layout.table.indexes.iter().any(|index| index.unique);
            if pass == Pass::Remove && !has_unique && !rows.borrow().may_have_absent_rows() {
                continue;
            }
            loop {
                let slice = next_slice(rows.borrow().after(&last));
                let Some((end, _)) = slice.last() else { break };
                last = end.clone();
                BoxStore::for_commit().atomically(|store| {
                    slice.iter().try_for_each(|(_, row)| {
                        written.add(&row.tuple).and_then(|()| apply_row(store, &layout, row, pass))
                    })
                })?;
                if pass == Pass::Write {
                    let sizes = slice.iter().filter_map(|(_, version)| Some(version.row()?.len()));
                    memory::release_part(id, &memory::demand_of(layout.table.id, sizes)?);
                }
                // A slice without changes does not yield by itself.
                fiber::sleep_zero();
                if self.epoch.get() != epoch {
                    return Err(lost_error());
                }
            }
        }
        records::delete_prepared(id, |_| Ok(()))
    }
}

pub(super) fn apply_all(store: &mut BoxStore, intents: &[TableIntents], written: &mut WrittenBuckets) -> Result<()> {
    for (rows, pass) in
        intents.iter().flat_map(|it| [(it.rows.borrow(), Pass::Remove), (it.rows.borrow(), Pass::Write)])
    {
        for (_, version) in rows.after(&[]) {
            written.add(&version.tuple)?;
            apply_row(store, rows.layout(), version, pass)?;
        }
    }
    Ok(())
}

pub fn next_slice<'r>(rows: impl Iterator<Item = (&'r Key, &'r Version)>) -> Vec<(Key, Version)> {
    let mut bytes = 0;
    let is_within = |(_, version): &(&Key, &Version)| {
        bytes += version.tuple.len();
        bytes - version.tuple.len() < SLICE_BYTES
    };
    rows.take(ROWS_PER_SLICE.get()).take_while(is_within).map(|(key, version)| (key.clone(), version.clone())).collect()
}

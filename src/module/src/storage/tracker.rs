//! Tracks the keys of rows that change while they are being copied to another replicaset.
//!
//! The trigger reports a write before it is committed, and never reports its rollback. So a key is *ready*, and its row
//! can be read, only after all writes that were in flight with it have ended.

use super::in_flight::Barrier;
use super::{Storage, watching};
use crate::host::Deadline;
use crud::{Layout, RowWriter};
use model::{BucketId, Code, Error, Result, TableId};
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

/// Maximum number of uncollected keys; beyond it the copy must restart.
const KEYS_MAX: usize = 1 << 18;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    pub table: TableId,
    /// The key in the primary index.
    pub key: Vec<u8>,
    /// The bucket of the row's copy at the destination of the move or relocation.
    pub bucket: BucketId,
}

/// A function that returns the destination bucket of a tuple in a move or relocation; None if the tuple is not
/// transferred.
pub type DestinationBucketFn = fn(&Layout, &[u8]) -> Option<BucketId>;

pub struct ChangeTracker {
    storage: &'static Storage,
    buckets: BucketRange,
    destination: DestinationBucketFn,
    tables: RefCell<BTreeSet<TableId>>,
    fresh: RefCell<BTreeSet<RowKey>>,
    pending: RefCell<(BTreeSet<RowKey>, Barrier)>,
    has_missed_changes: Cell<bool>,
}

tx_local! {
    static TRACKERS: RefCell<Vec<Weak<ChangeTracker>>> = const { RefCell::new(Vec::new()) };
}

impl ChangeTracker {
    /// Creates a tracker for rows in these buckets. It covers the tables passed to `watch`, until it is dropped.
    pub fn new(storage: &'static Storage, buckets: BucketRange, destination: DestinationBucketFn) -> Rc<Self> {
        let (tables, fresh, ripening, has_missed) = Default::default();
        let tracker = Rc::new(Self {
            storage,
            buckets,
            destination,
            tables,
            fresh,
            pending: ripening,
            has_missed_changes: has_missed,
        });
        TRACKERS.with_borrow_mut(|all| all.push(Rc::downgrade(&tracker)));
        tracker
    }

    pub fn watch(&self, table: TableId) {
        let mut tables = self.tables.borrow_mut();
        if !tables.contains(&table) {
            tables
                .extend(watching::subscribe(table).map(|()| table).inspect_err(|_| self.has_missed_changes.set(true)));
        }
    }

    fn barrier(&self) -> Barrier {
        self.storage.in_flight.barrier(|range| self.buckets.overlaps(range))
    }

    /// Waits for the writes in flight: those that began before `watch` were not reported.
    ///
    /// Errors: `Timeout`.
    pub fn await_writes(&self, deadline: Deadline) -> Result<()> {
        self.storage.await_barrier(&self.barrier(), deadline)
    }

    /// Takes the ready keys, or all keys if the caller knows that writes are closed.
    ///
    /// Errors: `Conflict` when changes were missed.
    pub fn take_changed_keys(&self, is_closed: bool) -> Result<BTreeSet<RowKey>> {
        if self.has_missed_changes.get() {
            return Err(Error::new(Code::Conflict, "some changes were not tracked: the copy restarts"));
        }
        let (mut ripening, mut ready) = (self.pending.borrow_mut(), BTreeSet::new());
        for _ in 0..2 {
            if is_closed || ripening.1.is_passed() {
                ready.append(&mut std::mem::replace(&mut *ripening, (self.fresh.take(), self.barrier())).0);
            }
        }
        Ok(ready)
    }

    fn record(&self, table: TableId, tuple: &[u8]) -> Result<()> {
        if !self.tables.borrow().contains(&table) || !self.buckets.contains(crud::row::bucket_of_stored(tuple)?) {
            return Ok(());
        }
        let tables = self.storage.tables();
        // A table that is being dropped accepts no writes.
        let Some(layout) = tables.get(table) else { return Ok(()) };
        let Some(bucket) = (self.destination)(layout, tuple) else { return Ok(()) };
        let mut key = Vec::with_capacity(24);
        RowWriter::new(layout, 0).key_of_stored(tuple, &mut key)?;
        self.fresh.borrow_mut().insert(RowKey { table, key, bucket });
        Ok(())
    }
}

impl Drop for ChangeTracker {
    fn drop(&mut self) {
        TRACKERS.with_borrow_mut(|all| all.retain(|tracker| tracker.strong_count() > 0));
        self.tables.take().into_iter().for_each(watching::unsubscribe);
    }
}

/// Reports a written or deleted row to all trackers.
pub(super) fn on_row_change(table: TableId, tuple: &[u8]) {
    TRACKERS.with_borrow(|all| {
        for tracker in all.iter().filter_map(Weak::upgrade).filter(|tracker| !tracker.has_missed_changes.get()) {
            tracker
                .has_missed_changes
                .set(tracker.record(table, tuple).is_err() || tracker.fresh.borrow().len() > KEYS_MAX);
        }
    });
}

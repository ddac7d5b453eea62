//! The snapshots that coordinators have pinned on this instance.
//!
//! A pin starts a read view and answers with the clock. The coordinator takes the largest answer as the snapshot's
//! timestamp, and every request that reads the snapshot brings it along.

use super::Transactions;
use crate::host::{Deadline, logical_clock};
use crate::storage::{self, read_views, watching};
use crud::Layout;
use crud::overlay::SharedOverlay;
use crud::read_view::ReadView;
use foldhash::HashMap;
use model::{Code, Error, Result, TableId, Timestamp, TransactionId};
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use transactions::intents::serialization_error;
use transactions::participant::{Horizon, ReadScope, lost_error};
use transactions::protocol::{Context, SnapshotRef, TRANSACTION_SNAPSHOT};

/// How long a table keeps its trigger after its last use, so that it is not set again for each transaction.
const LINGER_MS: u64 = 2_000;

#[derive(Default)]
pub(super) struct Snapshots {
    pinned: RefCell<BTreeMap<(TransactionId, u32), Rc<PinnedSnapshot>>>,
    count: Cell<u64>,
    /// The readable buckets, until they may have changed.
    readable: RefCell<Option<Rc<[BucketRange]>>>,
    /// The tables whose changes are watched for transactions, each with the time until which it stays so.
    watched: RefCell<HashMap<TableId, Deadline>>,
}

pub struct PinnedSnapshot {
    pub view: Rc<RefCell<ReadView>>,
    /// Its number in `read_views`.
    registration: u64,
    is_of_transaction: bool,
    /// The buckets that have been here ever since the pin.
    buckets: RefCell<Rc<[BucketRange]>>,
    has_lost_buckets: Cell<bool>,
}

impl PinnedSnapshot {
    /// A statement takes a new snapshot after this error. A transaction cannot.
    fn unusable(&self, cause: &str) -> Error {
        if self.is_of_transaction { serialization_error(cause) } else { Error::new(Code::SchemaChanged, cause) }
    }

    /// Returns the old versions of a table's changed rows.
    ///
    /// Errors: `Conflict` or `SchemaChanged` when the snapshot does not have the rows of these buckets.
    pub fn old_versions(&self, layout: &Layout, buckets: &[BucketRange]) -> Result<SharedOverlay> {
        let (view, table) = (self.view.borrow(), &layout.table);
        let versions = view.old_versions(table.id).map_err(|error| match self.is_of_transaction {
            true => serialization_error(&error.message),
            false => error,
        })?;
        let versions = versions.filter(|versions| versions.borrow().layout().table.version == table.version);
        let changed = || self.unusable(&format!("table \"{}\" was changed after the snapshot was taken", table.name));
        let own = self.buckets.borrow();
        let is_here = |range: &BucketRange| own.iter().any(|own| own.first <= range.first && range.last <= own.last);
        if layout.is_sharded() && !buckets.iter().all(is_here) {
            return Err(self.unusable(&format!("rows of table \"{}\" moved after the snapshot was taken", table.name)));
        }
        versions.cloned().ok_or_else(changed)
    }

    /// Errors: `Conflict` when rows that were read here may have been changed elsewhere.
    pub(super) fn check_no_buckets_lost(&self) -> Result<()> {
        if self.has_lost_buckets.get() { Err(self.unusable("rows moved after the snapshot was taken")) } else { Ok(()) }
    }
}

impl Snapshots {
    fn readable(&self) -> Rc<[BucketRange]> {
        let find = || storage::get().map(|storage| storage.guard.borrow().readable()).unwrap_or_default().into();
        Rc::clone(self.readable.borrow_mut().get_or_insert_with(find))
    }

    pub fn on_buckets_changed(&self) {
        self.readable.take();
        for snapshot in self.pinned.borrow().values() {
            let (before, now) = (Rc::clone(&snapshot.buckets.borrow()), self.readable());
            let common = |own: &BucketRange| {
                let overlapping = now.iter().filter(|range| range.overlaps(*own));
                overlapping
                    .map(|it| BucketRange::new(it.first.max(own.first), it.last.min(own.last)))
                    .collect::<Vec<_>>()
            };
            let kept: Rc<[BucketRange]> = before.iter().flat_map(common).collect();
            snapshot.has_lost_buckets.update(|has_lost| has_lost || kept != before);
            snapshot.buckets.replace(kept);
        }
    }

    pub fn find(&self, id: TransactionId, number: u32) -> Option<Rc<PinnedSnapshot>> {
        self.pinned.borrow().get(&(id, number)).cloned()
    }

    pub fn has_any(&self, id: TransactionId) -> bool {
        self.pinned.borrow().range((id, 0)..=(id, u32::MAX)).next().is_some()
    }

    pub fn unpin(&self, id: TransactionId, numbers: RangeInclusive<u32>) {
        let (mut pinned, keys) = (self.pinned.borrow_mut(), (id, *numbers.start())..=(id, *numbers.end()));
        while let Some((_, snapshot)) =
            pinned.range(keys.clone()).next().map(|(key, _)| *key).and_then(|key| pinned.remove_entry(&key))
        {
            read_views::end(snapshot.registration);
            // A scan that still has the view must not take it for complete.
            snapshot.view.borrow_mut().invalidate(lost_error());
        }
    }

    /// Keeps the trigger on a table for a while.
    pub fn watch(&self, table: TableId) -> Result<()> {
        let is_new = self.watched.borrow_mut().insert(table, Deadline::after_ms(LINGER_MS)).is_none();
        if is_new {
            watching::subscribe(table).inspect_err(|_| _ = self.watched.borrow_mut().remove(&table))
        } else {
            Ok(())
        }
    }

    /// Removes the triggers that are not needed any more; returns whether some remain.
    pub fn unwatch_idle(&self, has_locks: impl Fn(TableId) -> bool) -> bool {
        let mut watched = self.watched.borrow_mut();
        let idle: Vec<_> = watched.extract_if(|table, until| until.has_passed() && !has_locks(*table)).collect();
        idle.into_iter().for_each(|(table, _)| watching::unsubscribe(table));
        !watched.is_empty()
    }
}

impl Transactions {
    /// Starts a snapshot, and returns a timestamp above every commit that was acknowledged before.
    pub(super) fn pin(
        &'static self,
        context: &Context,
        number: u32,
        tables: Option<Vec<TableId>>,
        is_last: bool,
        deadline: Deadline,
    ) -> Result<Timestamp> {
        let (_request, storage) = (self.enter(context)?, storage::get()?);
        // The home of a prepared transaction may have acknowledged it with a timestamp that is not known here yet. A
        // snapshot of all tables asks all masters, so it asks that home too.
        let arrival = Horizon::Latest(logical_clock::now());
        for table in tables.iter().flatten() {
            self.await_commits(*table, ReadScope::Table, arrival, deadline)?;
        }
        let served = storage.served_tables();
        let of_users = || served.iter().filter(|it| !it.table.is_internal()).map(|it| it.table.id).collect();
        let tables: Vec<TableId> = tables.unwrap_or_else(of_users);
        // An instance that is not a master can serve only global tables.
        let is_master = storage.guard.borrow().is_master();
        let is_served = |table: &TableId| served.get(*table).is_some_and(|layout| is_master || !layout.is_sharded());
        let tables: Vec<TableId> = tables.into_iter().filter(is_served).collect();
        tables.iter().try_for_each(|table| self.snapshots.watch(*table))?;
        self.participants.borrow_mut().active(context.id)?;
        let is_of_transaction = number == TRANSACTION_SNAPSHOT;
        let view =
            ReadView::awaiting_timestamp(watching::last_change_time(), is_of_transaction && context.is_serializable);
        // The numbers of queries' own read views count up from 1.
        self.snapshots.count.update(|count| count + 1);
        let (view, registration) = (Rc::new(RefCell::new(view)), u64::MAX - self.snapshots.count.get());
        read_views::watch(storage, registration, &view, &tables)?;
        if is_last {
            view.borrow_mut().set_timestamp(logical_clock::now());
        }
        let buckets = RefCell::new(if is_master { self.snapshots.readable() } else { Rc::from([]) });
        let snapshot =
            PinnedSnapshot { view, registration, is_of_transaction, buckets, has_lost_buckets: Cell::new(false) };
        self.snapshots.unpin(context.id, number..=number);
        self.snapshots.pinned.borrow_mut().insert((context.id, number), Rc::new(snapshot));
        Ok(logical_clock::now())
    }

    /// Returns a pinned snapshot, with its timestamp set.
    ///
    /// Errors: `Conflict` or `SchemaChanged` when it is not pinned here.
    pub(super) fn snapshot(&self, id: TransactionId, snapshot: SnapshotRef) -> Result<Rc<PinnedSnapshot>> {
        logical_clock::observe(snapshot.at);
        let pinned = self.snapshots.find(id, snapshot.number).ok_or_else(|| {
            let cause = "a replicaset has changed its master, or had none, since the snapshot was taken";
            match snapshot.number {
                TRANSACTION_SNAPSHOT => serialization_error(cause),
                _ => Error::new(Code::SchemaChanged, cause),
            }
        })?;
        pinned.view.borrow_mut().set_timestamp(snapshot.at);
        Ok(pinned)
    }

    /// Waits for the commits that a read must see.
    ///
    /// Errors: `Timeout`.
    pub fn await_commits(&self, table: TableId, scope: ReadScope<'_>, horizon: Horizon, until: Deadline) -> Result<()> {
        loop {
            let Some(id) = self.participants.borrow().awaited_commit(table, scope, horizon) else { return Ok(()) };
            self.await_commit(id, until)?;
        }
    }
}

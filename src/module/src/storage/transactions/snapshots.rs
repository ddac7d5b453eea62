//! The snapshots that coordinators have pinned on this instance.
//!
//! A pin starts a read view and answers with the clock. The coordinator takes the largest answer as the snapshot's
//! timestamp, and every request that reads the snapshot brings it along.

use super::Transactions;
use super::backup_scan::NextChunk;
use super::history::{self, SnapshotCoverage, SnapshotView};
use crate::host::{Deadline, Event, logical_clock};
use crate::node::raft::applied::applied_index;
use crate::storage::{self, TableSet, watching};
use crud::Layout;
use crud::overlay::SharedOverlay;
use crud::read_view::ReadView;
use foldhash::HashMap;
use model::table::TASK_VIEW_NAME;
use model::{Code, Error, Result, TableId, Timestamp, TransactionId};
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::{Rc, Weak};
use transactions::drain::Resource;
use transactions::intents::serialization_error;
use transactions::participant::{Horizon, ReadScope, StuckCommits, lost_error};
use transactions::protocol::{Context, SnapshotRef, TRANSACTION_SNAPSHOT};
use transactions::snapshot_buckets::SnapshotBuckets;

/// How long a table keeps its trigger after its last use, so that it is not set again for each transaction.
const LINGER_MS: u64 = 2_000;
/// How long a snapshot that lacks a replicaset waits for prepared transactions.
const IN_DOUBT_MS: u64 = 500;
/// How long a master with moves may take to apply the Raft entries that a snapshot includes.
const CATCH_UP_MS: u64 = 1_000;

/// The pinned snapshots of this instance, and the tables whose changes are watched for them.
pub(super) struct Snapshots {
    pinned: RefCell<BTreeMap<(TransactionId, u32), Rc<PinnedSnapshot>>>,
    /// The readable buckets, until they may have changed.
    readable: RefCell<Option<Rc<[BucketRange]>>>,
    /// The tables whose changes are watched for transactions, each with the time until which it stays so.
    watched: RefCell<HashMap<TableId, Deadline>>,
    /// A set of tables that are all among `watched`, if it is not outdated.
    watched_set: RefCell<Weak<TableSet>>,
    /// The timestamp of the last commit here that the Raft log has decided.
    pub last_raft_commit: Cell<Timestamp>,
    /// Fires when the catalog changes, and when a snapshot of moved buckets ends.
    changed: Event,
}

/// This instance's part of a snapshot of the cluster.
pub struct PinnedSnapshot {
    pub(super) rows: Rc<SnapshotView>,
    is_serializable: bool,
    is_of_transaction: bool,
    buckets: RefCell<SnapshotBuckets>,
    /// Whether it has opened all the scans that it will run. These keep the rows that they need.
    pub(super) has_opened_all_scans: Cell<bool>,
    /// The scans of a backup, between two of its requests.
    pub(super) backup_scan: RefCell<Option<NextChunk>>,
}

impl PinnedSnapshot {
    /// A statement takes a new snapshot after this error. A transaction cannot.
    fn unusable(&self, cause: &str) -> Error {
        if self.is_of_transaction { serialization_error(cause) } else { Error::new(Code::SchemaChanged, cause) }
    }

    /// Returns the old versions of a table's changed rows.
    ///
    /// Errors: `Conflict` or `SchemaChanged` when the snapshot does not have the rows of these buckets; `Unsupported`.
    pub fn old_versions(&self, layout: &Layout, buckets: &[BucketRange]) -> Result<SharedOverlay> {
        let table = &layout.table;
        if self.is_of_transaction && table.is_internal() {
            // Tasks change so often that their old versions would soon exceed the limit of every snapshot.
            let message = format!("{TASK_VIEW_NAME} cannot be read at REPEATABLE READ or SERIALIZABLE");
            return Err(Error::new(Code::Unsupported, message).with_hint("read it at READ COMMITTED"));
        }
        if self.is_of_transaction
            && model::temporary::is_temporary(&table.name)
            && let Some(current) = storage::get()?.tables().get(table.id)
            && let Some(versions) = self.rows.versions_of_new_temporary_table(current)?
        {
            return Ok(versions);
        }
        let versions = self.rows.old_versions(table.id).map_err(|error| match self.is_of_transaction {
            true => serialization_error(&error.message),
            false => error,
        })?;
        let versions = match versions.filter(|versions| versions.borrow().layout().table.version == table.version) {
            None => self.versions_beside_draft(layout)?,
            found => found,
        };
        let changed = || self.unusable(&format!("table \"{}\" was changed after the snapshot was taken", table.name));
        let (own, at) = (self.buckets.borrow(), self.rows.view.borrow().timestamp());
        if layout.is_sharded() && !buckets.iter().all(|range| own.has_rows(*range, at)) {
            return Err(self.unusable(&format!("rows of table \"{}\" moved after the snapshot was taken", table.name)));
        }
        versions.ok_or_else(changed)
    }

    /// Returns the old versions if only a draft has changed the definition, or has created the table. A draft changes
    /// no stored row, and nobody else writes its own tables.
    fn versions_beside_draft(&self, layout: &Layout) -> Result<Option<SharedOverlay>> {
        let (tables, id, version) = (storage::get()?.tables(), layout.table.id, layout.table.version);
        let is_kept = tables.committed(id).map(|it| it.table.version) == self.rows.committed_version(id);
        let current = tables.for_reader(id, version).filter(|it| is_kept && it.table.version == version);
        current.map_or(Ok(None), |current| self.rows.versions_in_layout(current))
    }

    /// Checks that none of the snapshot's buckets has moved to another replicaset.
    ///
    /// Errors: `Conflict` when rows that were read here may have been changed elsewhere.
    pub(super) fn check_no_buckets_lost(&self) -> Result<()> {
        if self.buckets.borrow().has_departed_buckets() {
            Err(self.unusable("rows moved after the snapshot was taken"))
        } else {
            Ok(())
        }
    }
}

impl Snapshots {
    pub fn new() -> Result<Self> {
        let (pinned, readable, watched, watched_set, last_raft_commit) = Default::default();
        Ok(Self { pinned, readable, watched, watched_set, last_raft_commit, changed: Event::new()? })
    }

    fn readable(&self) -> Rc<[BucketRange]> {
        let find = || storage::get().map(|storage| storage.guard.borrow().readable()).unwrap_or_default().into();
        Rc::clone(self.readable.borrow_mut().get_or_insert_with(find))
    }

    /// Called while the entries up to `index` are being applied. Any of them may have changed an owner.
    pub fn on_buckets_changed(&self, index: u64) {
        self.readable.take();
        let last_index = applied_index().min(index.saturating_sub(1));
        self.pinned.borrow().values().for_each(|it| it.buckets.borrow_mut().set_owned(&self.readable(), last_index));
        self.changed.notify_all();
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
            snapshot.rows.end(lost_error());
            if snapshot.buckets.borrow().has_departed_buckets() {
                self.changed.notify_all();
            }
        }
    }

    /// Keeps the trigger on a table for a while.
    pub fn watch(&self, table: TableId) -> Result<()> {
        let is_new = self.watched.borrow_mut().insert(table, Deadline::after_ms(LINGER_MS)).is_none();
        if is_new {
            watching::acquire_trigger(table).inspect_err(|_| _ = self.watched.borrow_mut().remove(&table))
        } else {
            Ok(())
        }
    }

    /// Like `watch`, for all tables of a snapshot.
    fn watch_all(&self, coverage: &SnapshotCoverage) -> Result<()> {
        let (layouts, is_whole) = (&coverage.layouts, coverage.only.is_none() && coverage.has_sharded);
        if is_whole && self.watched_set.borrow().as_ptr() == Rc::as_ptr(layouts) {
            return Ok(());
        }
        let all = || layouts.iter().map(|layout| layout.table.id).collect();
        let tables = coverage.only.clone().unwrap_or_else(all).into_iter();
        tables.filter(|table| coverage.layout(*table).is_some()).try_for_each(|table| self.watch(table))?;
        if is_whole {
            self.watched_set.replace(Rc::downgrade(layouts));
        }
        Ok(())
    }

    /// Removes the triggers that are not needed any more; returns whether some remain.
    pub fn unwatch_idle(&self, has_locks: impl Fn(TableId) -> bool) -> bool {
        let mut watched = self.watched.borrow_mut();
        let is_idle = |table: &TableId, until: &mut Deadline| {
            if until.has_passed() && (history::is_pinned(*table) || has_locks(*table)) {
                *until = Deadline::after_ms(LINGER_MS);
            }
            until.has_passed()
        };
        for (table, _) in watched.extract_if(is_idle) {
            self.watched_set.take();
            watching::release_trigger(table);
        }
        !watched.is_empty()
    }
}

/// Waits a while to learn which of this master's moves had ended at a timestamp. A master that lags for longer serves
/// the snapshot without those buckets.
fn await_ended_moves(at: Timestamp, deadline: Deadline) -> Result<()> {
    if storage::get()?.has_unserved_rows.get() {
        _ = super::await_applied(at, deadline.min(Deadline::after_ms(CATCH_UP_MS)));
    }
    Ok(())
}

/// Waits for the snapshots that may read the rows of buckets that have moved away. Those that remain at the deadline,
/// or once `is_urgent` holds, lose these rows.
pub fn await_readers_of(moved: BucketRange, deadline: Deadline, is_urgent: impl Fn() -> bool) {
    let Some(all) = super::existing() else { return };
    let pinned = &all.snapshots.pinned;
    let is_reader =
        |it: &Rc<PinnedSnapshot>| !it.has_opened_all_scans.get() && it.buckets.borrow().needs_rows_of(moved);
    let is_over = || (is_urgent() || !pinned.borrow().values().any(is_reader)).then_some(());
    _ = all.snapshots.changed.wait_until(deadline, "snapshots of buckets that moved", is_over);
    release_moved_rows(moved);
}

/// Takes the rows of buckets that have moved away from all snapshots, so that they can be deleted.
pub fn release_moved_rows(moved: BucketRange) {
    let Some(all) = super::existing() else { return };
    all.snapshots.pinned.borrow().values().for_each(|it| it.buckets.borrow_mut().forget_rows_of(moved));
    all.snapshots.changed.notify_all();
}

impl Transactions {
    /// Starts a snapshot, and returns a timestamp above every commit that was acknowledged before.
    pub(super) fn pin(
        &'static self,
        context: &Context,
        number: u32,
        mut tables: Option<Vec<TableId>>,
        as_master: bool,
        is_partial: bool,
        deadline: Deadline,
    ) -> Result<Timestamp> {
        // An earlier attempt at the same snapshot must not count as something that the transaction holds.
        self.snapshots.unpin(context.id, number..=number);
        self.check_admitted(context.id, Resource::Snapshots)?;
        let (_request, storage) = (self.enter(context)?, storage::get()?);
        await_ended_moves(logical_clock::now(), deadline)?;
        // The home of a prepared transaction may have acknowledged it with a timestamp that is not known here yet. A
        // snapshot of all tables asks all masters, so it asks that home too, unless it is partial.
        let arrival = Horizon::Latest(logical_clock::now());
        for table in tables.iter().flatten() {
            self.await_commits(*table, ReadScope::Table, arrival, StuckCommits::Overlay, deadline)?;
        }
        let in_doubt = if is_partial { self.tables_in_doubt(arrival, deadline) } else { Vec::new() };
        let is_of_transaction = number == TRANSACTION_SNAPSHOT;
        let is_serializable = is_of_transaction && context.is_serializable;
        while let Some(id) = self.raft_commit_from(Timestamp::MAX).filter(|_| is_serializable) {
            self.await_commit(id, deadline)?;
        }
        if as_master {
            storage.check_serving()?;
        }
        let is_master = storage.guard.borrow().is_master();
        tables.iter_mut().for_each(|tables| tables.sort_unstable());
        let coverage = SnapshotCoverage { layouts: storage.served_tables(), only: tables, has_sharded: is_master };
        self.snapshots.watch_all(&coverage)?;
        self.participants.borrow_mut().active(context.id)?;
        let mut view = ReadView::starting_at(watching::last_change_time());
        let undecided = || Error::new(Code::Conflict, "a commit to a table was in doubt when the snapshot was taken");
        in_doubt.into_iter().for_each(|table| view.invalidate_table(table, undecided()));
        let rows = SnapshotView::begin(view, coverage, is_serializable);
        let buckets = SnapshotBuckets::new(if is_master { self.snapshots.readable() } else { Rc::from([]) }).into();
        let (has_opened_all_scans, backup_scan) = Default::default();
        let snapshot =
            PinnedSnapshot { rows, is_serializable, is_of_transaction, buckets, has_opened_all_scans, backup_scan };
        self.snapshots.unpin(context.id, number..=number);
        self.snapshots.pinned.borrow_mut().insert((context.id, number), Rc::new(snapshot));
        Ok(logical_clock::now())
    }

    /// Waits a while for the transactions that are prepared, and returns the tables of those that remain.
    fn tables_in_doubt(&self, arrival: Horizon, deadline: Deadline) -> Vec<TableId> {
        let (until, mut tables) = (deadline.min(Deadline::after_ms(IN_DOUBT_MS)), BTreeSet::new());
        tables.extend(self.participants.borrow().commits().flat_map(|(.., it)| it.intents.keys()));
        tables
            .into_iter()
            .filter(|table| {
                self.await_commits(*table, ReadScope::Table, arrival, StuckCommits::Overlay, until).is_err()
            })
            .collect()
    }

    /// Returns a transaction that awaits its decision by the Raft log, and was prepared here at or below a timestamp.
    fn raft_commit_from(&self, at: Timestamp) -> Option<TransactionId> {
        let participants = self.participants.borrow();
        participants.commits().find(|(_, from, it)| it.is_decided_by_raft && *from <= at).map(|(id, ..)| id)
    }

    /// Takes note of a snapshot's timestamp.
    ///
    /// A transaction that changes global tables validates its reads before it gets its timestamp from the Raft log. A
    /// serializable snapshot between the two could show a later change of those rows without that transaction, which
    /// fits no serial order.
    ///
    /// Errors: `NotReady` when the snapshot must be taken again; as `snapshot`.
    pub(super) fn set_timestamp(&self, id: TransactionId, snapshot: SnapshotRef) -> Result<()> {
        let pinned = self.snapshot(id, snapshot)?;
        let is_between =
            self.raft_commit_from(snapshot.at).is_some() || self.snapshots.last_raft_commit.get() > snapshot.at;
        if pinned.is_serializable && is_between {
            return Err(Error::new(Code::NotReady, "a transaction that changes global tables is committing"));
        }
        await_ended_moves(snapshot.at, Deadline::NEVER)?;
        if !pinned.buckets.borrow().is_complete(snapshot.at) {
            return Err(Error::new(Code::NotReady, "buckets have moved while the snapshot was taken"));
        }
        Ok(())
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
        pinned.rows.view.borrow_mut().set_timestamp(snapshot.at);
        Ok(pinned)
    }

    /// Waits for the commits that a read must see.
    ///
    /// Errors: `Timeout`.
    pub fn await_commits(
        &self,
        table: TableId,
        scope: ReadScope<'_>,
        horizon: Horizon,
        stuck: StuckCommits,
        until: Deadline,
    ) -> Result<()> {
        let awaited = || self.participants.borrow().find_awaited_commit(table, scope, horizon, stuck);
        while let Some(id) = awaited() {
            self.await_commit(id, until)?;
        }
        Ok(())
    }
}

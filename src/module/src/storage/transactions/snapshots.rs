//! The snapshots that coordinators have pinned on this instance.
//!
//! A pin starts a read view and answers with the clock. The coordinator takes the largest answer as the snapshot's
//! timestamp, and every request that reads the snapshot brings it along.

use super::Transactions;
use super::backup_scan::NextChunk;
use super::history::{self, SnapshotCoverage, SnapshotView};
use super::redefinition::Progress;
use crate::host::{Deadline, Event, fiber, logical_clock};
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
    /// Counts the transactions that share `rows`, which end with the last.
    sharers: Rc<Cell<usize>>,
    /// The position in the history up to which its transaction's reads are validated.
    pub(super) validated: Cell<u64>,
    /// The definitions that its old versions were last adapted to.
    adapted_to: RefCell<Weak<TableSet>>,
    is_serializable: bool,
    is_of_transaction: bool,
    buckets: RefCell<SnapshotBuckets>,
    /// Whether it has opened all the scans that it will run. These keep the rows that they need.
    pub(super) has_opened_all_scans: Cell<bool>,
    /// The scans of a backup, between two of its requests.
    pub(super) backup_scan: RefCell<Option<NextChunk>>,
}

impl PinnedSnapshot {
    fn new(rows: Rc<SnapshotView>, buckets: SnapshotBuckets, is_of_transaction: bool, is_serializable: bool) -> Self {
        let (has_opened_all_scans, backup_scan, validated, adapted_to) = Default::default();
        let (buckets, sharers) = (buckets.into(), Rc::new(Cell::new(1)));
        Self {
            rows,
            sharers,
            validated,
            adapted_to,
            is_serializable,
            is_of_transaction,
            buckets,
            has_opened_all_scans,
            backup_scan,
        }
    }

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
            None => self.versions_of_other_definition(layout)?,
            found => found,
        };
        let changed = || self.unusable(&format!("table \"{}\" was changed after the snapshot was taken", table.name));
        let (own, at) = (self.buckets.borrow(), self.rows.view.borrow().timestamp());
        if layout.is_sharded() && !buckets.iter().all(|range| own.has_rows(*range, at)) {
            return Err(self.unusable(&format!("rows of table \"{}\" moved after the snapshot was taken", table.name)));
        }
        versions.ok_or_else(changed)
    }

    /// Returns the old versions if they fit the committed definition, or if a draft has created the table. A draft changes
    /// no stored row, and nobody else writes its own tables.
    fn versions_of_other_definition(&self, layout: &Layout) -> Result<Option<SharedOverlay>> {
        let (tables, id, version) = (storage::get()?.tables(), layout.table.id, layout.table.version);
        let current = tables.for_reader(id, version).filter(|it| it.table.version == version);
        match (self.adapt(&tables, id), current) {
            (Progress::Impossible, _) => Ok(None),
            (Progress::Done, Some(current)) => self.rows.versions_in_layout(current),
            // The statement was planned before the last change.
            (Progress::Done, None) if self.rows.committed_version(id).is_some_and(|pinned| pinned <= version) => {
                self.rows.old_versions(id)
            }
            _ => Err(Error::new(Code::SchemaChanged, format!("table \"{}\" has just been changed", layout.table.name))),
        }
    }

    /// Takes one step toward reading a table with its committed definition.
    fn adapt(&self, tables: &TableSet, id: TableId) -> Progress {
        match tables.committed(id) {
            committed if committed.map(|it| it.table.version) == self.rows.committed_version(id) => Progress::Done,
            Some(layout) if self.is_of_transaction => {
                self.rows.adapt_to(layout, layout.is_sharded() && self.buckets.borrow().has_departed_buckets())
            }
            _ => Progress::Impossible,
        }
    }

    /// Adapts the old versions of all tables whose definitions have changed. It must be attached. May yield.
    pub(super) fn follow_definitions(&self) -> Result<()> {
        let storage = storage::get()?;
        if !self.is_of_transaction
            || self.adapted_to.replace(Rc::downgrade(&storage.tables())).as_ptr() == Rc::as_ptr(&storage.tables())
        {
            return Ok(());
        }
        let watched = self.rows.view.borrow().tables();
        for id in watched {
            while self.adapt(&storage.tables(), id) == Progress::Unfinished {
                fiber::sleep_zero();
            }
        }
        Ok(())
    }

    /// Checks that the history shows all changes of a table's rows in a form that reads can be validated against.
    ///
    /// Errors: `Conflict`.
    pub(super) fn check_changes_are_known(&self, layout: &Layout) -> Result<()> {
        let (tables, id) = (storage::get()?.tables(), layout.table.id);
        // The tuples in the history are not adapted, so their keys in a new index may be incomplete.
        let is_redefined = tables.committed(id).map(|it| it.table.version) != self.rows.committed_version(id);
        let has_added_key = || {
            layout.table.indexes.iter().flat_map(|it| &it.columns).any(|at| layout.table.columns[*at].added.is_some())
        };
        if is_redefined && (has_added_key() || self.adapt(&tables, id) != Progress::Done) {
            return Err(
                self.unusable(&format!("table \"{}\" was changed after the snapshot was taken", layout.table.name))
            );
        }
        self.old_versions(layout, &[]).map(drop)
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
            snapshot.sharers.update(|count| count - 1);
            if snapshot.sharers.get() == 0 {
                snapshot.rows.end(lost_error());
            }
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

/// Whether a backup is copying tuples as they are stored.
pub fn has_backup_scan() -> bool {
    super::existing().is_some_and(|all| all.snapshots.pinned.borrow().values().any(|it| it.has_opened_all_scans.get()))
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
        let buckets = SnapshotBuckets::new(if is_master { self.snapshots.readable() } else { Rc::from([]) });
        let snapshot = PinnedSnapshot::new(rows, buckets, is_of_transaction, is_serializable);
        self.snapshots.unpin(context.id, number..=number);
        self.snapshots.pinned.borrow_mut().insert((context.id, number), Rc::new(snapshot));
        Ok(logical_clock::now())
    }

    /// Handles `Request::ShareSnapshot`.
    ///
    /// Errors: `Conflict` when the exporter's snapshot has ended here.
    pub(super) fn share_snapshot(
        &'static self,
        context: &Context,
        exporter: Option<TransactionId>,
        deadline: Deadline,
    ) -> Result<()> {
        let (reference, _request) = (context.snapshot.ok_or_else(lost_error)?, self.enter(context)?);
        let snapshot = match exporter {
            Some(exporter) => {
                let original = self.snapshot(exporter, reference)?;
                let (rows, buckets) = (Rc::clone(&original.rows), original.buckets.borrow().clone());
                original.sharers.update(|count| count + 1);
                PinnedSnapshot {
                    sharers: Rc::clone(&original.sharers),
                    ..PinnedSnapshot::new(rows, buckets, true, context.is_serializable)
                }
            }
            None => self.pin_unchanged_global_tables(context, reference.at, deadline)?,
        };
        self.snapshots.unpin(context.id, reference.number..=reference.number);
        self.snapshots.pinned.borrow_mut().insert((context.id, reference.number), Rc::new(snapshot));
        Ok(())
    }

    /// Starts a snapshot for a timestamp in the past.
    fn pin_unchanged_global_tables(
        &self,
        context: &Context,
        at: Timestamp,
        deadline: Deadline,
    ) -> Result<PinnedSnapshot> {
        super::await_applied(at, deadline)?;
        self.participants.borrow_mut().active(context.id)?;
        let coverage = SnapshotCoverage { layouts: storage::get()?.served_tables(), only: None, has_sharded: false };
        self.snapshots.watch_all(&coverage)?;
        let (mut view, state) = (ReadView::starting_at(watching::last_change_time()), crate::node::get()?.state());
        let cause = "a global table has changed between the export of the snapshot and its import on this replica";
        let global = coverage.layouts.iter().filter(|layout| !layout.is_sharded()).map(|layout| layout.table.id);
        // Rows are written before the catalog of their entry is published.
        let is_newer =
            |id| logical_clock::last_change(id).index > state.index || state.global_commits.last_write(id) > at.index;
        global.filter(|id| is_newer(*id)).for_each(|id| view.invalidate_table(id, Error::new(Code::Conflict, cause)));
        let rows = SnapshotView::begin(view, coverage, context.is_serializable);
        Ok(PinnedSnapshot::new(rows, SnapshotBuckets::new(Rc::from([])), true, context.is_serializable))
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

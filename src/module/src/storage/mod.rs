//! Storage: this instance's rows in box spaces, and the buckets that it serves.
//!
//! It runs operations, selections and scans whose keys are already encoded for box, and returns tuples and counts. The
//! catalog decides which buckets may be read and written, and `install` is called after each catalog change. The rules
//! themselves are in the crate `crud`.

pub mod batch;
pub mod bucket_audit;
pub mod columns;
mod constraints;
mod fragments;
pub mod global;
pub mod holds;
mod in_flight;
mod index_build;
pub mod procedure;
pub mod programs;
pub mod read_views;
pub mod relocating;
pub mod replica;
pub mod sample;
pub mod scan;
pub mod select;
pub mod spaces;
mod store;
pub mod table_locks;
mod table_set;
pub mod tracker;
pub mod transactions;
pub mod truncation;
pub mod undo;
mod visible_rows;
pub mod watching;

use crate::host::{Deadline, Event, fiber, txn};
use crate::local::disk_full;
use crate::replication::acks;
use crate::replication::lease;
use catalog::{Move, MoveId, State};
use crud::batch::Tables;
use crud::{BucketGuard, BucketState};
use foldhash::HashMap;
use model::{BucketId, Code, Error, InstanceName, Result, TableId};
use sharding::{BucketRange, MovePhase};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;

pub use constraints::{locked_as_needs_transaction, needs_transaction_error};
use in_flight::{Barrier, InFlightWrites};
pub use store::{BoxCursor, BoxStore};
pub use table_set::{TableSet, lost_table_error};
use truncation::Truncations;

/// The buckets that were read while they had unconfirmed writes, each with its count of in-doubt writes.
#[derive(Default)]
struct UnconfirmedReads {
    buckets: Vec<(BucketId, u32)>,
    tenure: u64,
}

/// The tables and buckets that this instance serves. There is one per process, on the tx thread.
pub struct Storage {
    pub guard: RefCell<BucketGuard>,
    tables: RefCell<Rc<TableSet>>,
    /// The tables whose rows may be read and written.
    served_tables: RefCell<Rc<TableSet>>,
    /// The truncation marks, which are stored with the rows.
    pub truncations: Truncations,
    /// Global tables whose rows this instance is still receiving.
    unreadable: RefCell<BTreeSet<TableId>>,
    /// Tables whose spaces were found to be missing.
    lost: RefCell<BTreeSet<TableId>>,
    pub in_flight: InFlightWrites,
    /// Outgoing moves whose buckets are closed for writes.
    closed: RefCell<HashMap<MoveId, BucketRange>>,
    /// Finished incoming moves whose source has confirmed that it no longer serves the buckets.
    released: RefCell<HashSet<MoveId>>,
    /// Whether an incoming or outgoing move may have put or left rows of unserved buckets in the spaces.
    has_unserved_rows: Cell<bool>,
    bucket_audit: bucket_audit::BucketAudit,
    /// Fires when a write or a scan ends.
    pub operation_ended: Event,
    /// Fires when the catalog, or the buckets that take writes here, may have changed.
    pub reassigned: Event,
}

tx_local! {
    static STORAGE: OnceCell<&'static Storage> = const { OnceCell::new() };
}

/// This instance's storage. It serves nothing before the first `apply_catalog`.
///
/// Errors: `Storage` when there is no memory.
pub fn get() -> Result<&'static Storage> {
    STORAGE.with(|cell| match cell.get() {
        Some(storage) => Ok(*storage),
        None => {
            // After a failed commit Tarantool rolls changes back without firing triggers.
            txn::on_failed_commit(|error| {
                watching::invalidate_views_and_caches(None);
                disk_full::on_write_failed();
                index_build::on_failed_commit();
                transactions::on_failed_commit(error.sqlstate() == model::sqlstate::DISK_FULL);
            });
            let storage: &'static Storage = Box::leak(Box::new(Storage {
                guard: RefCell::new(BucketGuard::new("")),
                tables: RefCell::default(),
                served_tables: RefCell::default(),
                truncations: Truncations::default(),
                unreadable: RefCell::default(),
                lost: RefCell::default(),
                in_flight: InFlightWrites::default(),
                closed: RefCell::default(),
                released: RefCell::default(),
                has_unserved_rows: Cell::new(false),
                bucket_audit: bucket_audit::BucketAudit::default(),
                operation_ended: Event::new()?,
                reassigned: Event::new()?,
            }));
            Ok(*cell.get_or_init(|| storage))
        }
    })
}

/// Waits in the background until all members in sync have the rows that this instance had when it became master. Until
/// then, or if the wait fails, each read does its own wait.
fn settle_inherited(tenure: u64) {
    let wait = move || -> Result<()> {
        acks::await_visible_rows_replicated()?;
        get()?.guard.borrow_mut().confirm_inherited_writes(tenure);
        Ok(())
    };
    let spawned = fiber::spawn("pico_inherited", move || {
        if let Err(error) = wait() {
            log::warn!("storage: could not confirm that the new master's rows are replicated: {error}");
        }
    });
    if let Err(error) = spawned {
        log::warn!("storage: cannot start the fiber that waits for replication of the new master's rows: {error}");
    }
}

impl Storage {
    /// The current tables. The returned set stays unchanged when the catalog changes later.
    pub fn tables(&self) -> Rc<TableSet> {
        Rc::clone(&self.tables.borrow())
    }

    /// The tables whose rows may be read and written: all but those that wait for a truncation.
    pub fn served_tables(&self) -> Rc<TableSet> {
        Rc::clone(&self.served_tables.borrow())
    }

    /// Sets the global tables that must not be read. Takes effect at the next `apply_catalog`.
    pub fn set_unreadable(&self, tables: BTreeSet<TableId>) {
        *self.unreadable.borrow_mut() = tables;
    }

    /// Records that a table's space is missing, which takes effect at the next `apply_catalog`. Returns false if
    /// already recorded.
    pub fn mark_space_missing(&self, table: TableId) -> bool {
        self.lost.borrow_mut().insert(table)
    }

    /// Waits for all running operations to end: an operation on vinyl may still use an earlier table definition.
    /// Whenever `is_due` holds meanwhile, it runs work that they may be waiting for.
    ///
    /// Errors: `Cancelled`; those of the work.
    pub fn await_operations(&self, is_due: impl Fn() -> bool, work: impl Fn() -> Result<()>) -> Result<()> {
        let barrier = self.in_flight.barrier(|_| false);
        while !barrier.is_passed() {
            let has_news = || (barrier.is_passed() || is_due()).then_some(());
            self.operation_ended.wait_until(Deadline::NEVER, "writes and functions under way", has_news)?;
            if is_due() {
                work()?;
            }
        }
        Ok(())
    }

    fn await_barrier(&self, barrier: &Barrier, deadline: Deadline) -> Result<()> {
        self.operation_ended
            .wait_until(deadline, "writes and functions under way", || barrier.is_passed().then_some(()))
    }

    /// Waits for the end of all scans that have begun. Errors: `Cancelled`.
    pub fn await_scans(&self) -> Result<()> {
        let begun: Vec<_> = self.guard.borrow().scans().collect();
        let are_over =
            || self.guard.borrow().scans().next().is_none_or(|oldest| !begun.contains(&oldest)).then_some(());
        self.operation_ended.wait_until(Deadline::NEVER, "earlier scans", are_over)
    }

    /// Returns a table's version and the number of times it was emptied; None when it is not served. If either changes
    /// during a read, the reader may have missed rows.
    fn generation(&self, table: TableId) -> Option<(u64, u64)> {
        let served = self.served_tables();
        served.get(table).map(|layout| (layout.table.version, self.truncations.truncation_count(table)))
    }

    /// Checks that this instance has the rows of a table.
    ///
    /// Errors: `SchemaChanged` while the rows of a global table are still being received; `Corrupted` when they are
    /// lost.
    pub fn check_readable(&self, table: TableId) -> Result<()> {
        if self.lost.borrow().contains(&table) {
            return Err(self.served_tables().missing_table_error(table));
        }
        match self.unreadable.borrow().contains(&table) {
            false => Ok(()),
            true => Err(Error::new(Code::SchemaChanged, "this instance is still receiving the table's rows")),
        }
    }

    /// Whether every table is served, apart from those whose space is lost: none is waiting for a TRUNCATE to be
    /// applied.
    fn serves_all(&self) -> bool {
        self.served_tables.borrow().count_with_lost() == self.tables.borrow().count_with_lost()
    }

    /// Whether the spaces may contain rows that this instance does not serve.
    pub fn has_unserved_rows(&self) -> bool {
        self.has_unserved_rows.get()
            || !self.bucket_audit.has_only_own_rows.get()
            || !self.guard.borrow().missing().is_empty()
    }

    /// Checks whether the lease is still valid. Must precede anything that only a master may do.
    pub fn check_lease(&self) {
        self.guard.borrow_mut().set_lease(lease::is_valid());
    }

    /// Errors: `NoMaster` unless this instance is the master and has its lease.
    fn check_serving(&self) -> Result<()> {
        self.check_lease();
        self.guard.borrow().check_master()
    }

    /// Waits until all rows read from these buckets are replicated to the members in sync. Yields only if some may not
    /// be.
    ///
    /// Errors: `Timeout`.
    pub fn await_replicated(&self, buckets: &[BucketRange]) -> Result<()> {
        let mut reads = UnconfirmedReads::default();
        self.note_reads(buckets, &mut reads);
        self.await_confirmed(&reads)
    }

    /// Notes which of these buckets have rows that may not be replicated yet. Must follow the read without a yield.
    fn note_reads(&self, buckets: &[BucketRange], reads: &mut UnconfirmedReads) {
        let guard = self.guard.borrow();
        reads.buckets.extend(guard.unconfirmed_buckets_in(buckets));
        reads.tenure = guard.tenure();
    }

    /// Waits until the rows that these reads saw are replicated.
    ///
    /// Errors: `Timeout`.
    fn await_confirmed(&self, reads: &UnconfirmedReads) -> Result<()> {
        if reads.buckets.is_empty() {
            return Ok(());
        }
        acks::await_visible_rows_replicated().map(|()| self.note_confirmed(reads))
    }

    /// Records that all writes which these reads saw are replicated.
    fn note_confirmed(&self, reads: &UnconfirmedReads) {
        let mut guard = self.guard.borrow_mut();
        guard.confirm_in_doubt_writes(&reads.buckets);
        guard.confirm_inherited_writes(reads.tenure);
    }

    /// Like `await_replicated`, for all buckets served here.
    ///
    /// Errors: `Timeout`.
    pub fn await_all_replicated(&self) -> Result<()> {
        let readable = self.guard.borrow().readable();
        self.await_replicated(&readable)
    }

    /// Applies a catalog state. `is_writable`: whether box accepts writes.
    pub fn apply_catalog(&self, state: &State, me: &InstanceName, is_writable: bool) {
        let tables = self.tables().updated(state);
        table_locks::apply_catalog(state, &self.tables(), &tables, is_writable);
        relocating::unblock_tables_if_stage_ended(state);
        let due = self.truncations.pending(state);
        let unreadable = self.unreadable.borrow();
        let stays_lost = |id: &TableId| {
            tables.get(*id).is_some()
                && spaces::has_space_disappeared(*id, state.schema.truncated.get(id).copied()).unwrap_or(true)
        };
        self.lost.borrow_mut().retain(stays_lost);
        let lost = self.lost.borrow().clone();
        let serves_all = due.is_empty() && unreadable.is_empty() && lost.is_empty();
        let served = if serves_all { Rc::clone(&tables) } else { Rc::new(tables.without(&due, &unreadable, &lost)) };
        *self.tables.borrow_mut() = tables;
        *self.served_tables.borrow_mut() = served;
        let Some(instance) = state.topology.instances.get(me) else { return };
        let replicaset = state.topology.replicasets.get(&instance.replicaset);
        let is_master = is_writable
            && transactions::recovery::is_restored()
            && replicaset.is_some_and(|r| r.master.as_ref() == Some(me));
        let tables = self.tables();
        columns::apply_catalog(state, |table| {
            let layout = tables.get(table).filter(|layout| is_master || !layout.is_sharded());
            layout
                .filter(|layout| !lost.contains(&table) && !tables.is_drafted(table) && !layout.table.is_relocating())
                .map(|layout| layout.table.version)
        });
        let Some(map) = state.placement.map(&instance.tier) else { return };
        let missing = self.find_missing_buckets(state, instance, is_master);
        let mut guard = self.guard.borrow_mut();
        guard.set_instance(me.as_str());
        if let Some(missing) = missing {
            guard.set_missing(missing);
        }
        let has_lost_mastership = guard.is_master() && !is_master;
        let begins = guard.set_version(state.version, map.buckets(), is_master);
        for range in map.ranges() {
            let is_mine = range.replicaset == instance.replicaset;
            guard.set_state(range.buckets, if is_mine { BucketState::Active } else { BucketState::Foreign });
        }
        let moves: Vec<&Move> = state.placement.moves.values().filter(|m| m.tier == instance.tier).collect();
        self.forget_moves(&moves);
        let mut has_moves = false;
        let mut moving = Vec::new();
        for m in moves {
            if m.from == instance.replicaset || m.to == instance.replicaset {
                has_moves = true;
                moving.push(m.buckets);
            }
            if let Some(in_move) = self.state_in_move(m, m.from == instance.replicaset, m.to == instance.replicaset) {
                guard.set_state(m.buckets, in_move);
            }
        }
        self.has_unserved_rows.set(has_moves);
        drop(guard);
        transactions::on_catalog_change(state, has_lost_mastership);
        watching::watch_constrained_tables(&self.served_tables(), is_master);
        if let Some(tenure) = begins {
            settle_inherited(tenure);
            self.look_for_foreign_rows(tenure, bucket_audit::foreign_buckets(map, &instance.replicaset, &moving));
        }
        self.operation_ended.notify_all();
        self.reassigned.notify_all();
    }

    /// Returns the local state of a move's buckets; None when the move does not affect it.
    fn state_in_move(&self, m: &Move, is_source: bool, is_destination: bool) -> Option<BucketState> {
        match m.phase {
            MovePhase::Copying if is_source && self.closed.borrow().contains_key(&m.id) => Some(BucketState::ReadOnly),
            MovePhase::Copying if is_destination => Some(BucketState::Receiving),
            MovePhase::Finished if is_destination && !self.released.borrow().contains(&m.id) => {
                Some(BucketState::ReadOnly)
            }
            _ => None,
        }
    }

    fn forget_moves(&self, moves: &[&Move]) {
        let is_there = |id: &MoveId| moves.iter().any(|m| m.id == *id);
        self.closed.borrow_mut().retain(|id, _| is_there(id));
        self.released.borrow_mut().retain(is_there);
    }

    /// Stops writes to the buckets of an outgoing move, and waits for the writes in flight and for the transactions
    /// with locks in them.
    ///
    /// Errors: `Timeout`, `NotReady`; the buckets are still closed then.
    pub fn pause_writes(&self, id: MoveId, buckets: BucketRange, deadline: Deadline) -> Result<()> {
        self.closed.borrow_mut().insert(id, buckets);
        self.guard.borrow_mut().set_state(buckets, BucketState::ReadOnly);
        self.reassigned.notify_all();
        transactions::locks::await_unlocked(buckets, deadline)?;
        let is_quiet = || (self.guard.borrow().writes_in_flight(buckets) == 0).then_some(());
        self.operation_ended.wait_until(deadline, "the last writes to buckets that move", is_quiet)?;
        // Rows that a failover could still undo here must not leave: the rest of their commit would be undone alone.
        self.await_replicated(&[buckets])
    }

    /// The closed buckets of the outgoing move that has this bucket.
    fn closed_range(&self, bucket: BucketId) -> Option<BucketRange> {
        self.closed.borrow().values().copied().find(|range| range.contains(bucket))
    }

    /// Accepts writes again after a `pause_writes` that did not lead to a change of owner.
    pub fn resume_writes(&self, id: MoveId, buckets: BucketRange) {
        if self.closed.borrow_mut().remove(&id).is_some() {
            self.guard.borrow_mut().set_state(buckets, BucketState::Active);
            self.reassigned.notify_all();
        }
    }

    /// Opens the buckets of a finished incoming move for writes, once its source no longer serves them.
    pub fn open_received_buckets(&self, id: MoveId, buckets: BucketRange) {
        self.released.borrow_mut().insert(id);
        self.guard.borrow_mut().set_state(buckets, BucketState::Active);
        self.reassigned.notify_all();
    }

    /// Waits until no scan reads these buckets, so that their rows can be deleted.
    ///
    /// Errors: `Timeout`.
    pub fn await_bucket_scans(&self, buckets: BucketRange, deadline: Deadline) -> Result<()> {
        let is_unread = || (!self.guard.borrow().is_scanned(buckets)).then_some(());
        self.operation_ended.wait_until(deadline, "scans of buckets that moved", is_unread)
    }
}

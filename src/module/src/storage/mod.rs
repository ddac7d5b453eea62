//! Storage: rows in box spaces on this instance, and which buckets of them it serves.
//!
//! In come operations, selections and scans whose keys already are what box takes; out go tuples and counts. What may
//! be read and written is decided by the catalog, which `install` is told after each change; the rules themselves are
//! the crate `crud`'s.

pub mod batch;
pub mod columns;
pub mod global;
pub mod holdings;
mod index_build;
pub mod moments;
pub mod procedure;
pub mod programs;
pub mod relocating;
pub mod scan;
pub mod select;
pub mod spaces;
mod store;
pub mod tracker;
pub mod truncation;
mod underway;
pub mod undo;
pub mod watching;

use crate::host::{Deadline, Event, fiber, txn};
use crate::local::full;
use crate::replication::acks;
use crate::replication::lease;
use catalog::{Move, MoveId, SchemaId, State};
use crud::batch::{Tables, no_such_table};
use crud::{BucketGuard, BucketState, Layout};
use foldhash::HashMap;
use model::{Code, Error, InstanceName, Result, TableId, TableState};
use sharding::{BucketRange, MovePhase};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::Arc;

pub use store::{BoxStore, BoxWalk};
use truncation::Truncations;
use underway::{Barrier, Underway};

/// The tables of one catalog version, ready for use.
#[derive(Debug, Default)]
pub struct TableSet {
    by_id: HashMap<TableId, Arc<Layout>>,
    /// Names of the tables that are left out because their rows are lost.
    lost: HashMap<TableId, String>,
}

impl TableSet {
    pub fn get(&self, id: TableId) -> Option<&Arc<Layout>> {
        self.by_id.get(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Layout>> {
        self.by_id.values()
    }

    /// The operable tables of a state. Definitions that did not change are taken over from the set before.
    fn of(state: &State, before: &TableSet) -> TableSet {
        let operable = state.schema.tables.values().filter(|table| table.state == TableState::Operable);
        let layouts = operable.map(|table| match before.get(table.id) {
            Some(layout) if layout.table.version == table.version => Arc::clone(layout),
            _ if table.is_internal() && table.is_relocating() => {
                let mut layout = Layout::new(table.arc());
                layout.hides = Some(relocating::hides_task);
                Arc::new(layout)
            }
            Some(layout) => Arc::new(Layout::after(layout, table.arc())),
            None => Arc::new(Layout::new(table.arc())),
        });
        TableSet { by_id: layouts.map(|layout| (layout.table.id, layout)).collect(), ..TableSet::default() }
    }

    /// The set without the sharded tables that are to be truncated, the global ones that have not all of their
    /// rows, and those that are lost.
    fn without(
        &self,
        due: &[(TableId, SchemaId)],
        unreadable: &BTreeSet<TableId>,
        lost: &BTreeSet<TableId>,
    ) -> TableSet {
        let stays = |layout: &&Arc<Layout>| match layout.is_sharded() {
            _ if lost.contains(&layout.table.id) => false,
            true => due.iter().all(|(table, _)| *table != layout.table.id),
            false => !unreadable.contains(&layout.table.id),
        };
        TableSet {
            by_id: self.iter().filter(stays).map(|layout| (layout.table.id, Arc::clone(layout))).collect(),
            lost: lost.iter().filter_map(|id| Some((*id, self.get(*id)?.table.name.clone()))).collect(),
        }
    }
}

impl Tables for TableSet {
    fn layout(&self, id: TableId) -> Option<&Layout> {
        self.get(id).map(Arc::as_ref).filter(|layout| relocating::check_open(layout).is_ok())
    }

    fn check_present(&self, then: &Layout) -> Result<()> {
        get()?.tables().get(then.table.id).map_or(Ok(()), |now| now.table.check_request(then.table.version))
    }

    fn why_not(&self, id: TableId) -> Error {
        let sealed = self.get(id).and_then(|layout| relocating::check_open(layout).err());
        sealed.or_else(|| self.lost.get(&id).map(|name| lost(name))).unwrap_or_else(|| no_such_table(id))
    }
}

/// What requests for a table get whose space somebody has dropped.
pub fn lost(table: &str) -> Error {
    Error::new(Code::Corrupted, format!("table \"{table}\" has lost its space, and its rows with it, on a replicaset"))
        .with_hint("picodata.status() says where; restore a backup, or accept the loss of all rows with TRUNCATE")
}

/// What this instance serves. One a process, on the tx thread.
pub struct Storage {
    pub guard: RefCell<BucketGuard>,
    tables: RefCell<Rc<TableSet>>,
    /// The tables whose rows may be read and written.
    served: RefCell<Rc<TableSet>>,
    /// What is known of truncations beside the rows.
    pub truncations: Truncations,
    /// Global tables whose rows are still on their way here.
    unreadable: RefCell<BTreeSet<TableId>>,
    /// Tables whose spaces were found to be gone.
    lost: RefCell<BTreeSet<TableId>>,
    pub underway: Underway,
    /// Moves out of here whose buckets take no more writes.
    closed: RefCell<HashSet<MoveId>>,
    /// Finished moves to here whose source has said that it serves the buckets no more.
    released: RefCell<HashSet<MoveId>>,
    /// Whether rows of buckets that are not served may lie in the spaces: a move left or brings them.
    has_strays: Cell<bool>,
    holdings: holdings::Holdings,
    /// Fires when a write or a scan ended while a fiber waits for that.
    pub quiet: Event,
    /// Fires when the catalog, or the buckets that take writes here, may have changed.
    pub reassigned: Event,
}

thread_local! {
    static STORAGE: OnceCell<&'static Storage> = const { OnceCell::new() };
}

/// This instance's storage. It serves nothing before the first `install`.
///
/// Errors: `Storage` when there is no memory.
pub fn get() -> Result<&'static Storage> {
    STORAGE.with(|cell| match cell.get() {
        Some(storage) => Ok(*storage),
        None => {
            // Tarantool takes changes back without telling its triggers.
            txn::on_failed_commit(|| {
                watching::lose(None);
                full::refused();
                index_build::on_failed_commit();
            });
            let storage: &'static Storage = Box::leak(Box::new(Storage {
                guard: RefCell::new(BucketGuard::new("")),
                tables: RefCell::default(),
                served: RefCell::default(),
                truncations: Truncations::default(),
                unreadable: RefCell::default(),
                lost: RefCell::default(),
                underway: Underway::default(),
                closed: RefCell::default(),
                released: RefCell::default(),
                has_strays: Cell::new(false),
                holdings: holdings::Holdings::default(),
                quiet: Event::new()?,
                reassigned: Event::new()?,
            }));
            Ok(*cell.get_or_init(|| storage))
        }
    })
}

/// Waits until all members in sync have what this instance began with as master; each read waits for itself until then,
/// and goes on doing so when this fails.
fn settle_inherited(tenure: u64) {
    let wait = move || -> Result<()> {
        acks::settle()?;
        get()?.guard.borrow_mut().inherited(tenure);
        Ok(())
    };
    let spawned = fiber::spawn("pico_inherited", move || {
        if let Err(error) = wait() {
            log::warn!("storage: what this master began with is not known to be kept: {error}");
        }
    });
    if let Err(error) = spawned {
        log::warn!("storage: no fiber to wait for what this master began with: {error}");
    }
}

impl Storage {
    /// The tables as of now. A holder keeps its version while the catalog goes on.
    pub fn tables(&self) -> Rc<TableSet> {
        Rc::clone(&self.tables.borrow())
    }

    /// The tables whose rows may be read and written: all but those that wait for a truncation.
    pub fn served(&self) -> Rc<TableSet> {
        Rc::clone(&self.served.borrow())
    }

    /// Says which global tables must not be read; the next `install` sees to it.
    pub fn set_unreadable(&self, tables: BTreeSet<TableId>) {
        *self.unreadable.borrow_mut() = tables;
    }

    /// Notes that a table's space is gone; the next `install` sees to it. Returns whether that is news.
    pub fn note_lost(&self, table: TableId) -> bool {
        self.lost.borrow_mut().insert(table)
    }

    /// Waits for the end of all operations that have begun: one on vinyl may still go by an earlier definition.
    ///
    /// Errors: `Cancelled`.
    pub fn await_operations(&self) -> Result<()> {
        self.pass(&self.underway.barrier(|_| false), Deadline::NEVER)
    }

    fn pass(&self, barrier: &Barrier, deadline: Deadline) -> Result<()> {
        self.quiet.wait_until(deadline, "writes and functions under way", || barrier.is_passed().then_some(()))
    }

    /// Waits for the end of all scans that have begun. Errors: `Cancelled`.
    pub fn await_scans(&self) -> Result<()> {
        let begun: Vec<_> = self.guard.borrow().scans().collect();
        let are_over =
            || self.guard.borrow().scans().next().is_none_or(|oldest| !begun.contains(&oldest)).then_some(());
        self.quiet.wait_until(Deadline::NEVER, "earlier scans", are_over)
    }

    /// The version of a table and how often its rows have gone all at once: with another one, a reader may have lost
    /// some on its way. None when it is not served.
    fn generation(&self, table: TableId) -> Option<(u64, u64)> {
        let served = self.served();
        served.get(table).map(|layout| (layout.table.version, self.truncations.emptied(table)))
    }

    /// Errors: `SchemaChanged` while the rows of a global table are on their way here; `Corrupted` when they are lost.
    pub fn check_readable(&self, table: TableId) -> Result<()> {
        if self.lost.borrow().contains(&table) {
            return Err(self.served().why_not(table));
        }
        match self.unreadable.borrow().contains(&table) {
            false => Ok(()),
            true => Err(Error::new(Code::SchemaChanged, "the table's rows are still on their way to this instance")),
        }
    }

    /// Whether no table waits for a truncation.
    fn serves_all(&self) -> bool {
        let served = self.served.borrow();
        served.by_id.len() + served.lost.len() == self.tables.borrow().by_id.len()
    }

    /// Whether rows may be here that are not served.
    pub fn has_strays(&self) -> bool {
        self.has_strays.get() || !self.holdings.has_only_own.get() || !self.guard.borrow().missing().is_empty()
    }

    /// Looks at the clock, before anything is done that only a master may do.
    pub fn look_at_lease(&self) {
        self.guard.borrow_mut().set_lease(lease::holds());
    }

    /// Waits until nothing that was read in these buckets can be lost. Yields, unless nothing can.
    ///
    /// Errors: `Timeout`.
    pub fn settle(&self, buckets: &[BucketRange]) -> Result<()> {
        let (unsettled, tenure) = {
            let guard = self.guard.borrow();
            (guard.unsettled_among(buckets), guard.tenure())
        };
        if unsettled.is_empty() {
            return Ok(());
        }
        acks::settle()?;
        let mut guard = self.guard.borrow_mut();
        guard.settle(&unsettled);
        guard.inherited(tenure);
        Ok(())
    }

    /// Waits until nothing that was read in any bucket served here can be lost.
    ///
    /// Errors: `Timeout`.
    pub fn settle_all(&self) -> Result<()> {
        let readable = self.guard.borrow().readable();
        self.settle(&readable)
    }

    /// Takes over what the catalog says. `is_writable`: box takes writes here.
    pub fn install(&self, state: &State, me: &InstanceName, is_writable: bool) {
        let tables = Rc::new(TableSet::of(state, &self.tables.borrow()));
        relocating::install(state);
        let due = self.truncations.due(state);
        let unreadable = self.unreadable.borrow();
        let stays_lost = |id: &TableId| {
            tables.get(*id).is_some() && spaces::is_lost(*id, state.schema.truncated.get(id).copied()).unwrap_or(true)
        };
        self.lost.borrow_mut().retain(stays_lost);
        let lost = self.lost.borrow().clone();
        let serves_all = due.is_empty() && unreadable.is_empty() && lost.is_empty();
        let served = if serves_all { Rc::clone(&tables) } else { Rc::new(tables.without(&due, &unreadable, &lost)) };
        *self.tables.borrow_mut() = tables;
        *self.served.borrow_mut() = served;
        let Some(instance) = state.topology.instances.get(me) else { return };
        let replicaset = state.topology.replicasets.get(&instance.replicaset);
        let is_master = is_writable && replicaset.is_some_and(|r| r.master.as_ref() == Some(me));
        let tables = self.tables();
        columns::install(state, |table| {
            let layout = tables.get(table).filter(|layout| is_master || !layout.is_sharded());
            layout
                .filter(|layout| !lost.contains(&table) && !layout.table.is_relocating())
                .map(|layout| layout.table.version)
        });
        let Some(map) = state.placement.map(&instance.tier) else { return };
        let missing = self.find_missing(state, instance, is_master);
        let mut guard = self.guard.borrow_mut();
        guard.set_instance(me.as_str());
        if let Some(missing) = missing {
            guard.set_missing(missing);
        }
        let begins = guard.set_version(state.version, map.buckets(), is_master);
        for range in map.ranges() {
            let is_mine = range.replicaset == instance.replicaset;
            guard.set_state(range.buckets, if is_mine { BucketState::Active } else { BucketState::Foreign });
        }
        let moves: Vec<&Move> = state.placement.moves.values().filter(|m| m.tier == instance.tier).collect();
        self.forget_moves(&moves);
        let mut has_strays = false;
        let mut moving = Vec::new();
        for m in moves {
            if m.from == instance.replicaset || m.to == instance.replicaset {
                has_strays = true;
                moving.push(m.buckets);
            }
            if let Some(in_move) = self.state_in_move(m, m.from == instance.replicaset, m.to == instance.replicaset) {
                guard.set_state(m.buckets, in_move);
            }
        }
        self.has_strays.set(has_strays);
        drop(guard);
        if let Some(tenure) = begins {
            settle_inherited(tenure);
            self.look_for_foreign_rows(tenure, holdings::foreign(map, &instance.replicaset, &moving));
        }
        self.quiet.notify_all();
        self.reassigned.notify_all();
    }

    /// How a move changes what is done with its buckets here; None when it does not.
    fn state_in_move(&self, m: &Move, is_source: bool, is_destination: bool) -> Option<BucketState> {
        match m.phase {
            MovePhase::Copying if is_source && self.closed.borrow().contains(&m.id) => Some(BucketState::ReadOnly),
            MovePhase::Copying if is_destination => Some(BucketState::Receiving),
            MovePhase::Finished if is_destination && !self.released.borrow().contains(&m.id) => {
                Some(BucketState::ReadOnly)
            }
            _ => None,
        }
    }

    fn forget_moves(&self, moves: &[&Move]) {
        let is_there = |id: &MoveId| moves.iter().any(|m| m.id == *id);
        self.closed.borrow_mut().retain(is_there);
        self.released.borrow_mut().retain(is_there);
    }

    /// Stops writes to the buckets of a move out of here, and waits until those under way are through.
    ///
    /// Errors: `Timeout`, with the buckets still closed.
    pub fn close(&self, id: MoveId, buckets: BucketRange, deadline: Deadline) -> Result<()> {
        self.closed.borrow_mut().insert(id);
        self.guard.borrow_mut().set_state(buckets, BucketState::ReadOnly);
        self.reassigned.notify_all();
        let is_quiet = || (self.guard.borrow().writes_in_flight(buckets) == 0).then_some(());
        self.quiet.wait_until(deadline, "the last writes to buckets that move", is_quiet)
    }

    /// Takes writes again after a `close` that led to nothing.
    pub fn reopen(&self, id: MoveId, buckets: BucketRange) {
        if self.closed.borrow_mut().remove(&id) {
            self.guard.borrow_mut().set_state(buckets, BucketState::Active);
            self.reassigned.notify_all();
        }
    }

    /// The source of a finished move serves its buckets no more: they take writes here.
    pub fn release(&self, id: MoveId, buckets: BucketRange) {
        self.released.borrow_mut().insert(id);
        self.guard.borrow_mut().set_state(buckets, BucketState::Active);
        self.reassigned.notify_all();
    }

    /// Waits until no scan reads these buckets, so that their rows can go.
    ///
    /// Errors: `Timeout`.
    pub fn wait_unread(&self, buckets: BucketRange, deadline: Deadline) -> Result<()> {
        let is_unread = || (!self.guard.borrow().is_scanned(buckets)).then_some(());
        self.quiet.wait_until(deadline, "scans of buckets that moved", is_unread)
    }
}

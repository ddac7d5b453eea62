//! Keeps the read views of pinned snapshots up to date with row changes.
//!
//! A snapshot is *attached* while a request or a scan reads it, and is then told of each change at once. Otherwise it
//! only holds a position in the shared `History`, and catches up from there when it is attached again. So an idle
//! snapshot costs writers nothing beyond the one append that all snapshots share.
//!
//! The history has every change, and a view only one version of each row. So an idle snapshot that is far behind
//! catches up in the background, before the history is full.

use super::ROWS_PER_SLICE;
use super::redefinition::{Progress, Redefinition};
use crate::host::fiber;
use crate::storage::TableSet;
use crud::Layout;
use crud::history::{BYTES_MAX, History};
use crud::overlay::SharedOverlay;
use crud::read_view::{Change, ReadView};
use foldhash::HashMap;
use model::temporary::is_temporary;
use model::{Code, Error, Result, TableId, Timestamp};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// The size of the changes after which an idle snapshot catches up.
const IDLE_LAG_BYTES_MAX: u64 = BYTES_MAX / 4;
/// Only this many of the oldest snapshots do, because each view takes memory of its own.
const IDLE_VIEWS_MAX: usize = 16;

/// The tables of a snapshot.
pub(super) struct SnapshotCoverage {
    /// Their definitions when the snapshot was pinned.
    pub layouts: Rc<TableSet>,
    /// The ids of the covered tables, sorted; None for all tables of users.
    pub only: Option<Vec<TableId>>,
    /// Whether sharded tables are covered: an instance that is not a master serves only global ones.
    pub has_sharded: bool,
}

impl SnapshotCoverage {
    pub fn layout(&self, table: TableId) -> Option<&Arc<Layout>> {
        let layout = self.layouts.get(table).filter(|layout| self.has_sharded || !layout.is_sharded())?;
        self.only
            .as_ref()
            .map_or(!layout.table.is_internal(), |only| only.binary_search(&table).is_ok())
            .then_some(layout)
    }
}

/// The read view of a pinned snapshot, and its position in the history.
pub(super) struct SnapshotView {
    pub view: Rc<RefCell<ReadView>>,
    number: u64,
    coverage: SnapshotCoverage,
    /// The position of the first change that the view lacks; None while it is attached, and after its end.
    position: Cell<Option<u64>>,
    /// The position of the first change that serializable transactions validate their reads against.
    unvalidated: Cell<Option<u64>>,
    attachments: Cell<usize>,
    /// The tables that have been read with later definitions.
    redefinitions: RefCell<HashMap<TableId, Redefinition>>,
}

/// Keeps a snapshot attached until it is dropped.
pub struct Attachment(Rc<SnapshotView>);

#[derive(Default)]
struct Registry {
    history: History,
    count: u64,
    pinned: HashMap<u64, Rc<SnapshotView>>,
    attached: Vec<Rc<SnapshotView>>,
    /// The number of snapshots that name each table, and under None of those that have all tables.
    coverage: HashMap<Option<TableId>, usize>,
}

tx_local! {
    static REGISTRY: RefCell<Registry> = RefCell::default();
}

impl Registry {
    /// Changes the positions of a snapshot, and with them what it holds in the history.
    fn reposition(&mut self, snapshot: &SnapshotView, change: impl FnOnce()) {
        let held = || snapshot.position.get().into_iter().chain(snapshot.unvalidated.get()).min();
        let before = held();
        change();
        self.history.move_retained_position(snapshot.number, before, held());
        self.history.trim();
    }

    fn end(&mut self, number: u64, cause: Error) {
        let Some(snapshot) = self.pinned.remove(&number) else { return };
        self.attached.retain(|other| other.number != number);
        self.reposition(&snapshot, || _ = (snapshot.position.take(), snapshot.unvalidated.take()));
        for key in snapshot.coverage_keys() {
            match self.coverage.get_mut(&key) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.coverage.remove(&key),
            }
        }
        // A scan that still has the view must not take it for complete.
        snapshot.view.borrow_mut().invalidate(cause);
    }
}

impl SnapshotView {
    /// Starts a snapshot of the present rows. The caller must have set the trigger on its tables.
    pub fn begin(view: ReadView, coverage: SnapshotCoverage, is_serializable: bool) -> Rc<Self> {
        REGISTRY.with_borrow_mut(|registry| {
            registry.count += 1;
            let snapshot = Rc::new(Self {
                view: Rc::new(RefCell::new(view)),
                number: registry.count,
                coverage,
                position: Cell::new(None),
                unvalidated: Cell::new(None),
                attachments: Cell::new(0),
                redefinitions: RefCell::default(),
            });
            let end = Some(registry.history.end());
            registry.reposition(&snapshot, || {
                snapshot.position.set(end);
                snapshot.unvalidated.set(end.filter(|_| is_serializable));
            });
            snapshot.coverage_keys().for_each(|key| *registry.coverage.entry(key).or_default() += 1);
            registry.pinned.insert(snapshot.number, Rc::clone(&snapshot));
            snapshot
        })
    }

    /// Ends the snapshot: reading it fails with `cause` from now on.
    pub fn end(&self, cause: Error) {
        REGISTRY.with_borrow_mut(|registry| registry.end(self.number, cause));
    }

    fn coverage_keys(&self) -> impl Iterator<Item = Option<TableId>> {
        let only = &self.coverage.only;
        only.iter().flatten().map(|table| Some(*table)).chain(only.is_none().then_some(None))
    }

    /// Brings the view up to date, and keeps it so. Its timestamp must be set. Yields if it is far behind.
    pub fn attach(self: &Rc<Self>) -> Attachment {
        while !REGISTRY.with_borrow_mut(|registry| self.catch_up(registry)) {
            fiber::sleep_zero();
        }
        self.attachments.update(|count| count + 1);
        Attachment(Rc::clone(self))
    }

    /// Copies one slice of the history. Returns whether that was the last.
    fn catch_up(self: &Rc<Self>, registry: &mut Registry) -> bool {
        let Some(position) = self.position.get() else { return true };
        registry.history.since(position).take(ROWS_PER_SLICE.get()).for_each(|change| self.record(change));
        let next = Some(position + ROWS_PER_SLICE.get() as u64).filter(|next| *next < registry.history.end());
        registry.reposition(self, || self.position.set(next));
        registry.attached.extend(next.is_none().then(|| Rc::clone(self)));
        next.is_none()
    }

    fn record(&self, change: &Change) {
        if let Some(layout) = self.coverage.layout(change.table) {
            let mut view = self.view.borrow_mut();
            view.watch(layout);
            view.record_change(change);
        }
    }

    /// Returns the old versions of a table's changed rows, which are complete while the snapshot is attached. None if
    /// the snapshot lacks the table.
    ///
    /// Errors: the reason why the snapshot has ended.
    pub fn old_versions(&self, table: TableId) -> Result<Option<SharedOverlay>> {
        let (mut view, layout) = (self.view.borrow_mut(), self.coverage.layout(table));
        layout.inspect(|layout| view.watch(layout));
        Ok(view.old_versions(table)?.filter(|_| layout.is_some()).cloned())
    }

    /// Returns no old versions for a temporary table that was created after the snapshot of a transaction; None for
    /// any other table. Only that transaction can have written it, so it has no committed rows.
    pub fn versions_of_new_temporary_table(&self, layout: &Arc<Layout>) -> Result<Option<SharedOverlay>> {
        let (table, coverage) = (&layout.table, &self.coverage);
        let is_known = coverage.layouts.get(table.id).is_some() || table.stable_id() != table.id;
        if !is_temporary(&table.name) || coverage.only.is_some() || !coverage.has_sharded || is_known {
            return Ok(None);
        }
        self.versions_in_layout(layout)
    }

    /// The version that a table's committed definition had at the pin; None if the snapshot lacks the table.
    pub fn committed_version(&self, table: TableId) -> Option<u64> {
        self.coverage.layout(table).and(self.coverage.layouts.committed(table)).map(|layout| layout.table.version)
    }

    /// Takes one step toward reading a table with a later committed definition: see `Redefinition`.
    pub fn adapt_to(&self, layout: &Arc<Layout>, has_moved_rows: bool) -> Progress {
        let (id, mut all) = (layout.table.id, self.redefinitions.borrow_mut());
        let (Some(old), Ok(Some(versions))) = (self.coverage.layouts.committed(id), self.old_versions(id)) else {
            return Progress::Impossible;
        };
        let known = all.remove(&id).filter(|known| known.new.table.version == layout.table.version);
        let mut it =
            known.unwrap_or_else(|| Redefinition::new(Arc::clone(&old.table), Arc::clone(layout), has_moved_rows));
        if self.position.get().is_none() {
            it.advance(&versions);
        }
        all.entry(id).or_insert(it).progress
    }

    /// Like `old_versions`, for a definition that the snapshot lacks but whose stored rows are the same.
    pub fn versions_in_layout(&self, layout: &Arc<Layout>) -> Result<Option<SharedOverlay>> {
        let mut view = self.view.borrow_mut();
        view.watch(layout);
        let versions = view.old_versions(layout.table.id)?.cloned();
        Ok(versions.inspect(|versions| versions.borrow_mut().set_layout(Arc::clone(layout))))
    }

    /// Whether the reads of a table need no validation, because it is temporary. A table that the snapshot lacks cannot
    /// have been read otherwise.
    pub fn is_private(&self, table: TableId) -> bool {
        self.coverage.layouts.committed(table).is_none_or(|layout| is_temporary(&layout.table.name))
    }

    /// Calls `check` with up to `count` of the changes since the pin from the position `passed` on, which it
    /// advances. Returns whether none are left.
    pub fn validate(&self, passed: &Cell<u64>, count: usize, check: impl FnMut(&Change) -> Result<()>) -> Result<bool> {
        let Some(position) = self.unvalidated.get().map(|first| first.max(passed.get())) else { return Ok(true) };
        REGISTRY.with_borrow(|registry| {
            registry.history.since(position).take(count).try_for_each(check)?;
            let next = registry.history.end().min(position.saturating_add(count as u64));
            passed.set(next);
            Ok(next == registry.history.end())
        })
    }
}

impl Clone for Attachment {
    fn clone(&self) -> Self {
        self.0.attach()
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        let snapshot = &self.0;
        snapshot.attachments.update(|count| count - 1);
        REGISTRY.with_borrow_mut(|registry| {
            let at = registry.attached.iter().position(|other| other.number == snapshot.number);
            if let (0, Some(at)) = (snapshot.attachments.get(), at) {
                registry.attached.swap_remove(at);
                let end = registry.history.end();
                registry.reposition(snapshot, || snapshot.position.set(Some(end)));
            }
        });
    }
}

/// Whether a snapshot may need the changes of a table.
#[inline]
pub fn is_pinned(table: TableId) -> bool {
    REGISTRY.with_borrow(|it| it.coverage.contains_key(&None) || it.coverage.contains_key(&Some(table)))
}

pub fn on_row_change(change: &Change) {
    REGISTRY.with_borrow_mut(|registry| {
        registry.attached.iter().for_each(|snapshot| snapshot.record(change));
        registry.history.push(change);
        // End at most one oversized snapshot per change, to bound the work of a write. Later writes end others.
        if let Some(oldest) = registry.history.snapshot_over_limit() {
            let message = format!("more than {} MiB of rows changed after the snapshot was taken", BYTES_MAX >> 20);
            registry.end(oldest, Error::new(Code::Conflict, message).with_hint("try again"));
        }
    });
}

/// Makes a table, or all tables, unreadable in the snapshots that exist now.
pub fn invalidate(table: Option<TableId>, cause: &Error) {
    REGISTRY.with_borrow(|registry| {
        for mut view in registry.pinned.values().map(|snapshot| snapshot.view.borrow_mut()) {
            match table {
                Some(table) => view.invalidate_table(table, cause.clone()),
                None => view.invalidate(cause.clone()),
            }
        }
    });
}

/// The idle snapshots that should catch up. A serializable one holds its changes anyway, for the validation.
fn lagging_snapshots(registry: &Registry) -> Vec<Rc<SnapshotView>> {
    if registry.history.bytes_since(0) <= IDLE_LAG_BYTES_MAX {
        return Vec::new();
    }
    let can_catch_up =
        |it: &&Rc<SnapshotView>| it.unvalidated.get().is_none() && it.view.borrow().timestamp() != Timestamp::default();
    let mut oldest: Vec<_> = registry.pinned.values().filter(can_catch_up).cloned().collect();
    oldest.sort_unstable_by_key(|it| it.number);
    oldest.truncate(IDLE_VIEWS_MAX);
    oldest.retain(|it| it.position.get().is_some_and(|at| registry.history.bytes_since(at) > IDLE_LAG_BYTES_MAX));
    oldest
}

/// Lets idle snapshots catch up, and frees the changes that no snapshot needs any more. Yields between chunks.
pub(super) fn trim() {
    for snapshot in REGISTRY.with_borrow(lagging_snapshots) {
        drop(snapshot.attach());
    }
    while REGISTRY.with_borrow_mut(|registry| registry.history.trim()) {
        fiber::sleep_zero();
    }
}

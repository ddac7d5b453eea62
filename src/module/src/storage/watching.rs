//! Reports every row change on this instance, from any source, to snapshots (`transactions::history`), the read views
//! of running queries (`read_views`), the columnar copies (`columns`) and the trackers of moving rows (`tracker`). It
//! also refuses writes through Tarantool's own functions that would bypass a lock or a constraint.
//!
//! A table has the trigger only while it is needed, because it makes writes to vinyl read first. The trigger is native
//! (`row_trigger`), or in Lua on a Tarantool with unknown structures. Everything here runs on the tx thread.

use super::transactions::{history, locks};
use super::{TableSet, columns, read_views, spaces, tracker};
use crate::host::lua as host_lua;
use crate::host::lua::internal;
use crate::host::{Space, Transaction, Tuple, error, fiber, guard, inbox, logical_clock, row_trigger, txn};
use crate::local::notes;
use crud::Layout;
use crud::read_view::Change;
use crud::row::bucket_of_stored;
use foldhash::{HashMap, HashSet};
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{Code, Error, Result, Rights, Table, TableId};
use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::rc::Rc;
use tlua::ffi::lua_State;

/// The key of a dummy local record. Committing it waits until all earlier transactions have ended.
const MARK: &str = "settled";
/// The pause before a refused `MARK` is written again. Tarantool has no event for the end of a cascading rollback.
const MARK_RETRY_S: f64 = 0.002;

tx_local! {
    /// The fibers that are within `unseen_by_read_views`.
    static BACKFILLERS: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    /// For each table with the trigger, the number of its users.
    static TRIGGERS: RefCell<HashMap<TableId, usize>> = RefCell::default();
    /// For each table, the number of those users that want its changed rows.
    static SUBSCRIBERS: RefCell<HashMap<TableId, usize>> = RefCell::default();
    static CONSTRAINED: RefCell<HashSet<TableId>> = RefCell::default();
    /// The frozen tables, and those that have left the catalog while frozen but still have their spaces.
    static FROZEN: RefCell<HashSet<TableId>> = RefCell::default();
    /// A logical clock: counts the reported row changes.
    static CLOCK: Cell<u64> = const { Cell::new(1) };
    /// Counts the calls of `mark_external_txns_in_flight`. The transactions in flight at the first `SETTLED` of them
    /// are all committed or rolled back.
    static UNSETTLED: Cell<u64> = const { Cell::new(0) };
    static SETTLED: Cell<u64> = const { Cell::new(0) };
    static IS_SETTLING: Cell<bool> = const { Cell::new(false) };
}

/// The logical time of the last row change.
pub fn last_change_time() -> u64 {
    CLOCK.get()
}

/// Chooses between the native trigger and the one in Lua. Must precede all subscriptions.
pub fn choose_trigger() {
    let mut row = vec![0x92];
    model::msgpack::write_str(&mut row, MARK);
    model::msgpack::write_bin(&mut row, &[]);
    if let Err(error) = row_trigger::probe(notes::LOCAL_STATE_SPACE, || notes::LOCAL_STATE_SPACE.replace(&row)) {
        log::warn!("row triggers run in Lua, so writes beside queries and transactions are slower: {error}");
    }
}

/// Subscribes to the changes of a table, until `unsubscribe`.
///
/// Errors: any Tarantool error.
pub fn subscribe(table: TableId) -> Result<()> {
    acquire_trigger(table)?;
    SUBSCRIBERS.with_borrow_mut(|subscribers| *subscribers.entry(table).or_default() += 1);
    Ok(())
}

/// Cancels one `subscribe`. Must not be called inside the trigger.
pub fn unsubscribe(table: TableId) {
    SUBSCRIBERS.with_borrow_mut(|subscribers| decrement(subscribers, table));
    release_trigger(table);
}

/// Keeps the trigger on a table until `release_trigger`. That is enough for locks, constraints and snapshots.
///
/// Errors: any Tarantool error.
pub fn acquire_trigger(table: TableId) -> Result<()> {
    match TRIGGERS.with_borrow(|users| users.contains_key(&table)) {
        true => {}
        false if !row_trigger::is_available() => set_lua_trigger("watch_rows", table)?,
        false if row_trigger::add(Space(table), |space, change| on_write(space.0, || change.tuples())) => {}
        false => return Err(Error::new(Code::SchemaChanged, "a table does not exist on this instance")),
    }
    TRIGGERS.with_borrow_mut(|users| *users.entry(table).or_default() += 1);
    Ok(())
}

/// Cancels one `acquire_trigger`. Must not be called inside the trigger.
pub fn release_trigger(table: TableId) {
    if !TRIGGERS.with_borrow_mut(|users| decrement(users, table)) {
        return;
    }
    if row_trigger::is_available() {
        row_trigger::remove(Space(table));
    } else if let Err(error) = set_lua_trigger("unwatch_rows", table) {
        log::warn!("the trigger on table {table} could not be removed: {error}");
    }
}

/// Removes a trigger that lost its last user while the trigger of an index build kept it in place.
pub fn remove_unused_trigger(table: TableId) {
    if !TRIGGERS.with_borrow(|users| users.contains_key(&table)) {
        row_trigger::remove(Space(table));
    }
}

/// Whether a transaction, a query or a move still keeps the trigger of some table, even of a dropped one.
pub fn has_triggers() -> bool {
    TRIGGERS.with_borrow(|users| !users.is_empty())
}

/// Returns whether the count has reached zero.
fn decrement(counts: &mut HashMap<TableId, usize>, table: TableId) -> bool {
    match counts.get_mut(&table) {
        Some(count @ 2..) => *count -= 1,
        _ => return counts.remove(&table).is_some(),
    }
    false
}

fn set_lua_trigger(function: &str, table: TableId) -> Result<()> {
    let mut args = Vec::new();
    write_array_len(&mut args, 1);
    write_uint(&mut args, table.into());
    internal::TRIGGERS.call_msgpack(function, &args).map(drop)
}

/// Whether every change in memory is either final or will invalidate the views if rolled back. This is not known
/// for a transaction begun outside picodata until its WAL write ends: Tarantool rolls it back without firing a trigger.
pub fn are_all_rollbacks_tracked() -> bool {
    SETTLED.get() >= UNSETTLED.get()
}

/// Records that transactions begun outside picodata may be in flight.
pub fn mark_external_txns_in_flight() {
    UNSETTLED.set(UNSETTLED.get() + 1);
    spawn_external_txn_waiter();
}

/// Starts a fiber, unless one is running, that waits until the transactions begun outside picodata have committed or
/// rolled back. The WAL is written in order, so it waits by writing a transaction of our own after them.
pub fn spawn_external_txn_waiter() {
    if are_all_rollbacks_tracked() || IS_SETTLING.replace(true) {
        return;
    }
    // Defer the wait, because this may run in a trigger, which must not yield.
    let is_posted = inbox::post(|| {
        let settle = || {
            if let Err(error) = settle() {
                log::debug!("could not confirm that external writes are in the log: {error}");
            }
            IS_SETTLING.set(false);
        };
        if fiber::spawn("pico_settle", settle).is_err() {
            IS_SETTLING.set(false);
        }
    });
    if !is_posted {
        IS_SETTLING.set(false);
    }
}

fn settle() -> Result<()> {
    while !are_all_rollbacks_tracked() && !fiber::is_cancelled() {
        let until = UNSETTLED.get();
        let transaction = Transaction::begin()?;
        notes::write_number(MARK, until)?;
        if transaction.commit_as_barrier() {
            SETTLED.set(until);
        } else {
            fiber::sleep(MARK_RETRY_S);
        }
    }
    Ok(())
}

/// Invalidates read views and columnar copies after a truncation, or a rollback that did not fire the trigger. `table`
/// is None when the table is unknown.
pub fn invalidate_views_and_caches(table: Option<TableId>) {
    CLOCK.set(CLOCK.get() + 1);
    logical_clock::stamp_all_tables();
    let cause = Error::new(Code::SchemaChanged, "rows of a table were removed while a query read them");
    read_views::invalidate(table, &cause);
    history::invalidate(table, &cause);
    columns::invalidate(table);
}

/// Keeps the trigger on frozen tables and on those that only transactions or SQL statements may write, so that it can
/// refuse other writes.
pub fn watch_constrained_tables(tables: &TableSet, is_master: bool) {
    let frozen = FROZEN.with_borrow_mut(|frozen| {
        // After ADD PRIMARY KEY the old space has the table's name until it is dropped. A write to it would be lost.
        frozen.retain(|id| tables.get(*id).is_none() && spaces::has_index(*id, 0).unwrap_or(true));
        let is_frozen =
            |id: &TableId| tables.is_drafted(*id) || tables.get(*id).is_some_and(|it| it.table.location.is_frozen);
        let closed = tables.guarded.iter().copied().filter(is_frozen).chain(super::table_locks::closed_tables());
        frozen.extend(closed.filter(|id| tables.get(*id).is_some()));
        frozen.clone()
    });
    let is_wanted = |id: TableId| {
        let table = tables.get(id).map(|layout| &layout.table);
        let is_constrained = table.is_some_and(|it| !it.constraints.is_empty()) || frozen.contains(&id);
        // The space of a global table is local, so a replica can write it too.
        let guards_triggers = |it: &Table| (is_master || it.is_global()) && it.triggers.iter().any(|it| it.is_enabled);
        is_master && is_constrained || table.is_some_and(|it| guards_triggers(it))
    };
    CONSTRAINED.with_borrow_mut(|watched| {
        watched.extract_if(|table| !is_wanted(*table)).for_each(release_trigger);
        let known = tables.guarded.iter().chain(&frozen).copied();
        let wanted: HashSet<_> = known.filter(|id| !watched.contains(id) && is_wanted(*id)).collect();
        // A space that does not exist yet is tried again after it is created.
        watched.extend(wanted.into_iter().filter(|table| acquire_trigger(*table).is_ok()));
    });
}

/// Runs writes that only append fields to tuples. Readers see the same rows afterwards, and so need no old versions.
pub fn unseen_by_read_views(write: impl FnOnce() -> Result<()>) -> Result<()> {
    if !super::transactions::snapshots::has_backup_scan() {
        BACKFILLERS.with_borrow_mut(|all| all.push(fiber::id()));
    }
    let result = guard::catch_panic(write);
    BACKFILLERS.with_borrow_mut(|all| all.retain(|id| *id != fiber::id()));
    result
}

/// Checks a row change, and passes it to the table's subscribers and snapshots.
///
/// Errors: the reason why a write through Tarantool's own functions is refused.
fn report_change(table: TableId, tuples: impl FnOnce() -> (Option<Tuple>, Option<Tuple>)) -> Result<Result<()>> {
    let (is_external, is_pinned) = (txn::is_started_externally(), history::is_pinned(table));
    if !is_external && !is_pinned && !SUBSCRIBERS.with_borrow(|subscribers| subscribers.contains_key(&table)) {
        return Ok(Ok(()));
    }
    let (storage, (old, new)) = (super::get()?, tuples());
    let (tables, old, new) = (storage.tables(), old.as_ref().map(shared_bytes), new.as_ref().map(shared_bytes));
    let Some(tuple) = new.as_ref().or(old.as_ref()) else { return Ok(Ok(())) };
    let layout = tables.get(table);
    let is_checked = is_external && !is_from_master(layout.map(|it| &**it));
    let action = match (&old, &new) {
        (None, _) => Rights::INSERT,
        (_, None) => Rights::DELETE,
        _ => Rights::UPDATE,
    };
    if let Some(Err(refusal)) = layout.filter(|_| is_checked).map(|it| locks::check_external_write(it, tuple, action)) {
        return Ok(Err(refusal));
    }
    if is_checked && layout.is_none() && FROZEN.with_borrow(|frozen| frozen.contains(&table)) {
        return Ok(Err(Error::new(Code::BucketLocked, "the table has been dropped, or has got a new space")));
    }
    let now = CLOCK.get() + 1;
    CLOCK.set(now);
    if is_external {
        mark_external_txns_in_flight();
    }
    tracker::on_row_change(table, tuple);
    columns::on_row_change(table, old.as_deref(), new.as_deref(), now);
    let at = logical_clock::stamp_change(table);
    // Rows of buckets that are not served here belong to a move, and are in no read view.
    if layout.is_some_and(|it| it.is_sharded()) && !storage.guard.borrow().is_readable(bucket_of_stored(tuple)?) {
        return Ok(Ok(()));
    }
    if BACKFILLERS.with_borrow(|all| !all.is_empty() && all.contains(&fiber::id())) {
        return Ok(Ok(()));
    }
    let change = Change { table, at, old, new };
    read_views::on_row_change(&change);
    if is_pinned {
        history::on_row_change(&change);
    }
    Ok(Ok(()))
}

/// Whether a change was replicated, and so must not be refused. A read-only instance has no others in sharded tables.
fn is_from_master(layout: Option<&Layout>) -> bool {
    crate::host::space::is_read_only() && layout.is_none_or(Layout::is_sharded)
}

fn shared_bytes(tuple: &Tuple) -> Rc<[u8]> {
    tuple.to_vec().into()
}

/// Handles an event of the trigger. Returns nonzero if the write must be refused with the error that it has set.
fn on_write(table: TableId, tuples: impl FnOnce() -> (Option<Tuple>, Option<Tuple>)) -> c_int {
    match guard::catch_panic(|| report_change(table, tuples)) {
        Ok(Ok(())) => 0,
        Ok(Err(refusal)) => error::raise(&refusal),
        Err(error) => {
            log::error!("a running query was not notified of a change: {error}");
            invalidate_views_and_caches(None);
            0
        }
    }
}

/// `core.row_changed(table, old, new)`, called by the trigger in Lua. Returns true if the write must be refused with
/// the error that it has set. It never raises.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn row_changed(l: *mut lua_State) -> c_int {
    // SAFETY: the state is the one that Tarantool passed in; the tuples stay on its stack until this function returns.
    let (table, old, new) = unsafe { (host_lua::uint_arg(l, 1), host_lua::tuple_arg(l, 2), host_lua::tuple_arg(l, 3)) };
    let table = table.and_then(|table| TableId::try_from(table).ok());
    let is_refused = table.is_some_and(|table| on_write(table, || (old, new)) != 0);
    // SAFETY: as above.
    unsafe { tlua::ffi::lua_pushboolean(l, is_refused.into()) };
    1
}

/// `core.space_truncated(old, new)`, called by Tarantool's trigger on its list of truncations. Raises to refuse one.
///
/// # Safety
/// As `row_changed`.
pub unsafe extern "C-unwind" fn space_truncated(l: *mut lua_State) -> c_int {
    let report = || {
        // SAFETY: as above.
        let Some(record) = (unsafe { host_lua::tuple_arg(l, 2) }) else { return Ok(()) };
        guard::catch_panic(|| report_truncation(&record.to_vec())).unwrap_or_else(|error| {
            log::error!("running queries were not notified of a truncation: {error}");
            invalidate_views_and_caches(None);
            Ok(())
        })
    };
    // SAFETY: `l` comes from Lua, and `report` raises nothing.
    unsafe { host_lua::return_bytes(l, || report().map(|()| Vec::new())) };
    // Tarantool expects a tuple or nothing from a trigger.
    0
}

/// The inner error is the reason why a truncation through Tarantool's own function is refused.
fn report_truncation(record: &[u8]) -> Result<Result<()>> {
    let mut reader = Reader::new(record);
    reader.array_len()?;
    let table = TableId::try_from(reader.uint()?).ok();
    if txn::is_started_externally()
        && let Some(layout) = table.and_then(|table| super::get().ok()?.tables().get(table).cloned())
        && !is_from_master(Some(&*layout))
        && let Err(refusal) = locks::check_external_truncation(&layout)
    {
        return Ok(Err(refusal));
    }
    invalidate_views_and_caches(table);
    mark_external_txns_in_flight();
    Ok(Ok(()))
}

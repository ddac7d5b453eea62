//! Reports every row change on this instance, from any source, to the read views of running queries (`read_views`),
//! the columnar copies (`columns`) and the trackers of moving rows (`tracker`).
//!
//! A table has the Tarantool trigger only while it has subscribers, so writes pay for it only then. Everything here
//! runs on the tx thread.

use super::transactions::locks;
use super::{TableSet, columns, read_views, tracker};
use crate::host::lua as host_lua;
use crate::host::lua::internal;
use crate::host::{Transaction, Tuple, error, fiber, guard, inbox, logical_clock, txn};
use crate::local::notes;
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{Result, TableId};
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::ffi::c_int;
use tlua::ffi::lua_State;

/// The key of a dummy local record. Committing it waits until all earlier transactions have ended.
const MARK: &str = "settled";

thread_local! {
    /// The number of subscribers of each table.
    static SUBSCRIBERS: RefCell<HashMap<TableId, usize>> = RefCell::default();
    static CONSTRAINED: RefCell<HashSet<TableId>> = RefCell::default();
    /// A logical clock: counts the reported row changes.
    static CLOCK: Cell<u64> = const { Cell::new(1) };
    /// The logical time of the last change whose rollback would not fire a trigger. `SETTLED` is the time up to which
    /// all such changes are committed or rolled back.
    static UNSETTLED: Cell<u64> = const { Cell::new(0) };
    static SETTLED: Cell<u64> = const { Cell::new(0) };
    static IS_SETTLING: Cell<bool> = const { Cell::new(false) };
}

/// The logical time of the last row change.
pub fn last_change_time() -> u64 {
    CLOCK.get()
}

/// Subscribes to the changes of a table, until `unsubscribe`.
///
/// Errors: any Tarantool error.
pub fn subscribe(table: TableId) -> Result<()> {
    if SUBSCRIBERS.with_borrow(|subscribers| !subscribers.contains_key(&table)) {
        set_trigger("watch_rows", table)?;
    }
    SUBSCRIBERS.with_borrow_mut(|subscribers| *subscribers.entry(table).or_default() += 1);
    Ok(())
}

/// Cancels one `subscribe`. Must not be called inside the trigger.
pub fn unsubscribe(table: TableId) {
    let is_last = SUBSCRIBERS.with_borrow_mut(|subscribers| {
        let Some(count) = subscribers.get_mut(&table) else { return false };
        *count -= 1;
        let is_last = *count == 0;
        if is_last {
            subscribers.remove(&table);
        }
        is_last
    });
    if is_last && let Err(error) = set_trigger("unwatch_rows", table) {
        log::warn!("the trigger on table {table} could not be removed: {error}");
    }
}

fn set_trigger(function: &str, table: TableId) -> Result<()> {
    let mut args = Vec::new();
    write_array_len(&mut args, 1);
    write_uint(&mut args, table.into());
    internal::TRIGGERS.call_msgpack(function, &args).map(drop)
}

/// Whether every change in memory is either final or will be reported to `invalidate` if rolled back. This is not known
/// for a transaction begun outside picodata until its WAL write ends: Tarantool rolls it back without firing a trigger.
pub fn are_all_rollbacks_tracked() -> bool {
    SETTLED.get() >= UNSETTLED.get()
}

/// Records that transactions begun outside picodata may be in flight.
pub fn mark_external_txns_in_flight() {
    UNSETTLED.set(CLOCK.get());
    spawn_external_txn_waiter();
}

/// Starts a fiber, unless one is running, that waits until the transactions begun outside picodata have committed or
/// rolled back. The WAL is written in order, so when a transaction of our own ends, all earlier ones have ended too.
pub fn spawn_external_txn_waiter() {
    if are_all_rollbacks_tracked() || IS_SETTLING.replace(true) {
        return;
    }
    // A trigger must not yield.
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
    while !are_all_rollbacks_tracked() {
        let until = UNSETTLED.get();
        let transaction = Transaction::begin()?;
        notes::write_number(MARK, until)?;
        // Earlier transactions have ended even if this commit fails.
        let _ = transaction.commit();
        SETTLED.set(until);
    }
    Ok(())
}

/// Invalidates read views and columnar copies after a truncation, or a rollback that did not fire the trigger. `table`
/// is None when the table is unknown.
pub fn invalidate_views_and_caches(table: Option<TableId>) {
    CLOCK.set(CLOCK.get() + 1);
    read_views::invalidate(table);
    columns::invalidate(table);
}

/// Keeps the trigger on the tables that only transactions may write, so that it can refuse other writes.
pub fn watch_constrained_tables(tables: &TableSet, is_master: bool) {
    let is_wanted = |table: TableId| is_master && tables.get(table).is_some_and(|it| !it.table.constraints.is_empty());
    CONSTRAINED.with_borrow_mut(|watched| {
        watched.extract_if(|table| !is_wanted(*table)).for_each(unsubscribe);
        let wanted: Vec<_> =
            tables.iter().map(|it| it.table.id).filter(|id| is_wanted(*id) && !watched.contains(id)).collect();
        // A space that does not exist yet is tried again after it is created.
        watched.extend(wanted.into_iter().filter(|table| subscribe(*table).is_ok()));
    });
}

/// Errors: the reason why a write through Tarantool's own functions is refused.
fn report_change(table: TableId, old: Option<&Tuple>, new: Option<&Tuple>) -> Result<Result<()>> {
    let (old, new) = (old.map(Tuple::to_vec), new.map(Tuple::to_vec));
    let Some(tuple) = new.as_ref().or(old.as_ref()) else { return Ok(Ok(())) };
    if txn::is_started_externally() {
        let tables = super::get()?.tables();
        if let Some(Err(refusal)) = tables.get(table).map(|layout| locks::check_external_write(layout, tuple)) {
            return Ok(Err(refusal));
        }
    }
    let now = CLOCK.get() + 1;
    CLOCK.set(now);
    if txn::is_started_externally() {
        mark_external_txns_in_flight();
    }
    tracker::on_row_change(table, tuple);
    columns::on_row_change(table, old.as_deref(), new.as_deref(), now);
    read_views::on_row_change(table, logical_clock::stamp_change(table), old.as_deref(), new.as_deref()).map(Ok)
}

/// `core.row_changed(table, old, new)`, called by Tarantool's triggers. Returns true if the write must be refused with
/// the error that it has set. It never raises.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn row_changed(l: *mut lua_State) -> c_int {
    // SAFETY: the state is the one that Tarantool passed in; the tuples stay on its stack until this function returns.
    let (table, old, new) = unsafe { (host_lua::uint_arg(l, 1), host_lua::tuple_arg(l, 2), host_lua::tuple_arg(l, 3)) };
    let notified = guard::catch_panic(|| {
        let table = table.and_then(|table| TableId::try_from(table).ok());
        table.map_or(Ok(Ok(())), |table| report_change(table, old.as_ref(), new.as_ref()))
    });
    match notified {
        Ok(Ok(())) => return 0,
        Ok(Err(refusal)) => _ = error::raise(&refusal),
        Err(error) => {
            log::error!("a running query was not notified of a change: {error}");
            invalidate_views_and_caches(None);
            return 0;
        }
    }
    // SAFETY: as above.
    unsafe { tlua::ffi::lua_pushboolean(l, 1) };
    1
}

/// `core.space_truncated(old, new)`, called by Tarantool's trigger on its list of truncations.
///
/// # Safety
/// As `row_changed`.
pub unsafe extern "C-unwind" fn space_truncated(l: *mut lua_State) -> c_int {
    // SAFETY: as above.
    let tuple = unsafe { host_lua::tuple_arg(l, 2) };
    let notified = guard::catch_panic(|| {
        let Some(bytes) = tuple.as_ref().map(Tuple::to_vec) else { return Ok(()) };
        let mut reader = Reader::new(&bytes);
        reader.array_len()?;
        invalidate_views_and_caches(TableId::try_from(reader.uint()?).ok());
        mark_external_txns_in_flight();
        Ok(())
    });
    if let Err(error) = notified {
        log::error!("running queries were not notified of a truncation: {error}");
        invalidate_views_and_caches(None);
    }
    0
}

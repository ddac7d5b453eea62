//! Builds a memtx index concurrently with writes, and rebuilds it if one of them was rolled back.
//!
//! Tarantool 2.6 applies every write to an index that is being built, but not rollbacks:
//!
//! 1. The build passes the row `(1, 'a')` and yields.
//! 2. A transaction changes the row to `(1, 'b')`. The new index replaces `'a'` by `'b'`.
//! 3. The transaction is rolled back. The table has `'a'` again; the new index keeps `'b'`, whose tuple is freed.
//!
//! `undo` avoids the rollbacks of writes that merely fail. Tarantool makes others by itself: when a transaction yields,
//! and when the log cannot be written. So a trigger (`index_build.lua`) keeps the written tuples alive and finds every
//! rollback. The index is then dropped, before the catalog lets any query use it, and built again. Writes to the table
//! wait during the last attempt, so that a client whose transactions always fail cannot prevent an index.
//!
//! From 2.10 on, Tarantool rolls back in the new index too, and none of this is needed.

use super::spaces;
use super::undo;
use crate::host::lua::script::{Arg, Script};
use crate::host::{Space, Transaction, process, space, version};
use crate::local::notes;
use model::{Code, Error, Result, Table, TableId};
use std::cell::RefCell;
use std::ffi::CStr;

static LUA: Script = Script { name: c"=picodata.index_build", source: include_str!("index_build.lua"), uses: &[] };

const ATTEMPTS_MAX: usize = 3;

tx_local! {
    /// The tables whose writes are blocked during the final attempt to build an index.
    static LOCKED: RefCell<Vec<TableId>> = const { RefCell::new(Vec::new()) };
}

/// Creates or changes a secondary index; `row` is its row in Tarantool's `_index`. Yields.
///
/// Errors: `DuplicateKey`; `NotReady` when every attempt met a rollback; any Tarantool error.
pub fn build(table: &Table, index: u32, row: &[u8]) -> Result<()> {
    if version::is_index_build_rollback_safe() {
        let transaction = Transaction::begin()?;
        spaces::put_index(row)?;
        check_complete(table.id, index, row)?;
        return transaction.commit();
    }
    let name = spaces::name_of(row)?;
    for attempt in 1..=ATTEMPTS_MAX {
        let watch = RollbackWatch::new(table.id)?;
        // Writes that the trigger has not seen must finish first, so that they cannot be rolled back later.
        flush_log()?;
        LOCKED.with_borrow_mut(|tables| tables.extend((attempt == ATTEMPTS_MAX).then_some(table.id)));
        let built = watch.build(index, row);
        // After a successful build, the commit of the index has already flushed the WAL.
        if built.is_err() {
            flush_log()?;
        }
        if !watch.has_rollbacks() {
            return built;
        }
        log::warn!("schema: a write was rolled back while index \"{name}\" of table \"{}\" was built", table.name);
        if built.is_ok()
            && let Err(error) = spaces::drop_index(table.id, index)
        {
            restart(&format!("index \"{name}\" does not match its table and could not be dropped: {error}"));
            return Err(error);
        }
    }
    let message =
        format!("index \"{name}\" could not be built: writes to table \"{}\" keep being rolled back", table.name);
    Err(Error::new(Code::NotReady, message).with_hint("stop the code that writes to its space with box.space"))
}

/// Checks that the index has every row. Tarantool leaves a duplicate written during the build out of a unique index,
/// and forgets the error at the next write.
fn check_complete(table: TableId, index: u32, row: &[u8]) -> Result<()> {
    if Space(table).len(index)? == Space(table).len(0)? {
        return Ok(());
    }
    let message = format!("rows with equal keys were written while index \"{}\" was built", spaces::name_of(row)?);
    Err(Error::new(Code::DuplicateKey, message))
}

/// Errors: `NotReady`, on which routers retry, while writes to this table wait for an index.
#[inline]
pub fn check_unlocked(table: TableId) -> Result<()> {
    match LOCKED.with_borrow(|tables| tables.contains(&table)) {
        true => Err(Error::new(Code::NotReady, "writes to the table wait until its new index is built")),
        false => Ok(()),
    }
}

/// Restarts a replica if a WAL write fails while an index of a global table is being built. A replica writes global
/// rows itself, but builds indexes through replication and cannot repeat a build. A restart rebuilds all indexes.
pub fn on_failed_commit() {
    let is_global = |table| super::get().is_ok_and(|all| all.tables().get(table).is_some_and(|it| !it.is_sharded()));
    if space::is_read_only() && undo::tables_with_index_build().into_iter().any(is_global) {
        restart("the log refused a write while an index of a global table was built");
    }
}

fn restart(reason: &str) {
    log::error!("schema: {reason}; the instance restarts to rebuild its indexes");
    log::error!("schema: {}", process::restart());
}

/// Returns when all earlier transactions are committed or rolled back.
fn flush_log() -> Result<()> {
    notes::write_number(notes::WAL_BARRIER_KEY, 0)
}

/// A trigger on a table's space that detects rolled-back writes during one attempt to build an index.
struct RollbackWatch(TableId);

impl RollbackWatch {
    fn new(table: TableId) -> Result<Self> {
        let watch = Self(table);
        watch.call(c"watch")?;
        Ok(watch)
    }

    fn call(&self, function: &CStr) -> Result<Vec<u8>> {
        Ok(LUA.call(function, &[Arg::Number(self.0.into())])?)
    }

    fn build(&self, index: u32, row: &[u8]) -> Result<()> {
        self.call(c"begin")?;
        let transaction = Transaction::begin()?;
        let replaced = spaces::put_index(row);
        self.call(c"finish")?;
        replaced?;
        check_complete(self.0, index, row)?;
        transaction.commit()
    }

    /// Whether a write was rolled back during the build. True if the check itself fails.
    fn has_rollbacks(&self) -> bool {
        !self.call(c"has_rollbacks").is_ok_and(|answer| answer.is_empty())
    }
}

impl Drop for RollbackWatch {
    fn drop(&mut self) {
        LOCKED.with_borrow_mut(|tables| tables.retain(|table| *table != self.0));
        if let Err(error) = self.call(c"unwatch") {
            log::warn!("schema: the trigger of an index build was not removed: {error}");
        }
    }
}

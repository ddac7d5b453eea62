//! Undoes writes without a rollback while an index is being built.
//!
//! Tarantool 2.6 applies every write to a memtx index that is being built, but not rollbacks, so the index would keep
//! freed tuples. During a build, writes are therefore undone by compensating writes in the same transaction. A real
//! rollback costs a second build: see `index_build`.

use super::spaces;
use crate::host::{Space, Tuple, guard, lua, version};
use model::{Result, TableId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::c_int;
use tlua::ffi::lua_State;

tx_local! {
    /// Indexes that have a row in `_index` and are not yet known to be built.
    static BUILDING: RefCell<BTreeSet<(TableId, u32)>> = const { RefCell::new(BTreeSet::new()) };
}

/// `core.index_begins(space, index)`, called by Tarantool's trigger before a memtx index is built.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn index_begins(l: *mut lua_State) -> c_int {
    if version::is_index_build_rollback_safe() {
        return 0;
    }
    // SAFETY: the state is the one that Tarantool passed in.
    let [space, index] = [1, 2].map(|at| unsafe { lua::uint_arg(l, at) }.and_then(|id| u32::try_from(id).ok()));
    let _ = guard::catch_panic(|| {
        BUILDING.with_borrow_mut(|begun| begun.extend(space.zip(index)));
        Ok(())
    });
    0
}

/// Whether an index is being built. Reads memtx, so it must not be called inside a vinyl transaction.
pub fn is_index_build_running() -> bool {
    let is_unfinished =
        |&(of, index): &(TableId, u32)| spaces::has_index(of, index) == Ok(true) && Space(of).len(index).is_err();
    BUILDING.with_borrow_mut(|begun| {
        begun.retain(is_unfinished);
        !begun.is_empty()
    })
}

/// The tables with an index that is being built.
pub fn tables_with_index_build() -> Vec<TableId> {
    if is_index_build_running() {
        BUILDING.with_borrow(|begun| begun.iter().map(|(table, _)| *table).collect())
    } else {
        Vec::new()
    }
}

/// A row as it was before a write.
pub struct UndoRecord {
    space: Space,
    key: Vec<u8>,
    row: Option<Tuple>,
}

impl UndoRecord {
    /// Saves the current row with this key, or its absence, before a write.
    ///
    /// Errors: any Tarantool error.
    pub fn read(space: Space, key: Vec<u8>) -> Result<Self> {
        Ok(Self { row: space.get(0, &key)?, space, key })
    }

    /// Writes the saved row back, or deletes the key if there was no row.
    ///
    /// Errors: any Tarantool error.
    pub fn restore(self) -> Result<()> {
        match self.row {
            Some(row) => self.space.replace(&row.to_vec()).map(drop),
            None => self.space.delete(0, &self.key).map(drop),
        }
    }
}

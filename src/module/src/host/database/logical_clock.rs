//! This instance's Lamport clock, which orders writes and snapshots across the cluster.
//!
//! It ticks once for each box transaction, and is raised by every timestamp that arrives in a message and by every Raft
//! entry that is applied. It is never stored: see `model::Timestamp`.

use crate::host::{ffi, fiber};
use model::{TableId, Timestamp};
use std::cell::{Cell, RefCell};

/// Tables whose ids are equal modulo this number share the time of their last change.
const CHANGE_SLOTS: usize = 256;
const ZERO: Timestamp = Timestamp { index: 0, counter: 0 };

tx_local! {
    static NOW: Cell<Timestamp> = const { Cell::new(ZERO) };
    static CLUSTER_HAS_TRANSACTIONS: Cell<bool> = const { Cell::new(false) };
    /// The last box transaction that was stamped, and its stamp.
    static LAST_STAMP: Cell<(i64, Timestamp)> = const { Cell::new((-1, ZERO)) };
    /// The fibers whose writes have a given timestamp.
    static FIXED: RefCell<Vec<(usize, Timestamp)>> = const { RefCell::new(Vec::new()) };
    static LAST_CHANGES: [Cell<Timestamp>; CHANGE_SLOTS] = const { [const { Cell::new(ZERO) }; CHANGE_SLOTS] };
}

#[inline]
pub fn now() -> Timestamp {
    NOW.get()
}

/// Returns a timestamp above all that this instance has seen.
pub fn tick() -> Timestamp {
    NOW.set(NOW.get().next());
    NOW.get()
}

#[inline]
pub fn observe(timestamp: Timestamp) {
    NOW.set(NOW.get().max(timestamp));
}

/// Whether all instances have transactions, and so expect clocks in messages.
#[inline]
pub fn cluster_has_transactions() -> bool {
    CLUSTER_HAS_TRANSACTIONS.get()
}

/// Records that all instances have transactions. It stays so until this process ends.
pub fn enable_transactions() {
    CLUSTER_HAS_TRANSACTIONS.set(true);
}

/// Runs `f` so that its writes have this timestamp: that of a transaction's commit, or of a Raft entry.
pub fn with_stamp<T>(stamp: Timestamp, f: impl FnOnce() -> T) -> T {
    struct Unfix(usize);
    impl Drop for Unfix {
        fn drop(&mut self) {
            FIXED.with_borrow_mut(|fixed| fixed.retain(|(fiber, _)| *fiber != self.0));
        }
    }
    observe(stamp);
    let unfix = Unfix(fiber::id());
    FIXED.with_borrow_mut(|fixed| fixed.push((unfix.0, stamp)));
    f()
}

/// The timestamp of `with_stamp`, if the running fiber is within it.
#[inline]
pub fn fixed_stamp() -> Option<Timestamp> {
    FIXED.with_borrow(|fixed| fixed.iter().find(|(fiber, _)| *fiber == fiber::id()).map(|(_, stamp)| *stamp))
}

/// Notes a change of a table by the running fiber, and returns its timestamp. All changes of one box transaction have
/// the same, so that no snapshot sees only some of them.
#[inline]
pub fn stamp_change(table: TableId) -> Timestamp {
    let stamp = fixed_stamp().unwrap_or_else(|| {
        // SAFETY: reads a field of the running fiber.
        let transaction = unsafe { ffi::box_txn_id() };
        if LAST_STAMP.get().0 != transaction || transaction < 0 {
            LAST_STAMP.set((transaction, tick()));
        }
        LAST_STAMP.get().1
    });
    LAST_CHANGES.with(|slots| slots[table as usize % CHANGE_SLOTS].update(|last| last.max(stamp)));
    stamp
}

/// Notes that any table may have changed up to now, in a way that was not stamped.
pub fn stamp_all_tables() {
    // A read at the present timestamp may have come before the change.
    let stamp = tick();
    LAST_CHANGES.with(|slots| slots.iter().for_each(|slot| slot.set(stamp)));
}

/// A timestamp at or above that of the table's last change.
pub fn last_change(table: TableId) -> Timestamp {
    LAST_CHANGES.with(|slots| slots[table as usize % CHANGE_SLOTS].get())
}

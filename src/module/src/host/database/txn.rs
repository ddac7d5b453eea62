//! RAII guards for Tarantool transactions: an uncommitted transaction is rolled back when it goes out of scope.
//!
//! memtx aborts a transaction as soon as its fiber yields, so nothing inside one may wait; only `commit` yields.

use crate::host::ffi::{self as own, TxnSavepoint};
use crate::host::{clock, error};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use tarantool::ffi::tarantool as ffi;

/// A running transaction of the running fiber.
#[must_use = "a transaction that is dropped is rolled back"]
pub struct Transaction {
    id: i64,
    _not_send: PhantomData<*mut ()>,
}

/// Tarantool's error code for a transaction that was aborted by a yield.
const ENDED_BY_YIELD: u32 = 154;
/// The transaction id of a fiber that has none.
const NO_TRANSACTION: i64 = -1;

tx_local! {
    static ON_FAILED_COMMIT: Cell<fn(&Error)> = const { Cell::new(|_| ()) };
    /// The id of the last transaction started by `Transaction::begin`.
    static LAST_OWN_ID: Cell<i64> = const { Cell::new(-1) };
    /// Those of its transactions that have not begun to end. There are several while some wait for vinyl.
    static OPEN_OWN_IDS: RefCell<Vec<i64>> = const { RefCell::new(Vec::new()) };
}

/// Returns whether the transaction was among the open ones.
fn forget_open(id: i64) -> bool {
    OPEN_OWN_IDS.with_borrow_mut(|ids| ids.iter().rposition(|open| *open == id).map(|at| ids.remove(at)).is_some())
}

/// Sets a callback for failed commits. The transaction's changes are already rolled back when it runs.
pub fn on_failed_commit(callback: fn(&Error)) {
    ON_FAILED_COMMIT.set(callback);
}

/// Whether a commit failed because its fiber had yielded.
pub fn has_yielded(error: &Error) -> bool {
    error.message.contains("aborted by a fiber yield")
}

/// Whether the running fiber's transaction was not started by `Transaction::begin`.
pub fn is_started_externally() -> bool {
    // SAFETY: reads a field of the running fiber.
    let id = unsafe { own::box_txn_id() };
    id != LAST_OWN_ID.get() && !OPEN_OWN_IDS.with_borrow(|ids| ids.contains(&id))
}

/// Runs a user's code within the running fiber's own transaction, which counts as started externally meanwhile.
pub fn run_as_external<T>(code: impl FnOnce() -> T) -> T {
    // SAFETY: reads a field of the running fiber.
    let id = unsafe { own::box_txn_id() };
    let (last_id, was_open) = (LAST_OWN_ID.replace(NO_TRANSACTION), forget_open(id));
    let result = code();
    LAST_OWN_ID.set(last_id);
    OPEN_OWN_IDS.with_borrow_mut(|ids| ids.extend(was_open.then_some(id)));
    result
}

/// Runs picodata's writes on behalf of the code of `run_as_external`. They must not yield.
pub fn run_as_own<T>(writes: impl FnOnce() -> T) -> T {
    // SAFETY: reads a field of the running fiber.
    let previous_id = LAST_OWN_ID.replace(unsafe { own::box_txn_id() });
    let result = writes();
    LAST_OWN_ID.set(previous_id);
    result
}

/// Whether the running fiber is in a transaction.
#[inline]
pub fn is_active() -> bool {
    // SAFETY: reads a field of the running fiber.
    unsafe { own::box_txn_id() != NO_TRANSACTION }
}

/// The error for a request that is made within a transaction of Tarantool.
pub fn in_box_transaction_error(function: &str) -> Error {
    let message = format!("{function} cannot be called within box.begin or box.atomic");
    Error::new(Code::InvalidStatement, message)
        .with_hint("use picodata.atomic for a transaction: Tarantool's own covers only the spaces of this instance")
}

impl Transaction {
    /// Begins a Tarantool transaction on the running fiber.
    ///
    /// Errors: `Internal` when the fiber is in a transaction already.
    pub fn begin() -> Result<Transaction> {
        // SAFETY: called on a fiber of the tx thread, after box.cfg.
        match unsafe { ffi::box_txn_begin() } {
            0 => {
                // SAFETY: reads a field of the running fiber.
                let id = unsafe { own::box_txn_id() };
                LAST_OWN_ID.set(id);
                OPEN_OWN_IDS.with_borrow_mut(|ids| ids.push(id));
                Ok(Transaction { id, _not_send: PhantomData })
            }
            _ => Err(error::last()),
        }
    }

    /// Writes the WAL; yields. After an error nothing of the transaction remains.
    pub fn commit(self) -> Result<()> {
        if self.try_commit() { Ok(()) } else { Err(report_failed_commit()) }
    }

    /// Commits a write whose purpose is to wait for the WAL. Returns whether all earlier transactions have ended.
    ///
    /// They have if the write reached the WAL thread, even if it failed there. But during a cascading rollback
    /// Tarantool refuses new writes while the rows of earlier ones are still in memory.
    #[must_use]
    pub fn commit_as_barrier(self) -> bool {
        let began_s = clock::now_s();
        if self.try_commit() {
            return true;
        }
        // Tarantool 2.6 refuses without a yield, so the event loop's time stands still. Later versions may first wait
        // for room in the WAL's queue, but tell the cause.
        let has_reached_wal = clock::now_s() > began_s && error::last_number() != error::ROLLED_BACK;
        report_failed_commit();
        has_reached_wal
    }

    fn try_commit(self) -> bool {
        forget_open(self.id);
        std::mem::forget(self);
        // SAFETY: as in `begin`; Tarantool ends the transaction in either case.
        unsafe { ffi::box_txn_commit() == 0 }
    }
}

/// Runs the callback for the commit that has just failed, and returns its error.
fn report_failed_commit() -> Error {
    let (error, number) = (error::last(), error::last_number());
    // The changes of a transaction that was aborted by a yield were never visible.
    if number != ENDED_BY_YIELD {
        ON_FAILED_COMMIT.get()(&error);
    }
    error
}

/// A savepoint in the running fiber's transaction, for code that runs inside a transaction that other code began. It
/// stores the transaction id, so using it after the transaction has ended is safe.
#[derive(Clone, Copy)]
pub struct Savepoint {
    point: *mut TxnSavepoint,
    transaction: i64,
}

impl Savepoint {
    /// Creates a savepoint in the running fiber's transaction.
    ///
    /// Errors: `Internal` outside a transaction.
    pub fn new() -> Result<Savepoint> {
        // SAFETY: called on a fiber of the tx thread; null is checked.
        let (transaction, point) = unsafe { (own::box_txn_id(), own::box_txn_savepoint()) };
        if point.is_null() { Err(error::last()) } else { Ok(Savepoint { point, transaction }) }
    }

    /// Rolls the transaction back to this savepoint.
    ///
    /// Errors: `Internal` when the transaction is over.
    pub fn rollback(self) -> Result<()> {
        // SAFETY: reads a field of the running fiber.
        if unsafe { own::box_txn_id() } != self.transaction {
            return Err(Error::new(Code::Internal, "the transaction ended before its savepoint was used"));
        }
        // SAFETY: the point belongs to the transaction that is still active.
        match unsafe { own::box_txn_rollback_to_savepoint(self.point) } {
            0 => Ok(()),
            _ => Err(error::last()),
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        // SAFETY: without a transaction this does nothing. It fails only inside a trigger, where we never begin one.
        unsafe { ffi::box_txn_rollback() };
        forget_open(self.id);
    }
}

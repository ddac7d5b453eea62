//! The transaction that Tarantool keeps for a stream, and attaches to the fiber of each of its requests.
//!
//! Streams exist since Tarantool 2.10. Their transactions cannot be suspended through the public API, so this uses the
//! functions with which Tarantool itself does that between two requests.

use crate::host::{Space, ffi as own, symbols, txn};
use std::ffi::{c_int, c_void};
use tarantool::ffi::tarantool as ffi;

struct Functions {
    detach: unsafe extern "C" fn() -> *mut c_void,
    attach: unsafe extern "C" fn(*mut c_void),
    set_isolation: unsafe extern "C" fn(u32) -> c_int,
}

fn functions() -> Option<Functions> {
    let [detach, attach, set_isolation] = symbols::stream_api_addresses()?;
    // SAFETY: the symbols are functions of these types in all versions that have them.
    unsafe {
        Some(Functions {
            detach: symbols::as_function_pointer(detach),
            attach: symbols::as_function_pointer(attach),
            set_isolation: symbols::as_function_pointer(set_isolation),
        })
    }
}

/// The id of the running fiber's transaction; None if it has none, or if this Tarantool cannot suspend it.
pub fn id() -> Option<u64> {
    // SAFETY: reads a field of the running fiber.
    u64::try_from(unsafe { own::box_txn_id() }).ok().filter(|_| symbols::stream_api_addresses().is_some())
}

/// Whether the running fiber's transaction has no writes and is not aborted. Resets its isolation level if so.
pub fn is_empty() -> bool {
    const DEFAULT_ISOLATION: u32 = 0;
    /// Reading a system view fails in an aborted transaction, and has no effect on any other.
    const SPACES_VIEW: Space = Space(281);
    // SAFETY: on the tx thread. The call fails if the transaction has a statement.
    let has_no_writes = functions().is_some_and(|it| unsafe { (it.set_isolation)(DEFAULT_ISOLATION) } == 0);
    has_no_writes && SPACES_VIEW.get(0, &[0x91, 0]).is_ok()
}

/// Runs `work` outside the running fiber's transaction. For the transaction this counts as a yield.
pub fn suspended<T>(work: impl FnOnce() -> T) -> T {
    /// Attaches the transaction again, also after a panic.
    struct Detached(Functions, *mut c_void);
    impl Drop for Detached {
        fn drop(&mut self) {
            roll_back();
            // SAFETY: the transaction was detached from this fiber, which has no other now.
            unsafe { (self.0.attach)(self.1) };
        }
    }
    let _detached = functions().filter(|_| txn::is_active()).map(|functions| {
        // SAFETY: the fiber has a transaction, and nothing else refers to it while its request runs.
        let transaction = unsafe { (functions.detach)() };
        Detached(functions, transaction)
    });
    work()
}

/// Rolls back the running fiber's transaction, if it has one.
pub fn roll_back() {
    // SAFETY: on the tx thread. It fails only inside a trigger.
    unsafe { ffi::box_txn_rollback() };
}

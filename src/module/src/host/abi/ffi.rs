//! Tarantool functions that the `tarantool` crate does not declare, or declares through a lookup that is too slow for a
//! hot path. Every version exports them; `symbols` finds those that some versions do not export.
//!
//! They may be called on the tx thread only.

use std::ffi::{c_char, c_int, c_void};
use tarantool::ffi::tarantool::BoxTuple;

/// A savepoint of the running transaction; owned by the transaction.
#[repr(C)]
pub struct TxnSavepoint {
    _opaque: [u8; 0],
}

unsafe extern "C" {
    /// Queues the running fiber after all fibers that are ready to run in this loop turn.
    pub fn fiber_reschedule();

    /// The id of the running fiber's transaction; -1 outside a transaction.
    pub fn box_txn_id() -> i64;
    pub fn box_txn_savepoint() -> *mut TxnSavepoint;
    pub fn box_txn_rollback_to_savepoint(savepoint: *mut TxnSavepoint) -> c_int;

    /// Returns a new tuple with update operations applied, whose fields are numbered from 1; null after an error.
    pub fn box_tuple_update(tuple: *mut BoxTuple, operations: *const c_char, end: *const c_char) -> *mut BoxTuple;

    pub fn box_index_iterator(
        space_id: u32,
        index_id: u32,
        kind: c_int,
        key: *const c_char,
        key_end: *const c_char,
    ) -> *mut c_void;
    pub fn box_iterator_next(iterator: *mut c_void, result: *mut *mut BoxTuple) -> c_int;
    pub fn box_iterator_free(iterator: *mut c_void);
}

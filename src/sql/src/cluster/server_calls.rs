//! The calls of SQL functions that act on sessions and advisory locks.

/// An advisory lock in one of its two modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvisoryLock {
    /// The first key, if there are two. The second then fits in an `i32`.
    pub first: Option<i32>,
    pub key: i64,
    pub is_shared: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerCall {
    Lock { lock: AdvisoryLock, is_for_transaction: bool, waits: bool },
    Unlock(AdvisoryLock),
    UnlockAll,
    Cancel { pid: i32 },
    Terminate { pid: i32, wait_ms: u64 },
}

//! The decisions about table locks and drafts that each instance makes from its own catalog. They do no I/O, so the
//! module and the simulator both run them.

mod lock_request;
mod offline_leases;
mod own_records;
mod weak_locks;

pub use lock_request::{LockRequest, LockStep};
pub use offline_leases::OfflineLeases;
pub use own_records::OwnRecords;
pub use weak_locks::{WeakLocks, implicit_locks};

//! The rules of replication within a replicaset: which replicas have diverged after a master change (`history`), how
//! long a master may serve (`lease`), which replicas a write waits for (`acks`), and how a follower is added to the
//! in-sync set (`promises`).
//!
//! The crate does no I/O and reads no clock, so the catalog, the governor and the tests can all use it.

mod acks;
mod clock;
mod history;
pub mod lease;
mod promises;

pub use acks::{Acks, ReplicasetSyncState};
pub use clock::Vclock;
pub use history::{Divergence, History, MemberPosition, SWITCH_POINTS_MAX, SwitchPoint};
pub use promises::{Follower, InSyncCandidates};

//! One Raft node as a state machine without I/O, clock or randomness of its own.
//!
//! Its inputs are ticks, untrusted messages from other nodes, proposals and reads. Its output is a `Ready`: the data to
//! write, the messages to send before and after that write, and the committed entries to apply. The *driver* (the
//! module on box spaces, or the simulator on simulated disks) executes each `Ready` and reports back with `persisted`.
//! The algorithm is TiKV's raft-rs; this crate hides it from the others, validates its input, and defines the on-disk
//! format. `snapshot_rows` and `deferred_keys` are the parts of the module's driver that need no I/O.

mod codec;
mod config;
pub mod deferred_keys;
mod log;
mod logger;
mod membership;
mod message;
mod node;
mod output;
mod reads;
mod ready;
mod rng;
pub mod snapshot_rows;
mod status;

pub use config::Config;
pub use log::Log;
pub use membership::Membership;
pub use message::{describe, with_snapshot_data};
pub use node::Node;
pub use ready::{
    CommittedEntry, EntryPayload, LogPosition, LogRow, OutgoingMessage, Ready, Snapshot, StateKey, WriteBatch,
};
pub use rng::Rng;
pub use status::{FollowerProgress, FollowerState, Role, Status};

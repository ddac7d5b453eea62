//! Raft inside Tarantool: the node of the crate `consensus` driven by one fiber, its log in local spaces.
//!
//! Its inputs are peers' messages and local proposals. Its outputs are the catalog state (`PublishedCatalog`), the rows
//! of global tables, and messages to peers.

mod admission;
pub mod applied;
mod compaction;
mod deferred;
pub mod disk;
pub mod leader_watch;
mod leadership;
pub mod machine;
pub mod messages;
mod proposals;
pub mod runtime;
pub mod snapshot;
pub mod transport;

pub use machine::{GlobalRowStore, PublishedCatalog, StateMachine};
pub use runtime::RaftRuntime;
pub use transport::Transport;

//! The catalog crate: the cluster's replicated state machine.
//!
//! Every instance applies the entries of the Raft log in the same order, and gets the new state and a list of changes
//! for the module to act on. Nothing else changes the cluster's metadata: its members, its schema and the owners of
//! buckets. Two instances at the same version have equal states, which `State::digest` verifies.

pub mod access;
mod apply;
pub mod databases;
mod display;
pub mod global_commits;
pub mod op;
pub mod placement;
pub mod programs;
pub mod restore;
pub mod schema;
pub mod settings;
mod shared;
pub mod state;
pub mod system;
pub mod topology;
pub mod transactions;

pub use access::{Access, Identity};
pub use apply::{Change, Outcome};
pub use op::{CasGuard, Entry, Op, StatePart};
pub use placement::operations::PlacementOp;
pub use placement::relocation::Relocation;
pub use placement::{Move, MoveId, Placement};
pub use schema::sequences::{SequencePosition, SequenceState, Sequences};
pub use schema::work::{ExistingRowsAction, PendingTableWork};
pub use schema::{PendingChange, Schema, SchemaChangeId};
pub use settings::{Setting, Settings};
pub use shared::Shared;
pub use state::{Cluster, State};
pub use topology::recovery::RecoveryLosses;
pub use topology::{
    Instance, InstanceState, JoinTarget, JoiningInstance, Replicaset, ReplicasetState, Tier, TierSpec, Topology,
};

#[cfg(test)]
mod tests;

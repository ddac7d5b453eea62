//! The catalog crate: the cluster's replicated state machine.
//!
//! Every instance applies the entries of the Raft log in the same order, and gets the new state and a list of changes
//! for the module to act on. Nothing else changes the cluster's metadata: its members, its schema and the owners of
//! buckets. Two instances at the same version have equal states, which `State::digest` verifies.

pub mod access;
mod alter;
mod apply;
mod batch;
mod display;
mod mastership;
mod membership;
pub mod op;
pub mod placement;
pub mod programs;
mod recovery;
pub mod relocation;
mod routines;
pub mod schema;
pub mod sequences;
pub mod settings;
mod shared;
mod staffing;
pub mod state;
pub mod system;
pub mod tiers;
pub mod topology;
mod upkeep;
mod views;
mod work;

pub use access::{Access, Identity};
pub use apply::{Change, Outcome};
pub use op::{Entry, Guard, Op, StatePart};
pub use placement::{Move, MoveId, Placement};
pub use recovery::RecoveryLosses;
pub use relocation::Relocation;
pub use schema::{PendingChange, Schema, SchemaId};
pub use sequences::{SequenceState, Sequences};
pub use settings::{Setting, Settings};
pub use shared::Shared;
pub use state::{Cluster, State};
pub use topology::{
    Instance, InstanceState, JoinTarget, JoiningInstance, Replicaset, ReplicasetState, Tier, TierSpec, Topology,
};
pub use upkeep::PlacementOp;
pub use work::{RowWork, TableWork};

#[cfg(test)]
mod tests;

//! The catalog crate: the cluster's replicated state machine.
//!
//! Entries of the Raft log come in, in the same order on every instance; the state and what the module has to act on
//! go out. Nothing else changes what the cluster knows about itself: who belongs to it, which tables it has, who owns
//! which buckets. Two instances at the same version have equal states, and `State::digest` proves it.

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
pub use op::{Entry, Guard, Op, Part};
pub use placement::{Move, MoveId, Placement};
pub use recovery::Losses;
pub use relocation::Relocation;
pub use schema::{PendingChange, Schema, SchemaId};
pub use sequences::{Running, Sequences};
pub use settings::{Setting, Settings};
pub use shared::Shared;
pub use state::{Cluster, State};
pub use topology::{Instance, InstanceState, Newcomer, Place, Replicaset, ReplicasetState, Tier, TierSpec, Topology};
pub use upkeep::Upkeep;
pub use work::{RowWork, TableWork};

#[cfg(test)]
mod tests;

//! A whole cluster in memory, for tests: replicasets with real stored tuples, a bucket map, and fragments that are
//! really serialised and run by the engine of the replicaset they are sent to.
//!
//! Tests build the same tables on one, two and three replicasets and expect the same results.

mod catalog;
mod cluster;
mod doubles;
mod light;
mod operations;
pub mod point;
mod schema;
mod scratch;
mod session;
pub mod slt;
mod statistics;
mod store;
mod transactions;

pub use cluster::{FragmentRunner, MemoryCluster, MemoryNode};
pub(crate) use doubles::{scans_in_one_step, serves_admin};
pub use schema::{MemorySchema, TIER, TableBuilder};
pub use session::Session;
pub use statistics::StatisticsQuality;
pub use store::{Store, encode as encode_tuple};

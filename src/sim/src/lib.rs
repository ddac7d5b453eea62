//! The simulator: a cluster in one thread, on a simulated clock, network and disks, from one seed.
//!
//! A run takes a seed and returns a report, or the first invariant violation. It has two phases. The first injects
//! faults: messages are lost, delayed, duplicated and reordered; links are cut in one or both directions; processes
//! crash, lose unsynced writes, freeze and restart; members join and leave. The invariants are checked at every step.
//! In the second phase the faults stop, and the cluster must recover within a bounded time. Runs are fully
//! deterministic, so a failing seed can be replayed with a trace.

mod catalog_machine;
pub mod cluster;
mod disk;
mod drive;
mod faults;
mod instance;
pub mod invariants;
mod machine;
mod network;
mod queue;
mod scenario;
mod trace;
mod workload;
mod world;

pub use catalog_machine::Catalog;
pub use machine::{AppendOnlyList, StateMachine};
pub use scenario::{Defect, Options};
pub use world::{RunFailure, RunReport, run};

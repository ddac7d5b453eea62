//! What operators ask of the cluster: its state and settings, changes of its members, tables without SQL, and what an
//! instance does before it ends.

mod missing_buckets;
pub mod placement;
pub mod recover;
pub mod settings;
pub mod shutdown;
pub mod status;
pub mod tables;
pub mod topology;

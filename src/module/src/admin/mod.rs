//! Functions for operators: the cluster's status and settings, membership changes, DDL without SQL, and graceful
//! shutdown.

mod missing_buckets;
pub mod placement;
pub mod recover;
pub mod rotation;
pub mod settings;
pub mod shutdown;
pub mod status;
pub mod tables;
mod tls;
pub mod topology;
pub mod usage;

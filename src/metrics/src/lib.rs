//! Metrics for Prometheus, without I/O.
//!
//! `registry` declares each metric once, with its name, labels and description; docs/metrics.md is generated from it.
//! Events are counted in the static instruments of `requests` and `events`, which any thread can read. For each scrape
//! a `Snapshot` collects those, the gauges that the module reads from its state, and the metrics that roles define
//! (`application`), and encodes them.

pub mod application;
pub mod events;
mod instruments;
pub mod registry;
pub mod requests;
mod snapshot;

pub use instruments::{BOUNDS_S, Counter, Distribution, Histogram};
pub use snapshot::{CONTENT_TYPE, SERIES_MAX, Snapshot};

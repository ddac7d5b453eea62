//! The registry of metrics.

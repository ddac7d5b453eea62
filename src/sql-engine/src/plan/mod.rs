//! Transformations of query plans, applied before, between and after DataFusion's own rules.
//!
//! `semantics` makes a plan behave as in PostgreSQL, and `workarounds` avoids defects of DataFusion. The rest are
//! planning steps: `scalar_subqueries`, `guarded_subqueries` and `unnest` remove subqueries, and `physical` has our
//! physical optimiser rules.

mod conditions;
mod distinct_on;
pub mod guarded_subqueries;
pub mod interruptible;
pub mod large_constants;
pub mod partitions;
pub mod physical;
pub mod replace;
pub mod scalar_subqueries;
pub mod semantics;
pub mod server_calls;
pub mod unnest;
pub mod workarounds;

//! SQL execution: SQL text -> statement -> plan -> distributed plan -> rows.
//!
//! The front end and the engine do not depend on each other, so they compile side by side. This crate connects them,
//! and exports all the crates of SQL under one name.
//!
//! | | |
//! |---|---|
//! | `testing` | a cluster in memory |
//! | `bridge` | implements the front end's `QueryEngine` with the engine |
//! | `expression` | plans and evaluates the expressions of constraints, defaults and procedures |

pub mod bridge;
pub mod expression;
// The test doubles are not behind a feature, which would make the tests compile this crate again. The linker leaves
// them out of the module.
pub mod testing;
#[cfg(test)]
mod tests;

pub use sql_cluster::{self as cluster, result, stop};
pub use sql_engine::{self as engine, columns};
pub use sql_front as front;
pub use sql_syntax as syntax;

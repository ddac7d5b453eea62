//! SQL execution: SQL text -> statement -> plan -> distributed plan -> rows.
//!
//! `front` parses statements and runs queries on the `engine`, only through `front::bridge`. Both use `syntax`, and
//! both reach stored rows only through the traits in `cluster`.

pub mod cluster;
pub mod columns;
pub mod engine;
pub mod front;
mod functions;
pub mod result;
pub mod stop;
pub mod syntax;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

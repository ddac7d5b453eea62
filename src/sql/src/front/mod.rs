//! The SQL front end: parses statements, checks privileges and drives their execution.
//!
//! Its inputs are SQL text, parameters and one version of the schema. A short statement becomes a `Prepared` one, which
//! the light executor runs on the tx thread, or a `PointPlan` if it is just operations on keys. DDL becomes a
//! `SchemaChange`. Everything else becomes a query without placeholders for the engine, plus the row changes computed
//! from its result. Only `bridge` imports the engine.

mod body;
pub mod bridge;
pub mod cache;
mod ddl;
pub mod definitions;
pub mod describe;
pub mod dml;
pub mod exec;
mod expand;
pub mod locking;
pub mod names;
pub mod params;
pub mod parse;
pub mod point;
pub mod prepared;
mod program;
pub mod queries;
mod result_shape;
mod rights;
pub mod routine;
pub mod row_identity;
pub mod statement;
pub mod statistics;
mod submission;
mod trigger_call;
mod triggered;

pub use cache::StatementCache;
pub use exec::{Executor, Limits, RetryCause, StatementContext, may_be_stale_catalog};
pub use parse::scan::{TextLimits, can_parse_on_small_stack};
pub use parse::{Parsed, parse, parse_with};
pub use point::PointPlan;
pub use queries::{QueryEngine, QueryRequest, RowStream};
pub use statement::Statement;

#[cfg(test)]
mod tests;

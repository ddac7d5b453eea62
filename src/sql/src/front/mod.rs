//! The SQL front end: parses statements, checks privileges and drives their execution.
//!
//! Its inputs are SQL text, parameters and one version of the schema. A statement on one or a few keys becomes a
//! `PointPlan`, which the router executes on the tx thread. DDL becomes a `SchemaChange`. Everything else becomes a
//! query without placeholders for the engine, plus the row changes computed from its result. Only `bridge` imports the
//! engine.

mod access;
mod asker;
pub mod bridge;
pub mod cache;
pub mod change;
mod check_text;
mod clauses;
mod convert;
pub mod ddl;
mod ddl_alter;
mod ddl_column;
mod ddl_constraint;
mod ddl_routine;
mod ddl_sequence;
mod ddl_table_as;
mod ddl_view;
mod draft;
pub mod execute;
mod execute_access;
mod execute_schema;
mod explain;
mod identity;
mod named;
pub mod names;
mod nested;
mod numbers;
pub mod params;
pub mod parse;
mod parse_change;
pub mod placement;
mod places;
pub mod point;
mod program;
pub mod queries;
mod rights;
pub mod routine;
pub mod scan;
pub mod schema_change;
mod seconds;
pub mod secrets;
pub mod signature;
pub mod statement;
mod submit;
mod syntax_errors;
pub mod transaction;
mod views;

pub use cache::StatementCache;
pub use execute::{Executor, Limits, RowSet, StatementContext, StatementResult};
pub use parse::{Parsed, parse, parse_with};
pub use point::PointPlan;
pub use queries::{QueryEngine, QueryRequest, ResultColumn, RowStream};
pub use scan::{TextLimits, is_simple};
pub use statement::Statement;

#[cfg(test)]
mod execute_tests;
#[cfg(test)]
mod tests;

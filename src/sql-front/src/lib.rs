//! The SQL front end: parses statements, checks privileges and drives their execution.
//!
//! Its inputs are SQL text, parameters and one version of the schema. A short statement becomes a `Prepared` one, which
//! the light executor runs on the tx thread, or a `PointPlan` if it is just operations on keys. DDL becomes a
//! `SchemaChange`. Everything else becomes a query without placeholders for the engine, plus the row changes computed
//! from its result. The engine is behind the traits `QueryEngine` and `ExpressionPlanner`.
//!
//! Each folder imports only from folders below it in this list; a test enforces that:
//!
//! | | |
//! |---|---|
//! | `definitions` | describes stored expressions and views for PostgreSQL's catalog |
//! | `statistics` | counts executions by user and redacted text |
//! | `exec` | executes a statement of any kind on a worker thread, and retries it |
//! | `describe` | infers the types of parameters and results for PostgreSQL clients |
//! | `prepared` | compiles short statements for the light executor, caches and runs them |
//! | `routine` | compiles procedures and triggers, and runs their scripts |
//! | `open_cursors` | the schema changes that an open cursor forbids |
//! | `rights` | the privileges that a statement needs |
//! | `ddl`, `dml` | compute schema changes; compute and write row changes |
//! | `point` | plans for statements on one or a few keys |
//! | `locking` | the steps of SELECT ... FOR UPDATE |
//! | `row_identity` | finds a row again after a statement has waited for it |
//! | `decimal_scale` | finds the scale for decimals that one query passes to another |
//! | `expand` | replaces the names of views, functions, variables and sequences |
//! | `submission` | recognises the INSERT of a task |
//! | `triggered` | finds the triggers that a statement can fire |
//! | `parse` | from text to a statement or a routine's body |
//! | `body`, `statement` | the syntax trees of a routine's body and of a statement |
//! | `program` | compiles the expressions of constraints, defaults and procedures |
//! | `time_literals` | rewrites the dates and times of a new definition in ISO 8601 |
//! | `trigger_call` | the inputs of a call of a trigger |
//! | `result_shape` | the columns that a function returns |
//! | `names` | looks up tables and columns |
//! | `params` | substitutes parameters |
//! | `queries`, `cache` | the trait `QueryEngine`; the cache of statements |
//! | `plain_numeric` | how tables and queries hold a NUMERIC without a precision |

mod body;
pub mod cache;
mod ddl;
mod decimal_scale;
pub mod definitions;
pub mod describe;
pub mod dml;
pub mod exec;
mod expand;
pub mod locking;
pub mod names;
pub mod open_cursors;
pub mod params;
pub mod parse;
mod plain_numeric;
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
mod time_literals;
mod trigger_call;
mod triggered;

pub use cache::StatementCache;
pub use exec::{Executor, Limits, RetryCause, StatementContext, may_be_stale_catalog};
pub use parse::scan::{TextLimits, can_parse_on_small_stack};
pub use parse::{Parsed, parse, parse_with};
pub use plain_numeric::plain_scale_max;
pub use point::PointPlan;
pub use program::BoundExpression;
pub use queries::{QueryEngine, QueryRequest, RowStream};
pub use statement::Statement;

#[cfg(test)]
mod tests;

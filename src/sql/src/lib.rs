//! SQL execution: SQL text -> statement -> plan -> distributed plan -> rows.
//!
//! Each folder imports only from folders below it in these lists; a test enforces that:
//!
//! | | |
//! |---|---|
//! | `testing` | a cluster in memory |
//! | `front` | parses statements and drives their execution; reaches the engine only through `front::bridge` |
//! | `expression` | plans and evaluates the expressions of constraints, defaults and procedures |
//! | `engine` | plans queries and runs them across the cluster |
//! | `cluster` | the traits through which both reach the catalog and stored rows |
//! | `result` | the result of a statement, and its encodings |
//! | `columns` | the column cache |
//! | `functions` | the list of built-in functions |
//! | `syntax` | the dialect, names, types and literals |
//! | `stop` | the flag that cancels a query |
//!
//! | in `front` | |
//! |---|---|
//! | `definitions` | describes stored expressions and views for PostgreSQL's catalog |
//! | `bridge` | implements `QueryEngine` with the engine |
//! | `statistics` | counts executions by user and redacted text |
//! | `exec` | executes a statement of any kind on a worker thread, and retries it |
//! | `describe` | infers the types of parameters and results for PostgreSQL clients |
//! | `routine` | compiles procedures, and runs their scripts |
//! | `prepared` | compiles short statements for the light executor, caches and runs them |
//! | `rights` | the privileges that a statement needs |
//! | `ddl`, `dml` | compute schema changes; compute and write row changes |
//! | `point` | plans for statements on one or a few keys |
//! | `locking` | the steps of SELECT ... FOR UPDATE |
//! | `row_identity` | finds a row again after a statement has waited for it |
//! | `expand` | replaces the names of views, functions, variables and sequences |
//! | `submission` | recognises the INSERT of a task |
//! | `triggered` | finds the triggers that a statement can fire |
//! | `parse` | from text to a statement or a routine's body |
//! | `body`, `statement` | the syntax trees of a routine's body and of a statement |
//! | `program` | compiles the expressions of constraints, defaults and procedures |
//! | `trigger_call` | the inputs of a call of a trigger |
//! | `result_shape` | the columns that a function returns |
//! | `names`, `params` | look up tables and columns; substitute parameters |
//! | `queries`, `cache` | the trait `QueryEngine`; the cache of statements |
//!
//! | in `engine` | |
//! |---|---|
//! | `query` | takes a query through all its steps, and collects or streams its rows |
//! | `expression` | plans a scalar expression outside any query |
//! | `session` | DataFusion's rules and settings |
//! | `lowering` | converts logical plans for the light executor |
//! | `explain`, `encode` | format plans and rows |
//! | `distribution` | decides where each part of a plan runs |
//! | `run` | scans, fragments and the exchange of rows |
//! | `resolve`, `rewrite` | resolve names; replace syntax that DataFusion does not accept |
//! | `plan` | transformations of logical and physical plans |
//! | `functions` | SQL functions and conversions |
//! | `limits` | limits on memory, sizes and depth |
//! | `types`, `errors` | convert types and errors between DataFusion and picodata |

pub mod cluster;
pub mod columns;
pub mod engine;
pub mod expression;
pub mod front;
mod functions;
pub mod result;
pub mod stop;
pub mod syntax;
// The test doubles are not behind a feature, which would make the tests compile this crate again. The linker leaves
// them out of the module.
pub mod testing;

//! PostgreSQL's view of the replicated catalog: the relations of `pg_catalog` and `information_schema`, the catalog
//! functions, and the types that name objects, such as `regclass`.
//!
//! The input is a `catalog::State` and a role. The output is rows and values; the SQL engine runs the queries over them.
//!
//! | module | job |
//! |---|---|
//! | `snapshot` | `Catalog`, the entry point for one statement, and the `Cache` that statements share |
//! | `relations` | the names and columns of the relations |
//! | `rows` | their rows |
//! | `functions` | the catalog functions |
//! | `casts` | conversions between names and OIDs |
//! | `definitions` | the SQL text of indexes, constraints, defaults and routines |
//! | `triggers` | the SQL text of triggers |
//! | `dependents` | the statements that recreate a table's grants, foreign keys, views and triggers |
//! | `named_objects` | the relations and routines that a stored SQL text names |
//! | `identities` | the names of objects, by their catalogs and OIDs |
//! | `comments` | the comments on objects, by their OIDs |
//! | `privileges` | rights in PostgreSQL's terms |
//! | `sequences` | the position of a sequence, which a query reads like a table |
//! | `schemas` | schemas, and the names of objects in a search path |
//! | `objects` | tables, indexes, views, sequences and constraints, with their OIDs |
//! | `builtins` | the objects that every database has |
//! | `names` | keywords, and the quoting of names and strings |

mod builtins;
mod casts;
mod comments;
mod definitions;
pub mod dependents;
pub mod functions;
mod identities;
pub mod indexes;
mod named_objects;
pub mod names;
mod objects;
mod privileges;
pub mod relations;
mod rows;
mod schemas;
pub mod sequences;
mod snapshot;
mod triggers;
mod user_types;

pub use definitions::constant_text;
pub use rows::session_objects::object_rows;
pub use rows::settings::setting_rows;
pub use snapshot::{Cache, Catalog, RowEstimates, SqlFrontEnd, VerifierPrinter};

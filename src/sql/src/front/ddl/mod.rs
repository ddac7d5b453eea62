//! Turns parsed DDL into changes of the catalog, by resolving its names in one version of the schema.

mod comments;
mod constraint_names;
pub(super) mod constraints;
mod convert;
mod dependents;
pub(super) mod draft;
mod extensions;
pub(super) mod format_10;
mod function_calls;
mod generated_columns;
mod if_exists;
mod indexes;
mod json_formats;
mod namespaces;
mod new_column;
mod older_formats;
pub(super) mod preview;
mod queried_defaults;
pub(super) mod routines;
pub(super) mod schema_change;
mod sequences;
mod signature;
mod time_zones;
pub(super) mod triggers;
mod user_types;

//! Turns parsed DDL into changes of the catalog, by resolving its names in one version of the schema.

pub(super) mod constraints;
mod convert;
pub(super) mod draft;
mod older_formats;
pub(super) mod schema_change;
mod signature;
mod time_zones;

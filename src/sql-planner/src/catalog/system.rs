//! The relations of `pg_catalog` and `information_schema`, and picodata's own system tables.

use super::SchemaCatalog;
use binder::TableDescription;
use std::sync::Arc;

impl SchemaCatalog<'_> {
    pub(super) fn system_table(&self, _name: &[String]) -> Option<Arc<TableDescription>> {
        None
    }
}

//! The relations of `pg_catalog` and `information_schema`, picodata's own system tables, and sequences as tables.
//!
//! The name of such a description always has the schema, so it is not that of a stored table.

use super::SchemaCatalog;
use binder::TableDescription;
use datafusion::common::TableReference;
use model::ColumnType;
use model::namespace::PUBLIC_SCHEMA;
use scalar::{Field, Type};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, SystemColumns};
use std::sync::Arc;

fn own_fields(columns: &[(&str, ColumnType)]) -> Vec<Field> {
    columns.iter().map(|(name, ty)| Field { name: (*name).to_owned(), ty: Type::of_column(*ty, None) }).collect()
}

impl SchemaCatalog<'_> {
    pub(super) fn system_table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        let (schema, name) = match name {
            [name] => (PUBLIC_SCHEMA, name),
            [schema, name] => (schema.as_str(), name),
            _ => return None,
        };
        let (schema, columns) = match self.schema.system_columns(schema, name)? {
            SystemColumns::Own(columns) => (schema, own_fields(columns)),
            SystemColumns::Sequence => (schema, own_fields(pgcatalog::sequences::COLUMNS)),
            SystemColumns::Catalog(relation) => {
                let fields = relation.all_columns().map(|(name, ty)| Field { name: name.to_owned(), ty: ty.into() });
                (relation.schema, fields.collect())
            }
        };
        Some(Arc::new(TableDescription { name: format!("{schema}.{name}"), columns, primary_key: Vec::new() }))
    }

    /// The name by which the engine finds all columns of a table.
    pub(crate) fn source_name(&self, table: &TableDescription) -> TableReference {
        match table.name.split_once('.').filter(|_| self.schema.table(&table.name).is_none()) {
            Some((schema, name)) => TableReference::partial(schema, name),
            None => TableReference::partial(HIDDEN_COLUMNS_SCHEMA, table.name.as_str()),
        }
    }
}

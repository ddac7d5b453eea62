//! Describes the tables and enums of a schema to the binder.

use binder::{Catalog, TableDescription};
use model::namespace::PUBLIC_SCHEMA;
use model::user_type::UserType;
use scalar::{Field, Type};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, Schema};
use std::sync::Arc;

/// It expects the stored names, which the front end puts into a query.
pub struct SchemaCatalog<'a>(pub &'a dyn Schema);

impl Catalog for SchemaCatalog<'_> {
    fn table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        let table = match name {
            [name] => self.0.table(name)?,
            [schema, name] if schema == PUBLIC_SCHEMA || schema == HIDDEN_COLUMNS_SCHEMA => self.0.table(name)?,
            _ => return None,
        };
        // The front end's query for the rows of an UPDATE or DELETE also names a hidden key.
        let is_whole = name.len() == 2 && name[0] == HIDDEN_COLUMNS_SCHEMA;
        let visible: Vec<usize> =
            if is_whole { (0..table.columns.len()).collect() } else { table.visible_positions().collect() };
        let columns = visible.iter().map(|position| &table.columns[*position]);
        let key = table.primary_key.iter().map(|part| visible.iter().position(|position| position == part));
        Some(Arc::new(TableDescription {
            name: table.name.clone(),
            columns: columns
                .map(|it| Field { name: it.name.clone(), ty: Type::of_column(it.ty, it.spelling) })
                .collect(),
            primary_key: key.collect::<Option<_>>().unwrap_or_default(),
        }))
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        if let UserType::Enum(definition) = self.0.user_type(name)? {
            Some(Type::Enum(definition.intern()))
        } else {
            None
        }
    }
}

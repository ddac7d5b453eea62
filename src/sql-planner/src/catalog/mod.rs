//! Describes the objects of a schema to the binder.

pub mod definitions;
pub mod routines;
pub mod system;

use binder::{Catalog, Domain, ResultShape, RoutineDescription, TableDescription, ViewDescription};
use model::Result;
use model::namespace::PUBLIC_SCHEMA;
use model::user_type::UserType;
use postgres::values::Style;
use scalar::{Field, Type};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, Schema};
use sqlparser::ast::ObjectName;
use std::sync::Arc;

/// The catalog of one statement. It expects the stored names, which the front end puts into a query.
pub struct SchemaCatalog<'a> {
    pub schema: &'a dyn Schema,
    pub style: &'a Style,
    pub routines: routines::Routines,
    definitions: definitions::Definitions,
}

impl<'a> SchemaCatalog<'a> {
    pub fn new(schema: &'a dyn Schema, style: &'a Style) -> Self {
        Self { schema, style, routines: routines::Routines::default(), definitions: Default::default() }
    }

    fn stored_table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        let table = match name {
            [name] => self.schema.table(name)?,
            [schema, name] if schema == PUBLIC_SCHEMA || schema == HIDDEN_COLUMNS_SCHEMA => self.schema.table(name)?,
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
}

impl Catalog for SchemaCatalog<'_> {
    fn table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        self.stored_table(name).or_else(|| self.system_table(name))
    }

    fn view(&self, name: &[String]) -> Result<Option<Arc<ViewDescription>>> {
        self.describe_view(name)
    }

    fn domain(&self, name: &str) -> Result<Option<Arc<Domain>>> {
        self.describe_domain(name)
    }

    fn has_domains(&self) -> bool {
        self.schema.has_domains()
    }

    fn type_in_search_path(&self, name: &str) -> Option<String> {
        self.schema.search_path().find(name, |stored| self.schema.user_type(stored).is_some())
    }

    fn sequence(&self, name: &str) -> Option<u32> {
        self.sequence_oid(name)
    }

    fn routines(&self, name: &ObjectName) -> Result<Vec<RoutineDescription>> {
        self.describe_routines(name)
    }

    fn column_domain(&self, table: &TableDescription, column: &str) -> Option<String> {
        let table = self.schema.table(&table.name)?;
        Some(table.columns[table.column_position(column)?].domain.as_ref()?.name.clone())
    }

    fn is_generated(&self, table: &str, column: &str) -> bool {
        let table = self.schema.table(table);
        table.is_some_and(|table| table.generated_columns().any(|(at, _)| table.columns[at].name == column))
    }

    fn routine_body(&self, routine: usize) -> Result<Option<Arc<binder::RoutineBody>>> {
        self.body_of(routine)
    }

    fn result_shape(&self, routine: usize) -> ResultShape {
        self.shape_of(routine)
    }

    fn is_lenient(&self) -> bool {
        true
    }

    fn uses_iproto_dialect(&self) -> bool {
        self.schema.uses_binder() && !self.schema.has_postgres_types()
    }

    fn has_extension(&self, extension: model::Extension) -> bool {
        self.schema.has_extension(extension)
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        if let Some(table) = self.stored_table(&[name.to_owned()]) {
            return Some(Type::Record(table.columns.iter().cloned().collect()));
        }
        if let UserType::Enum(definition) = self.schema.user_type(name)? {
            Some(Type::Enum(definition.intern()))
        } else {
            None
        }
    }
}

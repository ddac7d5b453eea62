//! Describes the enums and the functions of a schema to the binder, for an expression that reads no table.

use super::DescribedRoutines;
use crate::expand::calls::functions_named;
use binder::{Catalog, RoutineDescription, TableDescription};
use model::Result;
use model::routine::{Language, Returns, Routine, RoutineKind};
use model::user_type::UserType;
use postgres::values::Style;
use scalar::Type;
use scalar::errors::unsupported;
use sql_cluster::Schema;
use sqlparser::ast::ObjectName;
use std::sync::Arc;

/// Has only the types, so a default that calls a user's function is not bound.
struct TypeCatalog<'a>(&'a dyn Schema);

impl Catalog for TypeCatalog<'_> {
    fn table(&self, _: &[String]) -> Option<Arc<TableDescription>> {
        None
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        match self.0.user_type(name)? {
            UserType::Enum(definition) => Some(Type::Enum(definition.intern())),
            UserType::Domain(_) => None,
        }
    }
}

pub(super) struct RoutineCatalog<'a> {
    types: TypeCatalog<'a>,
    style: &'a Style,
    routines: DescribedRoutines,
}

impl<'a> RoutineCatalog<'a> {
    pub fn new(schema: &'a dyn Schema, style: &'a Style) -> Self {
        Self { types: TypeCatalog(schema), style, routines: DescribedRoutines::default() }
    }

    /// Those that it has described, by their numbers.
    pub fn into_routines(self) -> Vec<Arc<Routine>> {
        self.routines.into_routines()
    }

    fn describe(&self, routine: &Arc<Routine>) -> Result<RoutineDescription> {
        let is_plain =
            routine.kind == RoutineKind::Function && routine.language != Language::Lua && !routine.has_row_parameters();
        if !is_plain || !matches!(routine.returns, Returns::Value(_) | Returns::Nothing) {
            return Err(unsupported("a function of rows in a typed tree"));
        }
        // A query looks up the names of objects, and checks the domains of a call that is not made.
        if super::has_object_ids(routine) || routine.is_strict && routine.declared_types().next().is_some() {
            return Err(unsupported("this signature in a typed tree"));
        }
        self.routines.describe(routine, self.types.0, &self.types, self.style)
    }
}

impl Catalog for RoutineCatalog<'_> {
    fn table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        self.types.table(name)
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        self.types.user_type(name)
    }

    fn routines(&self, name: &ObjectName) -> Result<Vec<RoutineDescription>> {
        // The parser qualifies every call in an expression that may be that of a user's function.
        let call = functions_named(name, self.types.0).filter(|_| name.0.len() > 1);
        call.iter().flat_map(|call| &call.functions).map(|routine| self.describe(routine)).collect()
    }
}

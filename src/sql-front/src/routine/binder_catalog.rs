//! Describes the enums and the functions of a schema to the binder, for an expression that reads no table.

use super::operands::operand_type;
use crate::expand::arguments::stored_default;
use crate::expand::calls::functions_named;
use binder::{Binder, Catalog, RoutineDescription, RoutineParameter, TableDescription};
use model::Result;
use model::routine::{Language, Parameter, ParameterMode, Returns, Routine, RoutineKind};
use model::user_type::UserType;
use postgres::values::Style;
use scalar::errors::unsupported;
use scalar::{Base, Expr, Type};
use sql_cluster::Schema;
use sqlparser::ast::ObjectName;
use std::cell::RefCell;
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
    /// Those that it has described, by their numbers.
    routines: RefCell<Vec<Arc<Routine>>>,
}

impl<'a> RoutineCatalog<'a> {
    pub fn new(schema: &'a dyn Schema, style: &'a Style) -> Self {
        Self { types: TypeCatalog(schema), style, routines: RefCell::default() }
    }

    pub fn into_routines(self) -> Vec<Arc<Routine>> {
        self.routines.into_inner()
    }

    fn describe(&self, routine: Arc<Routine>) -> Result<RoutineDescription> {
        let is_plain =
            routine.kind == RoutineKind::Function && routine.language != Language::Lua && !routine.has_row_parameters();
        let result = match routine.returns {
            Returns::Value(ty) if is_plain && !routine.has_row_outputs() => operand_type(ty),
            Returns::Nothing if is_plain => Base::VOID.into(),
            _ => return Err(unsupported("a function of rows in a typed tree")),
        };
        let parameter = |it: &Parameter| RoutineParameter {
            name: it.name.clone(),
            ty: operand_type(it.ty),
            default: it.has_default().then(|| self.default_of(&routine, it)),
        };
        let parameters = routine.inputs().map(parameter).collect();
        let is_variadic = routine.inputs().any(|it| it.mode == ParameterMode::Variadic);
        let mut described = self.routines.borrow_mut();
        described.push(routine);
        Ok(RoutineDescription { number: described.len() - 1, parameters, is_variadic, result })
    }

    fn default_of(&self, routine: &Routine, parameter: &Parameter) -> Result<Expr> {
        let (written, ty) = (stored_default(routine, parameter, self.types.0)?, operand_type(parameter.ty));
        let binder = Binder::new(&self.types, self.style, Vec::new());
        binder.bind_expression(&written, &TableDescription::default(), Some(&ty))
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
        functions_named(name, self.types.0).into_iter().map(|routine| self.describe(routine)).collect()
    }
}

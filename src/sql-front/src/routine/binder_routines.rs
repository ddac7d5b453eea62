//! Describes users' functions and aggregates to the binder, for statements and for the expressions of routines.

use super::operands::{as_operand, operand_type};
use super::values::settle;
use crate::body::datum::unconstrained_type;
use crate::expand::arguments::stored_default;
use crate::expand::calls::functions_named;
use crate::expand::function::cast;
use crate::expand::inlining::{query_for_binder, volatile_calls};
use crate::expand::table_use::TableUse;
use crate::plain_numeric::exact_default_type;
use crate::result_shape::ResultShape;
use binder::{Binder, Catalog, RoutineBody, RoutineDescription, RoutineParameter, TableDescription};
use model::routine::{Parameter, ParameterMode, Returns, Routine, SignatureType};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Error, PrivilegeTarget, RequiredRights, Result, Rights};
use postgres::values::Style;
use scalar::{Base, Expr, Field, Modifier, Type};
use sql_cluster::Schema;
use sql_syntax::interpreted::Callee;
use sql_syntax::literal;
use sqlparser::ast::{self, ObjectName, Query};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum nesting of defaults that call functions with defaults.
const DEFAULTS_DEPTH_MAX: usize = 32;
/// The maximum size of a default with those of its calls. Each level of nesting can multiply it.
const DEFAULT_NODES_MAX: usize = 10_000;

/// The routines that the binder has asked for while it binds one statement or expression.
#[derive(Default)]
pub struct DescribedRoutines {
    /// By their numbers in `Operation::Routine`.
    routines: RefCell<Vec<Arc<Routine>>>,
    /// By the names in the catalog. Equal calls must get equal trees.
    descriptions: RefCell<BTreeMap<String, RoutineDescription>>,
    /// By the numbers of their routines.
    bodies: RefCell<BTreeMap<usize, Option<Arc<RoutineBody>>>>,
    /// The tables that the functions of the statement may write.
    written: RefCell<BTreeSet<String>>,
    /// The number of defaults that are being bound.
    depth: Cell<usize>,
}

impl DescribedRoutines {
    /// Implements `Catalog::routines` for a statement. `catalog` binds the defaults.
    ///
    /// Errors: `NoSuchTable` for a row type whose table has been dropped.
    pub fn named(
        &self,
        name: &ObjectName,
        schema: &dyn Schema,
        catalog: &dyn Catalog,
        style: &Style,
    ) -> Result<Vec<RoutineDescription>> {
        let Some(call) = schema.has_routines().then(|| functions_named(name, schema)).flatten() else {
            return Ok(Vec::new());
        };
        let describe = |routine: &Arc<Routine>| {
            let refusal = check_call(routine, call.is_chosen, schema).err();
            Ok(RoutineDescription { refusal, ..self.describe(routine, schema, catalog, style)? })
        };
        call.functions.iter().map(describe).collect()
    }

    pub(super) fn describe(
        &self,
        routine: &Arc<Routine>,
        schema: &dyn Schema,
        catalog: &dyn Catalog,
        style: &Style,
    ) -> Result<RoutineDescription> {
        if let Some(known) = self.descriptions.borrow().get(&routine.name) {
            return Ok(known.clone());
        }
        let parameter = |it: &Parameter| -> Result<RoutineParameter> {
            let ty = signature_type(it.ty, it.declared.as_ref());
            // The length of a parameter must not pad its argument.
            let ty = if ty.element().unwrap_or(&ty).base() == Base::BPCHAR { ty.without_modifier() } else { ty };
            let default = || self.bind_default(&written_default(routine, it, schema)?, &ty, catalog, style);
            Ok(RoutineParameter {
                name: it.name.clone(),
                default: it.has_default().then(default),
                row_type: it.row_type.as_ref().map(|table| row_type(table, schema)).transpose()?,
                ty,
            })
        };
        let parameters = routine.inputs().map(parameter).collect::<Result<_>>()?;
        let description = RoutineDescription {
            number: self.routines.borrow().len(),
            name: routine.name.clone(),
            label: schema.split_name(routine.sql_name()).1.to_owned(),
            parameters,
            is_variadic: routine.inputs().any(|it| it.mode == ParameterMode::Variadic),
            is_aggregate: routine.aggregate.is_some(),
            result: result_type(routine, schema)?,
            refusal: None,
        };
        self.routines.borrow_mut().push(Arc::clone(routine));
        self.descriptions.borrow_mut().insert(routine.name.clone(), description.clone());
        Ok(description)
    }

    fn bind_default(&self, written: &ast::Expr, ty: &Type, catalog: &dyn Catalog, style: &Style) -> Result<Expr> {
        let too_large = || Error::new(Code::LimitExceeded, "the defaults of a call are too long, or nested too deeply");
        let depth = self.depth.get();
        if depth == DEFAULTS_DEPTH_MAX {
            return Err(too_large());
        }
        self.depth.set(depth + 1);
        let bound =
            Binder::new(catalog, style, Vec::new()).bind_expression(written, &TableDescription::default(), Some(ty));
        self.depth.set(depth);
        bound.and_then(|it| if it.nodes().count() > DEFAULT_NODES_MAX { Err(too_large()) } else { Ok(it) })
    }

    pub(super) fn into_routines(self) -> Vec<Arc<Routine>> {
        self.routines.into_inner()
    }

    fn routine(&self, number: usize) -> Result<Arc<Routine>> {
        self.routines.borrow().get(number).cloned().ok_or_else(|| Error::internal("a call has an unknown routine"))
    }

    /// Implements `Catalog::result_shape`.
    pub fn shape(&self, number: usize, schema: &dyn Schema) -> binder::ResultShape {
        let Ok(routine) = self.routine(number) else { return binder::ResultShape::default() };
        let column_name = match routine.table_columns() {
            [(name, _)] => Some(name.clone()),
            _ => routine.outputs().find(|output| output.is_named()).map(|output| output.name.clone()),
        };
        binder::ResultShape { is_set: routine.returns.is_set(), column_name, is_stable: !is_volatile(&routine, schema) }
    }

    /// Must precede the binding of a query that is going to run with interpreted calls.
    pub fn find_writes(&self, query: &Query, schema: &dyn Schema) -> Result<()> {
        if schema.has_routines() {
            self.written.replace(TableUse::of(volatile_calls(&mut query.clone(), schema)?, schema).writes);
        }
        Ok(())
    }

    /// Implements `Catalog::routine_body`.
    ///
    /// Errors: those of parsing the body.
    pub fn body(&self, number: usize, schema: &dyn Schema) -> Result<Option<Arc<RoutineBody>>> {
        if let Some(known) = self.bodies.borrow().get(&number) {
            return Ok(known.clone());
        }
        let routine = self.routine(number)?;
        let called = |need: &RequiredRights| match &need.on {
            PrivilegeTarget::Routine(name) => Some(name.clone()),
            _ => None,
        };
        let body = query_for_binder(&routine, &self.written.borrow(), schema)?.map(|query| {
            Arc::new(RoutineBody {
                signature: routine.signature(),
                query: *query,
                is_strict: routine.is_strict,
                is_barrier: routine.as_owner,
                calls: routine.needs.iter().filter_map(called).collect(),
            })
        });
        self.bodies.borrow_mut().insert(number, body.clone());
        Ok(body)
    }

    /// Describes a call to the engine, which has the interpreter make it. `ty` is the type of the call's node. The
    /// columns of a row within the result take its place.
    ///
    /// Errors: `NoSuchTable`; `Unsupported` for a defined column of a type that no variable can have.
    pub fn callee(&self, number: usize, ty: &Type, schema: &dyn Schema) -> Result<Callee> {
        let routine = self.routine(number)?;
        let columns = match (ResultShape::of(&routine, schema)?, ty) {
            (ResultShape::Scalar(ty), _) => vec![(routine.sql_name().to_owned(), ty)],
            (ResultShape::Row(columns), _) => columns,
            (ResultShape::AnyRow, Type::Record(fields)) => fields.iter().map(defined_column).collect::<Result<_>>()?,
            (ResultShape::AnyRow | ResultShape::Void, _) => Vec::new(),
        };
        Ok(Callee {
            function: routine.name.clone(),
            columns,
            is_row: matches!(ty, Type::Record(_)),
            is_set: routine.returns.is_set(),
            is_volatile: is_volatile(&routine, schema),
            has_effects: is_volatile(&routine, schema) && TableUse::of_routine(&routine.name, schema).has_effects,
            site: None,
        })
    }
}

/// A statement is admitted for all overloads that its caller may execute, so the chosen one has to be among those.
fn check_call(routine: &Routine, is_chosen: bool, schema: &dyn Schema) -> Result<()> {
    if routine.returns == Returns::Trigger {
        let message = format!("trigger function \"{}\" can only be called by a trigger", routine.sql_name());
        return Err(Error::new(Code::Unsupported, message).with_hint("name it in CREATE TRIGGER"));
    }
    let need = RequiredRights { on: PrivilegeTarget::Routine(routine.name.clone()), rights: Rights::EXECUTE };
    if is_chosen { Ok(()) } else { schema.authorize(&[need]) }
}

fn written_default(routine: &Routine, parameter: &Parameter, schema: &dyn Schema) -> Result<ast::Expr> {
    let is_decimal = matches!(parameter.ty.scalar(), ColumnType::Decimal { .. });
    let is_padded = matches!(parameter.ty, ColumnType::Char { .. }) && !routine.ignores_modifiers();
    match &parameter.default {
        Some(value) if is_decimal && routine.has_exact_defaults() && schema.uses_binder() => {
            cast(literal::expression(value), exact_default_type(parameter.ty))
        }
        // An older constant is stored with the padding of its column type, which queries must not show.
        Some(value) if is_decimal && schema.uses_binder() => {
            let value = settle(value.clone(), &unconstrained_type(parameter.ty));
            Ok(literal::expression(&*as_operand(Cow::Owned(value), parameter.ty)?))
        }
        Some(value) if is_padded && schema.uses_binder() => {
            Ok(literal::expression(&settle(value.clone(), &unconstrained_type(parameter.ty))))
        }
        // `ARRAY[]` and `ARRAY[NULL]` would be arrays of text.
        Some(array @ model::Value::Array(_)) if schema.uses_binder() => Ok(literal::cast_operand(array)),
        _ => stored_default(routine, parameter, schema),
    }
}

/// An aggregate is volatile if one of its functions is so now.
fn is_volatile(routine: &Routine, schema: &dyn Schema) -> bool {
    match routine.aggregate {
        Some(_) => routine.depends_on.iter().any(|name| schema.routine(name).is_none_or(|it| it.is_volatile())),
        None => routine.is_volatile(),
    }
}

fn row_type(name: &str, schema: &dyn Schema) -> Result<Type> {
    let missing = || Error::new(Code::NoSuchTable, format!("there is no table \"{name}\" for a row type"));
    let table = schema.table(name).ok_or_else(missing)?;
    let columns = table.visible_positions().map(|at| &table.columns[at]);
    Ok(Type::Record(
        columns.map(|it| Field { name: it.name.clone(), ty: Type::of_column(it.ty, it.spelling) }).collect(),
    ))
}

/// The type of a parameter or a result in a tree. The interpreter checks the constraints of a domain.
fn signature_type(held: ColumnType, declared: Option<&SignatureType>) -> Type {
    Base::of_catalog(declared).map_or_else(|| operand_type(held), Type::from)
}

fn result_type(routine: &Routine, schema: &dyn Schema) -> Result<Type> {
    let column_type = |at, held| signature_type(held, routine.declared_result(at));
    let field =
        |(at, (name, ty)): (usize, &(String, ColumnType))| Field { name: name.clone(), ty: column_type(at, *ty) };
    Ok(match &routine.returns {
        Returns::Nothing | Returns::Trigger => Base::VOID.into(),
        Returns::Value(ty) | Returns::Values(ty) => column_type(0, *ty),
        // RETURNS TABLE with one column is a set of its values.
        Returns::Rows(columns) if columns.len() == 1 => column_type(0, columns[0].1),
        Returns::Rows(columns) => Type::Record(columns.iter().enumerate().map(field).collect()),
        Returns::RowOf { relation, .. } => row_type(relation, schema)?,
        Returns::Record { .. } if routine.outputs().next().is_none() => Base::RECORD.into(),
        Returns::Record { .. } => {
            let output = |(at, (output, column)): (usize, (&Parameter, (String, ColumnType)))| match &output.row_type {
                Some(table) => row_type(table, schema).map(|ty| Field { name: column.0, ty }),
                None => Ok(field((at, &column))),
            };
            Type::Record(
                routine.outputs().zip(routine.output_columns()).enumerate().map(output).collect::<Result<_>>()?,
            )
        }
    })
}

fn defined_column(Field { name, ty }: &Field) -> Result<(String, ColumnType)> {
    let stored = match *ty {
        Type::Base(Base::VARCHAR, Modifier::Length(length)) => Some(ColumnType::Varchar { length }),
        Type::Base(Base::NUMERIC, Modifier::Decimal { precision, scale }) => {
            let digits = u8::try_from(precision).ok().zip(u8::try_from(scale).ok());
            let digits = digits.filter(|(precision, scale)| scale <= precision && *precision <= DECIMAL_PRECISION_MAX);
            digits.map(|(precision, scale)| ColumnType::Decimal { precision, scale })
        }
        _ => ty.column_type(),
    };
    let unsupported = || scalar::errors::unsupported(format_args!("the type {ty:#} in a column definition list"));
    Ok((name.clone(), stored.ok_or_else(unsupported)?))
}

//! A body that is ready for the interpreter: the types of its variables, and a cache of its bound SQL.
//!
//! An expression or a statement is bound when it first runs, and again only if the schema, the search path or the
//! fields of a record that it reads have changed. All calls share the results.

use super::formula::{BodyKind, Formula};
use crate::body::datum::{Datum, Record, RowType, Scalar, plain_type, row_type_of};
use crate::body::{Body, Expression, Fragment, VariableType};
use crate::expand::variables::{Binder, Computation, Environment, Expected, Reads};
use crate::names::usage_of_schema;
use crate::parse::body::search_path::{CurrentNames, current_path};
use crate::statement::{DeclaredType, Statement};
use model::namespace::SearchPath;
use model::user_type::UserType;
use model::{Code, ColumnType, Error, RequiredRights, Result, Table, Value};
use sql_cluster::Schema;
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::types::{column_type, column_type_among, dimensions_and_element, held_as, user_type_name};
use sqlparser::ast::DataType;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The number of compiled forms that are kept of one expression or statement.
const VARIANTS_MAX: usize = 16;

/// The compiled forms of one thing. The oldest makes room for a new one.
#[derive(Debug)]
pub(super) struct Variants<T>(Mutex<Vec<Arc<T>>>);

impl<T> Default for Variants<T> {
    fn default() -> Self {
        Self(Mutex::new(Vec::new()))
    }
}

impl<T> Variants<T> {
    pub fn find(&self, fits: impl Fn(&T) -> bool) -> Option<Arc<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().rfind(|known| fits(known)).cloned()
    }

    pub fn add(&self, variant: T) -> Arc<T> {
        let (variant, mut known) = (Arc::new(variant), self.0.lock().unwrap_or_else(PoisonError::into_inner));
        if known.len() >= VARIANTS_MAX {
            known.remove(0);
        }
        known.push(Arc::clone(&variant));
        variant
    }
}

/// The resolved type of a variable.
#[derive(Debug)]
pub(crate) enum StoredType {
    Scalar(DeclaredType),
    Row(RowType),
    /// It takes the type of each row that is assigned to it.
    Record,
}

impl StoredType {
    pub fn null(&self) -> Datum {
        match self {
            Self::Scalar(declared) => Datum::Scalar(Scalar { value: Value::Null, ty: declared.ty }),
            Self::Row(ty) => Datum::Record(Record { ty: Some(ty.clone()), values: None }),
            Self::Record => Datum::Record(Record::default()),
        }
    }
}

/// The type details of a column that a statement's description has and its result lacks.
#[derive(Debug)]
pub(crate) struct DescribedField {
    /// None if it has no length, scale or precision.
    pub ty: Option<DeclaredType>,
    /// See `Field::record_type`.
    pub record_type: Option<Box<DataType>>,
}

/// An expression or a statement with placeholders for its variables.
#[derive(Debug)]
pub(crate) struct Bound<T> {
    pub tree: T,
    pub reads: Reads,
    /// For a write, the values that it assigns to columns: see `assigned_to_columns`.
    pub assigned: OnceLock<Vec<(Formula, ColumnType)>>,
    /// For PERFORM and a SELECT without FROM, its only expression.
    pub performed: OnceLock<Option<Formula>>,
    /// For a statement or a call whose row a RECORD variable takes.
    pub described: OnceLock<Arc<[DescribedField]>>,
    /// Tells it from all others in this process; None if it is bound again each time.
    pub id: Option<u64>,
    definitions_version: u64,
    path: Option<SearchPath>,
    uses_binder: bool,
}

pub(super) fn new_statement_id() -> u64 {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    NEXT_ID.fetch_add(1, Ordering::Relaxed)
}

impl<T> Bound<T> {
    /// Whether the records that it reads have the fields for which it was bound.
    #[inline]
    pub fn has_fields_of(&self, variables: &[Datum]) -> bool {
        let record = |at: usize| variables.get(at).and_then(Datum::as_record);
        self.reads.row_types.iter().all(|(at, ty)| record(*at).is_some_and(|it| it.has_type(ty.as_ref())))
    }
}

#[derive(Debug)]
pub(crate) struct CompiledBody {
    pub body: Body,
    pub kind: BodyKind,
    /// One for each variable.
    pub types: Vec<StoredType>,
    /// The privileges that the types need. Callers share a compiled body, so each call checks them.
    pub needs_of_types: Vec<RequiredRights>,
    /// The table of the trigger that the body is compiled for, and its row type.
    pub table: Option<(Arc<Table>, RowType)>,
    expressions: Vec<Variants<Bound<Computation<Formula>>>>,
    statements: Vec<Variants<Bound<Statement>>>,
}

impl CompiledBody {
    /// Errors: `NoSuchTable`, `NoSuchColumn`, `InvalidStatement` or `Unsupported` for the type of a variable.
    pub fn new(body: Body, kind: BodyKind, schema: &dyn Schema) -> Result<Self> {
        let mut types = Vec::with_capacity(body.variables.len());
        for variable in &body.variables {
            let mut ty = resolve_type(&variable.ty, schema)?;
            if let StoredType::Scalar(declared) = &mut ty {
                // A script holds a NUMERIC without a precision as a column does.
                declared.spelling = declared.spelling.filter(|_| kind != BodyKind::Basic);
                declared.ty = if schema.supports_jsonb() { declared.ty } else { declared.ty.with_jsonb_as_json() };
            }
            types.push(ty);
        }
        let expressions = (0..body.fragment_count).map(|_| Variants::default()).collect();
        let statements = (0..body.fragment_count).map(|_| Variants::default()).collect();
        let needs_of_types = needs_of_types(&body, schema);
        Ok(Self { body, kind, types, needs_of_types, table: None, expressions, statements })
    }

    /// Like `new`, for the function or the condition of a trigger.
    pub fn for_table(body: Body, table: &Arc<Table>, schema: &dyn Schema) -> Result<Self> {
        let table = Some((Arc::clone(table), row_type_of(table)));
        Ok(Self { table, ..Self::new(body, BodyKind::General, schema)? })
    }

    /// Errors: those of `Binder::computation`.
    pub fn expression(
        &self,
        expression: &Expression,
        expected: Expected,
        environment: Environment<'_>,
    ) -> Result<Arc<Bound<Computation<Formula>>>> {
        bound(&self.expressions[expression.id], environment, || {
            let mut binder = Binder::new(environment, expression.scope);
            let expr = with_current_names(environment, |names| names.expression(expression))?;
            let tree = binder.computation(&expr, expected, Formula::new)?;
            Ok((tree, binder.reads))
        })
    }

    /// Errors: those of `Binder::statement`.
    pub fn statement(&self, sql: &Fragment<Statement>, environment: Environment<'_>) -> Result<Arc<Bound<Statement>>> {
        bound(&self.statements[sql.id], environment, || bind_statement(sql, environment))
    }
}

/// Binds a statement without a cache.
pub(crate) fn bind_statement(sql: &Fragment<Statement>, environment: Environment<'_>) -> Result<(Statement, Reads)> {
    let mut statement = with_current_names(environment, |names| names.statement(sql))?;
    let mut binder = Binder::new(environment, sql.scope);
    binder.statement(&mut statement)?;
    Ok((statement, binder.reads))
}

fn with_current_names<T>(environment: Environment<'_>, parse: impl FnOnce(CurrentNames<'_>) -> T) -> T {
    let Environment { body, schema, transition_tables, .. } = environment;
    let is_transition_table = |name: &str| transition_tables.is_some_and(|find| !matches!(find(name), Ok(None)));
    parse(CurrentNames { body, schema, is_transition_table: &is_transition_table })
}

fn bound<T>(
    cache: &Variants<Bound<T>>,
    environment: Environment<'_>,
    bind: impl FnOnce() -> Result<(T, Reads)>,
) -> Result<Arc<Bound<T>>> {
    let definitions_version = environment.schema.definitions_version();
    let path = current_path(environment.body, environment.schema);
    let uses_binder = environment.schema.uses_binder();
    let fits = |known: &Bound<T>| {
        known.definitions_version == definitions_version
            && known.path == path
            && known.uses_binder == uses_binder
            && known.has_fields_of(environment.variables)
    };
    // The rows of a transition table become part of the statement, and its name may mean a table to other calls.
    let is_shared = environment.transition_tables.is_none();
    if let Some(known) = cache.find(|known| fits(known) && (is_shared || !known.reads.has_tables)) {
        return Ok(known);
    }
    let (tree, reads) = bind()?;
    let id = (is_shared || !reads.has_tables).then(new_statement_id);
    let (assigned, performed, described) = Default::default();
    let bound = Bound { tree, reads, assigned, performed, described, id, definitions_version, path, uses_binder };
    Ok(if id.is_some() { cache.add(bound) } else { Arc::new(bound) })
}

fn needs_of_types(body: &Body, schema: &dyn Schema) -> Vec<RequiredRights> {
    let mut needs = Vec::new();
    for variable in &body.variables {
        let table = match &variable.ty {
            VariableType::Row(table) | VariableType::Column { table, .. } => Some(table.clone()),
            VariableType::Named(written) => user_type_name(written).filter(|name| schema.table(name).is_some()),
            VariableType::Scalar(_) | VariableType::OfCatalog(_) | VariableType::Record => None,
        };
        let need = table.map(|table| usage_of_schema(&table, schema)).filter(|need| !needs.contains(need));
        needs.extend(need);
    }
    needs
}

fn resolve_type(ty: &VariableType, schema: &dyn Schema) -> Result<StoredType> {
    Ok(match ty {
        VariableType::Scalar(declared) => StoredType::Scalar(declared.clone()),
        VariableType::OfCatalog(ty) => StoredType::Scalar(plain_type(held_as(*ty).unwrap_or(ColumnType::Text))),
        VariableType::Record => StoredType::Record,
        VariableType::Row(table) => StoredType::Row(table_row_type(table, schema)?),
        VariableType::Column { table, column } => {
            let missing = || Error::new(Code::NoSuchColumn, format!("table \"{table}\" has no column \"{column}\""));
            let fields = table_row_type(table, schema)?;
            let field = fields.iter().find(|field| field.name == *column).ok_or_else(missing)?;
            StoredType::Scalar(field.ty.clone())
        }
        VariableType::Named(written) => named_type(written, schema)?,
    })
}

fn named_type(written: &DataType, schema: &dyn Schema) -> Result<StoredType> {
    let (name, is_array) = (user_type_name(written).unwrap_or_default(), dimensions_and_element(written).0 > 0);
    let is_relation = schema.table(&name).is_some() || schema.view(&name).is_some();
    let no_arrays = |what: &str| {
        let error = Error::new(Code::Unsupported, format!("a variable that is an array of {what} is not supported"));
        Err(error.with_hint("use an array of a built-in type or of an enum"))
    };
    match schema.user_type(&name) {
        Some(UserType::Domain(_)) if is_array => no_arrays("a domain"),
        Some(UserType::Domain(domain)) => {
            Ok(StoredType::Scalar(DeclaredType { ty: domain.ty, spelling: domain.spelling, domain: Some(domain) }))
        }
        Some(UserType::Enum(definition)) => {
            Ok(StoredType::Scalar(plain_type(column_type_among(written, [ColumnType::Enum(definition.intern())])?)))
        }
        None if is_relation && is_array => no_arrays("rows"),
        None if is_relation => table_row_type(&name, schema).map(StoredType::Row),
        None => Ok(StoredType::Scalar(plain_type(column_type(written)?))),
    }
}

fn table_row_type(name: &str, schema: &dyn Schema) -> Result<RowType> {
    if let Some(table) = schema.table(name) {
        return Ok(row_type_of(&table));
    }
    let (namespace, own_name) = name.split_once('.').unwrap_or((PUBLIC_SCHEMA, name));
    if schema.view(name).is_some() || schema.system_columns(namespace, own_name).is_some() {
        let message = format!("a variable cannot take its type from the view or system table \"{name}\"");
        return Err(Error::new(Code::Unsupported, message).with_hint("declare a RECORD, or write the type itself"));
    }
    Err(Error::new(Code::NoSuchTable, format!("table \"{name}\" does not exist")))
}

//! Describes a statement with the binder.
//!
//! A write is split into queries, as its execution is. They are bound in the order in which PostgreSQL reads the
//! clauses, because the first use of a parameter decides its type.

use super::casts::{placeholder, typed_text};
use super::domains::take_domain;
use super::{CacheableDescription, are_literals_values};
use crate::dml::query_of;
use crate::expand::overloads;
use crate::names::NameResolver;
use crate::parse::Parsed;
use crate::plain_numeric::PLAIN_NUMERIC;
use crate::queries::QueryEngine;
use crate::statement::compound::Definitions;
use crate::statement::returning::with_extra_sources;
use crate::statement::{Assignment, Call, Compound, Insert, InsertSource, OnConflict, SchemaAction, Statement};
use crate::submission::is_task_insert;
use model::rules::SqlRules;
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result, sqlstate};
use postgres::types::{Description, Field, NO_MODIFIER, Type};
use sql_cluster::Schema;
use sql_syntax::parts::{self, column, select};
use sql_syntax::stored_value::{built_in_type, declared_type, stored_as};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{Name, PUBLIC_SCHEMA, literal};
use sqlparser::ast::{DataType, Expr, Query, SelectItem, SetExpr, TableWithJoins, With};

/// The column of EXPLAIN, under the name that clients look for.
const PLAN_COLUMN: &str = "QUERY PLAN";
/// The number of values that one query binds.
const CHUNK_VALUES: usize = 1_000;
/// The errors that other types of the parameters may avoid.
const TYPE_ERRORS: [&str; 4] = [
    sqlstate::UNDEFINED_FUNCTION,
    sqlstate::AMBIGUOUS_FUNCTION,
    sqlstate::DATATYPE_MISMATCH,
    binder::AMBIGUOUS_PARAMETER,
];

/// None for a statement that returns no rows.
type Fields = Option<Vec<Field>>;

/// See `describe::describe`.
pub(super) fn describe(
    engine: &dyn QueryEngine,
    schema: &dyn Schema,
    text: &str,
    parsed: &Parsed,
    given: &[Type],
) -> Result<CacheableDescription> {
    let count = parsed.params_count;
    let declared = |at| given.get(at).copied().filter(|ty| *ty != Type::UNSPECIFIED).unwrap_or(Type::UNKNOWN);
    let parameters = (0..count).map(declared).chain(parsed.uses_current_user.then_some(Type::NAME)).collect();
    let mut describer = Describer { engine, names: NameResolver { schema, text }, parameters };
    let fields = describer.lenient_statement(&parsed.statement)?;
    let mut parameters = describer.parameters;
    parameters.truncate(count);
    let inferred = parameters.iter_mut().enumerate().filter(|(at, _)| declared(*at) == Type::UNKNOWN);
    let sized_parameters = inferred.filter_map(|(at, ty)| Some((at, take_domain(ty, schema)?))).collect();
    parameters.extend((count..given.len()).map(declared));
    parameters.iter_mut().filter(|ty| **ty == Type::UNKNOWN).for_each(|ty| *ty = Type::TEXT);
    let typed_text = typed_text(text, &parsed.statement, &parameters[..count], schema)?;
    parameters.iter_mut().filter(|ty| **ty == Type::UNSPECIFIED).for_each(|ty| *ty = Type::TEXT);
    // The client sends a value in the format of the type that it has declared.
    for (at, ty) in parameters.iter_mut().enumerate().filter(|(at, _)| declared(*at) != Type::UNKNOWN) {
        *ty = declared(at);
    }
    // The precision in `localtime(3)` is a literal.
    let has_written_precision = |field: &Field| {
        matches!(field.ty, Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ)
            && field.modifier != NO_MODIFIER
            && field.source.is_none()
    };
    let is_general = typed_text.is_none()
        && !fields.iter().flatten().any(has_written_precision)
        && are_literals_values(text, &parsed.statement)?;
    let fields = fields.map(Into::into);
    let description = Description { parameters, used_count: count, fields, typed_text, sized_parameters };
    Ok(CacheableDescription { description, version: schema.definitions_version(), is_general })
}

/// See `describe::parameter_types`.
pub(super) fn parameter_types(
    engine: &dyn QueryEngine,
    schema: &dyn Schema,
    statement: &Statement,
    declared: &[Type],
) -> Result<Vec<Option<Type>>> {
    let mut describer = Describer { engine, names: NameResolver { schema, text: "" }, parameters: declared.to_vec() };
    describer.statement(statement)?;
    describer.parameters.iter_mut().for_each(|ty| _ = take_domain(ty, schema));
    Ok(describer.parameters.into_iter().map(|ty| (ty != Type::UNKNOWN).then_some(ty)).collect())
}

/// The columns of a statement whose parameters have these types.
///
/// Errors: name and type errors.
pub(crate) fn result_fields(
    engine: &dyn QueryEngine,
    schema: &dyn Schema,
    statement: &Statement,
    parameters: &[Type],
) -> Result<Vec<Field>> {
    let mut describer = Describer { engine, names: NameResolver { schema, text: "" }, parameters: parameters.to_vec() };
    describer.lenient_statement(statement).map(Option::unwrap_or_default)
}

struct Describer<'a> {
    engine: &'a dyn QueryEngine,
    names: NameResolver<'a>,
    /// See `Planner::describe`.
    parameters: Vec<Type>,
}

/// The clauses of an UPDATE or a DELETE that choose its rows.
struct ChosenRows<'s> {
    with: &'s Option<With>,
    from: Vec<TableWithJoins>,
    selection: Option<&'s Expr>,
}

/// Returns the item of FROM for the table that a statement changes.
fn target(table: &Name, alias: &Option<Name>) -> TableWithJoins {
    parts::table(&[PUBLIC_SCHEMA, table.text.as_str()], &alias.as_ref().unwrap_or(table).text)
}

/// Marks the values that are stored as these types. A literal tells nothing, and is checked when it is stored.
fn stored<'v>(values: impl Iterator<Item = (&'v Option<Expr>, &'v DataType)>) -> Vec<Expr> {
    let computed = |(value, ty): (&Option<Expr>, &DataType)| {
        let value = value.as_ref().filter(|value| literal::constant_value(value).is_none())?;
        Some(stored_as(value.clone(), ty.clone()))
    };
    values.filter_map(computed).collect()
}

/// Gives the parameters in the select list of an INSERT's query the types of their columns.
fn mark_inserted_parameters(query: &mut Query, types: &[DataType]) {
    match &mut *query.body {
        SetExpr::Query(inner) => mark_inserted_parameters(inner, types),
        SetExpr::Select(select) => {
            for (item, ty) in select.projection.iter_mut().zip(types) {
                let (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }) = item else {
                    return;
                };
                if placeholder(value).is_some() {
                    *value = stored_as(value.clone(), ty.clone());
                }
            }
        }
        _ => {}
    }
}

impl Describer<'_> {
    /// Also accepts two uses of parameters that PostgreSQL refuses, and that picodata has always run: a declared string
    /// in place of another type, as JDBC sends it, and one parameter in places of different types.
    fn lenient_statement(&mut self, statement: &Statement) -> Result<Fields> {
        let declared = self.parameters.clone();
        let error = match self.statement(statement) {
            Err(error) if TYPE_ERRORS.contains(&error.sqlstate()) => error,
            described => return described,
        };
        let without_strings = |ty: &Type| if matches!(*ty, Type::TEXT | Type::VARCHAR) { Type::UNKNOWN } else { *ty };
        let as_literals = |ty: &Type| if without_strings(ty) == Type::UNKNOWN { Type::UNSPECIFIED } else { *ty };
        let attempts = [declared.iter().map(without_strings).collect(), declared.iter().map(as_literals).collect()];
        for parameters in attempts.into_iter().filter(|attempt: &Vec<Type>| *attempt != declared) {
            self.parameters = parameters;
            if let Ok(fields) = self.statement(statement) {
                return Ok(fields);
            }
        }
        Err(error)
    }

    fn statement(&mut self, statement: &Statement) -> Result<Fields> {
        let (table, alias, returning) = match statement {
            Statement::Query(query) => return self.query(query.clone()).map(Some),
            Statement::Explain { statement, .. } => {
                self.statement(statement)?;
                return Ok(Some(vec![Field::new(PLAN_COLUMN, Type::TEXT)]));
            }
            Statement::Compound(compound) => return self.compound(compound),
            Statement::Call(call) => return self.call(call),
            Statement::Schema(change) => {
                // Fail before the client's transaction is committed for the schema change.
                change.check_deferrable_keys(self.names.schema)?;
                if let [SchemaAction::CreateTableAs { query, .. }] = &change.actions[..] {
                    self.query(query.clone())?;
                }
                return Ok(None);
            }
            Statement::Insert(insert) => {
                self.insert(insert)?;
                (&insert.table, &insert.alias, &insert.returning)
            }
            Statement::Update(update) => {
                let values = self.assigned(&update.table, &update.assignments)?;
                let from = [&[target(&update.table, &update.alias)], &update.from[..]].concat();
                self.change(ChosenRows { with: &update.with, from, selection: update.selection.as_ref() }, values)?;
                (&update.table, &update.alias, &update.returning)
            }
            Statement::Delete(delete) => {
                self.names.table(&delete.table)?;
                let from = [&[target(&delete.table, &delete.alias)], &delete.using[..]].concat();
                self.change(ChosenRows { with: &delete.with, from, selection: delete.selection.as_ref() }, Vec::new())?;
                (&delete.table, &delete.alias, &delete.returning)
            }
            _ => return Ok(None),
        };
        let Some(items) = returning else { return Ok(None) };
        let query = select(items.clone(), vec![target(table, alias)], None);
        let (definition, qualifier) = (self.names.schema.table(&table.text), &alias.as_ref().unwrap_or(table).text);
        self.query(Box::new(with_extra_sources(query, statement, definition.as_deref(), qualifier, self.names.schema)))
            .map(Some)
    }

    /// Locking clauses do not affect any type, and the execution checks them.
    fn query(&mut self, mut query: Box<Query>) -> Result<Vec<Field>> {
        struct Unlock;
        impl RewritingVisitor for Unlock {
            fn enter_query(&mut self, query: &mut Query) -> Result<()> {
                query.locks.clear();
                Ok(())
            }
        }
        walk::change(&mut query, &mut Unlock)?;
        self.engine.describe(self.names.schema, &query, &mut self.parameters)
    }

    fn values(&mut self, values: &[Expr]) -> Result<()> {
        let mut chunks = values.chunks(CHUNK_VALUES);
        chunks.try_for_each(|chunk| self.query(query_of(chunk.to_vec(), Vec::new(), None)).map(drop))
    }

    fn compound(&mut self, compound: &Compound) -> Result<Fields> {
        let (definitions, mut last) = (Definitions::new(compound, self.names.schema), None);
        for at in 0..compound.parts.len() {
            last = self.statement(&definitions.statement(at)?)?;
        }
        Ok(last.filter(|_| !compound.is_merge))
    }

    fn assigned(&self, table: &Name, assignments: &[Assignment]) -> Result<Vec<Expr>> {
        let table = self.names.table(table)?;
        let mut types = Vec::with_capacity(assignments.len());
        for (name, _) in assignments {
            let column = &table.columns[self.names.column(&table, name)?];
            types.push(declared_type(column.ty, column.spelling));
        }
        Ok(stored(assignments.iter().map(|(_, value)| value).zip(&types)))
    }

    fn change(&mut self, rows: ChosenRows<'_>, values: Vec<Expr>) -> Result<()> {
        let ChosenRows { with, from, mut selection } = rows;
        let query = |values, selection: Option<&Expr>| {
            Box::new(Query { with: with.clone(), ..*query_of(values, from.clone(), selection.cloned()) })
        };
        // WHERE comes before SET, but after a select list.
        if !values.is_empty() && selection.is_some() && self.parameters.contains(&Type::UNKNOWN) {
            self.query(query(Vec::new(), selection.take()))?;
        }
        self.query(query(values, selection)).map(drop)
    }

    fn call(&mut self, call: &Call) -> Result<Fields> {
        let (routine, arguments) =
            overloads::resolve_described_procedure(call, &self.parameters, self.names.text, self.names.schema)?;
        let type_of = |it: &model::routine::Parameter| {
            Type::of_catalog(it.declared.as_ref()).map_or_else(|| declared_type(it.ty, None), built_in_type)
        };
        let types: Vec<DataType> = routine.parameters.iter().map(type_of).collect();
        self.values(&stored(arguments.iter().zip(&types)))?;
        let field = |name: &str, ty: ColumnType| Field::new(name, Type::of_column(ty).0);
        let mut fields: Vec<Field> = routine.table_columns().iter().map(|(name, ty)| field(name, *ty)).collect();
        // See `Procedure::passed_type`. A procedure with outputs is not basic.
        let is_exact = routine.rules.is_some_and(SqlRules::uses_binder);
        for (name, ty) in routine.output_columns() {
            let is_padded = matches!(ty.scalar(), ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, .. });
            fields.push(Field {
                is_padded: is_padded && !(ty.scalar() == PLAIN_NUMERIC && is_exact) && !routine.ignores_modifiers(),
                ..field(&name, ty)
            });
        }
        Ok(Some(fields).filter(|fields| !fields.is_empty()))
    }

    fn insert(&mut self, insert: &Insert) -> Result<()> {
        let types = self.inserted_types(insert)?;
        match &insert.source {
            InsertSource::Defaults => {}
            InsertSource::Values(rows) => self.values(&stored(rows.iter().flat_map(|row| row.iter().zip(&types))))?,
            InsertSource::Query(query) => {
                let mut query = query.clone();
                mark_inserted_parameters(&mut query, &types);
                self.query(query)?;
            }
        }
        let OnConflict::Update { assignments, selection } = &insert.on_conflict else { return Ok(()) };
        let values = self.assigned(&insert.table, assignments)?;
        // The proposed row is that of an outer query, so that a column without a table is one of the existing row.
        let subquery = query_of(values, vec![target(&insert.table, &insert.alias)], selection.as_deref().cloned());
        let proposed = parts::table(&[PUBLIC_SCHEMA, insert.table.text.as_str()], "excluded");
        self.query(query_of(vec![Expr::Exists { subquery, negated: false }], vec![proposed], None)).map(drop)
    }

    /// Returns the types of the columns that an INSERT has values for.
    fn inserted_types(&mut self, insert: &Insert) -> Result<Vec<DataType>> {
        if is_task_insert(insert, self.names.schema) {
            let item = |name: &Name| SelectItem::UnnamedExpr(column(&insert.table.text, &name.text));
            let all = || vec![SelectItem::Wildcard(Default::default())];
            let items = insert.columns.as_ref().map_or_else(all, |names| names.iter().map(item).collect());
            let fields = self.query(Box::new(select(items, vec![target(&insert.table, &None)], None)))?;
            return Ok(fields.iter().map(|field| built_in_type(field.ty)).collect());
        }
        let table = self.names.table(&insert.table)?;
        let positions = match &insert.columns {
            Some(names) => self.names.columns(&table, names)?,
            None => table.visible_positions().collect(),
        };
        Ok(positions.into_iter().map(|at| declared_type(table.columns[at].ty, table.columns[at].spelling)).collect())
    }
}

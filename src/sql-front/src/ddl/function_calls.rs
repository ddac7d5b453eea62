//! Inlines users' SQL functions in constraints, defaults, generated columns and indexes, and keeps those functions from
//! changing while a table uses them.
//!
//! The dependencies are read from the SQL text, which the catalog cannot do. A definition that wins a race with DROP
//! FUNCTION does no harm: it is evaluated without the catalog.

use crate::ddl::extensions::programs_of_table;
use crate::ddl::queried_defaults;
use crate::ddl::time_zones::check_no_named_zones;
use crate::expand::binder_functions::is_binder_function;
use crate::expand::function::{self, ExpansionBudget};
use crate::expand::inlining::reaches_routine;
use crate::expand::{cast_calls, overloads};
use crate::parse::ddl::check_text;
use crate::parse::ddl::column::compile_default;
use crate::program::session_calls::reads_session;
use crate::program::user_calls::{
    parse_if_calling, parse_if_postponed, parse_inlined, qualify_user_calls, with_inlined_form,
};
use crate::program::{AllowedSteps, ScopeColumn, columns_of};
use crate::statement::DefaultDraft;
use model::types::TypeSpelling;
use model::{
    Code, Column, ColumnType, CompiledExpression, Error, Generated, PrivilegeTarget, RequiredRights, Result, Rights,
    Routine, SchemaChange, Table, Value,
};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::{literal, parts};
use sqlparser::ast::{Expr, SelectItem, TableWithJoins};
use std::sync::Arc;

/// Returns an expression in the form that the compiler takes. It is unchanged unless it calls users' functions or
/// types.
/// `table` has the columns that it may read.
///
/// Errors: `Unsupported` for a function that is not one SQL expression; `AccessDenied`; those of the calls.
pub(super) fn inline(expr: &Expr, table: Option<&Table>, schema: &dyn Schema) -> Result<Expr> {
    let mut lowered = expr.clone();
    cast_calls::lower_all(&mut lowered, schema)?;
    let expr = &lowered;
    let Some(ChosenCalls { written, chosen: mut inlined, routines }) = ChosenCalls::of(expr, table, schema)? else {
        return Ok(expr.clone());
    };
    let unsupported = |reason: &str, hint: &str| {
        let message = format!("\"{expr}\" is not supported in a table's definition: {reason}");
        Error::new(Code::Unsupported, message).with_hint(hint)
    };
    if !schema.supports_format_13() {
        return Err(unsupported("a call of a user's function needs cluster format 13", "upgrade all instances first"));
    }
    let not_inlined = || {
        let hint = "define it in LANGUAGE sql as one SELECT without FROM or subqueries";
        unsupported("it calls a function that cannot be inlined", hint)
    };
    let is_interpreted = |name: &str| schema.routine(name).is_some_and(|called| called.is_interpreted);
    for routine in &routines {
        let on = PrivilegeTarget::Routine(routine.name.clone());
        schema.authorize(&[RequiredRights { on, rights: Rights::EXECUTE }])?;
        if routine.is_interpreted || reaches_routine(&routine.needs, schema, &is_interpreted) {
            return Err(not_inlined());
        }
    }
    function::expand(&mut inlined, schema, &mut ExpansionBudget::default())?;
    function::inline(&mut inlined)
        .map_err(|error| if error.code == Code::Unsupported { not_inlined() } else { error })?;
    Ok(with_inlined_form(written, inlined))
}

/// An expression that calls users' functions.
pub(super) struct ChosenCalls {
    /// The expression with qualified calls.
    pub written: Expr,
    /// A copy in which each call names its overload.
    pub chosen: Expr,
    pub routines: Vec<Arc<Routine>>,
}

impl ChosenCalls {
    fn of(expr: &Expr, table: Option<&Table>, schema: &dyn Schema) -> Result<Option<Self>> {
        let mut written = expr.clone();
        if !qualify_user_calls(&mut written) || called_routines(&written, schema)?.is_empty() {
            return Ok(None);
        }
        let from = Vec::from_iter(table.map(|table| typed_row(table, schema)).transpose()?);
        let mut query = parts::select(vec![SelectItem::UnnamedExpr(written.clone())], from, None);
        overloads::choose_in_statement(&mut query, &[], schema)?;
        let Some([SelectItem::UnnamedExpr(chosen)]) = query.body.as_select().map(|select| &select.projection[..])
        else {
            return Err(Error::internal("the choice of overloads has changed a select list"));
        };
        Ok(Some(Self { written, chosen: chosen.clone(), routines: called_routines(chosen, schema)? }))
    }
}

/// Builds an item of FROM with the columns of a table, which need not be in the catalog yet.
fn typed_row(table: &Table, schema: &dyn Schema) -> Result<TableWithJoins> {
    let mut items = Vec::new();
    for ScopeColumn { name, ty, .. } in columns_of(table) {
        let expr = function::cast(literal::expression(&Value::Null), ty)?;
        items.push(SelectItem::ExprWithAlias { expr, alias: parts::quoted(&name) });
    }
    let alias = parts::alias(schema.split_name(&table.name).1);
    Ok(parts::without_joins(parts::derived_table(parts::select(items, Vec::new(), None), alias)))
}

/// The functions that an expression with qualified calls names itself.
fn called_routines(expr: &Expr, schema: &dyn Schema) -> Result<Vec<Arc<Routine>>> {
    let query = parts::select(vec![SelectItem::UnnamedExpr(expr.clone())], Vec::new(), None);
    Ok(function::called_functions(&query, schema)?.iter().filter_map(|called| schema.routine(&called.name)).collect())
}

/// Compiles the constraints and defaults of a new table that the parser has postponed, or has given a time zone that
/// the table cannot have.
pub(super) fn compile_postponed(table: &Table, schema: &dyn Schema) -> Result<Table> {
    let (mut compiled, columns) = (table.clone(), columns_of(table));
    let form = AllowedSteps::Sql(AllowedSteps::for_rows_of(table, schema).rules());
    for check in &mut compiled.checks {
        if let Some(condition) = parse_if_calling(&check.program) {
            let condition = inline(&condition, Some(table), schema)?;
            check_no_named_zones(table, &condition)?;
            check.program = check_text::compile(&condition, &table.name, &columns, form)?;
        } else if table.is_global()
            && check.program.sql_step().is_some_and(|sql| sql.time_zone().is_some())
            && let Some(condition) = check_text::parse_condition(check, table)
        {
            check.program = check_text::compile(&condition, &table.name, &columns, form)?;
        }
    }
    compiled.columns.iter_mut().try_for_each(|column| compile_postponed_default(column, schema))?;
    Ok(compiled)
}

/// Like `compile_postponed`, for the default of one column. That of its domain is compiled already.
pub(super) fn compile_postponed_default(column: &mut Column, schema: &dyn Schema) -> Result<()> {
    if !column.has_own_default() {
        return Ok(());
    }
    let Column { name, ty, spelling, default, generated, .. } = column;
    compile_default_in_place(default, generated, *ty, *spelling, schema)
        .map_err(|error| error.with_subject(format_args!("column \"{name}\"")))
}

/// Compiles the default of a column or a domain, if the parser has postponed it.
pub(super) fn compile_default_in_place(
    constant: &mut Option<Value>,
    generated: &mut Option<Generated>,
    ty: ColumnType,
    spelling: Option<TypeSpelling>,
    schema: &dyn Schema,
) -> Result<()> {
    let Some(Generated::Computed(program)) = generated else { return Ok(()) };
    let Some(value) = parse_if_postponed(program) else { return Ok(()) };
    match compile_calling_default(&value, ty, AllowedSteps::Sql(Rules::of_definition(schema)), schema)? {
        DefaultDraft::Generated(compiled) => *generated = Some(compiled),
        DefaultDraft::Constant(value) => {
            (*constant, *generated) = (Some(model::precision::fit(value, spelling)?), None)
        }
    }
    Ok(())
}

/// Compiles a default that may call users' functions. One that has no program is left to run as a query.
pub(super) fn compile_calling_default(
    value: &Expr,
    ty: ColumnType,
    form: AllowedSteps,
    schema: &dyn Schema,
) -> Result<DefaultDraft> {
    let as_query =
        |calls| queried_defaults::compile(calls, ty, schema).map(|it| DefaultDraft::Generated(Generated::Computed(it)));
    if schema.uses_binder() && schema.supports_format_25() && reads_session(value) {
        let without_calls = || ChosenCalls { written: value.clone(), chosen: value.clone(), routines: Vec::new() };
        return as_query(ChosenCalls::of(value, None, schema)?.unwrap_or_else(without_calls));
    }
    match inline(value, None, schema).and_then(|value| compile_default(&value, ty, form)) {
        Err(error) if error.code == Code::Unsupported && schema.supports_format_13() => {
            as_query(ChosenCalls::of(value, None, schema)?.ok_or(error)?)
        }
        compiled => compiled,
    }
}

/// Checks that a change leaves the functions that tables have inlined as they are.
///
/// Errors: `InUse`.
pub(super) fn check_not_inlined(change: &SchemaChange, schema: &dyn Schema) -> Result<()> {
    let is_dropped = |name: &String| {
        change.parts().iter().any(|part| matches!(part, SchemaChange::DropTable { table, .. } if table == name))
    };
    for part in change.parts() {
        let (name, what) = match part {
            SchemaChange::DropRoutine { name } => (name, "dropped"),
            SchemaChange::RenameRoutine { name, .. } => (name, "renamed"),
            SchemaChange::CreateRoutine { routine, replace: true }
                if schema.routine(&routine.name).is_some_and(|known| !computes_same(routine, &known)) =>
            {
                (&routine.name, "changed")
            }
            _ => continue,
        };
        let mut tables = schema
            .table_names()
            .into_iter()
            .filter(|table| !is_dropped(table))
            .filter_map(|table| schema.table(&table));
        let is_replaced = matches!(part, SchemaChange::CreateRoutine { .. });
        let calls_it = |program: &CompiledExpression| match program.query_needs() {
            // A query calls the function as it is then.
            Some(needs) => !is_replaced && reaches_routine(needs, schema, &|called| called == name),
            None => may_call(program, name, schema),
        };
        if let Some(table) = tables.find(|table| programs_of_table(table).into_iter().any(calls_it)) {
            let message = format!("function \"{name}\" cannot be {what}: table \"{}\" calls it", table.name);
            return Err(Error::new(Code::InUse, message)
                .with_hint("drop the index, the constraint, the default or the generated column first"));
        }
    }
    Ok(())
}

fn computes_same(new: &Routine, old: &Routine) -> bool {
    new.body == old.body
        && new.parameters == old.parameters
        && new.returns == old.returns
        && new.is_strict == old.is_strict
        && new.is_interpreted == old.is_interpreted
}

/// Whether a program calls a function, also through other functions. The text does not say which overload was chosen,
/// so each one counts that takes the number and the names of the arguments.
fn may_call(program: &CompiledExpression, name: &str, schema: &dyn Schema) -> bool {
    let calls_of = |expr: Option<Expr>| expr.and_then(|it| called_routines(&it, schema).ok()).unwrap_or_default();
    let (mut called, not_inlined) = (calls_of(parse_if_calling(program)), calls_of(parse_inlined(program)));
    // A call that was not inlined means a built-in function, whose name a user's has taken since.
    called.retain(|it| !(is_binder_function(it.sql_name()) && not_inlined.iter().any(|left| left.name == it.name)));
    called.iter().any(|routine| routine.name == name || reaches_routine(&routine.needs, schema, &|it| it == name))
}

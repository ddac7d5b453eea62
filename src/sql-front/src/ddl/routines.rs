//! Turns CREATE, ALTER and DROP of procedures and functions into schema changes.
//!
//! A routine has its name in SQL as its name in the catalog if that is free. Otherwise it gets one such as
//! `fee(integer,text)`, and keeps it, so that views and privileges go on naming the same routine.

use crate::ddl::aggregates;
use crate::ddl::constraints::version_checked_batch;
use crate::ddl::renamed_texts;
use crate::ddl::triggers::drop_triggers_calling;
use crate::expand::cast_calls;
use crate::names::{NameResolver, usage_of_schema};
use crate::parse::body::bound_names::with_bound_names;
use crate::statement::RoutineName;
use crate::statement::routines::{DeferredDefinition, RoutineAttributes, SettingChange};
use model::routine::{BodyForm, Language, Parameter, PlannerAttributes, Routine, RoutineKind, signature_type};
use model::table::NAME_BYTES_MAX;
use model::user_type::HasTypes;
use model::{Code, ColumnType, Error, PrivilegeTarget, Result, SchemaChange, sqlstate};
use postgres::types::Type;
use postgres::variables::Variables;
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fills in the parts of a parsed routine that depend on the schema and on the session, and its name in the catalog.
/// `replace` stands for OR REPLACE.
///
/// Errors: unknown tables, columns and run-time parameters; those of `Routine::validate`.
pub(crate) fn complete_definition(
    parsed: &Routine,
    deferred: &DeferredDefinition,
    replace: bool,
    names: NameResolver<'_>,
) -> Result<Routine> {
    let (mut routine, schema) = (parsed.clone(), names.schema);
    routine.rules = Rules::of_definition(schema).recorded;
    let mut column_types = BTreeMap::new();
    for (at, column) in &deferred.column_types {
        let (held, domain) = column.column_type(names)?;
        column_types.insert(*at, held);
        domain.into_iter().for_each(|domain| routine.declare_type(*at, domain));
    }
    let mut at: usize = 0;
    routine.visit_types(&mut |ty| {
        *ty = column_types.get(&at).copied().unwrap_or(*ty);
        at += 1;
    });
    routine.row_types().try_for_each(|table| check_row_type(table, schema))?;
    routine.planner = stored_attributes(parsed.planner, &routine, schema);
    change_settings(&mut routine, &deferred.settings, schema)?;
    for default in routine.parameters.iter_mut().filter_map(|parameter| parameter.default_expression.as_mut()) {
        cast_calls::lower_in_text(default, schema)?;
    }
    if deferred.binds_names {
        routine.body = with_bound_names(&routine, schema)?;
    }
    if routine.language == Language::Sql && schema.supports_table_locks() {
        routine.body_form = Some(if deferred.binds_names { BodyForm::Standard } else { BodyForm::Quoted });
    }
    aggregates::complete(&mut routine, schema)?;
    routine.validate()?;
    let named = schema.routines_named(&parsed.name);
    // Programs that do not speak PostgreSQL's protocol rely on OR REPLACE to change the parameters of a routine.
    let replaces_only = replace && routine.aggregate.is_none() && named.len() == 1 && schema.client_session().is_none();
    let inputs = routine.input_types();
    match named.iter().find(|known| replaces_only || known.input_types() == inputs) {
        Some(known) => (routine.name, routine.overloads) = (known.name.clone(), known.overloads.clone()),
        None => set_name(&mut routine, &parsed.name, schema)?,
    }
    Ok(routine)
}

/// Leaves out the attributes that PostgreSQL would refuse in a dump, and all of them until each instance can store them.
fn stored_attributes(written: PlannerAttributes, routine: &Routine, schema: &dyn Schema) -> PlannerAttributes {
    if routine.kind != RoutineKind::Function || !schema.supports_format_28() {
        return PlannerAttributes::default();
    }
    PlannerAttributes { rows: written.rows.filter(|_| routine.returns.is_set()), ..written }
}

fn check_row_type(name: &str, schema: &dyn Schema) -> Result<()> {
    schema.authorize(&[usage_of_schema(name, schema)])?;
    if schema.view(name).is_some() {
        let error = Error::new(Code::Unsupported, format!("the row type of view \"{name}\" is not supported"));
        return Err(error.with_hint("list its columns, as parameters or in RETURNS TABLE"));
    }
    let missing =
        || Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_OBJECT, format!("there is no type \"{name}\""));
    schema.table(name).map(drop).ok_or_else(missing)
}

/// Gives a routine a name in SQL, and an unused one in the catalog. Before format 13 the two are always the same.
///
/// Errors: `AccessDenied` if a routine of another owner has the name.
fn set_name(routine: &mut Routine, sql_name: &str, schema: &dyn Schema) -> Result<()> {
    aggregates::check_name(routine, sql_name, schema)?;
    // A closer overload would take over the calls of the others, and run with the privileges of their callers.
    for known in schema.routines_named(sql_name) {
        schema
            .require_ownership(&PrivilegeTarget::Routine(known.name.clone()))
            .map_err(|error| error.with_hint("only its owner can overload a routine: choose another name"))?;
        // The type of a row is not inferred, so it could not decide.
        if (routine.has_row_parameters() || known.has_row_parameters()) && known.input_types() != routine.input_types()
        {
            let message = format!("overloads of \"{sql_name}\" are not supported, because one takes a row");
            return Err(Error::new(Code::Unsupported, message).with_hint("choose another name, or drop the other one"));
        }
        // Nor does a value remember its domain, or the field of a record a type of the catalog.
        if known.input_types() != routine.input_types() && inputs_in_records(&known) == inputs_in_records(routine) {
            let message = format!("the overload {} is not supported beside {}", routine.signature(), known.signature());
            return Err(Error::new(Code::Unsupported, message).with_hint("choose another name, or drop the other one"));
        }
    }
    (routine.name, routine.overloads) = (sql_name.to_owned(), None);
    if schema.routine(sql_name).is_none() || !schema.supports_overloads() {
        return Ok(());
    }
    // The name with the types may be too long, or may have stayed with a routine whose parameters were replaced.
    let typed =
        Some(format!("{sql_name}({})", routine.input_types().join(","))).filter(|it| it.len() <= NAME_BYTES_MAX);
    let mut candidates = typed.into_iter().chain((1_u32..).map(|number| format!("{sql_name}({number})")));
    if let Some(name) = candidates.find(|name| schema.routine(name).is_none()) {
        (routine.name, routine.overloads) = (name, Some(sql_name.to_owned()));
    }
    Ok(())
}

/// The types that the arguments of a routine have as the fields of a record.
fn inputs_in_records(routine: &Routine) -> Vec<String> {
    let name = |input: &Parameter| match Type::of_catalog(input.declared.as_ref()) {
        Some(ty) if ty.is_oid_alias() => signature_type(ColumnType::Text),
        _ => signature_type(input.ty),
    };
    routine.inputs().map(name).collect()
}

/// Applies SET and RESET clauses. A function with settings cannot be inlined, because they apply only to its body.
fn change_settings(routine: &mut Routine, changes: &[SettingChange], schema: &dyn Schema) -> Result<()> {
    for change in changes {
        let mut variables = Variables::new(&schema.user_name());
        let (name, value) = match change {
            SettingChange::Set { name, value } => (name, value.clone()),
            SettingChange::FromCurrent(name) => match schema.client_session() {
                Some(client) => (name, client.variables().show(name)?),
                None => (name, variables.show(name)?),
            },
            SettingChange::Reset(name) => {
                routine.settings.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
                continue;
            }
            SettingChange::ResetAll => {
                routine.settings.clear();
                continue;
            }
        };
        variables.set(name, Some(value.as_str()), false)?;
        let spelled = variables.names().into_iter().find(|known| known.eq_ignore_ascii_case(name));
        match routine.settings.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, old)) => *old = value,
            None => routine.settings.push((spelled.unwrap_or_else(|| name.clone()), value)),
        }
    }
    routine.is_interpreted |= routine.kind == RoutineKind::Function && !routine.settings.is_empty();
    Ok(())
}

/// Errors: `NoSuchFunction`; those of `RoutineName::resolve`.
fn find(name: &RoutineName, names: NameResolver<'_>) -> Result<Arc<Routine>> {
    let missing = || Error::new(Code::NoSuchFunction, format!("there is no procedure or function \"{}\"", name.text));
    names.schema.routine(&name.resolve(names)?).ok_or_else(missing)
}

/// Builds the change that replaces a routine with one of other attributes.
pub(super) fn alter(
    name: &RoutineName,
    attributes: &RoutineAttributes,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    let mut routine = Routine::clone(&*find(name, names)?);
    if routine.kind == RoutineKind::Aggregate {
        let message = format!("\"{}\" is an aggregate, which has no attributes", routine.sql_name());
        let error = Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message);
        return Err(error.with_hint("alter its functions"));
    }
    if routine.kind == RoutineKind::Procedure && (attributes.volatility.is_some() || attributes.is_strict.is_some()) {
        let message = "a procedure cannot be STRICT, or have a volatility";
        return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_FUNCTION_DEFINITION, message));
    }
    routine.volatility = attributes.volatility.or(routine.volatility);
    routine.is_strict = attributes.is_strict.unwrap_or(routine.is_strict);
    routine.as_owner = attributes.as_owner.unwrap_or(routine.as_owner);
    routine.planner = stored_attributes(attributes.planner.or(routine.planner), &routine, names.schema);
    change_settings(&mut routine, &attributes.settings, names.schema)?;
    // The catalog keeps this field by itself, and builds before format 12 do not know it.
    routine.named_in_format = None;
    Ok(SchemaChange::CreateRoutine { routine, replace: true })
}

/// Builds the change that gives a routine another name in SQL, which other routines may have too.
pub(super) fn rename(name: &RoutineName, to: &str, names: NameResolver<'_>) -> Result<SchemaChange> {
    let name = name.resolve(names)?;
    // The catalog refuses a routine that does not exist, and the name that it has.
    let Some(routine) = names.schema.routine(&name).filter(|routine| routine.sql_name() != to) else {
        return Ok(SchemaChange::RenameRoutine { name, to: to.to_owned(), views: None });
    };
    let views =
        names.schema.supports_format_26().then(|| renamed_texts::with_function_name(&routine, to, names.schema));
    let mut routine = Routine::clone(&routine);
    set_name(&mut routine, to, names.schema)?;
    let renamed = SchemaChange::RenameRoutine { name, to: routine.name.clone(), views: views.transpose()? };
    if routine.overloads.is_none() {
        return Ok(renamed);
    }
    // RenameRoutine has only the name in the catalog.
    Ok(version_checked_batch(vec![renamed, SchemaChange::CreateRoutine { routine, replace: true }], names.schema))
}

/// Builds the change that drops a routine, with the views, the triggers and the routines that depend on it.
pub(super) fn drop_with_callers(name: String, schema: &dyn Schema) -> SchemaChange {
    let changes = drop_with_dependents(vec![name.clone()], schema);
    if changes.len() == 1 { SchemaChange::DropRoutine { name } } else { version_checked_batch(changes, schema) }
}

/// Adds the routines that depend on these, also through others. Each comes before those that it depends on.
pub(crate) fn with_dependent_routines(mut names: Vec<String>, schema: &dyn Schema) -> Vec<String> {
    let mut dependents: Vec<Arc<Routine>> = schema.routine_names().iter().filter_map(|it| schema.routine(it)).collect();
    dependents.retain(|routine| !routine.depends_on.is_empty());
    let mut level = names.clone();
    // A routine that is reached again moves further to the front. No chain is longer than the number of dependents.
    for _ in 0..dependents.len() {
        let next = dependents.iter().filter(|it| it.depends_on.iter().any(|called| level.contains(called)));
        level = next.map(|routine| routine.name.clone()).collect();
        if level.is_empty() {
            break;
        }
        names.retain(|name| !level.contains(name));
        names.splice(..0, level.iter().cloned());
    }
    names
}

fn drop_with_dependents(routines: Vec<String>, schema: &dyn Schema) -> Vec<SchemaChange> {
    let routines = with_dependent_routines(routines, schema);
    let mut changes = drop_callers(&routines, schema);
    changes.extend(routines.into_iter().map(|name| SchemaChange::DropRoutine { name }));
    changes
}

/// Builds the change of DROP TABLE ... CASCADE, which also drops the routines that use the table's row type.
pub(super) fn drop_table_with_functions(table: String, schema: &dyn Schema) -> SchemaChange {
    let mut functions = schema.routine_names();
    functions.retain(|name| schema.routine(name).is_some_and(|it| it.row_types().any(|used| used == table)));
    let dropped = SchemaChange::DropTable { table, cascade: true };
    if functions.is_empty() {
        return dropped;
    }
    let mut changes = drop_with_dependents(functions, schema);
    changes.push(dropped);
    version_checked_batch(changes, schema)
}

fn drop_callers(functions: &[String], schema: &dyn Schema) -> Vec<SchemaChange> {
    let views = schema.views();
    let callers = views.iter().filter(|view| view.calls.iter().any(|called| functions.contains(called)));
    let (drops, _) = super::view_readers::drop_views(callers.map(|view| &view.name).collect(), &views);
    drops.into_iter().chain(functions.iter().flat_map(|function| drop_triggers_calling(function, schema))).collect()
}

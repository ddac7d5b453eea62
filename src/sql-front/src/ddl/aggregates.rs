//! Completes the definition of an aggregate: finds its functions by the types of its state and its arguments.

use crate::expand::overloads::known_signatures;
use model::aggregate::{BuiltInTransition, Transition};
use model::routine::{Returns, Routine, RoutineKind, signature_type};
use model::{Code, ColumnType, Error, PrivilegeTarget, RequiredRights, Result, Rights, sqlstate};
use sql_cluster::Schema;
use sql_syntax::functions::is_callable_by_users;
use std::sync::Arc;

/// The built-in aggregates that PostgreSQL 15 lacks, and that applications therefore define.
const REDEFINABLE_AGGREGATES: [&str; 3] = ["any_value", "mean", "median"];

/// Gives the functions of a parsed aggregate their names in the catalog, and fills in its result. Leaves other routines
/// as they are.
///
/// Errors: `NoSuchFunction`, `AccessDenied`, `WrongType`, `InvalidStatement`, `Unsupported`.
pub(super) fn complete(routine: &mut Routine, schema: &dyn Schema) -> Result<()> {
    let arguments = routine.input_types();
    let Some(aggregate) = routine.aggregate.as_deref_mut() else { return Ok(()) };
    let state = signature_type(aggregate.state);
    let inputs: Vec<String> = std::iter::once(state.clone()).chain(arguments.iter().cloned()).collect();
    let is_strict = match &mut aggregate.transition {
        Transition::BuiltIn(name) => {
            let found = BuiltInTransition::find(name).filter(|it| it.takes(aggregate.state, &arguments));
            found.ok_or_else(|| missing_function(name, &inputs, schema))?.is_strict()
        }
        Transition::Function(name) => {
            let (function, result) = find_function(name, &inputs, schema)?;
            if signature_type(result) != state {
                let message = format!("the transition function {} must return {state}", function.signature());
                return Err(Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, message));
            }
            name.clone_from(&function.name);
            function.is_strict
        }
    };
    if aggregate.initial.is_none() && is_strict && arguments.first() != Some(&state) {
        let message = "an aggregate with a STRICT transition function needs INITCOND, or a first argument of its STYPE";
        return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_FUNCTION_DEFINITION, message));
    }
    if let Some(name) = &mut aggregate.final_function {
        let (function, result) = find_function(name, &[state], schema)?;
        name.clone_from(&function.name);
        routine.returns = Returns::Value(result);
    }
    routine.depends_on = aggregate.functions().cloned().collect();
    schema.authorize(&rights_on_functions(routine))
}

/// The privileges that the owner of an aggregate must have.
pub(crate) fn rights_on_functions(aggregate: &Routine) -> Vec<RequiredRights> {
    let execution =
        |name: &String| RequiredRights { on: PrivilegeTarget::Routine(name.clone()), rights: Rights::EXECUTE };
    aggregate.depends_on.iter().map(execution).collect()
}

/// Returns the function that has exactly these inputs, and the type of its result.
fn find_function(name: &str, inputs: &[String], schema: &dyn Schema) -> Result<(Arc<Routine>, ColumnType)> {
    let fits = |routine: &Arc<Routine>| {
        routine.kind == RoutineKind::Function && routine.input_types() == inputs && routine.declared_results.is_empty()
    };
    let found = schema.routines_named(name).into_iter().find(fits);
    let function = found.ok_or_else(|| missing_function(name, inputs, schema))?;
    let Returns::Value(result) = function.returns else {
        let message = format!("function {} must return one value to be used in an aggregate", function.signature());
        return Err(Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, message));
    };
    Ok((function, result))
}

fn missing_function(name: &str, inputs: &[String], schema: &dyn Schema) -> Error {
    let (named, call) = (schema.routines_named(name), format!("{name}({})", inputs.join(", ")));
    let hint = "most built-in functions must be wrapped in an SQL function with exactly these types";
    if named.is_empty() && is_callable_by_users(name) && BuiltInTransition::find(name).is_none() {
        return Error::new(Code::Unsupported, format!("the built-in {call} in an aggregate is not supported"))
            .with_hint(hint);
    }
    let error = Error::new(Code::NoSuchFunction, format!("function {call} does not exist"));
    error.with_hint(if named.is_empty() { hint.to_owned() } else { known_signatures(&named) })
}

/// Checks that a routine can get this name in SQL. Whether a query is grouped is decided before overloads are chosen,
/// so a name must mean only aggregates or none.
///
/// Errors: `Unsupported`, `AlreadyExists`.
pub(super) fn check_name(routine: &Routine, sql_name: &str, schema: &dyn Schema) -> Result<()> {
    let is_aggregate = routine.kind == RoutineKind::Aggregate;
    if is_aggregate && is_callable_by_users(sql_name) && !REDEFINABLE_AGGREGATES.contains(&sql_name) {
        let message = format!("\"{sql_name}\" is a built-in function");
        return Err(Error::new(Code::AlreadyExists, message).with_hint("choose another name"));
    }
    if schema.routines_named(sql_name).iter().any(|known| (known.kind == RoutineKind::Aggregate) != is_aggregate) {
        let message =
            format!("an aggregate and another kind of routine with the name \"{sql_name}\" are not supported");
        return Err(Error::new(Code::Unsupported, message).with_hint("choose another name"));
    }
    Ok(())
}

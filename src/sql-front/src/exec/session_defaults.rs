//! Checks ALTER ROLE ... SET and ALTER DATABASE ... SET before they are proposed, and the names of the database.

use crate::statement::AccessStatement;
use model::session_defaults::{Assignment, SessionDefaultsChange};
use model::{Code, Error, Result, sqlstate};
use postgres::session::DEFAULT_DATABASE;
use postgres::variables::{TypedVariables, Variables};
use sql_cluster::Schema;

/// The first name in a statement under which its user could not connect to the database.
pub(super) fn unknown_database<'s>(statement: &'s AccessStatement, schema: &dyn Schema) -> Option<&'s String> {
    let user = schema.user_name();
    statement.databases.iter().find(|name| ![schema.database_name(), DEFAULT_DATABASE, &user].contains(&name.as_str()))
}

/// Checks the value of a change, and spells the name as the parameter's definition does. Returns a warning for a caller
/// whose own sessions the parameter would not reach.
///
/// Errors: `Argument` for an unknown database; those of `Variables::set`.
pub(super) fn complete(
    change: &mut SessionDefaultsChange,
    statement: &AccessStatement,
    schema: &dyn Schema,
) -> Result<Option<String>> {
    if let Some(name) = unknown_database(statement, schema) {
        let message = format!("database \"{name}\" does not exist");
        let hint = format!("the only database is \"{}\"", schema.database_name());
        return Err(Error::precise(Code::Argument, sqlstate::INVALID_CATALOG_NAME, message).with_hint(hint));
    }
    let mut variables = Variables::new(change.role.as_deref().unwrap_or_default());
    let (name, value) = match &mut change.assignment {
        Assignment::Set { name, value } => (name, value),
        Assignment::Reset { name } => return variables.set(name, None, false).map(|()| None),
        Assignment::ResetAll => return Ok(None),
    };
    if statement.takes_current_value {
        *value = schema.client_session().map_or_else(|| variables.show(name), |it| it.variables().show(name))?;
    }
    variables.set(name, Some(value.as_str()), false)?;
    if let Some(spelled) = variables.names().into_iter().find(|known| known.eq_ignore_ascii_case(name)) {
        *name = spelled;
    }
    let is_applied = schema.client_session().is_some() || TypedVariables::SHARED.contains(&name.as_str());
    Ok((!is_applied).then(|| format!("\"{name}\" applies only to sessions of the PostgreSQL port")))
}

//! Checks ALTER ROLE ... SET and ALTER DATABASE ... SET before they are proposed.

use crate::statement::AccessStatement;
use model::Result;
use model::session_defaults::{Assignment, SessionDefaultsChange};
use postgres::variables::{TypedVariables, Variables};
use sql_cluster::Schema;

/// Checks the value of a change, and spells the name as the parameter's definition does. Returns a warning for a caller
/// whose own sessions the parameter would not reach.
///
/// Errors: those of `Variables::set`.
pub(super) fn complete(
    change: &mut SessionDefaultsChange,
    statement: &AccessStatement,
    schema: &dyn Schema,
) -> Result<Option<String>> {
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

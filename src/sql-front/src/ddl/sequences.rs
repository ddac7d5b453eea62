//! Turns the DDL actions on sequences into schema changes.

use crate::ddl::constraints;
use crate::names::NameResolver;
use model::sequence_change::SequenceChange;
use model::{Code, Error, Result, SchemaChange, Sequence, sqlstate};
use sql_syntax::Name;

pub(super) fn create(
    name: &Name,
    sequence: &Sequence,
    owned_by: Option<&(String, String)>,
    names: NameResolver<'_>,
) -> SchemaChange {
    let created = SchemaChange::CreateSequence { name: name.text.clone(), sequence: sequence.clone() };
    let Some(column) = owned_by else { return created };
    let owned = SequenceChange::OwnedBy { name: name.text.clone(), column: Some(column.clone()) };
    constraints::version_checked_batch(vec![created, SchemaChange::Sequence(owned)], names.schema)
}

/// Errors: `InvalidStatement` for a missing table after OWNED BY, which IF EXISTS must not take for a missing sequence.
pub(super) fn alter(change: &SequenceChange, if_exists: bool, names: NameResolver<'_>) -> Result<SchemaChange> {
    if let SequenceChange::OwnedBy { name, column: Some((table, _)) } = change
        && if_exists
        && names.schema.sequence(name).is_some()
        && names.schema.table(table).is_none()
    {
        let message = format!("table \"{table}\" does not exist");
        return Err(Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_TABLE, message));
    }
    Ok(SchemaChange::Sequence(change.clone()))
}

/// RESTART IDENTITY for a truncated table. With `cascade`, also for those that are truncated with it.
///
/// Errors: `NoSuchTable`.
pub(super) fn restart_owned(table: &Name, cascade: bool, names: NameResolver<'_>) -> Result<SchemaChange> {
    let restart = |table: &str| SchemaChange::Sequence(SequenceChange::RestartOwned { table: table.to_owned() });
    let table = names.table(table)?;
    if !cascade {
        return Ok(restart(&table.name));
    }
    let truncation = constraints::truncate_with_children(table, names.schema);
    Ok(constraints::version_checked_batch(
        truncation.parts().iter().map(|part| restart(part.object_name())).collect(),
        names.schema,
    ))
}

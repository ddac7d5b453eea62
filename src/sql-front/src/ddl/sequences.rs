//! Turns the DDL actions on sequences into schema changes.

use crate::ddl::constraints;
use crate::names::NameResolver;
use model::namespace::stored_name;
use model::sequence::column_sequence_name;
use model::sequence_change::{IdentityChange, SequenceChange, SequenceOptions};
use model::temporary::is_temporary;
use model::types::TypeSpelling;
use model::{
    Alteration, Code, Column, Error, Generated, PrivilegeTarget, Result, SchemaChange, Sequence, Table, sqlstate,
};
use sql_cluster::Schema;
use sql_syntax::Name;

pub(super) fn create(
    name: &Name,
    sequence: &Sequence,
    owned_by: Option<&(String, String)>,
    if_not_exists: bool,
    names: NameResolver<'_>,
) -> SchemaChange {
    let created = SchemaChange::CreateSequence { name: name.text.clone(), sequence: sequence.clone() };
    let may_take_name = !if_not_exists && names.schema.dialect().is_none();
    let renamed = may_take_name.then(|| free_generated_name(&name.text, names.schema)).flatten();
    let owned = owned_by.map(|it| SequenceChange::OwnedBy { name: name.text.clone(), column: Some(it.clone()) });
    if renamed.is_none() && owned.is_none() {
        return created;
    }
    let changes = renamed.into_iter().chain([created]).chain(owned.map(SchemaChange::Sequence));
    constraints::version_checked_batch(changes.collect(), names.schema)
}

/// Returns the change that gives a column's sequence its next generated name, if `name` is its first one. Such sequences
/// had no names before format 11, so programs for IPROTO and Lua may use those for their own.
fn free_generated_name(name: &str, schema: &dyn Schema) -> Option<SchemaChange> {
    let id = schema.sequence(name)?.id;
    schema.require_ownership(&PrivilegeTarget::Sequence(name.to_owned())).ok()?;
    let is_owner =
        |it: &&Column| matches!(&it.generated, Some(Generated::Identity { sequence, .. }) if sequence.id == id);
    let to = schema.table_names().iter().filter_map(|table| schema.table(table)).find_map(|table| {
        let (column, (namespace, bare)) = (table.columns.iter().find(is_owner)?, schema.split_name(&table.name));
        let mut generated = (0..u32::MAX).map(|n| stored_name(namespace, &column_sequence_name(bare, &column.name, n)));
        generated.next().filter(|first| first == name)?;
        generated.find(|it| !schema.has_relation(it) && schema.sequence(it).is_none())
    })?;
    Some(SchemaChange::Sequence(SequenceChange::Rename { name: name.to_owned(), to }))
}

/// Gives the sequence of a new identity column the name after SEQUENCE NAME.
///
/// Errors: `InvalidStatement` for a name in another schema than the table's; `NotReady` before format 11.
pub(super) fn name_identity(
    table: &Table,
    column: &Name,
    written_schema: Option<&str>,
    to: &Name,
    schema: &dyn Schema,
) -> Result<SchemaChange> {
    let namespace = schema.split_name(&table.name).0;
    if written_schema.is_some_and(|written| written != namespace) {
        let message = format!("sequence \"{}\" must be in the schema of table \"{}\"", to.text, table.name);
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let generated = table.columns[table.require_column(&column.text)?].generated.as_ref();
    let id = generated.and_then(Generated::sequence).map(|it| it.id);
    let name = schema.sequence_names().into_iter().find(|name| schema.sequence(name).map(|it| it.id) == id);
    let name = name.ok_or_else(|| Error::new(Code::NotReady, "SEQUENCE NAME needs cluster format 11"))?;
    let to = stored_name(namespace, &to.text);
    Ok(SchemaChange::Sequence(match name == to {
        true => SequenceChange::Alter { name, options: SequenceOptions::default() },
        false => SequenceChange::Rename { name, to },
    }))
}

/// DROP SEQUENCE. With `cascade`, the defaults that use it are dropped too. As in PostgreSQL, an identity column is not
/// changed, so the catalog refuses to drop its sequence.
pub(super) fn drop(name: &str, cascade: bool, schema: &dyn Schema) -> SchemaChange {
    let dropped = SchemaChange::DropSequence { name: name.to_owned() };
    let Some(id) = schema.sequence(name).filter(|_| cascade).map(|it| it.id) else { return dropped };
    let target = PrivilegeTarget::Sequence(name.to_owned());
    let uses_it = |column: &&Column| match &column.generated {
        Some(Generated::Identity { sequence, .. }) => {
            sequence.id == id && column.spelling == Some(TypeSpelling::Serial)
        }
        Some(Generated::NextOf { sequence, .. }) => sequence.id == id,
        Some(Generated::Computed(program)) => program.query_needs().into_iter().flatten().any(|it| it.on == target),
        None => false,
    };
    let mut changes = Vec::new();
    for table in schema.table_names().iter().filter_map(|table| schema.table(table)) {
        for column in table.columns.iter().filter(uses_it).map(|column| column.name.clone()) {
            let no_default = Alteration::SetDefault { column, default: None, generated: None, text: None };
            changes.push(constraints::alter_table_change(&table.name, no_default));
        }
    }
    changes.push(dropped);
    constraints::version_checked_batch(changes, schema)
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

/// The parser makes every new sequence without CACHE an ordered one. This keeps that only for PostgreSQL clients, and
/// not for temporary sequences, which one instance uses alone.
pub(super) fn restrict_ordering(change: &mut SchemaChange, schema: &dyn Schema) {
    if let SchemaChange::Batch { changes, .. } = change {
        return changes.iter_mut().for_each(|part| restrict_ordering(part, schema));
    }
    if schema.dialect().is_some() && schema.supports_format_17() && !is_temporary(change.object_name()) {
        return;
    }
    match change {
        SchemaChange::CreateSequence { sequence, .. } => sequence.is_ordered = false,
        SchemaChange::Sequence(SequenceChange::Identity { change: IdentityChange::Add { options, .. }, .. }) => {
            options.is_ordered = false;
        }
        SchemaChange::CreateTable { table } => {
            for column in &mut table.columns {
                if let Some(Generated::Identity { sequence, .. }) = &mut column.generated {
                    sequence.is_ordered = false;
                }
            }
        }
        _ => {}
    }
}

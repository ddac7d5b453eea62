//! Builds the changes for RENAME CONSTRAINT, and for constraints that take over an index with USING INDEX.

use crate::ddl::constraints::{alter_table_change, index_name, unused_constraint_name, version_checked_batch};
use crate::names::NameResolver;
use model::table::check_name;
use model::{Alteration, Result, SchemaChange, Table};
use sql_syntax::Name;

/// PostgreSQL shortens the names that it generates to this length.
const GENERATED_NAME_BYTES_MAX: usize = 63;

/// Returns the name of the constraint that PostgreSQL would have given this shortened name. Migrations drop and rename
/// constraints by such names. Any other name stays as it is.
pub(super) fn in_full(table: &Table, name: &Name, names: NameResolver<'_>) -> Name {
    let bare = names.schema.split_name(&table.name).1;
    let keys = table.constraints.foreign_keys.iter().map(|key| &key.name);
    let others = table.indexes.iter().map(|index| &index.name).chain(table.checks.iter().map(|check| &check.name));
    let mut found = keys.chain(others).filter(|full| shortened(bare, full).is_some_and(|short| short == name.text));
    match (found.next(), found.next()) {
        (Some(full), None) if !table.has_constraint(&name.text) => Name { text: full.clone(), at: name.at },
        _ => name.clone(),
    }
}

/// Shortens a generated name, `table_columns_suffix`. The longer of the first two parts loses its end.
fn shortened(table: &str, full: &str) -> Option<String> {
    let (columns, suffix) = full.strip_prefix(table)?.strip_prefix('_')?.rsplit_once('_')?;
    let bytes_max = GENERATED_NAME_BYTES_MAX.checked_sub(suffix.len() + 2)?;
    let table_bytes = table.len().min(bytes_max.saturating_sub(columns.len()).max(bytes_max.div_ceil(2)));
    let start = |text: &str, bytes: usize| (0..=bytes).rev().find_map(|end| text.get(..end)).map(str::to_owned);
    Some(format!("{}_{}_{suffix}", start(table, table_bytes)?, start(columns, bytes_max - table_bytes)?))
}

/// Renames a constraint. The index that was created for a foreign key is renamed too, because only its name ties it to
/// the key.
pub(super) fn rename(table: &Table, from: &Name, to: &Name, names: NameResolver<'_>) -> SchemaChange {
    let renamed =
        alter_table_change(&table.name, Alteration::RenameConstraint { from: from.text.clone(), to: to.text.clone() });
    let index = index_name(&from.text);
    let has_own_index = table.foreign_key(&from.text).is_some_and(|key| {
        !table.has_constraint(&index) && table.indexes.iter().any(|it| it.name == index && it.columns == key.columns)
    });
    if !has_own_index {
        return renamed;
    }
    let follows = Alteration::RenameIndex { from: index, to: unused_constraint_name(table, index_name(&to.text)) };
    version_checked_batch(vec![renamed, alter_table_change(&table.name, follows)], names.schema)
}

/// Makes a unique index a UNIQUE constraint, or replaces it with a primary key on its columns.
///
/// Errors: `NoSuchIndex`, `InvalidStatement`.
pub(super) fn add_key_using_index(
    table: &Table,
    name: Option<&Name>,
    index: &Name,
    is_primary: bool,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    names.require_index(table, index)?;
    let (name, index) = (name.unwrap_or(index).text.clone(), &index.text);
    check_name("constraint", &name)?;
    // The catalog checks the index for the first change, and the name for the second.
    let mut changes = vec![alter_table_change(&table.name, Alteration::AddUniqueUsingIndex { index: index.clone() })];
    if name != *index {
        changes.push(alter_table_change(
            &table.name,
            Alteration::RenameConstraint { from: index.clone(), to: name.clone() },
        ));
    }
    if is_primary {
        let named = table.indexes.iter().filter(|known| known.name == *index);
        let positions = named.flat_map(|known| known.declared_columns().unwrap_or_else(|| known.columns.clone()));
        let columns = positions.map(|at| table.columns[at].name.clone()).collect();
        // The index is dropped last, because foreign keys may use it until the primary key exists.
        changes.push(alter_table_change(&table.name, Alteration::AddPrimaryKey { columns, name: Some(name.clone()) }));
        changes.push(SchemaChange::DropIndex { table: table.name.clone(), index: name });
    }
    Ok(version_checked_batch(changes, names.schema))
}

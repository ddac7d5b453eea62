//! Builds the schema changes for foreign keys and for unique indexes without the sharding key.
//!
//! Both are added as not valid, with a request for their validation, which `exec::validation` carries out. A table that
//! is created by the same batch has no rows, so its constraints are marked valid instead.

use crate::names::NameResolver;
use crate::statement::ForeignKeyDraft;
use model::table::NAME_BYTES_MAX;
use model::{Alteration, Code, Deferral, Error, ForeignKey, Index, Result, SchemaChange, Table, TableId};
use sql_cluster::Schema;
use sql_syntax::Name;
use sql_syntax::position::error_at;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The room that a generated name leaves for a number and for the suffix of an index.
const SUFFIX_BYTES: usize = 16;

pub(crate) fn alter_table_change(table: &str, alteration: Alteration) -> SchemaChange {
    SchemaChange::AlterTable { table: table.to_owned(), alteration }
}

/// Builds a batch that the catalog refuses if a table that it changes or references differs from that in `schema`.
pub(crate) fn version_checked_batch(changes: Vec<SchemaChange>, schema: &dyn Schema) -> SchemaChange {
    let parents = changes.iter().filter_map(|change| match change {
        SchemaChange::AlterTable { alteration: Alteration::AddForeignKey { parent, .. }, .. } => Some(parent.as_str()),
        _ => None,
    });
    let tables = changes.iter().map(SchemaChange::object_name).chain(parents).filter_map(|name| schema.table(name));
    let versions: BTreeMap<String, u64> = tables.map(|table| (table.name.clone(), table.version)).collect();
    SchemaChange::Batch { changes, based_on: versions.into_iter().collect() }
}

pub(crate) fn table_by_id(schema: &dyn Schema, id: TableId) -> Option<Arc<Table>> {
    schema.table_by_id(id)
}

/// Replaces a request for a validation by its result, for a table that is known to be empty.
pub(super) fn without_validation(change: SchemaChange) -> SchemaChange {
    match change {
        SchemaChange::AlterTable { table, alteration: Alteration::RequestValidation { name } } => {
            alter_table_change(&table, Alteration::MarkValid { name })
        }
        other => other,
    }
}

pub(super) fn create_table(table: Table, keys: &[ForeignKeyDraft], names: NameResolver<'_>) -> Result<SchemaChange> {
    let (name, created) = (table.name.clone(), SchemaChange::CreateTable { table });
    if keys.is_empty() {
        return Ok(created);
    }
    let mut schema = names.schema.with_change(&created)?;
    let mut changes = vec![created];
    for key in keys {
        let table = schema.table(&name).ok_or_else(|| Error::internal("the new table is not in the schema"))?;
        for change in add_foreign_key(&table, key, true, NameResolver { schema: &*schema, text: names.text })? {
            schema = schema.with_change(&change).map_err(|error| match error.code {
                // IF NOT EXISTS is about the table, and must not hide a constraint that is named twice.
                Code::AlreadyExists => Error { code: Code::InvalidStatement, ..error },
                _ => error,
            })?;
            changes.push(without_validation(change));
        }
    }
    Ok(version_checked_batch(changes, names.schema))
}

/// Returns the changes that add a foreign key, and an index on its columns if the table has none.
///
/// Errors: `NoSuchTable`, `NoSuchColumn`, `InvalidStatement`. The catalog checks the rest.
pub(super) fn add_foreign_key(
    table: &Table,
    draft: &ForeignKeyDraft,
    validates: bool,
    names: NameResolver<'_>,
) -> Result<Vec<SchemaChange>> {
    let (columns, parent) = (names.columns(table, &draft.columns)?, names.table(&draft.parent)?);
    // The catalog would refuse the index for the key first, although an index can have these types.
    if columns.iter().any(|at| table.columns[*at].ty.needs_index_key()) {
        table.validate_key("foreign key", &columns)?;
    }
    let parent_columns = match &draft.parent_columns[..] {
        [] if parent.has_hidden_key() => {
            let message = format!("the referenced table \"{}\" has no primary key", parent.name);
            let error = error_at(Code::InvalidStatement, message, names.text, draft.parent.at);
            return Err(error.with_hint("name the columns of a unique key after the table"));
        }
        [] => parent.primary_key.clone(),
        named => names.columns(&parent, named)?,
    };
    let name = draft.name.as_ref().map(|name| name.text.clone()).unwrap_or_else(|| {
        let columns: Vec<&str> = draft.columns.iter().map(|name| name.text.as_str()).collect();
        let (_, bare) = names.schema.split_name(&table.name);
        unused_constraint_name(table, format!("{}_fkey", shortened(&format!("{bare}_{}", columns.join("_")))))
    });
    let mut changes = Vec::new();
    if needs_index(table, &columns) {
        let index = index_for_foreign_key(table, &name, &columns);
        changes.push(SchemaChange::CreateIndex { table: table.name.clone(), index });
    }
    let key = ForeignKey {
        delete_set_parts: delete_set_parts(draft, names)?,
        name: name.clone(),
        columns,
        parent: 0,
        parent_columns,
        on_delete: draft.on_delete,
        on_update: draft.on_update,
        is_match_full: draft.is_match_full,
        deferral: draft.deferral,
        is_valid: false,
        generation: table.constraints.disabled_below.max(parent.constraints.disabled_below),
    };
    changes.push(alter_table_change(&table.name, Alteration::AddForeignKey { key, parent: parent.name.clone() }));
    changes.extend(validates.then(|| alter_table_change(&table.name, Alteration::RequestValidation { name })));
    Ok(changes)
}

/// Whether the children of a parent could not be found by one search on each replicaset. The primary index begins with
/// the bucket, so without the sharding key it would be searched in each of them.
pub(super) fn needs_index(table: &Table, columns: &[usize]) -> bool {
    let primary_key = if table.is_sharding_key_within(columns) { table.primary_key.clone() } else { Vec::new() };
    !Table { primary_key, ..table.clone() }.has_index_beginning_with(columns)
}

/// The index for a foreign key whose table has none that begins with its columns.
pub(super) fn index_for_foreign_key(table: &Table, constraint: &str, columns: &[usize]) -> Index {
    let name = unused_constraint_name(table, index_name(constraint));
    Index { id: 0, name, columns: columns.to_vec(), unique: false, is_standalone: false, definition: None }
}

/// Errors: `InvalidStatement` if ON DELETE sets a column that is not one of the referencing columns.
fn delete_set_parts(draft: &ForeignKeyDraft, names: NameResolver<'_>) -> Result<Vec<usize>> {
    let part = |name: &Name| {
        draft.columns.iter().position(|column| column.text == name.text).ok_or_else(|| {
            let message = format!("column \"{}\" of ON DELETE is not part of the foreign key", name.text);
            error_at(Code::InvalidStatement, message, names.text, name.at).with_hint("name only referencing columns")
        })
    };
    Ok(Vec::from_iter(draft.delete_set_columns.iter().map(part).collect::<Result<BTreeSet<_>>>()?))
}

/// The name of the index that is created for a foreign key. It differs from the default name of an index on the same
/// columns, because scripts that were written for PostgreSQL create one themselves.
pub(super) fn index_name(constraint: &str) -> String {
    format!("{}_idx", shortened(constraint))
}

fn shortened(name: &str) -> &str {
    (0..=NAME_BYTES_MAX - SUFFIX_BYTES).rev().find_map(|end| name.get(..end)).unwrap_or(name)
}

/// Appends a number to the name if a constraint or an index has it.
pub(super) fn unused_constraint_name(table: &Table, base: String) -> String {
    let is_free = |name: &String| !table.has_constraint(name) && table.indexes.iter().all(|index| index.name != *name);
    let numbered = (1..).map(|number| format!("{base}{number}"));
    std::iter::once(base.clone()).chain(numbered).find(is_free).unwrap_or_default()
}

/// Returns the changes that drop a foreign key, and the index that was created for it unless another key needs that.
pub(crate) fn drop_foreign_key(table: &Table, key: &ForeignKey) -> Vec<SchemaChange> {
    let mut changes = vec![alter_table_change(&table.name, Alteration::DropForeignKey { name: key.name.clone() })];
    let (index, mut after) = (index_name(&key.name), table.clone());
    after.remove_index(&index);
    let mut others = table.constraints.foreign_keys.iter().filter(|other| other.name != key.name);
    if table.indexes.iter().any(|known| known.name == index && known.columns == key.columns)
        && !table.has_constraint(&index)
        && others.all(|other| !needs_index(&after, &other.columns) || needs_index(table, &other.columns))
    {
        changes.push(SchemaChange::DropIndex { table: table.name.clone(), index });
    }
    changes
}

/// ALTER CONSTRAINT: replaces a foreign key in one batch, so that it is enforced throughout and stays valid.
///
/// Errors: `NoSuchIndex`; `InvalidStatement` for another kind of constraint.
pub(super) fn set_deferral(
    table: &Table,
    name: &Name,
    deferral: Deferral,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    let Some(old) = table.foreign_key(&name.text) else {
        let is_other = table.has_constraint(&name.text) || table.key_name().as_ref() == Some(&name.text);
        let code = if is_other { Code::InvalidStatement } else { Code::NoSuchIndex };
        let message = format!("table \"{}\" has no foreign key \"{}\"", table.name, name.text);
        return Err(error_at(code, message, names.text, name.at).with_hint("only foreign keys can be altered"));
    };
    let parent = table_by_id(names.schema, old.parent).ok_or_else(|| Error::internal("a parent table is missing"))?;
    let mut alterations = vec![
        Alteration::DropForeignKey { name: old.name.clone() },
        Alteration::AddForeignKey { key: ForeignKey { deferral, ..old.clone() }, parent: parent.name.clone() },
    ];
    alterations.extend(old.is_valid.then(|| Alteration::MarkValid { name: old.name.clone() }));
    Ok(version_checked_batch(
        alterations.into_iter().map(|alteration| alter_table_change(&table.name, alteration)).collect(),
        names.schema,
    ))
}

/// Returns the changes that add a unique index that box cannot enforce.
pub(super) fn add_global_unique(table: &Table, index: Index) -> Vec<SchemaChange> {
    let name = index.name.clone();
    vec![
        SchemaChange::CreateIndex { table: table.name.clone(), index: Index { unique: false, ..index } },
        alter_table_change(&table.name, Alteration::AddGlobalUnique { index: name.clone() }),
        alter_table_change(&table.name, Alteration::RequestValidation { name }),
    ]
}

/// Returns a table and all that reference it, directly or not.
pub(crate) fn table_with_children(table: Arc<Table>, schema: &dyn Schema) -> Vec<Arc<Table>> {
    let (mut tables, mut visited) = (vec![table], 0);
    while let Some(parent) = tables.get(visited).cloned() {
        for child in &parent.constraints.referenced_by {
            if tables.iter().all(|known| known.id != *child) {
                tables.extend(table_by_id(schema, *child));
            }
        }
        visited += 1;
    }
    tables
}

/// TRUNCATE ... CASCADE: truncates the table and all that reference it.
pub(super) fn truncate_with_children(table: Arc<Table>, schema: &dyn Schema) -> SchemaChange {
    let tables = table_with_children(table, schema);
    let truncate = |table: &Arc<Table>| SchemaChange::Truncate { table: table.name.clone() };
    match &tables[..] {
        [table] => truncate(table),
        tables => version_checked_batch(tables.iter().map(truncate).collect(), schema),
    }
}

/// Returns the changes that drop the foreign keys to `parent` from these tables, which are about to be dropped too.
pub(crate) fn drop_references<'a>(
    parent: &str,
    children: impl Iterator<Item = &'a str>,
    schema: &dyn Schema,
) -> Vec<SchemaChange> {
    let Some(parent) = schema.table(parent).filter(|parent| !parent.constraints.referenced_by.is_empty()) else {
        return Vec::new();
    };
    let children: BTreeMap<&str, Arc<Table>> = children.filter_map(|name| Some((name, schema.table(name)?))).collect();
    let keys = children.values().flat_map(|child| child.constraints.foreign_keys.iter().map(move |key| (child, key)));
    keys.filter(|(_, key)| key.parent == parent.id)
        .map(|(child, key)| alter_table_change(&child.name, Alteration::DropForeignKey { name: key.name.clone() }))
        .collect()
}

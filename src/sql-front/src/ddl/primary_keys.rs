//! Translates ADD PRIMARY KEY into catalog changes.
//!
//! CREATE TABLE shards a table without a primary key by its unique keys. Migrations later add a primary key on other
//! columns, which must then replace that sharding key.

use crate::ddl::constraints::{alter_table_change, version_checked_batch};
use crate::ddl::dependents;
use model::{Alteration, Distribution, Result, SchemaChange, Table};
use sql_cluster::Schema;

/// Errors: `NoSuchColumn`.
pub(super) fn add(
    table: &Table,
    columns: Vec<String>,
    name: Option<String>,
    schema: &dyn Schema,
) -> Result<SchemaChange> {
    let sharding_key = sharding_key_from_unique_keys(table).filter(|key| key.iter().any(|it| !columns.contains(it)));
    let added = alter_table_change(&table.name, Alteration::AddPrimaryKey { columns, name });
    let Some(columns) = sharding_key else { return Ok(added) };
    // A table loses its sharding key together with a primary key on the same columns. Rows are copied only once, from
    // the definition before the batch to the one after it.
    let (interim, mut keyed) = (Alteration::AddPrimaryKey { columns, name: None }, table.clone());
    interim.apply(&mut keyed)?;
    let mut changes = vec![alter_table_change(&table.name, interim)];
    changes.extend_from_slice(dependents::drop_primary_key(&keyed, false, schema)?.parts());
    changes.push(added);
    Ok(version_checked_batch(changes, schema))
}

/// The sharding key of a table without a primary key, if it is the one that CREATE TABLE derives from unique keys. The
/// catalog does not record whether DISTRIBUTED BY has named the same columns.
fn sharding_key_from_unique_keys(table: &Table) -> Option<Vec<String>> {
    let Distribution::Sharded { key, .. } = &table.distribution else { return None };
    let is_placed = table.location.present.is_some();
    let has_unique_key = table.indexes.iter().any(|index| index.unique && !index.is_standalone);
    let is_derived = table.has_hidden_key() && has_unique_key && key.iter().all(|at| !table.columns[*at].hidden);
    (is_derived && !is_placed).then(|| key.iter().map(|at| table.columns[*at].name.clone()).collect())
}

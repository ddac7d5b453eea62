//! Builds the changes that drop a column, an index or a key together with what depends on it.
//!
//! As in PostgreSQL, the table's own indexes and constraints on a column are dropped with it. Foreign keys that
//! reference a dropped key need CASCADE, and so do triggers that name the column. The catalog refuses to drop anything
//! that is in use, so these come first, in one batch.

use crate::ddl::constraints::{
    alter_table_change, drop_foreign_key, index_for_foreign_key, index_name, needs_index, table_by_id,
    version_checked_batch,
};
use crate::ddl::generated_columns::generated_columns_reading;
use crate::ddl::triggers::drop_triggers;
use model::{Alteration, Code, Error, ForeignKey, Result, SchemaChange, Table};
use sql_cluster::Schema;

/// Builds the change that drops a column with its indexes and constraints.
///
/// Errors: `InUse` if a dependent object needs CASCADE.
pub(super) fn drop_column(table: &Table, at: usize, cascade: bool, schema: &dyn Schema) -> Result<SchemaChange> {
    let mut drops = Drops::new(table);
    for generated in generated_columns_reading(table, at) {
        if !cascade {
            let (reader, column) = (&table.columns[generated].name, &table.columns[at].name);
            let message = format!("generated column \"{reader}\" reads column \"{column}\"");
            return Err(Error::new(Code::InUse, message).with_hint("drop the generated column first, or use CASCADE"));
        }
        drops.column(generated, cascade, schema)?;
    }
    drops.column(at, cascade, schema)?;
    Ok(drops.into_change(schema))
}

/// Builds the change that drops a unique constraint.
///
/// Errors: `InUse` if a dependent object needs CASCADE.
pub(super) fn drop_unique_constraint(
    table: &Table,
    name: &str,
    cascade: bool,
    schema: &dyn Schema,
) -> Result<SchemaChange> {
    let mut drops = Drops::new(table);
    drops.keys(&[name.to_owned()], false, cascade, schema)?;
    Ok(drops.into_change(schema))
}

/// Builds the change that drops the primary key.
///
/// Errors: `InUse` if a dependent object needs CASCADE.
pub(super) fn drop_primary_key(table: &Table, cascade: bool, schema: &dyn Schema) -> Result<SchemaChange> {
    super::view_readers::check_needs_no_key(table, schema)?;
    let mut drops = Drops::new(table);
    drops.keys(&[], true, cascade, schema)?;
    Ok(drops.into_change(schema))
}

/// Drops an index. A foreign key that has used it gets an index of its own. The catalog refuses to drop such an index,
/// or, without `cascade`, one that a foreign key references.
pub(super) fn drop_index(table: &Table, name: &str, cascade: bool, schema: &dyn Schema) -> Result<SchemaChange> {
    let without_index = |table: &Table| {
        let mut after = table.clone();
        after.remove_index(name);
        after
    };
    let mut drops = Drops::new(table);
    if cascade {
        drops.references(&without_index(table), true, schema)?;
    }
    let mut after = without_index(&drops.table);
    if table.constraints.foreign_keys.iter().all(|key| index_name(&key.name) != name) {
        drops.replace_borrowed_indexes(&mut after);
    }
    drops.changes.push(SchemaChange::DropIndex { table: table.name.clone(), index: name.to_owned() });
    Ok(drops.into_change(schema))
}

/// The changes so far, and the keys and indexes that they leave to the table.
struct Drops {
    table: Table,
    changes: Vec<SchemaChange>,
}

impl Drops {
    fn new(table: &Table) -> Self {
        Self { table: table.clone(), changes: Vec::new() }
    }

    /// Returns the changes as a batch. A single change is not wrapped, because a batch may need a newer catalog format.
    fn into_change(self, schema: &dyn Schema) -> SchemaChange {
        match &self.changes[..] {
            [only] => only.clone(),
            _ => version_checked_batch(self.changes, schema),
        }
    }

    /// Drops a column with its indexes and constraints.
    fn column(&mut self, at: usize, cascade: bool, schema: &dyn Schema) -> Result<()> {
        self.foreign_keys(|key| key.columns.contains(&at));
        let indexes = self.table.indexes.iter().filter(|index| index.depends_on(at));
        let indexes: Vec<String> = indexes.map(|index| index.name.clone()).collect();
        self.keys(&indexes, self.table.primary_key.contains(&at) && !self.table.has_hidden_key(), cascade, schema)?;
        let (table, column) = (self.table.name.clone(), self.table.columns[at].name.clone());
        if self.table.primary_key.contains(&at) {
            let message = format!("column \"{column}\" is part of the sharding key");
            return Err(Error::new(Code::InUse, message).with_hint("make another table and INSERT ... SELECT into it"));
        }
        for check in self.table.checks.extract_if(.., |check| check.program.columns().any(|read| read == at)) {
            self.changes.push(alter_table_change(&table, Alteration::DropCheck { name: check.name }));
        }
        if cascade {
            self.changes.extend(drop_triggers(&self.table, |trigger| trigger.uses_column(&column)));
            self.table.triggers.retain(|trigger| !trigger.uses_column(&column));
        }
        self.changes.push(alter_table_change(&table, Alteration::DropColumn { column }));
        Ok(())
    }

    /// Drops some of the table's foreign keys, with the indexes that were created for them.
    fn foreign_keys(&mut self, is_dropped: impl Fn(&ForeignKey) -> bool) {
        while let Some(at) = self.table.constraints.foreign_keys.iter().position(&is_dropped) {
            let key = self.table.constraints.foreign_keys.remove(at);
            for change in drop_foreign_key(&self.table, &key) {
                if let SchemaChange::DropIndex { index, .. } = &change {
                    self.table.remove_index(index);
                }
                self.changes.push(change);
            }
        }
    }

    /// Drops indexes, and the primary key if `with_primary_key`.
    fn keys(&mut self, indexes: &[String], with_primary_key: bool, cascade: bool, schema: &dyn Schema) -> Result<()> {
        let remaining = |table: &Table| -> Result<Table> {
            let mut after = table.clone();
            indexes.iter().for_each(|name| _ = after.remove_index(name));
            if with_primary_key {
                Alteration::DropPrimaryKey.apply(&mut after)?;
            }
            Ok(after)
        };
        self.references(&remaining(&self.table)?, cascade, schema)?;
        let (name, mut after) = (self.table.name.clone(), remaining(&self.table)?);
        self.replace_borrowed_indexes(&mut after);
        for index in self.table.indexes.iter().filter(|index| indexes.contains(&index.name)) {
            self.changes.push(SchemaChange::DropIndex { table: name.clone(), index: index.name.clone() });
        }
        self.changes.extend(with_primary_key.then(|| alter_table_change(&name, Alteration::DropPrimaryKey)));
        self.table = after;
        Ok(())
    }

    /// Creates indexes for the foreign keys that lose theirs in `after`, because each needs one at every step.
    fn replace_borrowed_indexes(&mut self, after: &mut Table) {
        for key in &self.table.constraints.foreign_keys {
            let becomes_slow = needs_index(after, &key.columns) && !needs_index(&self.table, &key.columns);
            if becomes_slow || !after.has_index_beginning_with(&key.columns) {
                let index = index_for_foreign_key(&self.table, &key.name, &key.columns);
                after.indexes.push(index.clone());
                self.changes.push(SchemaChange::CreateIndex { table: self.table.name.clone(), index });
            }
        }
    }

    /// Drops the foreign keys that find no unique key to reference in `after`.
    ///
    /// Errors: `InUse` if there is one, and `cascade` is false.
    fn references(&mut self, after: &Table, cascade: bool, schema: &dyn Schema) -> Result<()> {
        let is_orphaned =
            |key: &ForeignKey| key.parent == after.id && after.unique_key_name(&key.parent_columns).is_none();
        let others = after.constraints.referenced_by.iter().filter(|id| **id != after.id);
        let mut children: Vec<Drops> =
            others.filter_map(|id| table_by_id(schema, *id)).map(|child| Drops::new(&child)).collect();
        for child in std::iter::once(&mut *self).chain(&mut children) {
            let key = child.table.constraints.foreign_keys.iter().find(|key| is_orphaned(key));
            if let Some(key) = key.filter(|_| !cascade) {
                let message = format!(
                    "foreign key \"{}\" of table \"{}\" references a key that would be dropped",
                    key.name, child.table.name
                );
                return Err(Error::new(Code::InUse, message).with_hint("drop the constraint first, or use CASCADE"));
            }
            child.foreign_keys(is_orphaned);
        }
        self.changes.extend(children.into_iter().flat_map(|child| child.changes));
        Ok(())
    }
}

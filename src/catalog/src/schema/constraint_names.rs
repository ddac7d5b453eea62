//! The names of constraints: renaming them, and keeping the name of a primary key when its table is renamed.
//!
//! The default name of a primary key is derived from the table's name, and is not stored. Since format 11 it is stored
//! when the table is renamed, as in PostgreSQL: migrations rename the key afterwards, by its old name.

use crate::op::FORMAT_WITH_POSTGRES;
use crate::schema::Schema;
use crate::schema::foreign_keys::{missing_error, name_taken_error};
use crate::state::State;
use model::table::check_name;
use model::{Code, Error, Result, Table, sqlstate};

impl Schema {
    /// Checks that the table has a constraint `from`, and that `to` is a valid name that it does not use yet.
    pub(super) fn check_constraint_rename(&self, table: &Table, from: &str, to: &str) -> Result<()> {
        if !table.has_constraint(from) {
            return Err(missing_error(table, "constraint", from));
        }
        if table.has_constraint(to) || table.indexes.iter().any(|index| index.name == to) {
            return Err(name_taken_error(table, to));
        }
        check_name("constraint", to)?;
        self.check_changeable(table.foreign_key(from).map(|key| key.parent))
    }

    /// Stores the name that the table's primary key has now.
    pub(super) fn store_primary_key_name(&mut self, table: &str, version: u64) {
        self.edit(table, version, |table| table.primary_key_name = table.key_name());
    }
}

impl State {
    /// Returns the name to store for a new unnamed primary key: a numbered one if the key of another table has the
    /// default name, and any in a schema other than `public`, because `Table::key_name` would put the schema into it.
    pub(crate) fn numbered_primary_key_name(&self, table: &str) -> Option<String> {
        let (schema, bare) = self.schema.namespaces.split_name(table);
        let is_taken = |name: &String| {
            let mut tables = self.schema.tables.values();
            tables.any(|other| other.primary_key_name.as_ref() == Some(name) && self.schema_of(&other.name) == schema)
        };
        let default = format!("{bare}_pkey");
        if self.format < FORMAT_WITH_POSTGRES || !is_taken(&default) {
            return (bare != table).then_some(default);
        }
        (1..=self.schema.tables.len()).map(|number| format!("{default}{number}")).find(|name| !is_taken(name))
    }
}

/// Checks the index of ADD PRIMARY KEY USING INDEX or ADD UNIQUE USING INDEX.
///
/// Errors: `NoSuchIndex`, `InvalidStatement`.
pub(super) fn check_index_of_constraint(table: &Table, name: &str) -> Result<()> {
    let index = table.indexes.iter().find(|index| index.name == name);
    let index = index.ok_or_else(|| missing_error(table, "index", name))?;
    if !index.is_column_list() {
        let message = format!("index \"{name}\" is not a B-tree on a plain list of columns");
        return Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message)
            .with_hint("name an index without expressions, INCLUDE and WHERE"));
    }
    if index.is_standalone && table.global_unique(index).map_or(index.unique, |unique| unique.is_valid) {
        return Ok(());
    }
    let message = format!("index \"{name}\" is not a valid unique index, or belongs to a constraint already");
    Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message)
        .with_hint("name an index that was made by CREATE UNIQUE INDEX"))
}

//! The definitions of several databases in one state.
//!
//! The fields `schema`, `sequences` and `access` of a state are those of its *current* database, so code that works with
//! names needs to know of no other. Between log entries that is the main database, and `State::in_database` returns the
//! state as another one sees it. The ids of tables and sequences, and the pending change, belong to the cluster.

mod changes;
mod template;
#[cfg(test)]
mod tests;

use crate::{Access, Schema, SequenceState, Sequences, Shared, State};
use model::{Code, DatabaseId, Error, Result, SequenceId, Table, TableId, sqlstate};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::swap;
use std::sync::LazyLock;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Databases {
    #[serde(skip)]
    current: DatabaseId,
    /// Whether the current database is the empty template, or was dropped.
    #[serde(skip)]
    is_transient: bool,
    others: BTreeMap<DatabaseId, Definitions>,
    id_last: DatabaseId,
}

/// The parts of the state that belong to a database, while it is not the current one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Definitions {
    schema: Shared<Schema>,
    sequences: Shared<Sequences>,
}

/// The error for a change in the empty template, or in a database that was dropped.
pub(crate) fn not_stored_error(id: DatabaseId) -> Error {
    if id == DatabaseId::EMPTY_TEMPLATE {
        return Error::new(Code::Unsupported, "template0 and template1 cannot be changed")
            .with_hint("create a database with IS_TEMPLATE true, and name it as the TEMPLATE");
    }
    Error::precise(Code::Argument, sqlstate::INVALID_CATALOG_NAME, "the database was dropped")
}

impl Databases {
    /// See `Sequences::without_next_values`.
    pub(crate) fn without_next_values(&self) -> Self {
        let mut copy = self.clone();
        copy.others.values_mut().for_each(|it| it.sequences = Shared::new(it.sequences.without_next_values()));
        copy
    }
}

impl State {
    /// The current database.
    pub fn database(&self) -> DatabaseId {
        self.databases.current
    }

    /// The ids of all stored databases, with the current one first.
    pub fn database_ids(&self) -> Vec<DatabaseId> {
        let current = (!self.databases.is_transient).then_some(self.database());
        current.into_iter().chain(self.databases.others.keys().copied()).collect()
    }

    /// The state as a session of a database sees it. An unknown database is empty.
    ///
    /// For another than the current one, this takes time in proportion to the objects and grants of both.
    pub fn in_database(&self, id: DatabaseId) -> State {
        let mut view = self.clone();
        view.enter(id);
        view
    }

    /// The state with other users and privileges, in the same database.
    pub fn with_access(&self, mut access: Shared<Access>) -> State {
        if access.database.id != self.database() {
            access.make_mut().enter(self.database());
        }
        State { access, ..self.clone() }
    }

    pub(crate) fn enter(&mut self, id: DatabaseId) {
        if self.database() == id {
            return;
        }
        let databases = self.databases.make_mut();
        let stored = databases.others.remove(&id);
        let (is_transient, mut other) = (stored.is_none(), stored.unwrap_or_default());
        swap(&mut self.schema, &mut other.schema);
        swap(&mut self.sequences, &mut other.sequences);
        self.schema.make_mut().swap_cluster_fields(other.schema.make_mut());
        swap(&mut self.sequences.make_mut().id_last, &mut other.sequences.make_mut().id_last);
        if !databases.is_transient {
            databases.others.insert(databases.current, other);
        }
        (databases.current, databases.is_transient) = (id, is_transient);
        self.access.make_mut().enter(id);
    }

    /// Runs work in a database, and returns to the current one.
    pub(crate) fn within<T>(&mut self, id: DatabaseId, work: impl FnOnce(&mut Self) -> T) -> T {
        let current = self.database();
        self.enter(id);
        let result = work(self);
        self.enter(current);
        result
    }

    /// Refuses a change that `enter` would discard.
    pub(crate) fn check_database_is_stored(&self) -> Result<()> {
        if self.databases.is_transient { Err(not_stored_error(self.database())) } else { Ok(()) }
    }

    /// The objects of a database. Its version, truncations and pending change are only in `State::schema`.
    pub fn schema_in(&self, id: DatabaseId) -> &Schema {
        static EMPTY: LazyLock<Schema> = LazyLock::new(Schema::default);
        if id == self.database() {
            &self.schema
        } else {
            self.databases.others.get(&id).map_or(&*EMPTY, |it| &it.schema)
        }
    }

    /// Like `schema_in`, for each database.
    pub fn schemas(&self) -> impl Iterator<Item = (DatabaseId, &Schema)> {
        let others = self.databases.others.iter().map(|(id, it)| (*id, &*it.schema));
        std::iter::once((self.database(), &*self.schema)).chain(others)
    }

    /// The tables of all databases.
    pub fn all_tables(&self) -> impl Iterator<Item = &Shared<Table>> {
        self.schemas().flat_map(|(_, schema)| schema.tables.values())
    }

    /// Like `all_tables`, without the internal ones.
    pub fn all_public_tables(&self) -> impl Iterator<Item = &Table> {
        self.schemas().flat_map(|(_, schema)| schema.public_tables())
    }

    /// Looks up a table of any database.
    pub fn table_by_id(&self, id: TableId) -> Option<&Shared<Table>> {
        self.schemas().find_map(|(_, schema)| schema.table_by_id(id))
    }

    /// Like `Tables::changed_since`, for all databases.
    pub fn tables_changed_since(&self, before: &State) -> BTreeSet<TableId> {
        let databases: BTreeSet<_> = self.schemas().chain(before.schemas()).map(|(id, _)| id).collect();
        databases
            .into_iter()
            .flat_map(|id| self.schema_in(id).tables.changed_since(&before.schema_in(id).tables))
            .collect()
    }

    /// The table that now has the database and the name of this definition.
    pub fn table_named_like(&self, table: &Table) -> Option<&Table> {
        self.schema_in(table.location.database).tables.get(&table.name).map(|now| &**now)
    }

    /// The name of a table for tools that see the whole cluster: `database/table`, except in the main database.
    pub fn table_path<'t>(&self, table: &'t Table) -> Cow<'t, str> {
        match table.location.database {
            DatabaseId::MAIN => Cow::Borrowed(&table.name),
            id => Cow::Owned(format!("{}/{}", self.database_name(id), table.name)),
        }
    }

    /// Splits a result of `table_path`. A table of the main database with that very name comes first.
    pub fn split_table_path<'p>(&self, path: &'p str) -> (DatabaseId, &'p str) {
        let split =
            |(at, _)| Some((self.database_named(&path[..at]).ok().filter(|id| !id.is_main())?, &path[at + 1..]));
        let is_main = self.schema_in(DatabaseId::MAIN).tables.contains_key(path);
        path.match_indices('/').filter(|_| !is_main).find_map(split).unwrap_or((DatabaseId::MAIN, path))
    }

    /// The database that has a committed sequence, with all its sequences.
    pub fn sequences_with(&self, id: SequenceId) -> Option<(DatabaseId, &Sequences)> {
        let others = self.databases.others.iter().map(|(id, it)| (*id, &*it.sequences));
        std::iter::once((self.database(), &*self.sequences)).chain(others).find(|(_, it)| it.running.contains_key(&id))
    }

    pub(crate) fn committed_sequence_mut(&mut self, id: SequenceId) -> Option<&mut SequenceState> {
        let sequences = match self.sequences_with(id)?.0 {
            database if database == self.database() => &mut self.sequences,
            database => &mut self.databases.make_mut().others.get_mut(&database)?.sequences,
        };
        sequences.make_mut().running.get_mut(&id)
    }
}

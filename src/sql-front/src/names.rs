//! Looks up a statement's names in the schema. Errors give the position in the SQL text and suggest the closest name.

use model::error::closest_name;
use model::namespace::stored_name;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, Table, sqlstate};
use pgcatalog::relations::PG_CATALOG;
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, INFORMATION_SCHEMA, Schema, SystemColumns};
use sql_syntax::position::error_at;
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{ObjectName, ObjectNamePart};
use std::sync::Arc;

/// The privilege that taking a type from a table needs, as in `table%ROWTYPE`.
pub(super) fn usage_of_schema(table: &str, schema: &dyn Schema) -> RequiredRights {
    RequiredRights { on: PrivilegeTarget::of_schema(schema.split_name(table).0), rights: Rights::USAGE }
}

/// The meaning of a name in FROM. Authorization, views and procedures all read such names through `Relation::named`.
#[derive(Clone, Debug, PartialEq)]
pub enum Relation {
    /// A name without a schema: a common table expression if one is in scope, otherwise a relation in `public`.
    Unqualified(Name),
    /// A table, a view or a system table.
    Public(Name),
    /// A table with its hidden columns. Only internal queries use it: the parser rejects it.
    WithHiddenColumns(Name),
    /// A relation of `information_schema` or `pg_catalog`, which every user may read.
    Information,
}

impl Relation {
    /// Errors: `NoSuchTable` for a name in any other schema.
    pub fn named(name: &ObjectName) -> Result<Self> {
        match &name.0[..] {
            [ObjectNamePart::Identifier(table)] => Ok(Self::Unqualified(fold_case(table))),
            [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(table)] => match &*fold_case(schema).text {
                PUBLIC_SCHEMA => Ok(Self::Public(fold_case(table))),
                HIDDEN_COLUMNS_SCHEMA => Ok(Self::WithHiddenColumns(fold_case(table))),
                INFORMATION_SCHEMA | PG_CATALOG => Ok(Self::Information),
                _ => Err(unknown_schema(name)),
            },
            _ => Err(unknown_schema(name)),
        }
    }
}

/// The error of a name whose schema does not exist.
pub(super) fn unknown_schema(name: &ObjectName) -> Error {
    let parts: Vec<String> =
        name.0.iter().filter_map(ObjectNamePart::as_ident).map(|part| fold_case(part).text).collect();
    Error::new(Code::NoSuchTable, format!("table \"{}\" does not exist", parts.join(".")))
}

/// Resolves names in a schema. `text` is the statement, for error positions.
#[derive(Clone, Copy)]
pub struct NameResolver<'a> {
    pub schema: &'a dyn Schema,
    pub text: &'a str,
}

impl NameResolver<'_> {
    /// Looks up a table by name.
    ///
    /// Errors: `NoSuchTable`; `InvalidStatement` when it is a view.
    pub fn table(&self, name: &Name) -> Result<Arc<Table>> {
        self.schema.table(&name.text).filter(|table| !table.is_internal()).ok_or_else(|| {
            if name.text == model::table::TASK_VIEW_NAME {
                let error = error_at(Code::InvalidStatement, "tasks can only be inserted and read", self.text, name.at);
                return error.with_hint("use picodata.task.cancel or picodata.task.retry");
            }
            if self.schema.view(&name.text).is_some() {
                let message = format!("\"{}\" is a view: only tables can be changed", name.text);
                return error_at(Code::InvalidStatement, message, self.text, name.at)
                    .with_sqlstate(sqlstate::WRONG_OBJECT_TYPE);
            }
            if let Some(columns @ (SystemColumns::Own(_) | SystemColumns::Catalog(_))) =
                self.schema.system_columns(PUBLIC_SCHEMA, &name.text)
            {
                // The names of `pg_catalog` are not reserved, so DROP TABLE IF EXISTS must find nothing.
                let code =
                    if matches!(columns, SystemColumns::Own(_)) { Code::InvalidStatement } else { Code::NoSuchTable };
                let message = format!("\"{}\" is a system table: it can only be read", name.text);
                return error_at(code, message, self.text, name.at);
            }
            let error =
                error_at(Code::NoSuchTable, format!("table \"{}\" does not exist", name.text), self.text, name.at);
            let known = self.schema.table_names();
            self.hint(error, &name.text, known.iter().map(String::as_str))
        })
    }

    /// Like `table`. Only in DROP TABLE does PostgreSQL call a missing relation a table.
    pub fn table_to_drop(&self, name: &Name) -> Result<Arc<Table>> {
        self.table(name).map_err(Error::mark_postgres_wording)
    }

    /// Errors: `NoSuchTable` unless a view has this name.
    pub fn require_view(&self, name: &Name) -> Result<()> {
        if self.schema.view(&name.text).is_some() {
            return Ok(());
        }
        let message = format!("view \"{}\" does not exist", name.text);
        Err(error_at(Code::NoSuchTable, message, self.text, name.at))
    }

    /// Returns the position of the named column in the table.
    ///
    /// Errors: `NoSuchColumn`.
    pub fn column(&self, table: &Table, name: &Name) -> Result<usize> {
        table.column_position(&name.text).ok_or_else(|| {
            let message = format!("table \"{}\" has no column \"{}\"", table.name, name.text);
            let error = error_at(Code::NoSuchColumn, message, self.text, name.at);
            self.hint(error, &name.text, table.visible_positions().map(|at| table.columns[at].name.as_str()))
        })
    }

    /// The positions of columns, each named once.
    ///
    /// Errors: `NoSuchColumn`, `InvalidStatement`.
    pub fn columns(&self, table: &Table, names: &[Name]) -> Result<Vec<usize>> {
        let mut positions = Vec::with_capacity(names.len());
        for name in names {
            let position = self.column(table, name)?;
            if positions.contains(&position) {
                let message = format!("column \"{}\" is named twice", name.text);
                let error = error_at(Code::InvalidStatement, message, self.text, name.at);
                return Err(error.with_sqlstate(sqlstate::DUPLICATE_COLUMN));
            }
            positions.push(position);
        }
        Ok(positions)
    }

    /// The name that an index of this table has within it. A statement's name includes the schema.
    pub fn index_within(&self, table: &Table, index: &Name) -> Name {
        let (schema, _) = self.schema.split_name(&table.name);
        let is_own = table.indexes.iter().any(|known| known.name == index.text);
        let text =
            if is_own && schema == PUBLIC_SCHEMA { index.text.as_str() } else { self.schema.split_name(&index.text).1 };
        Name { text: text.to_owned(), at: index.at }
    }

    /// Whether an index or the primary key of a table has this name, which includes the schema.
    fn is_index_of(&self, table: &Table, own_name: &str, index: &Name) -> bool {
        stored_name(self.schema.split_name(&table.name).0, own_name) == index.text
    }

    /// The table whose primary key has this name, which includes the schema.
    pub fn table_of_primary_key(&self, key: &Name) -> Option<Arc<Table>> {
        let mut tables = self.schema.table_names().into_iter().filter_map(|name| self.schema.table(&name));
        tables.find(|table| table.key_name().is_some_and(|name| self.is_index_of(table, &name, key)))
    }

    /// The table that has an index of this name, which includes the schema.
    ///
    /// Errors: `NoSuchIndex`; `InvalidStatement` when several tables have one.
    pub fn table_of_index(&self, index: &Name) -> Result<Arc<Table>> {
        let tables = self.schema.table_names().into_iter().filter_map(|name| self.schema.table(&name));
        let mut with_index =
            tables.filter(|table| table.indexes.iter().any(|i| self.is_index_of(table, &i.name, index)));
        match (with_index.next(), with_index.next()) {
            (Some(table), None) => Ok(table),
            (Some(_), Some(_)) => {
                let message = format!("several tables have an index \"{}\"", index.text);
                Err(error_at(Code::InvalidStatement, message, self.text, index.at)
                    .with_hint("name the table: DROP INDEX name ON table"))
            }
            (None, _) => Err(self.no_index(index, "")),
        }
    }

    /// Errors: `NoSuchIndex` unless the table has an index of this name.
    pub fn require_index(&self, table: &Table, index: &Name) -> Result<()> {
        if table.indexes.iter().any(|i| i.name == index.text) {
            return Ok(());
        }
        let error = self.no_index(index, &format!(" on table \"{}\"", table.name));
        Err(self.hint(error, &index.text, table.indexes.iter().map(|i| i.name.as_str())))
    }

    fn no_index(&self, index: &Name, place: &str) -> Error {
        error_at(Code::NoSuchIndex, format!("index \"{}\"{place} does not exist", index.text), self.text, index.at)
    }

    fn hint<'n>(&self, error: Error, name: &str, known: impl Iterator<Item = &'n str>) -> Error {
        match closest_name(name, known) {
            Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
            None => error,
        }
    }
}

//! Turns the names that a text writes into the names of the catalog (`model::namespace`).
//!
//! This happens while the text is parsed, so privilege checks and execution get the same stored names. A text that is
//! parsed without the catalog has no scope: its names without a schema mean objects of `public`, and the others are
//! joined with their schema. That is right for stored SQL, and for any text while `Schema::has_plain_names` holds.

use super::StatementParser;
use crate::parse::shadowing::{is_built_in_since_format_17, is_trusted_by_all};
use crate::statement::{SchemaAction, Statement, TableAlterationDraft};
use model::namespace::{
    CATALOG_SCHEMA, NamespaceChange, SearchPath, is_system_schema, missing_error, split_name, stored_name,
};
use model::sequence_change::SequenceChange;
use model::temporary::{self, is_meant_as_temporary, is_temporary, is_written_as_temporary};
use model::user_type::{TypeAlteration, TypeChange};
use model::{Code, Error, Result, sqlstate};
use sql_cluster::{Schema, SystemColumns};
use sql_syntax::position::{Position, error_at};
use sql_syntax::types::{array_type, dimensions_and_element, is_built_in, user_type_name};
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case, parts};
use sqlparser::ast::{DataType, Ident, ObjectName, ObjectNamePart};
use sqlparser::tokenizer::Location;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The prefix of picodata's own tables and views, which every search path finds.
const SYSTEM_PREFIX: &str = "_pico_";

/// The kinds of objects that are looked up separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameKind {
    /// A table, a view or a sequence.
    Relation,
    Index,
    Type,
    Routine,
}

/// The schema and the name of the object that each name without a schema means, by its place in the text.
pub type Lookups = BTreeMap<Location, (String, String)>;

/// The catalog and the search path of a text, as its own earlier statements change them.
pub struct NameScope<'a> {
    schema: &'a dyn Schema,
    path: RefCell<SearchPath>,
    /// The schemas that the text has created (true) or dropped.
    changed_schemas: RefCell<BTreeMap<String, bool>>,
    /// The stored names of the objects that it has created.
    created: RefCell<BTreeSet<(NameKind, String)>>,
    /// The names of a trigger's transition tables, which hide the tables of all schemas.
    pub transition_tables: BTreeSet<String>,
    /// None outside `lookups_of`.
    lookups: RefCell<Option<Lookups>>,
}

impl<'a> NameScope<'a> {
    pub fn new(schema: &'a dyn Schema, path: SearchPath) -> Self {
        Self {
            schema,
            path: RefCell::new(path),
            changed_schemas: RefCell::default(),
            created: RefCell::default(),
            transition_tables: BTreeSet::new(),
            lookups: RefCell::default(),
        }
    }

    pub fn schema(&self) -> &'a dyn Schema {
        self.schema
    }

    pub fn path(&self) -> SearchPath {
        self.path.borrow().clone()
    }

    pub fn searches_only_public(&self) -> bool {
        self.path.borrow().is_only_public()
    }

    /// The session's temporary schema always counts, because it is created with its first object.
    pub fn has_schema(&self, name: &str) -> bool {
        let exists = || self.schema.namespaces().contains(name) || self.temporary_schema() == Some(name);
        self.changed_schemas.borrow().get(name).copied().unwrap_or_else(exists)
    }

    fn temporary_schema(&self) -> Option<&str> {
        self.schema.client_session().map(|client| client.temporary.name())
    }

    /// Replaces `pg_temp` with the name of the temporary schema, if the path has one.
    pub fn unaliased(&self, schema: &str) -> String {
        self.path.borrow().temporary().filter(|_| schema == temporary::ALIAS).unwrap_or(schema).to_owned()
    }

    fn is_system_relation(&self, name: &str) -> bool {
        let columns = self.schema.system_columns(PUBLIC_SCHEMA, name);
        matches!(columns, Some(SystemColumns::Own(_) | SystemColumns::Catalog(_)))
    }

    /// Whether `pg_catalog` has a relation of this name, and is searched before the schema of `stored`. The tables of
    /// `public` come before it, because they could have these names before there was a `pg_catalog`.
    fn is_hidden_by_catalog(&self, name: &str, stored: &str) -> bool {
        stored != name
            && self
                .schema
                .system_columns(CATALOG_SCHEMA, name)
                .is_some_and(|it| matches!(it, SystemColumns::Catalog(_)))
            && !self.path.borrow().has_catalog_after(self.split_name(stored).0)
    }

    /// Whether a name without a schema means a relation of `pg_catalog`, although `public` has one of that name too.
    pub fn skips_public_namesake(&self, name: &str) -> bool {
        let is_found = |stored: &str| {
            self.schema.has_relation(stored) && !is_temporary(stored) && !self.is_hidden_by_catalog(name, stored)
        };
        name.starts_with("pg_")
            && self.schema.has_relation(name)
            && !self.transition_tables.contains(name)
            && matches!(self.schema.system_columns(CATALOG_SCHEMA, name), Some(SystemColumns::Catalog(_)))
            && self.path.borrow().find(name, is_found).is_none()
    }

    /// Returns the lookups that `parse` makes in this scope.
    pub fn lookups_of(&self, parse: impl FnOnce() -> Result<()>) -> Result<Lookups> {
        self.lookups.replace(Some(Lookups::new()));
        parse().map(|()| self.lookups.take().unwrap_or_default())
    }

    /// Reports to `lookups_of` that the text has a name without a schema.
    pub fn note_lookup(&self, kind: NameKind, name: &str, at: Location) {
        let mut lookups = self.lookups.borrow_mut();
        let Some(lookups) = lookups.as_mut().filter(|_| !name.starts_with(SYSTEM_PREFIX)) else { return };
        let found = self.find(kind, name);
        let missing = self.path.borrow().name_of_missing(name);
        let (schema, name) = match (&found, kind) {
            (_, NameKind::Relation) if self.skips_public_namesake(name) => (CATALOG_SCHEMA, name),
            (Some(stored), _) => self.split_name(stored),
            (None, NameKind::Relation) if self.is_system_relation(name) => (CATALOG_SCHEMA, name),
            (None, NameKind::Relation) => self.split_name(&missing),
            // A cast that is written as a call, or else a function of an extension.
            (None, NameKind::Routine) => (if is_built_in(name) { CATALOG_SCHEMA } else { PUBLIC_SCHEMA }, name),
            (None, NameKind::Type | NameKind::Index) => return,
        };
        lookups.entry(at).or_insert_with(|| (schema.to_owned(), name.to_owned()));
    }

    pub fn split_name<'n>(&self, stored: &'n str) -> (&'n str, &'n str) {
        split_name(stored, |schema| self.has_schema(schema))
    }

    /// Whether an object of users has this stored name.
    pub fn exists(&self, kind: NameKind, stored: &str) -> bool {
        let schema = self.schema;
        let is_in_catalog = match kind {
            NameKind::Relation => schema.has_relation(stored),
            NameKind::Type => schema.user_type(stored).is_some(),
            NameKind::Routine => !schema.routines_named(stored).is_empty(),
            NameKind::Index => schema.table_names().iter().filter_map(|name| schema.table(name)).any(|table| {
                let mut names = table.indexes.iter().map(|index| index.name.clone()).chain(table.key_name());
                names.any(|name| stored_name(schema.split_name(&table.name).0, &name) == stored)
            }),
        };
        is_in_catalog || self.created.borrow().contains(&(kind, stored.to_owned()))
    }

    pub fn is_table(&self, stored: &str) -> bool {
        self.schema.table(stored).is_some()
    }

    /// Looks up a name without a schema. Returns None if it means no object of users in any case, so that it may be a
    /// built-in one.
    pub fn find(&self, kind: NameKind, name: &str) -> Option<String> {
        let path = self.path.borrow();
        // Any user can create a temporary table, so none may hide a system table.
        let is_hidden = |stored: &str| {
            is_temporary(stored) && self.is_system_relation(name)
                || kind == NameKind::Relation && self.is_hidden_by_catalog(name, stored)
        };
        let exists = |stored: &str| self.exists(kind, stored) && !is_hidden(stored);
        let found = if kind == NameKind::Routine { path.find_routine(name, exists) } else { path.find(name, exists) };
        found.or_else(|| {
            // Generated SQL has stored names, which include their schema.
            let is_stored = self.split_name(name).0 != PUBLIC_SCHEMA;
            self.exists(kind, name).then(|| if is_stored { name.to_owned() } else { path.name_of_missing(name) })
        })
    }

    /// Returns the stored name of a function outside `public` that keeps its calls although its name is built in.
    pub fn find_shadowing_function(&self, name: &str) -> Option<String> {
        let stored = is_built_in_since_format_17(name).then(|| self.find(NameKind::Routine, name))??;
        (stored != name && is_trusted_by_all(&stored, self.schema)).then_some(stored)
    }

    /// Returns the stored name for a name without a schema. A later stage reports it if there is no such object.
    pub fn look_up(&self, kind: NameKind, name: &str) -> String {
        if self.searches_only_public() || name.starts_with(SYSTEM_PREFIX) || self.transition_tables.contains(name) {
            return name.to_owned();
        }
        self.find(kind, name).unwrap_or_else(|| match kind {
            NameKind::Relation if self.is_system_relation(name) => name.to_owned(),
            _ => self.path.borrow().name_of_missing(name),
        })
    }

    /// Returns the stored name for a name with a schema.
    ///
    /// Errors: `NoSuchTable` if the schema is missing, and the stored name is that of an object of `public`.
    pub fn qualified(&self, kind: NameKind, schema: &str, name: &str) -> Result<String> {
        let schema = &*self.unaliased(schema);
        let stored = stored_name(schema, name);
        let is_mistaken = schema != PUBLIC_SCHEMA && !self.has_schema(schema) && self.exists(kind, &stored);
        if is_mistaken { Err(missing_error(schema)) } else { Ok(stored) }
    }

    /// Returns a type with the stored name of its enum or domain, if it has one.
    pub fn resolve_type(&self, written: &DataType) -> DataType {
        self.resolve_type_among(written, &[NameKind::Type])
    }

    /// Like `resolve_type`, for a type that may also be the row type of a table.
    pub fn resolve_type_or_row(&self, written: &DataType) -> DataType {
        self.resolve_type_among(written, &[NameKind::Type, NameKind::Relation])
    }

    fn resolve_type_among(&self, written: &DataType, kinds: &[NameKind]) -> DataType {
        let find = |name: &str| {
            let first = self.path.borrow().find(name, |stored| kinds.iter().any(|kind| self.exists(*kind, stored)));
            first.or_else(|| kinds.iter().find_map(|kind| self.find(*kind, name)))
        };
        let (dimensions, element) = dimensions_and_element(written);
        if let DataType::Custom(name, modifiers) = element
            && let [ObjectNamePart::Identifier(database), _, _] = &name.0[..]
            && self.check_database(&fold_case(database).text).is_ok()
        {
            return array_type(DataType::Custom(ObjectName(name.0[1..].to_vec()), modifiers.clone()), dimensions);
        }
        let is_qualified = matches!(element, DataType::Custom(name, _) if name.0.len() > 1);
        let name = user_type_name(written).filter(|_| !is_qualified);
        if let (Some(name), DataType::Custom(written, _)) = (&name, element) {
            self.note_lookup(NameKind::Type, name, start_of(written));
        }
        let Some(stored) = name.and_then(|name| find(&name).filter(|it| *it != name)) else {
            return written.clone();
        };
        array_type(DataType::Custom(ObjectName::from(vec![parts::quoted(&stored)]), Vec::new()), dimensions)
    }

    /// Returns the stored name for a new object; in the first schema of the search path if it names none.
    ///
    /// Errors: `NoSuchTable` if there is no such schema; `InvalidStatement` for a name that would be ambiguous.
    fn new_name(&self, schema: Option<&str>, name: &str) -> Result<String> {
        let is_temporary = match schema {
            Some(schema) => schema == temporary::ALIAS || Some(schema) == self.temporary_schema(),
            None => self.path.borrow().begins_with_temporary(),
        };
        if is_temporary {
            let own = self.temporary_schema().ok_or_else(no_session_error)?;
            self.path.borrow_mut().add_temporary(own);
            return Ok(stored_name(own, name));
        }
        let path = self.path.borrow();
        let Some(schema) = schema.or_else(|| path.searched().next()) else {
            let message = "no schema has been selected to create in";
            return Err(Error::precise(Code::NoSuchTable, sqlstate::INVALID_SCHEMA_NAME, message)
                .with_hint("no schema of search_path exists: create one, or write a schema before the name"));
        };
        if !self.has_schema(schema) {
            return Err(missing_error(schema));
        }
        let stored = stored_name(schema, name);
        let (other, _) = self.split_name(&stored);
        if other != schema {
            let message =
                format!("\"{name}\" in schema \"{schema}\" would be mistaken for an object of schema \"{other}\"");
            return Err(Error::new(Code::InvalidStatement, message).with_hint("choose another name"));
        }
        Ok(stored)
    }

    /// Errors: `Unsupported` unless this is the database that the client has connected to.
    pub fn check_database(&self, name: &str) -> Result<()> {
        self.schema.check_database(name)
    }

    /// Lets the rest of the text see a new object.
    pub fn record_name(&self, kind: NameKind, stored: &str) {
        self.created.borrow_mut().insert((kind, stored.to_owned()));
    }

    /// Lets the following statements see what an action creates.
    pub fn record(&self, action: &SchemaAction) {
        if let Some((kind, stored)) = introduced_name(action) {
            self.record_name(kind, stored);
        }
        let SchemaAction::Namespace { change, .. } = action else { return };
        self.path.borrow_mut().apply(change);
        let mut schemas = self.changed_schemas.borrow_mut();
        schemas.insert(change.name().to_owned(), matches!(change, NamespaceChange::Create { .. }));
        if let NamespaceChange::Rename { to, .. } = change {
            schemas.insert(to.clone(), true);
        }
    }
}

/// Whether a name in a body may mean `pg_catalog` for one role and `public` for another. Only the interpreter looks
/// names up for the role that runs the body.
pub(crate) fn may_name_catalog_namesake(body: &str, schema: &dyn Schema) -> bool {
    schema.has_catalog_namesakes() && body.to_ascii_lowercase().contains("pg_")
}

/// The place of the last part of a name.
pub(super) fn start_of(name: &ObjectName) -> Location {
    name.0.last().and_then(ObjectNamePart::as_ident).map_or_else(Location::empty, |last| last.span.start)
}

fn no_session_error() -> Error {
    Error::new(Code::Unsupported, "temporary objects need a session of the PostgreSQL protocol, with which they end")
        .with_hint("connect to the PostgreSQL port, or create an ordinary table and drop it afterwards")
}

/// Whether a statement creates a temporary object. Its tree then has the name of one session's schema.
pub(crate) fn creates_temporary_object(statement: &Statement) -> bool {
    let creates = |action| introduced_name(action).is_some_and(|(_, stored)| is_meant_as_temporary(stored));
    matches!(statement, Statement::Schema(schema) if schema.actions.iter().any(creates))
}

/// The stored name that an action gives to a new or renamed object.
pub(crate) fn introduced_name(action: &SchemaAction) -> Option<(NameKind, &str)> {
    use SchemaAction as A;
    Some(match action {
        A::CreateTable { table, .. } => (NameKind::Relation, table.name.as_str()),
        A::CreateTableAs { name, .. } | A::CreateView { name, .. } | A::CreateSequence { name, .. } => {
            (NameKind::Relation, name.text.as_str())
        }
        A::AlterTable { alteration, .. } => match &**alteration {
            TableAlterationDraft::RenameTable { to } => (NameKind::Relation, to.text.as_str()),
            _ => return None,
        },
        A::AlterSequence { change: SequenceChange::Rename { to, .. }, .. } => (NameKind::Relation, to.as_str()),
        A::RenameView { to, .. } => (NameKind::Relation, to.text.as_str()),
        A::CreateRoutine { routine, .. } => (NameKind::Routine, routine.name.as_str()),
        A::RenameRoutine { to, .. } => (NameKind::Routine, to.text.as_str()),
        A::Type { change: TypeChange::Create(ty), .. } => (NameKind::Type, ty.name()),
        A::Type { change: TypeChange::Alter { alteration: TypeAlteration::Rename { to, .. }, .. }, .. } => {
            (NameKind::Type, to.as_str())
        }
        _ => return None,
    })
}

/// Whether a statement that was parsed without the catalog must be parsed again with it, because it may create a schema
/// or put an object into one.
pub fn needs_schemas(statement: &Statement) -> bool {
    let needs_them = |action: &SchemaAction| {
        matches!(action, SchemaAction::Namespace { .. })
            || introduced_name(action).is_some_and(|(_, stored)| stored.contains('.'))
    };
    matches!(statement, Statement::Schema(schema) if schema.actions.iter().any(needs_them))
}

/// The error of `database.schema.name` without the catalog, after which the text is parsed again with it.
pub(super) fn unknown_database(name: &impl std::fmt::Display) -> Error {
    Error::precise(Code::NoSuchTable, sqlstate::INVALID_SCHEMA_NAME, format!("the database of {name} is not known"))
}

impl StatementParser<'_> {
    /// The stored name of an existing table, view or sequence.
    pub fn object_name(&mut self) -> Result<Name> {
        self.existing_name(NameKind::Relation)
    }

    /// The stored name of an existing object. That of an index includes the schema of its table.
    pub fn existing_name(&mut self, kind: NameKind) -> Result<Name> {
        let written = self.parse_with(|parser| parser.parse_object_name(false))?;
        self.resolve_name(kind, &written)
    }

    /// The stored name for an object that the statement creates.
    pub fn new_object_name(&mut self) -> Result<Name> {
        let written = self.parse_with(|parser| parser.parse_object_name(false))?;
        self.new_relation_name(&written, false)
    }

    /// Like `new_object_name`, for an object that the statement declares temporary.
    ///
    /// Errors: `InvalidStatement` if the name has a permanent schema.
    fn new_temporary_name(&self, written: &ObjectName) -> Result<Name> {
        let (schema, name) = self.schema_and_name(written)?;
        if schema.as_deref().is_some_and(|schema| !is_written_as_temporary(schema)) {
            let error = temporary::definition_error("a temporary relation cannot be created in a permanent schema");
            return Err(error.with_hint("leave the schema out"));
        }
        self.name_in_schema(schema.as_deref().or(Some(temporary::ALIAS)), name)
    }

    /// The stored name for a new table, view or sequence, whose name has been parsed already.
    pub fn new_relation_name(&self, written: &ObjectName, is_temporary: bool) -> Result<Name> {
        if is_temporary {
            return self.new_temporary_name(written);
        }
        let (schema, name) = self.schema_and_name(written)?;
        self.name_in_schema(schema.as_deref(), name)
    }

    /// A new name whose schema is implied: that of an index, or the one after RENAME TO.
    pub fn bare_name(&mut self) -> Result<Name> {
        let written = self.parse_with(|parser| parser.parse_object_name(false))?;
        self.unqualified_name(&written)
    }

    /// The stored name that the object `stored` gets when it is renamed to `to`.
    pub fn renamed(&self, stored: &str, to: Name) -> Result<Name> {
        self.name_in_schema(Some(self.split_name(stored).0), to)
    }

    /// The stored name for a new object in a schema, or in the first one of the search path.
    pub fn name_in_schema(&self, schema: Option<&str>, name: Name) -> Result<Name> {
        let text = match self.calls.names {
            Some(names) => names.new_name(schema, &name.text)?,
            None => stored_name(schema.unwrap_or(PUBLIC_SCHEMA), &name.text),
        };
        Ok(Name { text, at: name.at })
    }

    /// Splits a stored name into its schema and the name within it.
    pub fn split_name<'n>(&self, stored: &'n str) -> (&'n str, &'n str) {
        self.calls.names.map_or((PUBLIC_SCHEMA, stored), |names| names.split_name(stored))
    }

    /// Like `existing_name`, for a name that has been parsed already.
    pub fn resolve_name(&self, kind: NameKind, written: &ObjectName) -> Result<Name> {
        let (schema, name) = self.schema_and_name(written)?;
        let text = match (self.calls.names, schema) {
            (Some(names), Some(schema)) => names.qualified(kind, &schema, &name.text)?,
            (Some(names), None) => {
                names.note_lookup(kind, &name.text, start_of(written));
                names.look_up(kind, &name.text)
            }
            (None, Some(schema)) => stored_name(&schema, &name.text),
            (None, None) => return Ok(name),
        };
        Ok(Name { text, at: name.at })
    }

    /// The stored name of the table that a statement changes, and its alias: by default its name as it was written.
    pub fn resolve_target(&self, written: &ObjectName, alias: Option<Name>) -> Result<(Name, Option<Name>)> {
        let table = self.resolve_name(NameKind::Relation, written)?;
        let bare = written.0.last().and_then(ObjectNamePart::as_ident).map(fold_case);
        // The triggers of another user's table must not run for a write that is meant for the catalog.
        if let (Some(names), [_], Some(bare)) = (self.calls.names, &written.0[..], &bare)
            && names.skips_public_namesake(&bare.text)
        {
            let error = Error::new(Code::Unsupported, format!("\"{}\" of pg_catalog cannot be changed", bare.text));
            return Err(error.with_hint("write its schema if you mean the table in public"));
        }
        let alias = alias.or(bare.filter(|bare| bare.text != table.text));
        Ok((table, alias))
    }

    /// Returns a type with the stored name of its enum or domain, if it has one.
    pub fn resolve_type(&self, written: &DataType) -> DataType {
        self.calls.names.map_or_else(|| written.clone(), |names| names.resolve_type(written))
    }

    /// Errors: `InvalidStatement` or `Unsupported` for a schema of the system; those of `check_database`.
    pub fn schema_and_name(&self, written: &ObjectName) -> Result<(Option<String>, Name)> {
        let parts: Vec<&Ident> = written.0.iter().filter_map(ObjectNamePart::as_ident).collect();
        let (schema, name) = match &parts[..] {
            [schema, name] => (*schema, *name),
            [database, schema, name] => {
                let names = self.calls.names.ok_or_else(|| unknown_database(written))?;
                names.check_database(&fold_case(database).text)?;
                (*schema, *name)
            }
            _ => return self.unqualified_name(written).map(|name| (None, name)),
        };
        let schema_name = fold_case(schema).text;
        if is_system_schema(&schema_name) && !is_written_as_temporary(&schema_name) {
            let code = if schema_name == "information_schema" { Code::InvalidStatement } else { Code::Unsupported };
            let what = format!("{written} is in a schema of system tables, which can only be read");
            return Err(error_at(code, what, self.text, Position::of(schema.span.start)));
        }
        Ok((Some(schema_name), fold_case(name)))
    }
}

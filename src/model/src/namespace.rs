//! SQL schemas, and the search path through which a name without a schema finds its object.
//!
//! The code calls them namespaces, because `Schema` is the whole set of definitions. An object of `public` has its bare
//! name in the catalog, and one of another schema is stored as `schema.name`. So everything below the parser treats a
//! name as one string. That is unambiguous because the name of a schema has no period, and a schema cannot be created
//! while a name in `public` begins with its name and a period.

use crate::error::{Code, Error, Result};
use crate::rewritten_texts::RewrittenTexts;
use crate::schema::{Alteration, SchemaChange};
use crate::sequence_change::{IdentityChange, SequenceChange};
use crate::sqlstate;
use crate::temporary::{self, is_temporary_schema};
use crate::user_type::{TypeAlteration, TypeChange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

pub const PUBLIC_SCHEMA: &str = "public";
pub const CATALOG_SCHEMA: &str = "pg_catalog";
/// PostgreSQL's limit, to which clients shorten the names in a search path.
const NAME_BYTES_MAX: usize = 63;

/// The id of a schema other than `public`. Never reused.
pub type NamespaceId = u32;

/// The schemas in which users can create objects. Anything but the default needs format 13.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespaces {
    /// The schemas other than `public`.
    pub named: BTreeMap<String, NamespaceId>,
    pub id_last: NamespaceId,
    pub is_public_dropped: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceChange {
    Create {
        name: String,
        owner: String,
    },
    /// Renames the schema together with the stored names of its objects.
    Rename {
        name: String,
        to: String,
        /// Without them, no stored text may cast to one of its types. Since format 26.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        texts: Option<RewrittenTexts>,
    },
    /// Drops an empty schema.
    Drop {
        name: String,
    },
    /// Creates the temporary schema of a session. Since format 14.
    CreateTemporary {
        name: String,
    },
}

/// The schemas of a value of `search_path`, as one user sees them at one version of the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchPath {
    /// The schemas in their order, each with whether it exists and the user may use it.
    entries: Vec<(String, bool)>,
    /// The session's temporary schema, if it has one.
    temporary: Option<String>,
    /// The stored names of the temporary relations that are found only by a name with their schema.
    distrusted: BTreeSet<String>,
}

/// Splits a stored name into its schema and the name within it.
pub fn split_name(name: &str, is_schema: impl Fn(&str) -> bool) -> (&str, &str) {
    let parts = name.split_once('.').filter(|(schema, _)| *schema != PUBLIC_SCHEMA && is_schema(schema));
    parts.unwrap_or((PUBLIC_SCHEMA, name))
}

/// Returns the name under which the catalog stores an object of a schema.
pub fn stored_name(schema: &str, name: &str) -> String {
    if schema == PUBLIC_SCHEMA { name.to_owned() } else { format!("{schema}.{name}") }
}

/// Whether a schema is one of those that hold system tables, or has a name that is reserved for them.
pub fn is_system_schema(name: &str) -> bool {
    name == "information_schema" || ["pg_", "_pico_", "pico$"].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether an item of a search path can name a schema of users.
pub fn may_be_user_schema(name: &str) -> bool {
    !name.is_empty() && !is_system_schema(name)
}

/// Checks the name of a new schema.
///
/// Errors: `InvalidStatement`, `Unsupported`.
pub fn check_new_name(name: &str) -> Result<()> {
    crate::table::check_name("schema", name)?;
    if name.len() > NAME_BYTES_MAX {
        let message = format!("the name of a schema has at most {NAME_BYTES_MAX} bytes, not {}", name.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    if is_system_schema(name) {
        let message = format!("the schema name \"{name}\" is reserved for the system");
        return Err(Error::precise(Code::InvalidStatement, sqlstate::RESERVED_SCHEMA_NAME, message));
    }
    if name.contains('.') {
        let error = Error::new(Code::Unsupported, "a period in the name of a schema is not supported");
        return Err(error.with_hint("choose another name"));
    }
    Ok(())
}

pub fn missing_error(name: &str) -> Error {
    Error::precise(Code::NoSuchTable, sqlstate::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
}

pub fn exists_error(name: &str) -> Error {
    Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists"))
}

impl Namespaces {
    /// Whether `public` is the only permanent schema, as in a new cluster.
    pub fn has_only_public(&self) -> bool {
        // The names are sorted, so all are temporary if the first and the last one are.
        let mut ends = self.named.keys().next().into_iter().chain(self.named.keys().next_back());
        ends.all(|name| name.starts_with(temporary::PREFIX)) && !self.is_public_dropped
    }

    /// The names of the temporary schemas of all sessions.
    pub fn temporary(&self) -> impl Iterator<Item = &str> {
        let from = self.named.range::<str, _>((Bound::Included(temporary::PREFIX), Bound::Unbounded));
        from.map(|(name, _)| name.as_str()).take_while(|name| name.starts_with(temporary::PREFIX))
    }

    pub fn contains(&self, schema: &str) -> bool {
        if schema == PUBLIC_SCHEMA { !self.is_public_dropped } else { self.named.contains_key(schema) }
    }

    /// The names of all schemas, with `public` first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        (!self.is_public_dropped).then_some(PUBLIC_SCHEMA).into_iter().chain(self.named.keys().map(String::as_str))
    }

    pub fn name_of(&self, id: NamespaceId) -> Option<&str> {
        self.named.iter().find(|(_, known)| **known == id).map(|(name, _)| name.as_str())
    }

    /// Splits a stored name into its schema and the name within it.
    pub fn split_name<'n>(&self, name: &'n str) -> (&'n str, &'n str) {
        if self.named.is_empty() {
            return (PUBLIC_SCHEMA, name);
        }
        split_name(name, |schema| self.named.contains_key(schema))
    }
}

impl NamespaceChange {
    pub fn name(&self) -> &str {
        match self {
            Self::Create { name, .. }
            | Self::Rename { name, .. }
            | Self::Drop { name }
            | Self::CreateTemporary { name } => name,
        }
    }
}

impl SchemaChange {
    /// The stored name that the change gives to a new or renamed table, view, sequence, routine or type.
    pub fn introduced_name(&self) -> Option<&str> {
        match self {
            SchemaChange::CreateTable { .. }
            | SchemaChange::CreateView { .. }
            | SchemaChange::CreateSequence { .. }
            | SchemaChange::CreateRoutine { .. }
            | SchemaChange::Type(TypeChange::Create(_)) => Some(self.object_name()),
            SchemaChange::AlterTable { alteration: Alteration::RenameTable { to }, .. }
            | SchemaChange::Sequence(
                SequenceChange::Rename { to, .. }
                | SequenceChange::Identity { change: IdentityChange::Add { name: Some(to), .. }, .. },
            )
            | SchemaChange::Type(TypeChange::Alter { alteration: TypeAlteration::Rename { to, .. }, .. })
            | SchemaChange::RenameView { to, .. }
            | SchemaChange::RenameRoutine { to, .. } => Some(to.as_str()),
            _ => None,
        }
    }
}

impl SearchPath {
    /// The path of callers that cannot set one.
    pub fn public() -> Self {
        Self { entries: vec![(PUBLIC_SCHEMA.to_owned(), true)], temporary: None, distrusted: BTreeSet::new() }
    }

    /// `is_usable` tells whether a schema of users exists, and the user may use it.
    pub fn new(names: &[String], user: &str, is_usable: impl Fn(&str) -> bool) -> Self {
        let mut seen = BTreeSet::new();
        let names = names.iter().map(|name| if name == "$user" { user } else { name.as_str() });
        let is_kept = |name: &str| [CATALOG_SCHEMA, temporary::ALIAS].contains(&name) || may_be_user_schema(name);
        let names = names.filter(|name| is_kept(name) && seen.insert(*name));
        let entries = names.map(|name| (name.to_owned(), name == CATALOG_SCHEMA || is_usable(name))).collect();
        Self { entries, temporary: None, distrusted: BTreeSet::new() }
    }

    /// Makes relations be looked up in a temporary schema too: where the path has `pg_temp`, or else first.
    pub fn add_temporary(&mut self, schema: &str) {
        self.temporary = Some(schema.to_owned());
        if let Some(entry) = self.entries.iter_mut().find(|(name, _)| name == temporary::ALIAS) {
            *entry = (schema.to_owned(), true);
        }
    }

    /// Makes `find` skip these temporary relations, wherever the path has `pg_temp`.
    pub fn distrust(&mut self, stored: BTreeSet<String>) {
        self.distrusted = stored;
    }

    pub fn temporary(&self) -> Option<&str> {
        self.temporary.as_deref()
    }

    /// The temporary schema, if it is searched although the path does not name it.
    pub fn implied_temporary(&self) -> Option<&str> {
        self.temporary().filter(|own| self.existing().all(|name| name != *own))
    }

    /// Whether `pg_temp` precedes all schemas that exist, so that new objects are temporary.
    pub fn begins_with_temporary(&self) -> bool {
        let first = self.entries.iter().find(|(name, exists)| *exists || name == temporary::ALIAS);
        first.is_some_and(|(name, _)| temporary::is_written_as_temporary(name))
    }

    /// The schemas that exist, as PostgreSQL's `current_schemas(false)` returns them.
    pub fn existing(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter(|(_, exists)| *exists).map(|(name, _)| name.as_str())
    }

    /// The permanent schemas in which the objects of users are looked up. A path that names none searches `public`.
    pub fn searched(&self) -> impl Iterator<Item = &str> {
        self.searched_for_relations().filter(|name| !is_temporary_schema(name))
    }

    /// Like `searched`, with the temporary schema in its place.
    pub fn searched_for_relations(&self) -> impl Iterator<Item = &str> {
        let implied = self.first_named().is_none().then_some(PUBLIC_SCHEMA);
        let named = self.existing().filter(|name| *name != CATALOG_SCHEMA);
        self.implied_temporary().into_iter().chain(named).chain(implied)
    }

    /// Whether the path names `pg_catalog` after a schema. Otherwise `pg_catalog` is searched before it.
    pub fn has_catalog_after(&self, schema: &str) -> bool {
        self.existing().skip_while(|name| *name != schema).any(|name| name == CATALOG_SCHEMA)
    }

    /// Whether every name without a schema means an object of `public`.
    pub fn is_only_public(&self) -> bool {
        self.searched_for_relations().eq([PUBLIC_SCHEMA])
    }

    /// Returns the stored name of the first relation or type of this name. `exists` is asked about stored names.
    pub fn find(&self, name: &str, exists: impl Fn(&str) -> bool) -> Option<String> {
        let mut candidates = self.searched_for_relations().map(|schema| stored_name(schema, name));
        candidates.find(|stored| !self.distrusted.contains(stored) && exists(stored))
    }

    /// Like `find`, for a routine. A temporary one is found only by a name with its schema.
    pub fn find_routine(&self, name: &str, exists: impl Fn(&str) -> bool) -> Option<String> {
        self.searched().map(|schema| stored_name(schema, name)).find(|stored| exists(stored))
    }

    /// The stored name for an object that was not found: the one that it would get if it were created.
    pub fn name_of_missing(&self, name: &str) -> String {
        stored_name(self.searched().next().or(self.first_named()).unwrap_or(PUBLIC_SCHEMA), name)
    }

    /// Records that a schema was created or dropped.
    pub fn apply(&mut self, change: &NamespaceChange) {
        for (name, exists) in &mut self.entries {
            match change {
                NamespaceChange::Create { name: new, .. } | NamespaceChange::Rename { to: new, .. }
                    if *new == *name =>
                {
                    *exists = true
                }
                _ if change.name() == name.as_str() => *exists = false,
                _ => {}
            }
        }
    }

    fn first_named(&self) -> Option<&str> {
        self.entries.iter().map(|(name, _)| name.as_str()).find(|name| may_be_user_schema(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(names: &[&str]) -> SearchPath {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        SearchPath::new(&names, "ann", |name| ["ann", "shop", PUBLIC_SCHEMA].contains(&name))
    }

    #[test]
    fn only_an_existing_schema_is_split_off() {
        let split = |name| split_name(name, |schema| ["shop", PUBLIC_SCHEMA].contains(&schema));
        assert_eq!(split("shop.a.b"), ("shop", "a.b"));
        assert_eq!(split("v1.2"), (PUBLIC_SCHEMA, "v1.2"));
        assert_eq!(split("public.t"), (PUBLIC_SCHEMA, "public.t"));
    }

    #[test]
    fn a_path_skips_missing_and_repeated_schemas() {
        let path = path(&["gone", "$user", "pg_catalog", "public", "ann"]);
        assert!(path.existing().eq(["ann", CATALOG_SCHEMA, PUBLIC_SCHEMA]));
        assert_eq!(path.find("t", |stored| stored == "t").as_deref(), Some("t"));
        assert_eq!(path.name_of_missing("t"), "ann.t");
    }

    #[test]
    fn the_temporary_schema_is_first_unless_it_is_placed_or_distrusted() {
        let with_temporary = |names: &[&str]| {
            let mut path = path(names);
            path.add_temporary("pg_temp_1_2");
            path
        };
        let mut implied = with_temporary(&["public"]);
        assert_eq!(implied.find("t", |_| true).as_deref(), Some("pg_temp_1_2.t"));
        assert_eq!(implied.find_routine("t", |_| true).as_deref(), Some("t"));
        assert_eq!(with_temporary(&["public", "pg_temp"]).find("t", |_| true).as_deref(), Some("t"));
        implied.distrust(["pg_temp_1_2.t".to_owned()].into());
        assert_eq!(implied.find("t", |_| true).as_deref(), Some("t"));
        assert_eq!(implied.find("t", |stored| stored != "t"), None);
    }

    #[test]
    fn public_is_implied_only_by_a_path_that_names_no_schema_of_users() {
        assert!(path(&[""]).is_only_public() && path(&["pg_catalog", "pg_temp"]).is_only_public());
        assert_eq!(path(&["gone"]).find("t", |_| true), None);
        assert_eq!(path(&["gone"]).name_of_missing("t"), "gone.t");
    }
}

//! Schemas with their OIDs, and the names of objects as a session's search path lets it write them.

use crate::definitions::TextForm;
use crate::names::identifier;
use crate::objects::{Class, schema_oid_in};
use crate::relations::{INFORMATION_SCHEMA, PG_CATALOG, PUBLIC};
use crate::snapshot::Catalog;
use catalog::access::Object;
use model::namespace::stored_name;
use model::temporary;
use postgres::oids;

impl Catalog {
    /// All schemas with their OIDs.
    pub(crate) fn schemas(&self) -> impl Iterator<Item = (&str, u32)> {
        let names = [PG_CATALOG].into_iter().chain(self.state.schema.namespaces.names()).chain([INFORMATION_SCHEMA]);
        names.filter_map(|name| Some((name, self.schema_oid(name)?)))
    }

    pub(crate) fn schema_oid(&self, name: &str) -> Option<u32> {
        schema_oid_in(&self.state.schema.namespaces, self.unaliased(name))
    }

    /// Replaces `pg_temp` with the name of the session's temporary schema, if it has one.
    fn unaliased<'a>(&'a self, schema: &'a str) -> &'a str {
        self.path.temporary().filter(|_| schema == temporary::ALIAS).unwrap_or(schema)
    }

    /// The reverse of `unaliased`.
    pub(crate) fn aliased<'a>(&self, schema: &'a str) -> &'a str {
        if self.path.temporary() == Some(schema) { temporary::ALIAS } else { schema }
    }

    pub(crate) fn is_other_temporary_schema(&self, schema: &str) -> bool {
        temporary::is_temporary_schema(schema) && self.path.temporary() != Some(schema)
    }

    pub(crate) fn schema_name(&self, oid: u32) -> Option<&str> {
        self.schemas().find(|(_, known)| *known == oid).map(|(name, _)| name)
    }

    /// The object on which the privileges of a schema are granted; None for a schema of the system.
    pub(crate) fn schema_object(&self, oid: u32) -> Option<Object> {
        self.state.schema_object(self.schema_name(oid)?)
    }

    /// The schema of the object that has this stored name.
    pub(crate) fn schema_of<'n>(&self, stored: &'n str) -> &'n str {
        self.state.schema_of(stored)
    }

    /// The OID of that schema.
    pub(crate) fn namespace_of(&self, stored: &str) -> u32 {
        self.schema_oid(self.schema_of(stored)).unwrap_or(oids::PUBLIC)
    }

    /// A stored name without its schema.
    pub(crate) fn bare_name<'n>(&self, stored: &'n str) -> &'n str {
        self.state.schema.namespaces.split_name(stored).1
    }

    /// Prints a stored name with its schema, which is `pg_temp` for the session's temporary one.
    pub(crate) fn qualified_name(&self, stored: &str) -> String {
        let schema = self.aliased(self.schema_of(stored));
        format!("{}.{}", identifier(schema), identifier(self.bare_name(stored)))
    }

    /// Prints the stored name of a relation or a type, with its schema unless the search path finds it.
    pub(crate) fn public_name(&self, stored: &str) -> String {
        self.name_by_visibility(stored, self.is_type_visible(stored))
    }

    /// Prints the table of an index or the view of a rule, which only a pretty text may have without its schema.
    pub(crate) fn relation_text(&self, stored: &str, form: TextForm) -> String {
        match form == TextForm::Pretty && self.is_type_visible(stored) {
            true => identifier(self.bare_name(stored)),
            false => self.qualified_name(stored),
        }
    }

    /// Like `public_name`, for the name of a routine in SQL.
    pub(crate) fn routine_name(&self, stored: &str) -> String {
        self.name_by_visibility(stored, self.is_routine_visible(stored))
    }

    /// Whether the search path finds an enum, a domain or a row type by its bare name.
    pub(crate) fn is_type_visible(&self, stored: &str) -> bool {
        let exists = |other: &str| other == stored || self.has_relation_or_type(other);
        self.path.find(self.bare_name(stored), exists).as_deref() == Some(stored)
    }

    /// Like `is_type_visible`, for the name of a routine in SQL.
    pub(crate) fn is_routine_visible(&self, stored: &str) -> bool {
        let exists = |other: &str| other == stored || self.has_routine(other);
        self.path.find_routine(self.bare_name(stored), exists).as_deref() == Some(stored)
    }

    /// The stored names that a name may mean, in the order in which they are tried.
    pub(crate) fn candidates(&self, schema: Option<&str>, name: &str) -> Vec<String> {
        match schema.map(|schema| self.unaliased(schema)) {
            Some(schema) => Vec::from_iter(self.state.schema_object(schema).map(|_| stored_name(schema, name))),
            None => self.path.searched().map(|schema| stored_name(schema, name)).collect(),
        }
    }

    pub(crate) fn class_of_stored_name(&self, stored: &str) -> Option<&Class> {
        self.objects().class_named(self.namespace_of(stored), self.bare_name(stored))
    }

    /// Looks up a name without a schema, as queries do.
    pub(crate) fn visible_class(&self, name: &str) -> Option<&Class> {
        let class_in = |schema: &str| self.objects().class_named(self.schema_oid(schema)?, name);
        let of_system = self.objects().class_named(oids::PG_CATALOG, name);
        if of_system.is_none() && self.path.temporary().is_none() {
            return self.path.searched().find_map(class_in);
        }
        let precedes_system = |stored: &str| {
            stored == name || !temporary::is_temporary(stored) && self.path.has_catalog_after(self.schema_of(stored))
        };
        let is_found = |stored: &str| {
            (of_system.is_none() || precedes_system(stored)) && self.class_of_stored_name(stored).is_some()
        };
        self.path.find(name, is_found).and_then(|stored| self.class_of_stored_name(&stored)).or(of_system)
    }

    /// Whether a class can be named without its schema.
    pub(crate) fn is_visible(&self, class: &Class) -> bool {
        self.visible_class(&class.name).is_some_and(|found| found.namespace == class.namespace)
    }

    /// Prints the name of a class, with its schema unless the search path finds it.
    pub(crate) fn class_name(&self, class: &Class) -> String {
        match self.is_visible(class) && !(self.qualifies_names && class.namespace == oids::PUBLIC) {
            true => identifier(&class.name),
            false => format!("{}.{}", identifier(class.schema()), identifier(&class.name)),
        }
    }

    fn name_by_visibility(&self, stored: &str, is_visible: bool) -> String {
        match is_visible && !(self.qualifies_names && self.schema_of(stored) == PUBLIC) {
            true => identifier(self.bare_name(stored)),
            false => self.qualified_name(stored),
        }
    }

    fn has_relation_or_type(&self, stored: &str) -> bool {
        self.state.schema.types.contains_key(stored) || self.class_of_stored_name(stored).is_some()
    }

    fn has_routine(&self, stored: &str) -> bool {
        !self.state.schema.routines_named(stored).is_empty()
    }
}

//! The names and options of databases, and the privileges within each.
//!
//! Users and their memberships belong to the cluster. The grants, owners and defaults in `Access` are those of the
//! current database, and `Access::enter` exchanges them for those of another.

use super::{Access, DefaultPrivileges, Grants, Identity, Object, SessionDefaults};
use crate::shared::Shared;
use crate::state::State;
use model::access::ADMIN;
use model::database::{DatabaseAlteration, DatabaseOption, MAIN_ALIAS, TEMPLATE_NAMES, missing_error};
use model::{AccessChange, Code, DatabaseId, Error, Result, Rights, RoleId, sqlstate};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::mem::{replace, take};

/// PostgreSQL's limit.
const NAME_BYTES_MAX: usize = 63;
const COMMENT_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    pub id: DatabaseId,
    /// Empty for the main database, which has the cluster's name, and for one that is not stored.
    name: String,
    pub is_template: bool,
    pub refuses_connections: bool,
    pub connections_max: Option<u32>,
    pub comment: Option<String>,
}

/// The parts of `Access` that belong to a database, while it is not the current one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DatabaseAccess {
    database: Database,
    grants: BTreeMap<RoleId, Grants>,
    owners: Shared<BTreeMap<Object, RoleId>>,
    withheld: Rights,
    defaults: Shared<DefaultPrivileges>,
    session_defaults: SessionDefaults,
    revoked_from_owners: Shared<BTreeMap<Object, Rights>>,
}

impl Database {
    pub(crate) fn new(id: DatabaseId, name: &str, options: &[DatabaseOption]) -> Self {
        let mut database = Self { id, name: name.to_owned(), ..Self::default() };
        database.set_options(options);
        database
    }

    fn is_stored(&self) -> bool {
        self.id.is_main() || !self.name.is_empty()
    }

    fn set_options(&mut self, options: &[DatabaseOption]) {
        for option in options {
            match *option {
                DatabaseOption::IsTemplate(is_template) => self.is_template = is_template,
                DatabaseOption::AllowConnections(allows) => self.refuses_connections = !allows,
                DatabaseOption::ConnectionLimit(limit) => self.connections_max = limit,
            }
        }
    }
}

impl DatabaseAccess {
    fn empty(id: DatabaseId) -> Self {
        Self { database: Database { id, ..Database::default() }, ..Self::default() }
    }

    fn mentions(&self, role: RoleId) -> bool {
        self.grants.iter().any(|(grantee, all)| *grantee == role || all.values().any(|it| it.contains_key(&role)))
            || self.owners.values().any(|owner| *owner == role)
            || self.defaults.iter().any(|(scope, list)| scope.creator == role || list.contains_key(&role))
            || self.session_defaults.keys().any(|scope| scope.role == Some(role))
    }
}

/// Copies the entries of a template's objects. Those of the template itself are not inherited.
fn copy_entries<T: Clone>(entries: &BTreeMap<Object, T>, copy_of: &dyn Fn(&Object) -> Object) -> BTreeMap<Object, T> {
    let inherited = entries.iter().filter(|(object, _)| **object != Object::Database);
    inherited.map(|(object, entry)| (copy_of(object), entry.clone())).collect()
}

impl Access {
    /// All stored databases, with the current one first.
    pub fn databases(&self) -> impl Iterator<Item = &Database> {
        let others = self.other_databases.values().map(|it| &it.database);
        Some(&self.database).filter(|it| it.is_stored()).into_iter().chain(others)
    }

    /// Makes a database the current one. An unknown one has no grants, and keeps no changes.
    pub fn enter(&mut self, id: DatabaseId) {
        if self.database.id == id {
            return;
        }
        let next = self.other_databases.remove(&id);
        let left = self.exchange(next.as_deref().cloned().unwrap_or_else(|| DatabaseAccess::empty(id)));
        if left.database.is_stored() {
            self.other_databases.insert(left.database.id, Shared::new(left));
        }
    }

    fn exchange(&mut self, mut next: DatabaseAccess) -> DatabaseAccess {
        let grantees = self.roles.values_mut().filter(|role| !role.grants.is_empty());
        let grants = grantees.map(|role| (role.id, take(&mut role.make_mut().grants))).collect();
        for (grantee, grants) in next.grants {
            self.roles.entry(grantee).and_modify(|role| role.make_mut().grants = grants);
        }
        let parameters = self.session_defaults.make_mut();
        let session_defaults = parameters.extract_if(.., |scope, _| scope.is_in_database).collect();
        parameters.append(&mut next.session_defaults);
        DatabaseAccess {
            database: replace(&mut self.database, next.database),
            grants,
            owners: replace(&mut self.owners, next.owners),
            withheld: replace(&mut self.withheld, next.withheld),
            defaults: replace(&mut self.defaults, next.defaults),
            session_defaults,
            revoked_from_owners: replace(&mut self.revoked_from_owners, next.revoked_from_owners),
        }
    }

    fn of_current_database(&self) -> DatabaseAccess {
        self.clone().exchange(DatabaseAccess::default())
    }

    fn within<T>(&mut self, id: DatabaseId, work: impl FnOnce(&mut Self) -> T) -> T {
        let current = self.database.id;
        self.enter(id);
        let result = work(self);
        self.enter(current);
        result
    }

    /// Runs work in each other database in which a role owns, has or has granted anything.
    pub(super) fn in_other_databases_of(&mut self, role: RoleId, work: impl Fn(&mut Self) -> Result<()>) -> Result<()> {
        let ids: Vec<_> = self.other_databases.iter().filter(|(_, it)| it.mentions(role)).map(|(id, _)| *id).collect();
        ids.into_iter().try_for_each(|id| self.within(id, &work))
    }

    /// Adds a database with the privileges that the current one has in `template`.
    pub(crate) fn add_database(
        &mut self,
        database: Database,
        owner: RoleId,
        template: &Access,
        copy_of: &dyn Fn(&Object) -> Object,
    ) {
        let (id, source) = (database.id, template.of_current_database());
        let grants = source.grants.iter().map(|(grantee, all)| (*grantee, copy_entries(all, copy_of)));
        let copy = DatabaseAccess {
            database,
            grants: grants.collect(),
            owners: Shared::new(copy_entries(&source.owners, copy_of)),
            withheld: source.withheld.without(Object::Database.default_rights()),
            revoked_from_owners: Shared::new(copy_entries(&source.revoked_from_owners, copy_of)),
            session_defaults: SessionDefaults::new(),
            defaults: source.defaults,
        };
        self.other_databases.insert(id, Shared::new(copy));
        self.within(id, |access| {
            access.set_owner(Object::Database, template.owner(&Object::Database));
            access.set_database_owner(owner);
        });
    }

    pub(crate) fn remove_database(&mut self, id: DatabaseId) {
        self.other_databases.remove(&id);
    }

    /// The schema `public` follows the database, unless it was given to another role.
    pub(super) fn set_database_owner(&mut self, owner: RoleId) {
        if self.owner(&Object::Schema) == self.owner(&Object::Database) {
            self.transfer_ownership(&Object::Schema, owner);
        }
        self.transfer_ownership(&Object::Database, owner);
    }

    /// Errors: `AccessDenied` without CREATEDB, which is not inherited.
    pub(crate) fn require_createdb(&self, by: &Identity) -> Result<()> {
        if by.is_admin() || self.roles.get(&by.role).is_some_and(|role| role.can_create_databases) {
            return Ok(());
        }
        let message = format!("user \"{}\" may not create, rename or give away databases", self.name_of(by.role));
        Err(Error::new(Code::AccessDenied, message).with_hint("allow it with ALTER ROLE ... CREATEDB"))
    }

    /// Refuses a change that `enter` would discard.
    pub(super) fn check_changes_are_stored(&self) -> Result<()> {
        match self.database.is_stored() || self.of_current_database() == DatabaseAccess::empty(self.database.id) {
            true => Ok(()),
            false => Err(crate::databases::not_stored_error(self.database.id)),
        }
    }
}

impl State {
    /// Looks up a database by its name or an alias.
    ///
    /// Errors: `Argument`.
    pub fn database_named(&self, name: &str) -> Result<DatabaseId> {
        if name == MAIN_ALIAS || name == self.database_name(DatabaseId::MAIN) {
            return Ok(DatabaseId::MAIN);
        }
        let stored = self.access.databases().find(|it| !it.id.is_main() && it.name == name).map(|it| it.id);
        stored.or(TEMPLATE_NAMES.contains(&name).then_some(DatabaseId::EMPTY_TEMPLATE)).ok_or_else(|| {
            let main = self.database_name(DatabaseId::MAIN);
            missing_error(name).with_hint(format!("the main database is \"{main}\"; pg_database lists the others"))
        })
    }

    /// Like `database_named`. The user's name is an alias of the main database, because clients default to it.
    pub fn database_for_user(&self, name: &str, user: &str) -> Result<DatabaseId> {
        self.database_named(name).or_else(|error| if name == user { Ok(DatabaseId::MAIN) } else { Err(error) })
    }

    /// The name of a database; empty if it was dropped.
    pub fn database_name(&self, id: DatabaseId) -> &str {
        match id {
            DatabaseId::MAIN => self.cluster.as_ref().map_or("", |cluster| &cluster.name),
            DatabaseId::EMPTY_TEMPLATE => TEMPLATE_NAMES[1],
            _ => self.access.databases().find(|it| it.id == id).map_or("", |it| &it.name),
        }
    }

    /// Checks that a user may connect to the current database.
    ///
    /// Errors: `AccessDenied`.
    pub fn check_connect(&self, user: RoleId) -> Result<()> {
        if self.access.database.refuses_connections {
            let message = format!("database \"{}\" does not accept connections", self.database_name(self.database()));
            return Err(Error::precise(Code::AccessDenied, sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("allow them with ALTER DATABASE ... ALLOW_CONNECTIONS true"));
        }
        if user == ADMIN || self.access.may_connect(user) {
            return Ok(());
        }
        let message = format!("user \"{}\" has no CONNECT privilege on the database", self.access.name_of(user));
        Err(Error::new(Code::AccessDenied, message))
    }

    pub(crate) fn check_new_database_name(&self, name: &str) -> Result<()> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
            let message = format!("the name of a database has 1 to {NAME_BYTES_MAX} bytes, and no control characters");
            return Err(Error::new(Code::InvalidStatement, message));
        }
        if self.database_named(name).is_ok() {
            let message = format!("database \"{name}\" already exists");
            return Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_DATABASE, message));
        }
        Ok(())
    }

    /// Checks that a role has the rights of the current database's owner.
    pub(crate) fn require_database_owner(&self, by: &Identity) -> Result<()> {
        let owner = self.access.owner(&Object::Database);
        if by.is_admin() || by.has_role(owner) {
            return Ok(());
        }
        let (name, owner) = (self.database_name(self.database()), self.access.name_of(owner));
        Err(Error::new(Code::AccessDenied, format!("database \"{name}\" belongs to \"{owner}\""))
            .with_hint("ask its owner, or become a member of the role that owns it"))
    }

    pub(super) fn access_after_change_in(&self, by: RoleId, database: &str, change: &AccessChange) -> Result<Access> {
        let mut after = self.in_database(self.database_named(database)?).access_after(by, change)?;
        after.enter(self.database());
        Ok(after)
    }

    pub(super) fn alter_database(
        &self,
        access: &mut Access,
        by: &Identity,
        name: &str,
        alteration: &DatabaseAlteration,
    ) -> Result<()> {
        let id = self.database_named(name)?;
        self.in_database(id).require_database_owner(by)?;
        self.check_database_alteration(id, alteration)?;
        access.within(id, |access| {
            match alteration {
                DatabaseAlteration::Rename(to) => {
                    access.require_createdb(by).map(|()| access.database.name.clone_from(to))?
                }
                DatabaseAlteration::Owner(to) if access.role(to)?.id == access.owner(&Object::Database) => {}
                DatabaseAlteration::Owner(to) => {
                    access.require_createdb(by)?;
                    access.set_database_owner(access.new_owner(by, to)?);
                }
                DatabaseAlteration::Options(options) => access.database.set_options(options),
                DatabaseAlteration::Comment(comment) => access.database.comment.clone_from(comment),
            }
            access.check_changes_are_stored()
        })
    }

    fn check_database_alteration(&self, id: DatabaseId, alteration: &DatabaseAlteration) -> Result<()> {
        let is_needed = id.is_main() || id == self.database();
        match alteration {
            DatabaseAlteration::Rename(_) if is_needed || id == DatabaseId::EMPTY_TEMPLATE => {
                let message = "the current database, the main one and the built-in templates cannot be renamed";
                Err(Error::new(Code::Unsupported, message))
            }
            DatabaseAlteration::Rename(to) => self.check_new_database_name(to),
            DatabaseAlteration::Options(options)
                if is_needed && options.contains(&DatabaseOption::AllowConnections(false)) =>
            {
                Err(Error::new(Code::Argument, "the current database and the main one must accept connections")
                    .with_sqlstate(sqlstate::INVALID_PARAMETER_VALUE))
            }
            DatabaseAlteration::Comment(Some(comment)) if comment.len() > COMMENT_BYTES_MAX => Err(Error::new(
                Code::LimitExceeded,
                format!("the comment on a database has at most {COMMENT_BYTES_MAX} bytes"),
            )),
            _ => Ok(()),
        }
    }
}

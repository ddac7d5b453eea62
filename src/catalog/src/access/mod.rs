//! Access control: users and roles, their memberships, their privileges and the owners of objects.
//!
//! A user is a role that can log in. A role has the privileges granted to it and to every role that it is a member of,
//! directly or indirectly. An owner has all privileges on its object until they are revoked.
//! `admin` and its members have all privileges.

mod authorize;
mod databases;
mod default_privileges;
mod grants;
mod roles;
mod session_defaults;
#[cfg(test)]
mod tests;

use crate::apply::{Change, Changes};
use crate::op::FORMAT_7;
use crate::shared::Shared;
use crate::state::State;
use databases::DatabaseAccess;
use grants::RevokeOptions;
use model::access::{ADMIN, PREDEFINED_ROLES, PUBLIC, READ_ALL, ROLE_ID_FIRST, ROLE_ID_STEP, WRITE_ALL};
use model::namespace::{NamespaceId, PUBLIC_SCHEMA, missing_error};
use model::routine::Language;
use model::trigger::TriggerChange;
use model::{
    AccessChange, Alteration, AuditScope, Code, CommentTarget, DatabaseId, Error, Generated, PasswordVerifier,
    PrivilegeTarget, RequiredRights, Result, Rights, RoleId, Routine, RoutineId, SchemaChange, SequenceId, TableId,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub use authorize::AuthorizedTables;
pub use databases::Database;
pub use default_privileges::{DefaultPrivileges, DefaultScope};
pub use roles::{LOGINS_MAX, ROLES_MAX};
pub use session_defaults::{SessionDefaults, SessionScope, earlier_defaults};

/// An object that has an owner and on which privileges are granted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Object {
    Table(TableId),
    /// A view, identified by its name: views have no id.
    View(String),
    Sequence(SequenceId),
    /// The schema `public`.
    Schema,
    Routine(RoutineId),
    /// A function or task of a role, such as `shop.total`.
    Program(String),
    /// All functions and tasks of a deployed role. From format 7 on.
    AllOfRole(String),
    /// The database itself, for the CONNECT privilege. Requires cluster format 7.
    Database,
    /// Another schema than `public`. From format 13 on.
    NamedSchema(NamespaceId),
}

impl Object {
    /// The privileges that everybody has until they are revoked from PUBLIC.
    fn default_rights(&self) -> Rights {
        match self {
            Object::Schema => Rights::USAGE,
            Object::Database => Rights::CONNECT.with(Rights::TEMPORARY),
            _ => Rights::NONE,
        }
    }
}

/// The privileges that one grantor gave to one role on one object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedRights {
    pub rights: Rights,
    /// The subset granted WITH GRANT OPTION.
    pub grantable: Rights,
}

/// The privileges granted directly to a role, by object and grantor.
pub type Grants = BTreeMap<Object, BTreeMap<RoleId, GrantedRights>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub id: RoleId,
    pub name: String,
    pub can_log_in: bool,
    pub verifier: Option<PasswordVerifier>,
    /// The roles that this one is a member of; for each grantor, whether it was granted WITH ADMIN OPTION.
    pub member_of: BTreeMap<RoleId, BTreeMap<RoleId, bool>>,
    /// Those in the current database.
    pub grants: Grants,
    #[serde(default, skip_serializing_if = "AuditScope::is_none")]
    pub audited: AuditScope,
    /// The Unix time at which the password expires. From format 17 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until_us: Option<i64>,
    /// From format 18 on.
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub can_create_databases: bool,
}

/// All users and roles, and the owners of objects that `admin` does not own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The catalog version that last changed anything here.
    pub version: u64,
    /// The catalog version that last changed which users can log in, or their credentials.
    pub logins_version: u64,
    pub roles: BTreeMap<RoleId, Shared<Role>>,
    names: Shared<BTreeMap<String, RoleId>>,
    owners: Shared<BTreeMap<Object, RoleId>>,
    pub(crate) id_last: RoleId,
    /// The initial privileges (CONNECT and TEMPORARY on the database, USAGE on the schema) that were revoked from
    /// PUBLIC. From format 7 on.
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    withheld: Rights,
    /// The privileges that new objects get from ALTER DEFAULT PRIVILEGES. From format 11 on.
    #[serde(default, skip_serializing_if = "default_privileges::is_empty")]
    pub defaults: Shared<DefaultPrivileges>,
    /// The run-time parameters with which sessions begin. From format 14 on.
    #[serde(default, skip_serializing_if = "session_defaults::is_empty")]
    pub session_defaults: Shared<SessionDefaults>,
    /// The privileges that were revoked from the owners of objects. From format 17 on.
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    revoked_from_owners: Shared<BTreeMap<Object, Rights>>,
    /// The current database. From format 18 on, as is the next.
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub database: Database,
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    other_databases: BTreeMap<DatabaseId, Shared<DatabaseAccess>>,
}

impl Default for Access {
    fn default() -> Self {
        let role = |(id, name): (RoleId, &str)| Role {
            id,
            name: name.into(),
            can_log_in: id == ADMIN,
            verifier: None,
            member_of: BTreeMap::new(),
            grants: BTreeMap::new(),
            audited: AuditScope::default(),
            valid_until_us: None,
            can_create_databases: false,
        };
        Self {
            version: 0,
            logins_version: 0,
            roles: PREDEFINED_ROLES.into_iter().map(|known| (known.0, Shared::new(role(known)))).collect(),
            names: Shared::new(PREDEFINED_ROLES.into_iter().map(|(id, name)| (name.to_owned(), id)).collect()),
            owners: Shared::default(),
            id_last: ROLE_ID_FIRST - ROLE_ID_STEP,
            withheld: Rights::NONE,
            defaults: Shared::default(),
            session_defaults: Shared::default(),
            revoked_from_owners: Shared::default(),
            database: Database::default(),
            other_databases: BTreeMap::new(),
        }
    }
}

/// A role together with all roles that it is a direct or indirect member of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub role: RoleId,
    roles: BTreeSet<RoleId>,
}

impl Identity {
    pub fn admin() -> Self {
        Self { role: ADMIN, roles: BTreeSet::from([ADMIN]) }
    }

    pub fn is_admin(&self) -> bool {
        self.has_role(ADMIN)
    }

    /// Whether it is this role, or a member of it.
    pub fn has_role(&self, role: RoleId) -> bool {
        self.roles.contains(&role)
    }
}

impl Access {
    /// Whether users, roles and privileges have never changed, so that catalog snapshots can omit them.
    pub fn is_initial(&self) -> bool {
        self.version == 0
    }

    /// Looks up a user or role. Errors: `NoSuchRole` with the nearest name.
    pub fn role(&self, name: &str) -> Result<&Shared<Role>> {
        let names = self.names.keys().map(String::as_str);
        let found = self.find_role(name);
        found.ok_or_else(|| model::error::unknown_name_error(Code::NoSuchRole, "user or role", name, names))
    }

    /// Like `role`, but spends no time on the search for a similar name.
    pub fn find_role(&self, name: &str) -> Option<&Shared<Role>> {
        self.names.get(name).and_then(|id| self.roles.get(id))
    }

    /// The role's name for messages, or a placeholder if it was dropped.
    pub fn name_of(&self, id: RoleId) -> &str {
        self.roles.get(&id).map_or("a role that is gone", |role| &role.name)
    }

    /// Resolves a role's memberships; `None` if the role was dropped.
    pub fn identity(&self, id: RoleId) -> Option<Identity> {
        let own = self.roles.get(&id)?;
        let mut roles = BTreeSet::from([id]);
        if own.can_log_in {
            roles.insert(PUBLIC);
        }
        let mut left = vec![own];
        while let Some(role) = left.pop() {
            for of in role.member_of.keys() {
                if roles.insert(*of) {
                    left.extend(self.roles.get(of));
                }
            }
        }
        Some(Identity { role: id, roles })
    }

    pub fn owner(&self, object: &Object) -> RoleId {
        self.owners.get(object).copied().unwrap_or(ADMIN)
    }

    /// The privileges that the ownership of an object gives.
    pub fn owner_rights(&self, object: &Object) -> Rights {
        Rights::ALL.without(self.revoked_from_owners.get(object).copied().unwrap_or_default())
    }

    fn set_owner_rights(&mut self, object: &Object, rights: Rights) {
        if self.owner_rights(object) != rights {
            let revoked = self.revoked_from_owners.make_mut();
            match rights {
                Rights::ALL => revoked.remove(object),
                _ => revoked.insert(object.clone(), Rights::ALL.without(rights)),
            };
        }
    }

    /// The effective privileges of `by` on an object.
    pub fn rights(&self, by: &Identity, object: &Object) -> Rights {
        let owned = if by.has_role(self.owner(object)) { self.owner_rights(object) } else { Rights::NONE };
        if by.is_admin() || owned == Rights::ALL {
            return Rights::ALL;
        }
        let implied = match object {
            Object::Program(name) => {
                name.split_once('.').map_or(Rights::NONE, |(role, _)| self.rights(by, &Object::AllOfRole(role.into())))
            }
            _ => object.default_rights().without(self.withheld).with(predefined_role_rights(by, object)),
        };
        let held = |role: &RoleId| self.roles.get(role)?.grants.get(object);
        let granted = by.roles.iter().filter_map(held).flat_map(|grants| grants.values());
        granted.fold(implied.with(owned), |rights, held| rights.with(held.rights))
    }

    /// Whether a user has CONNECT on the database.
    pub fn may_connect(&self, user: RoleId) -> bool {
        self.identity(user).is_some_and(|user| self.rights(&user, &Object::Database).has(Rights::CONNECT))
    }

    /// Removes the owner and the grants of a dropped object.
    fn remove_object(&mut self, object: &Object) {
        self.set_owner_rights(object, Rights::ALL);
        if self.owners.contains_key(object) {
            self.owners.make_mut().remove(object);
        }
        for role in self.roles.values_mut().filter(|role| role.grants.contains_key(object)) {
            role.make_mut().grants.remove(object);
        }
    }

    /// Keeps an upgrade from letting existing users store rows and change the schema.
    pub(crate) fn withhold_temporary(&mut self) {
        self.withheld = self.withheld.with(Rights::TEMPORARY);
    }

    /// Removes all that refers to a dropped schema. A `public` that is created again begins like any other schema.
    pub(crate) fn remove_schema(&mut self, schema: &Object) {
        self.remove_object(schema);
        self.withheld = self.withheld.with(schema.default_rights());
        self.defaults.make_mut().retain(|scope, _| scope.schema().as_ref() != Some(schema));
    }

    pub(crate) fn set_owner(&mut self, object: Object, owner: RoleId) {
        if self.owner(&object) != owner {
            let owners = self.owners.make_mut();
            match owner {
                ADMIN => owners.remove(&object),
                _ => owners.insert(object, owner),
            };
        }
    }

    /// Checks the invariants that every change preserves.
    pub(crate) fn check(&self) -> Result<(), String> {
        let ensure = |holds: bool, what: &str| if holds { Ok(()) } else { Err(what.to_owned()) };
        ensure(self.names.len() == self.roles.len(), "roles and their names do not match")?;
        for (id, role) in &self.roles {
            ensure(role.id == *id && self.names.get(&role.name) == Some(id), "a role has a wrong name or id")?;
            ensure(
                role.member_of.keys().all(|of| self.roles.contains_key(of)),
                "a role is a member of an unknown role",
            )?;
            let grantors = role.grants.values().flat_map(BTreeMap::keys);
            let role_grantors = role.member_of.values().flat_map(BTreeMap::keys);
            let is_known = grantors.chain(role_grantors).all(|grantor| self.roles.contains_key(grantor));
            ensure(is_known, "a grant has an unknown grantor")?;
        }
        let mut in_defaults = self.defaults.iter().flat_map(|(scope, list)| list.keys().chain([&scope.creator]));
        ensure(in_defaults.all(|role| self.roles.contains_key(role)), "a default privilege has an unknown role")?;
        let mut with_parameters = self.session_defaults.keys().filter_map(|scope| scope.role);
        ensure(with_parameters.all(|role| self.roles.contains_key(&role)), "a parameter has an unknown role")?;
        ensure(self.owners.values().all(|owner| self.roles.contains_key(owner)), "an object has an unknown owner")
    }
}

/// The privileges that the predefined roles give on all existing and future objects.
fn predefined_role_rights(by: &Identity, object: &Object) -> Rights {
    let (mut rights, is_schema) = (Rights::NONE, matches!(object, Object::Schema | Object::NamedSchema(_)));
    if by.has_role(READ_ALL) {
        rights = rights.with(if is_schema { Rights::USAGE } else { Rights::SELECT });
    }
    if by.has_role(WRITE_ALL) {
        rights = rights.with(match object {
            Object::Schema | Object::NamedSchema(_) | Object::Sequence(_) => Rights::USAGE,
            _ => Rights::INSERT.with(Rights::UPDATE).with(Rights::DELETE),
        });
    }
    rights
}

/// The names of the sequences that new defaults take their numbers from.
fn sequences_of_defaults(change: &SchemaChange) -> Vec<&String> {
    let defaults: Vec<&Generated> = match change {
        SchemaChange::CreateTable { table } => table.columns.iter().filter_map(|c| c.generated.as_ref()).collect(),
        SchemaChange::AlterTable { alteration: Alteration::SetDefault { generated, .. }, .. } => {
            generated.iter().collect()
        }
        _ => Vec::new(),
    };
    let names = defaults.into_iter().map(|default| match default {
        Generated::NextOf { name, .. } => Some(name),
        _ => None,
    });
    names.flatten().collect()
}

/// Quotes an identifier if SQL requires it.
fn quoted(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

impl State {
    /// Resolves a target that names a single object.
    ///
    /// Errors: `NoSuchTable`.
    pub(crate) fn object(&self, target: &PrivilegeTarget) -> Result<Object> {
        match target {
            PrivilegeTarget::Table(name) if self.schema.views.contains_key(name) => Ok(Object::View(name.clone())),
            PrivilegeTarget::Table(name) => match self.schema.table(name) {
                Ok(table) => table.check_public().map(|()| Object::Table(table.id)),
                Err(_) if self.sequences.named.contains_key(name) => {
                    let message = format!("\"{name}\" is a sequence, not a table");
                    Err(Error::new(Code::InvalidStatement, message).with_hint("write SEQUENCE in front of its name"))
                }
                Err(_) if crate::system::is_system_table(name) => {
                    let message = format!("\"{name}\" is a system table: it can only be read");
                    Err(Error::new(Code::InvalidStatement, message))
                }
                Err(error) => Err(error),
            },
            PrivilegeTarget::Sequence(name) => {
                let names = self.sequences.named.keys().map(String::as_str);
                let found = self.sequences.named.get(name).map(|id| Object::Sequence(*id));
                found.ok_or_else(|| model::error::unknown_name_error(Code::NoSuchTable, "sequence", name, names))
            }
            PrivilegeTarget::Routine(name) if self.programs.exports(name) => Ok(Object::Program(name.clone())),
            PrivilegeTarget::Routine(name) => self.schema.routine(name).map(|routine| Object::Routine(routine.id)),
            PrivilegeTarget::AllOfRole(role) => self.programs.role(role).map(|_| Object::AllOfRole(role.clone())),
            PrivilegeTarget::Schema => self.schema_object(PUBLIC_SCHEMA).ok_or_else(|| missing_error(PUBLIC_SCHEMA)),
            PrivilegeTarget::NamedSchema(name) => self.schema_object(name).ok_or_else(|| missing_error(name)),
            PrivilegeTarget::Database => Ok(Object::Database),
            other => Err(Error::internal(format!("{other} is not a single object"))),
        }
    }

    /// The name of the role that owns a table.
    pub fn owner_of_table(&self, table: TableId) -> &str {
        self.access.name_of(self.access.owner(&Object::Table(table)))
    }

    /// The name of the role that owns a routine.
    pub fn owner_of_routine(&self, name: &str) -> &str {
        let owner = self.schema.routines.get(name).map(|routine| self.access.owner(&Object::Routine(routine.id)));
        self.access.name_of(owner.unwrap_or(ADMIN))
    }

    /// Checks that a role may make a schema change.
    ///
    /// Errors: `AccessDenied`.
    pub(crate) fn authorize_schema_change(&self, by: RoleId, change: &SchemaChange) -> Result<()> {
        if let SchemaChange::CreateRoutine { routine: Routine { name, .. }, .. }
        | SchemaChange::RenameRoutine { to: name, .. } = change
            && self.programs.role_of(name).is_some()
        {
            return Err(Error::new(Code::AlreadyExists, format!("the name \"{name}\" belongs to a role")));
        }
        if let SchemaChange::CreateRoutine { routine, .. } = change {
            // A replaced routine keeps its owner.
            let known = self.schema.routines.get(&routine.name);
            let owner = known.map_or(by, |known| self.access.owner(&Object::Routine(known.id)));
            check_may_own(&self.caller_identity(owner)?, routine)?;
        }
        if by == ADMIN {
            return Ok(());
        }
        let by = self.caller_identity(by)?;
        if self.authorize_in_schemas(&by, change)? {
            return Ok(());
        }
        let takes_from =
            |name: &String| RequiredRights { on: PrivilegeTarget::Sequence(name.clone()), rights: Rights::USAGE };
        self.check_privileges(&by, &sequences_of_defaults(change).into_iter().map(takes_from).collect::<Vec<_>>())?;
        let table = |name: &String| PrivilegeTarget::Table(name.clone());
        if let SchemaChange::AlterTable { alteration: Alteration::Trigger(trigger_change), .. } = change
            && let TriggerChange::Create { trigger, .. } = trigger_change
            && !trigger.is_built_in()
        {
            let on = PrivilegeTarget::Routine(trigger.function.clone());
            self.check_privileges(&by, &[RequiredRights { on, rights: Rights::EXECUTE }])?;
        }
        // A foreign key restricts what can be done with the parent, and reveals which keys it has.
        if let SchemaChange::AlterTable { alteration: Alteration::AddForeignKey { parent, .. }, .. } = change {
            self.require_ownership(&by, &table(parent))?;
        }
        let on = match change {
            SchemaChange::Truncate { table: name } => {
                return self.check_privileges(&by, &[RequiredRights { on: table(name), rights: Rights::TRUNCATE }]);
            }
            SchemaChange::CreateView { view, replace: true } if self.schema.views.contains_key(&view.name) => {
                table(&view.name)
            }
            SchemaChange::CreateRoutine { routine, replace: true }
                if self.schema.routines.contains_key(&routine.name) =>
            {
                PrivilegeTarget::Routine(routine.name.clone())
            }
            SchemaChange::DropExtension { extension }
            | SchemaChange::Comment { on: CommentTarget::Extension(extension), .. } => {
                return self.require_extension_owner(&by, *extension);
            }
            SchemaChange::Comment { on: CommentTarget::Object(target, _), .. } => target.clone(),
            SchemaChange::CreateTable { .. }
            | SchemaChange::CreateExtension { .. }
            | SchemaChange::CreateView { .. }
            | SchemaChange::CreateRoutine { .. }
            | SchemaChange::CreateSequence { .. } => return self.require_create(&by, change.object_name()),
            SchemaChange::DropTable { table: name, .. }
            | SchemaChange::CreateIndex { table: name, .. }
            | SchemaChange::DropIndex { table: name, .. }
            | SchemaChange::AlterTable { table: name, .. }
            | SchemaChange::RenameView { view: name, .. }
            | SchemaChange::Readers { relation: name, .. }
            | SchemaChange::DropView { view: name, .. } => table(name),
            // The changes of a batch are authorized one by one, so the batch itself needs no privilege.
            SchemaChange::Batch { .. } => return Ok(()),
            SchemaChange::Database(_) => return Err(model::database::in_transaction_error()),
            SchemaChange::Namespace(change) => PrivilegeTarget::of_schema(change.name()),
            SchemaChange::Sequence(change) => return self.authorize_sequence_change(&by, change),
            SchemaChange::Type(change) => return self.authorize_type_change(&by, change),
            SchemaChange::DropSequence { name } => PrivilegeTarget::Sequence(name.clone()),
            SchemaChange::RenameRoutine { name, .. } | SchemaChange::DropRoutine { name } => {
                PrivilegeTarget::Routine(name.clone())
            }
        };
        self.require_ownership(&by, &on)
    }

    /// Checks that `by` has the rights of the object's owner. A missing object passes: later checks report it. Errors:
    /// `AccessDenied`.
    pub fn require_ownership(&self, by: &Identity, on: &PrivilegeTarget) -> Result<()> {
        let Ok(object) = self.object(on) else { return Ok(()) };
        let owner = self.access.owner(&object);
        if by.is_admin() || by.has_role(owner) {
            return Ok(());
        }
        let owner = self.access.name_of(owner);
        Err(Error::new(Code::AccessDenied, format!("{on} belongs to \"{owner}\", and only its owner may change it"))
            .with_hint("ask its owner, or become a member of the role that owns it"))
    }

    /// The identity of the user who requested a change, as of this position in the log.
    ///
    /// Errors: `AccessDenied` when the role was dropped.
    pub fn caller_identity(&self, by: RoleId) -> Result<Identity> {
        let dropped = || Error::new(Code::AccessDenied, "the user was dropped");
        self.access.identity(by).ok_or_else(dropped)
    }

    /// Makes the requesting user the owner of the object that a schema change creates, with its default privileges.
    pub(crate) fn set_creator_as_owner(&mut self, by: RoleId, change: &SchemaChange) {
        if let SchemaChange::CreateExtension { extension } = change {
            self.schema.make_mut().extensions.install(*extension, by);
        }
        if let SchemaChange::Type(model::user_type::TypeChange::Create(definition)) = change {
            self.create_type(definition, by);
        }
        let object = match change {
            SchemaChange::CreateTable { table } if by == ADMIN && table.is_internal() => return,
            SchemaChange::CreateTable { table } => Object::Table(table.id),
            // A replaced view keeps its owner.
            SchemaChange::CreateView { view, .. } if self.schema.views.contains_key(&view.name) => return,
            SchemaChange::CreateView { view, .. } => Object::View(view.name.clone()),
            SchemaChange::CreateSequence { sequence, .. } => Object::Sequence(sequence.id),
            SchemaChange::CreateRoutine { routine, .. } if self.schema.routines.contains_key(&routine.name) => return,
            SchemaChange::CreateRoutine { routine, .. } => Object::Routine(routine.id),
            _ => return,
        };
        if by != ADMIN {
            self.access.make_mut().set_owner(object.clone(), by);
        }
        self.grant_default_privileges(&object, change.object_name());
    }

    /// Makes the owner of a table the owner of a sequence.
    pub(crate) fn give_sequence_to_owner_of(&mut self, sequence: SequenceId, table: TableId) {
        let (object, owner) = (Object::Sequence(sequence), self.access.owner(&Object::Table(table)));
        if self.access.owner(&object) != owner {
            self.access.make_mut().set_owner(object, owner);
        }
    }

    /// Removes the owners and grants of dropped objects.
    pub(crate) fn remove_object_access(&mut self, dropped: impl IntoIterator<Item = Object>) {
        if !self.access.is_initial() {
            dropped.into_iter().for_each(|object| self.access.make_mut().remove_object(&object));
        }
    }

    /// Moves the owner and the grants of a table to its new id, or those of a view to its new name.
    pub(crate) fn transfer_access(&mut self, old: Object, new: Object) {
        if self.access.is_initial() {
            return;
        }
        let access = self.access.make_mut();
        access.set_owner(new.clone(), access.owner(&old));
        access.set_owner_rights(&new, access.owner_rights(&old));
        for role in access.roles.values_mut() {
            if let Some(grants) = role.grants.get(&old).cloned() {
                role.make_mut().grants.insert(new.clone(), grants);
            }
        }
        access.remove_object(&old);
    }

    /// Returns the access state after a change. Works on a copy, so a failure changes nothing.
    ///
    /// Errors: those of the change.
    pub fn access_after(&self, by: RoleId, change: &AccessChange) -> Result<Access> {
        let mut access = Access::clone(&self.access);
        self.apply_access_change(&self.caller_identity(by)?, change, &mut access)?;
        access.check_changes_are_stored().map(|()| access)
    }

    /// Authorizes each change by the privileges that the earlier ones have left to the role.
    fn access_after_batch(&self, by: RoleId, changes: &[AccessChange]) -> Result<Access> {
        let mut state = self.clone();
        for change in changes {
            state.access = Shared::new(state.access_after(by, change)?);
        }
        Ok(Access::clone(&state.access))
    }

    /// Whether the change is a REVOKE that removes fewer privileges in the cluster's format than it would in format 7.
    pub fn is_incomplete_revoke(&self, by: RoleId, change: &AccessChange) -> bool {
        let is_revoke = matches!(change, AccessChange::Revoke { .. } | AccessChange::RevokeRoles { .. });
        if !is_revoke || self.format >= FORMAT_7 {
            return false;
        }
        let upgraded = State { format: FORMAT_7, ..self.clone() };
        self.access_after(by, change).is_ok_and(|now| upgraded.access_after(by, change).ok() != Some(now))
    }

    /// Changes users, roles or privileges on behalf of `by`.
    pub(crate) fn change_access(&mut self, by: RoleId, change: &AccessChange, version: u64) -> Changes {
        let mut access = self.access_after(by, change)?;
        if access == *self.access {
            return Ok(vec![]);
        }
        access.version = version;
        if change.affects_logins() {
            access.logins_version = version;
        }
        self.access = Shared::new(access);
        Ok(vec![Change::Access])
    }

    fn apply_access_change(&self, by: &Identity, change: &AccessChange, access: &mut Access) -> Result<()> {
        let set_options = |access: &mut Access, name: &str| {
            roles::set_attributes(access, by, name, change)?;
            change.admin_membership().map_or(Ok(()), |membership| self.apply_access_change(by, &membership, access))
        };
        match change {
            AccessChange::CreateRole { name, can_log_in, verifier, if_not_exists, .. } => {
                let is_new = access.find_role(name).is_none();
                roles::create(access, by, name, *can_log_in, verifier.as_ref(), *if_not_exists)?;
                if is_new { set_options(access, name) } else { Ok(()) }
            }
            AccessChange::AlterRole { name, can_log_in, verifier, .. } => {
                roles::alter(access, by, name, *can_log_in, verifier.as_ref())?;
                set_options(access, name)
            }
            AccessChange::InDatabase { name, change } => {
                self.access_after_change_in(by.role, name, change).map(|after| *access = after)
            }
            AccessChange::AlterDatabase { name, alteration } => self.alter_database(access, by, name, alteration),
            AccessChange::SetAudit { name, audited } => roles::set_audit(access, by, name, *audited),
            AccessChange::RenameRole { name, to } => roles::rename(access, by, name, to),
            AccessChange::DropRoles { names, if_exists } => self.drop_roles(access, by, names, *if_exists),
            AccessChange::GrantRoles { roles, to, grantable } => roles::grant(access, by, roles, to, *grantable),
            AccessChange::RevokeRoles { roles, from, option_only, cascade } => self.revoke_roles(
                access,
                by,
                roles,
                from,
                RevokeOptions { option_only: *option_only, cascade: *cascade },
            ),
            AccessChange::Grant { rights, on, to, grantable } => self.grant(access, by, *rights, on, to, *grantable),
            AccessChange::Revoke { rights, on, from, option_only, cascade } => self.revoke(
                access,
                by,
                *rights,
                on,
                from,
                RevokeOptions { option_only: *option_only, cascade: *cascade },
            ),
            AccessChange::SetOwner { of, to } => {
                self.require_ownership(by, of)?;
                self.change_owner(access, by, [self.object(of)?], to)
            }
            AccessChange::ReassignOwned { from, to } => self.reassign(access, by, from, to),
            AccessChange::RevokeAll { from } => grants::revoke_all(access, by, from),
            AccessChange::AlterDefaultPrivileges(change) => self.alter_default_privileges(access, by, change),
            AccessChange::SetSessionDefaults(change) => session_defaults::change(access, by, change),
            AccessChange::Batch(changes) => self.access_after_batch(by.role, changes).map(|after| *access = after),
        }
    }
}

/// Errors: `AccessDenied` if the routine is in Lua, which is unrestricted, and the owner is not an admin.
fn check_may_own(owner: &Identity, routine: &Routine) -> Result<()> {
    if routine.language != Language::Lua || owner.is_admin() {
        return Ok(());
    }
    let message = format!("{} \"{}\" is in Lua, and can only belong to admin", routine.kind, routine.name);
    Err(Error::new(Code::AccessDenied, message).with_hint("GRANT EXECUTE on it instead"))
}

/// The error for a REVOKE that would have no effect because another role is the grantor.
fn granted_by_another(access: &Access, what: &str, grantee: RoleId, grantor: RoleId) -> Error {
    let (grantee, grantor) = (access.name_of(grantee), access.name_of(grantor));
    Error::new(Code::AccessDenied, format!("\"{grantee}\" has {what} from \"{grantor}\", so nothing was revoked"))
        .with_hint("only its grantor, the owner and admin can revoke it")
}

//! Default privileges: the grants that a role's new tables, views, sequences and routines begin with.
//!
//! They are copied to an object when it is created, and are ordinary grants of its owner from then on. So no check of
//! privileges reads them.

use super::grants::{applicable_rights, check_grant_option, resolve_role_ids};
use super::{Access, GrantedRights, Identity, Object};
use crate::shared::Shared;
use crate::state::State;
use model::access::PUBLIC;
use model::default_privileges::{DefaultAction, DefaultPrivilegesChange, ObjectKind};
use model::namespace::{NamespaceId, PUBLIC_SCHEMA, missing_error};
use model::{Code, Error, Result, Rights, RoleId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The limit on pairs of a scope and a grantee. One statement could otherwise add the square of the number of roles.
const DEFAULT_GRANTS_MAX: usize = 10_000;

/// The new objects that a list of default privileges applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DefaultScope {
    pub creator: RoleId,
    pub kind: ObjectKind,
    /// As in PostgreSQL, the list of the schema adds to that of the database, and each is revoked by itself.
    pub is_in_schema: bool,
    /// The schema, unless it is `public`. Since format 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<NamespaceId>,
}

impl DefaultScope {
    /// `schema` is None for the whole database.
    fn new(creator: RoleId, kind: ObjectKind, schema: Option<&Object>) -> Self {
        let namespace = if let Some(Object::NamedSchema(id)) = schema { Some(*id) } else { None };
        Self { creator, kind, is_in_schema: schema.is_some(), namespace }
    }

    /// The schema of the scope; None for the whole database.
    pub fn schema(self) -> Option<Object> {
        self.is_in_schema.then(|| self.namespace.map_or(Object::Schema, Object::NamedSchema))
    }
}

/// The privileges of each grantee in each scope. Nothing in it is empty.
pub type DefaultPrivileges = BTreeMap<DefaultScope, BTreeMap<RoleId, GrantedRights>>;

pub(super) fn is_empty(defaults: &Shared<DefaultPrivileges>) -> bool {
    defaults.is_empty()
}

/// Changes the default privileges in one schema, or in the whole database.
fn alter(access: &mut Access, by: &Identity, change: &DefaultPrivilegesChange, schema: Option<&Object>) -> Result<()> {
    let DefaultPrivilegesChange { action, kind, .. } = *change;
    check_count(change.creators.len().saturating_mul(change.grantees.len()))?;
    let rights = applicable_rights(change.rights, kind.rights(), &kind)?;
    let grantees = resolve_role_ids(access, &change.grantees)?;
    check_grant_option(action == DefaultAction::Grant { grantable: true }, &grantees)?;
    for creator in resolve_role_ids(access, &change.creators)? {
        check_creator(access, by, creator)?;
        let list = access.defaults.make_mut().entry(DefaultScope::new(creator, kind, schema)).or_default();
        for grantee in &grantees {
            let held = list.entry(*grantee).or_default();
            // The list of the database implies all privileges of the owner, without their grant options.
            let is_implied = *grantee == creator && schema.is_none();
            match action {
                DefaultAction::Grant { grantable } => {
                    held.add(GrantedRights { rights, grantable: if grantable { rights } else { Rights::NONE } })
                }
                DefaultAction::Revoke { option_only: false } if is_implied => {
                    let error = Error::new(Code::Unsupported, "revoking an owner's own privileges is not supported");
                    return Err(error.with_hint("let another role create the objects"));
                }
                DefaultAction::Revoke { option_only } => *held = held.without(rights, option_only),
            }
            if is_implied {
                held.rights = held.grantable;
            }
        }
    }
    retain(access, |_, _, held| !held.rights.is_empty());
    check_count(access.defaults.values().map(BTreeMap::len).sum())
}

fn check_creator(access: &Access, by: &Identity, creator: RoleId) -> Result<()> {
    if creator == PUBLIC {
        return Err(Error::new(Code::NoSuchRole, "PUBLIC creates no objects").with_hint("name a role after FOR ROLE"));
    }
    if by.is_admin() || by.has_role(creator) {
        return Ok(());
    }
    let message = format!("only members of \"{}\" may change its default privileges", access.name_of(creator));
    Err(Error::new(Code::AccessDenied, message))
}

fn check_count(grants: usize) -> Result<()> {
    if grants <= DEFAULT_GRANTS_MAX {
        return Ok(());
    }
    let message = format!("a cluster has at most {DEFAULT_GRANTS_MAX} grants of default privileges");
    Err(Error::new(Code::LimitExceeded, message).with_hint("grant them to one role, and make the others its members"))
}

/// Removes the default privileges that a role gives or gets.
pub(super) fn remove_role(access: &mut Access, role: RoleId) {
    retain(access, |creator, grantee, _| creator != role && grantee != role);
}

fn retain(access: &mut Access, keeps: impl Fn(RoleId, RoleId, GrantedRights) -> bool) {
    access.defaults.make_mut().retain(|scope, list| {
        list.retain(|grantee, held| keeps(scope.creator, *grantee, *held));
        !list.is_empty()
    });
}

impl State {
    /// Applies ALTER DEFAULT PRIVILEGES. Errors: `AccessDenied`, `NoSuchRole`, `NoSuchTable`, `InvalidStatement`,
    /// `Unsupported`, `LimitExceeded`.
    pub(super) fn alter_default_privileges(
        &self,
        access: &mut Access,
        by: &Identity,
        change: &DefaultPrivilegesChange,
    ) -> Result<()> {
        if !change.is_in_schema && change.other_schemas.is_empty() {
            return alter(access, by, change, None);
        }
        let pairs = change.creators.len().saturating_mul(change.grantees.len());
        check_count(pairs.saturating_mul(change.other_schemas.len()))?;
        let others = change.other_schemas.iter().map(String::as_str);
        for name in change.is_in_schema.then_some(PUBLIC_SCHEMA).into_iter().chain(others) {
            let schema = self.schema_object(name).ok_or_else(|| missing_error(name))?;
            alter(access, by, change, Some(&schema))?;
        }
        Ok(())
    }

    /// Gives a new object, which has this stored name, the default privileges of its owner.
    pub(crate) fn grant_default_privileges(&mut self, object: &Object, name: &str) {
        let kind = match object {
            Object::Table(_) | Object::View(_) => ObjectKind::Tables,
            Object::Sequence(_) => ObjectKind::Sequences,
            Object::Routine(_) => ObjectKind::Routines,
            _ => return,
        };
        let (creator, defaults) = (self.access.owner(object), self.access.defaults.arc());
        let schema = self.schema_object(self.schema_of(name));
        let lists = [None, schema.as_ref()].map(|schema| defaults.get(&DefaultScope::new(creator, kind, schema)));
        // A grant to the owner adds nothing, and would outlast a change of owner.
        for (grantee, held) in lists.into_iter().flatten().flatten().filter(|(grantee, _)| **grantee != creator) {
            if let Some(role) = self.access.make_mut().roles.get_mut(grantee) {
                role.make_mut().grants.entry(object.clone()).or_default().entry(creator).or_default().add(*held);
            }
        }
    }
}

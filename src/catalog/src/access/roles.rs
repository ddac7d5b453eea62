//! CREATE, ALTER and DROP of users and roles, and role membership.

use super::grants::RevokeOptions;
use super::{Access, Identity, Role, granted_by_another, quoted};
use crate::op::FORMAT_7;
use crate::shared::Shared;
use crate::state::State;
use model::access::{ADMIN, NO_EXPIRY_US, PREDEFINED_ROLES, PUBLIC, ROLE_ID_FIRST, ROLE_ID_STEP};
use model::table::NAME_BYTES_MAX;
use model::{AccessChange, AuditScope, Code, Error, PasswordVerifier, Result, RoleId, sqlstate};
use std::collections::{BTreeMap, BTreeSet};

pub const ROLES_MAX: usize = 50_000;
/// Maximum number of users that can log in over IPROTO. Tarantool allows 32 users and roles, of which it and this
/// module use 7. Users created directly in Tarantool count too.
pub const LOGINS_MAX: usize = 25;

/// Names that Tarantool or this module uses for itself.
const RESERVED_NAMES: [&str; 7] =
    ["guest", "super", "replication", "none", "current_user", "session_user", "current_role"];
const RESERVED: [&str; 2] = ["pg_", "pico_"];

fn denied(message: impl Into<String>) -> Error {
    Error::new(Code::AccessDenied, message)
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidStatement, message)
}

/// Errors: `AccessDenied` for everybody but `admin`.
fn require_admin(by: &Identity, what: &str) -> Result<()> {
    match by.is_admin() {
        true => Ok(()),
        false => {
            Err(denied(format!("only admin may {what}"))
                .with_hint("use GRANT admin TO ... to allow it for another user"))
        }
    }
}

/// Checks that a name for a user or role is valid and unused. Errors: `InvalidStatement`, `AlreadyExists`.
fn check_new_name(access: &Access, name: &str) -> Result<()> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(invalid(format!("the name of a user or role must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    if name.chars().any(char::is_control) {
        return Err(invalid("the name of a user or role must not contain control characters"));
    }
    if access.names.contains_key(name) {
        return Err(Error::new(Code::AlreadyExists, format!("user or role \"{name}\" exists already"))
            .with_sqlstate(sqlstate::DUPLICATE_OBJECT));
    }
    if RESERVED_NAMES.contains(&name) || RESERVED.iter().any(|prefix| name.starts_with(prefix)) {
        let message = format!("the name \"{name}\" is reserved");
        return Err(invalid(message).with_hint("names that begin with pg_ and pico_ are reserved for predefined roles"));
    }
    Ok(())
}

/// Errors: `LimitExceeded` when Tarantool cannot hold another user.
fn check_logins(access: &Access) -> Result<()> {
    let counts_toward_limit = |role: &&Shared<Role>| {
        role.id >= ROLE_ID_FIRST && role.can_log_in && role.verifier.as_ref().is_some_and(|v| v.chap_sha1.is_some())
    };
    if access.roles.values().filter(counts_toward_limit).count() <= LOGINS_MAX {
        return Ok(());
    }
    let message = format!("{LOGINS_MAX} users can log in over IPROTO at most, which is Tarantool's limit");
    Err(Error::new(Code::LimitExceeded, message)
        .with_hint("use PASSWORD ... USING scram-sha-256 for the other ports, or ALTER USER ... NOLOGIN"))
}

impl Access {
    /// Returns a change of a user that leaves it only its SCRAM verifier, so that `LOGINS_MAX` does not count it. None
    /// unless the user would have both verifiers.
    pub fn without_iproto_login(&self, change: &AccessChange) -> Option<AccessChange> {
        let mut change = change.clone();
        let (AccessChange::CreateRole { name, verifier, .. } | AccessChange::AlterRole { name, verifier, .. }) =
            &mut change
        else {
            return None;
        };
        let both = verifier.take().or_else(|| self.find_role(name)?.verifier.clone())?;
        *verifier =
            Some(PasswordVerifier { chap_sha1: None, scram_sha_256: Some(both.chap_sha1.and(both.scram_sha_256)?) });
        Some(change)
    }
}

pub(super) fn create(
    access: &mut Access,
    by: &Identity,
    name: &str,
    can_log_in: bool,
    verifier: Option<&PasswordVerifier>,
    if_not_exists: bool,
) -> Result<()> {
    require_admin(by, "create users and roles")?;
    if if_not_exists && access.names.contains_key(name) {
        return Ok(());
    }
    check_new_name(access, name)?;
    if access.roles.len() >= ROLES_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("a cluster has {ROLES_MAX} users and roles at most")));
    }
    let id = access.id_last.checked_add(ROLE_ID_STEP).ok_or_else(|| Error::internal("role ids are exhausted"))?;
    access.id_last = id;
    access.names.make_mut().insert(name.to_owned(), id);
    let role = Role {
        id,
        name: name.to_owned(),
        can_log_in,
        verifier: verifier.cloned(),
        member_of: BTreeMap::new(),
        grants: BTreeMap::new(),
        audited: AuditScope::default(),
        valid_until_us: None,
        can_create_databases: false,
    };
    access.roles.insert(id, Shared::new(role));
    check_logins(access)
}

/// Users may change their own password; everything else requires `admin`.
pub(super) fn alter(
    access: &mut Access,
    by: &Identity,
    name: &str,
    can_log_in: Option<bool>,
    verifier: Option<&PasswordVerifier>,
) -> Result<()> {
    let id = access.role(name)?.id;
    if by.role != id || can_log_in.is_some() {
        require_admin(by, "change other users")?;
    }
    if id < ROLE_ID_FIRST
        && (id != ADMIN || can_log_in == Some(false) || verifier.is_some_and(PasswordVerifier::is_empty))
    {
        return Err(denied(format!("\"{name}\" is a predefined role: only the password of admin can be changed")));
    }
    if id == ADMIN && verifier.is_some_and(|verifier| verifier.chap_sha1.is_none()) {
        let message = "admin needs a password for IPROTO, but this password is only for other protocols";
        return Err(invalid(message).with_hint("omit the USING clause"));
    }
    if let Some(role) = access.roles.get_mut(&id) {
        let role = role.make_mut();
        role.can_log_in = can_log_in.unwrap_or(role.can_log_in);
        if let Some(verifier) = verifier {
            role.verifier = Some(verifier.clone());
        }
    }
    check_logins(access)
}

/// Applies CREATEDB and VALID UNTIL, if the statement has them.
pub(super) fn set_attributes(access: &mut Access, by: &Identity, name: &str, change: &AccessChange) -> Result<()> {
    let role = access.role(name)?.arc();
    if let Some(can_create) = change.can_create_databases().filter(|it| *it != role.can_create_databases) {
        require_admin(by, "change who may create databases")?;
        access.roles.entry(role.id).and_modify(|role| role.make_mut().can_create_databases = can_create);
    }
    set_expiry(access, by, name, change.valid_until_us())
}

fn set_expiry(access: &mut Access, by: &Identity, name: &str, valid_until_us: Option<i64>) -> Result<()> {
    let (role, expiry_us) = (access.role(name)?.arc(), valid_until_us.filter(|time_us| *time_us != NO_EXPIRY_US));
    if valid_until_us.is_none() || role.valid_until_us == expiry_us {
        return Ok(());
    }
    require_admin(by, "change when a password expires")?;
    if role.id < ROLE_ID_FIRST {
        return Err(denied(format!("\"{name}\" is a predefined role, whose password cannot expire")));
    }
    access.roles.entry(role.id).and_modify(|role| role.make_mut().valid_until_us = expiry_us);
    Ok(())
}

pub(super) fn set_audit(access: &mut Access, by: &Identity, name: &str, audited: AuditScope) -> Result<()> {
    require_admin(by, "change what is audited")?;
    let id = access.role(name)?.id;
    if id < ROLE_ID_FIRST && id != ADMIN {
        return Err(denied(format!("\"{name}\" is a predefined role that cannot log in")));
    }
    if let Some(role) = access.roles.get_mut(&id) {
        role.make_mut().audited = audited;
    }
    Ok(())
}

pub(super) fn rename(access: &mut Access, by: &Identity, name: &str, to: &str) -> Result<()> {
    require_admin(by, "rename users and roles")?;
    let id = access.role(name)?.id;
    check_changeable(id, name)?;
    check_new_name(access, to)?;
    let names = access.names.make_mut();
    names.remove(name);
    names.insert(to.to_owned(), id);
    if let Some(role) = access.roles.get_mut(&id) {
        role.make_mut().name = to.to_owned();
    }
    Ok(())
}

fn check_changeable(id: RoleId, name: &str) -> Result<()> {
    match PREDEFINED_ROLES.iter().any(|(known, _)| *known == id) {
        true => Err(denied(format!("\"{name}\" is a predefined role and cannot be renamed or dropped"))),
        false => Ok(()),
    }
}

impl State {
    /// Drops roles and their privileges. Grants that they made remain, with the owner as grantor.
    pub(super) fn drop_roles(
        &self,
        access: &mut Access,
        by: &Identity,
        names: &[String],
        if_exists: bool,
    ) -> Result<()> {
        require_admin(by, "drop users and roles")?;
        for name in names {
            let id = match access.role(name) {
                Ok(role) => role.id,
                Err(_) if if_exists => continue,
                Err(error) => return Err(error),
            };
            check_changeable(id, name)?;
            if id == by.role {
                return Err(invalid("a user cannot drop itself"));
            }
            self.check_owns_nothing(access, id, name)?;
            access.in_other_databases_of(id, |other| self.remove_from_other_database(other, id))?;
            if let Some(role) = access.roles.remove(&id) {
                access.names.make_mut().remove(&role.name);
            }
            remove_references(access, id);
        }
        Ok(())
    }

    fn remove_from_other_database(&self, access: &mut Access, id: RoleId) -> Result<()> {
        if access.owners.values().any(|owner| *owner == id) {
            let (name, database) = (access.name_of(id), self.database_name(access.database.id));
            let message = format!("\"{name}\" cannot be dropped: it owns database \"{database}\", or objects in it");
            let hint = format!("run REASSIGN OWNED BY {} TO ... in that database", quoted(name));
            return Err(Error::new(Code::InUse, message).with_hint(hint));
        }
        access.roles.entry(id).and_modify(|role| role.make_mut().grants.clear());
        remove_references(access, id);
        Ok(())
    }

    fn check_owns_nothing(&self, access: &Access, id: RoleId, name: &str) -> Result<()> {
        const SHOWN: usize = 5;
        let owned: Vec<String> =
            access.owners.iter().filter(|(_, owner)| **owner == id).map(|(object, _)| self.describe(object)).collect();
        if owned.is_empty() {
            return Ok(());
        }
        let more = match owned.len().saturating_sub(SHOWN) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let shown = owned[..owned.len().min(SHOWN)].join(", ");
        let message = format!("\"{name}\" cannot be dropped: it owns {shown}{more}");
        Err(Error::new(Code::InUse, message).with_hint(format!("REASSIGN OWNED BY {} TO ...", quoted(name))))
    }
}

/// Removes a role from the memberships, and from the privileges and parameters of the current database.
fn remove_references(access: &mut Access, id: RoleId) {
    super::default_privileges::remove_role(access, id);
    super::session_defaults::remove_role(access, id);
    let owners = access.owners.arc();
    for role in access.roles.values_mut() {
        let has_membership = role.member_of.iter().any(|(of, makers)| *of == id || makers.contains_key(&id));
        let has_grant = role.grants.values().any(|grants| grants.contains_key(&id));
        if !has_membership && !has_grant {
            continue;
        }
        let role = role.make_mut();
        role.member_of.remove(&id);
        for makers in role.member_of.values_mut() {
            if let Some(option) = makers.remove(&id) {
                *makers.entry(ADMIN).or_default() |= option;
            }
        }
        for (object, grants) in &mut role.grants {
            if let Some(held) = grants.remove(&id) {
                let owner = owners.get(object).copied().unwrap_or(ADMIN);
                grants.entry(owner).or_default().add(held);
            }
        }
    }
}

/// The role to record as the grantor of a membership: `admin` for all its members.
///
/// Errors: `AccessDenied`.
fn membership_grantor(access: &Access, by: &Identity, role: &Role) -> Result<RoleId> {
    if by.is_admin() {
        return Ok(ADMIN);
    }
    let may_pass_on = |id: &RoleId| {
        let makers = access.roles.get(id).and_then(|member| member.member_of.get(&role.id));
        makers.is_some_and(|makers| makers.values().any(|option| *option))
    };
    let found = std::iter::once(&by.role).chain(&by.roles).find(|id| may_pass_on(id)).copied();
    found.ok_or_else(|| {
        denied(format!("user \"{}\" may not grant or revoke membership in \"{}\"", access.name_of(by.role), role.name))
            .with_hint(format!("GRANT {} TO ... WITH ADMIN OPTION", quoted(&role.name)))
    })
}

pub(super) fn grant(
    access: &mut Access,
    by: &Identity,
    roles: &[String],
    to: &[String],
    grantable: bool,
) -> Result<()> {
    for name in roles {
        let role = access.role(name)?.arc();
        if role.id == PUBLIC {
            return Err(invalid("every user is a member of \"public\" already"));
        }
        let maker = membership_grantor(access, by, &role)?;
        for member in to {
            let id = access.role(member)?.id;
            if id == PUBLIC || id == ADMIN {
                return Err(invalid(format!("\"{member}\" cannot be made a member of other roles")));
            }
            let would_circle = access.identity(role.id).is_some_and(|identity| identity.has_role(id));
            if would_circle {
                return Err(invalid(format!("\"{member}\" would become a member of itself, through \"{name}\"")));
            }
            if let Some(member) = access.roles.get_mut(&id) {
                *member.make_mut().member_of.entry(role.id).or_default().entry(maker).or_default() |= grantable;
            }
        }
    }
    Ok(())
}

impl State {
    pub(super) fn revoke_roles(
        &self,
        access: &mut Access,
        by: &Identity,
        roles: &[String],
        from: &[String],
        options: RevokeOptions,
    ) -> Result<()> {
        let RevokeOptions { option_only, cascade } = options;
        // Admin revokes a membership regardless of its grantor: there is no GRANTED BY to do it otherwise.
        let takes_all = self.format >= FORMAT_7 && by.is_admin();
        for name in roles {
            let role = access.role(name)?.arc();
            let own = membership_grantor(access, by, &role)?;
            for member in from {
                let member = access.role(member)?.arc();
                let Some(makers) = member.member_of.get(&role.id) else { continue };
                let held = makers.iter().filter(|(_, option)| **option || !option_only).map(|(maker, _)| *maker);
                let (taken, left): (Vec<RoleId>, Vec<RoleId>) = held.partition(|maker| takes_all || *maker == own);
                if let Some(other) = left.first().filter(|_| taken.is_empty() && self.format >= FORMAT_7) {
                    return Err(granted_by_another(access, &format!("the role \"{name}\""), member.id, *other));
                }
                let Some(known) = access.roles.get_mut(&member.id) else { continue };
                let makers = known.make_mut().member_of.entry(role.id).or_default();
                for maker in taken {
                    match option_only {
                        true => _ = makers.insert(maker, false),
                        false => _ = makers.remove(&maker),
                    }
                }
                remove_empty_membership(access, member.id, role.id);
            }
            revoke_dependent_memberships(access, &role, cascade)?;
        }
        Ok(())
    }
}

fn remove_empty_membership(access: &mut Access, member: RoleId, of: RoleId) {
    if let Some(member) = access.roles.get_mut(&member)
        && member.member_of.get(&of).is_some_and(BTreeMap::is_empty)
    {
        member.make_mut().member_of.remove(&of);
    }
}

/// Revokes dependent memberships, whose grantor has lost the admin option.
///
/// Errors: `InUse` without CASCADE.
fn revoke_dependent_memberships(access: &mut Access, role: &Role, cascade: bool) -> Result<()> {
    let mut valid = BTreeSet::from([ADMIN]);
    let made = |valid: &BTreeSet<RoleId>, member: &Role| {
        let makers = member.member_of.get(&role.id);
        makers.is_some_and(|makers| makers.iter().any(|(maker, option)| *option && valid.contains(maker)))
    };
    loop {
        let more = access.roles.values().filter(|member| !valid.contains(&member.id) && made(&valid, member));
        let more: Vec<RoleId> = more.map(|member| member.id).collect();
        if more.is_empty() {
            break;
        }
        valid.extend(more);
    }
    let is_orphan = |maker: &RoleId| !valid.contains(maker);
    let has_orphans =
        |member: &&Shared<Role>| member.member_of.get(&role.id).is_some_and(|makers| makers.keys().any(is_orphan));
    let members: Vec<RoleId> = access.roles.values().filter(has_orphans).map(|member| member.id).collect();
    if let Some(first) = members.first().filter(|_| !cascade) {
        let member = access.name_of(*first);
        let message = format!("the membership in \"{}\" was regranted to \"{member}\"", role.name);
        return Err(Error::new(Code::InUse, message).with_hint("REVOKE ... CASCADE revokes that too"));
    }
    for id in members {
        if let Some(member) = access.roles.get_mut(&id) {
            member.make_mut().member_of.entry(role.id).or_default().retain(|maker, _| valid.contains(maker));
        }
        remove_empty_membership(access, id, role.id);
    }
    Ok(())
}

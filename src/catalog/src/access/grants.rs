//! GRANT and REVOKE of privileges on objects, and changes of ownership.

use super::{Access, GrantedRights, Identity, Object, Role, check_may_own, default_privileges, granted_by_another};
use crate::op::{FORMAT_7, FORMAT_17, FORMAT_WITH_TRIGGERS};
use crate::shared::Shared;
use crate::state::State;
use model::access::{ADMIN, PUBLIC};
use model::namespace::{PUBLIC_SCHEMA, missing_error};
use model::routine::RoutineKind;
use model::{Code, Error, PrivilegeTarget, Result, Rights, RoleId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

impl GrantedRights {
    pub(super) fn add(&mut self, other: GrantedRights) {
        self.rights = self.rights.with(other.rights);
        self.grantable = self.grantable.with(other.grantable);
    }

    /// The remainder after a REVOKE of privileges, or only of their grant options.
    pub(super) fn without(self, rights: Rights, option_only: bool) -> GrantedRights {
        GrantedRights {
            rights: if option_only { self.rights } else { self.rights.without(rights) },
            grantable: self.grantable.without(rights),
        }
    }
}

/// The privileges that a statement names for a target that has the `valid` ones. ALL means each of those.
///
/// Errors: `InvalidStatement` for any other.
pub(super) fn applicable_rights(named: Rights, valid: Rights, target: &dyn Display) -> Result<Rights> {
    let rights = if named == Rights::ALL { valid } else { named };
    let unfit = rights.without(valid);
    if !unfit.is_empty() {
        let message = format!("privilege {unfit} does not apply to {target}");
        return Err(Error::new(Code::InvalidStatement, message).with_hint(format!("valid privileges: {valid}")));
    }
    Ok(rights)
}

pub(super) fn check_grant_option(grantable: bool, grantees: &[RoleId]) -> Result<()> {
    if grantable && grantees.contains(&PUBLIC) {
        return Err(Error::new(Code::InvalidStatement, "grant options cannot be granted to PUBLIC"));
    }
    Ok(())
}

/// The optional clauses of a REVOKE, of privileges or of roles.
#[derive(Clone, Copy)]
pub(super) struct RevokeOptions {
    /// GRANT OPTION FOR or ADMIN OPTION FOR: the grantee loses only the right to grant to others.
    pub option_only: bool,
    /// CASCADE: grants that depend on the revoked one are revoked too.
    pub cascade: bool,
}

/// The statement whose targets are resolved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GrantAction {
    Grant,
    Revoke,
}

/// One object of a GRANT or REVOKE, with the privileges concerned.
struct GrantItem {
    object: Object,
    rights: Rights,
    target: PrivilegeTarget,
    /// The statement says ALL, so it applies to whichever privileges the caller may grant.
    is_partial: bool,
}

impl State {
    /// The objects that a statement names.
    ///
    /// Errors: `NoSuchTable`, `InvalidStatement` for privileges that do not apply to the object.
    fn grant_items(
        &self,
        by: &Identity,
        named: Rights,
        on: &[PrivilegeTarget],
        action: GrantAction,
    ) -> Result<Vec<GrantItem>> {
        let mut resolved = Vec::new();
        for target in on {
            let creates_schemas = *target == PrivilegeTarget::Database && self.format >= FORMAT_WITH_TRIGGERS;
            let valid = target.rights().with(if creates_schemas { Rights::CREATE } else { Rights::NONE });
            let has_temporary = *target == PrivilegeTarget::Database && self.format >= crate::op::FORMAT_14;
            let valid = valid.with(if has_temporary { Rights::TEMPORARY } else { Rights::NONE });
            let rights = applicable_rights(named, valid, target)?;
            let is_partial = named == Rights::ALL && self.format >= FORMAT_7;
            for target in self.targets_in_schema(by, target, action)? {
                resolved.push(GrantItem { object: self.object(&target)?, rights, target, is_partial });
            }
        }
        Ok(resolved)
    }

    /// Like `single_targets`, but ALL stands for the objects of one schema only.
    fn targets_in_schema(
        &self,
        by: &Identity,
        target: &PrivilegeTarget,
        action: GrantAction,
    ) -> Result<Vec<PrivilegeTarget>> {
        use PrivilegeTarget as T;
        let (of_all_schemas, schema) = match target {
            T::AllInSchema(contents, schema) => (contents.in_schema(PUBLIC_SCHEMA), schema.as_str()),
            T::AllTables | T::AllSequences | T::AllRoutines | T::AllFunctions | T::AllProcedures => {
                (target.clone(), PUBLIC_SCHEMA)
            }
            _ => return self.single_targets(by, target, action),
        };
        self.schema_object(schema).ok_or_else(|| missing_error(schema))?;
        let mut targets = self.single_targets(by, &of_all_schemas, action)?;
        targets.retain(|target| match target {
            T::Routine(name) if self.programs.exports(name) => schema == PUBLIC_SCHEMA,
            T::Table(name) | T::Sequence(name) | T::Routine(name) => self.schema_of(name) == schema,
            _ => schema == PUBLIC_SCHEMA,
        });
        Ok(targets)
    }

    /// Expands a target into single objects. Grants on a deployed role and on its functions overlap, so revoking all of
    /// them removes both kinds.
    ///
    /// Errors: `NoSuchRole`.
    fn single_targets(
        &self,
        by: &Identity,
        target: &PrivilegeTarget,
        action: GrantAction,
    ) -> Result<Vec<PrivilegeTarget>> {
        let is_revoke = action == GrantAction::Revoke;
        let routines = |kind: Option<RoutineKind>| {
            let routines = self.schema.routines.values().filter(move |one| kind.is_none_or(|kind| one.kind == kind));
            routines.map(|routine| PrivilegeTarget::Routine(routine.name.clone()))
        };
        // Functions of deployed roles belong to admin, so ALL ROUTINES excludes them for other users.
        let with_programs = self.format >= FORMAT_7 && by.is_admin();
        Ok(match target {
            PrivilegeTarget::Database if self.format < FORMAT_7 => Vec::new(),
            PrivilegeTarget::AllTables => {
                let names = self.schema.public_tables().map(|table| &table.name).chain(self.schema.views.keys());
                names.cloned().map(PrivilegeTarget::Table).collect()
            }
            PrivilegeTarget::AllSequences => {
                self.sequences.named.keys().cloned().map(PrivilegeTarget::Sequence).collect()
            }
            PrivilegeTarget::AllFunctions => {
                routines(Some(RoutineKind::Function)).chain(routines(Some(RoutineKind::Aggregate))).collect()
            }
            PrivilegeTarget::AllProcedures => routines(Some(RoutineKind::Procedure)).collect(),
            PrivilegeTarget::AllRoutines => {
                let mut all: Vec<PrivilegeTarget> = routines(None).collect();
                for role in self.programs.roles.values().filter(|_| with_programs) {
                    all.extend(role.exported.iter().cloned().map(PrivilegeTarget::Routine));
                    all.extend(is_revoke.then(|| PrivilegeTarget::AllOfRole(role.name.clone())));
                }
                all
            }
            PrivilegeTarget::AllOfRole(role) if is_revoke && with_programs => {
                let functions = self.programs.role(role)?.exported.iter().cloned().map(PrivilegeTarget::Routine);
                functions.chain([target.clone()]).collect()
            }
            one => vec![one.clone()],
        })
    }

    pub(super) fn grant(
        &self,
        access: &mut Access,
        by: &Identity,
        named: Rights,
        on: &[PrivilegeTarget],
        to: &[String],
        grantable: bool,
    ) -> Result<()> {
        let grantees = resolve_role_ids(access, to)?;
        check_grant_option(grantable, &grantees)?;
        for item in self.grant_items(by, named, on, GrantAction::Grant)? {
            for (grantor, rights) in grantors(access, by, &item)? {
                let held = GrantedRights { rights, grantable: if grantable { rights } else { Rights::NONE } };
                for grantee in &grantees {
                    if let Some(role) = access.roles.get_mut(grantee) {
                        let grants = role.make_mut().grants.entry(item.object.clone()).or_default();
                        grants.entry(grantor).or_default().add(held);
                    }
                }
                if grantor == access.owner(&item.object) && grantees.contains(&grantor) {
                    access.set_owner_rights(&item.object, access.owner_rights(&item.object).with(rights));
                }
                if grantees.contains(&PUBLIC) && acts_for_owner(access, by, &item.object) {
                    access.withheld = access.withheld.without(rights.and(item.object.default_rights()));
                }
            }
        }
        Ok(())
    }

    pub(super) fn revoke(
        &self,
        access: &mut Access,
        by: &Identity,
        named: Rights,
        on: &[PrivilegeTarget],
        from: &[String],
        options: RevokeOptions,
    ) -> Result<()> {
        let RevokeOptions { option_only, cascade } = options;
        let grantees = resolve_role_ids(access, from)?;
        for item in self.grant_items(by, named, on, GrantAction::Revoke)? {
            let own = grantors(access, by, &item)?;
            // The owner revokes privileges regardless of their grantor: there is no GRANTED BY to do it otherwise.
            let takes_all = self.format >= FORMAT_7 && acts_for_owner(access, by, &item.object);
            if takes_all && !option_only && grantees.contains(&PUBLIC) {
                access.withheld = access.withheld.with(item.rights.and(item.object.default_rights()));
            }
            let owner = access.owner(&item.object);
            if takes_all && !option_only && self.format >= FORMAT_17 && owner != ADMIN && grantees.contains(&owner) {
                access.set_owner_rights(&item.object, access.owner_rights(&item.object).without(item.rights));
            }
            let mut lost = Rights::NONE;
            for grantee in &grantees {
                let Some(role) = access.roles.get_mut(grantee) else { continue };
                let (mut has_taken, mut other) = (false, None);
                for (grantor, held) in role.grants.get(&item.object).cloned().unwrap_or_default() {
                    let rights = if takes_all { item.rights } else { own.get(&grantor).copied().unwrap_or_default() };
                    let left = held.without(rights, option_only);
                    if left != held {
                        (has_taken, lost) = (true, lost.with(held.grantable.and(rights)));
                        set_grant(role, &item.object, grantor, left);
                    } else if !(if option_only { held.grantable } else { held.rights }).and(item.rights).is_empty() {
                        other = Some(grantor);
                    }
                }
                if let Some(other) = other.filter(|_| !has_taken && self.format >= FORMAT_7) {
                    return Err(granted_by_another(access, &format!("the right on {}", item.target), *grantee, other));
                }
            }
            if !lost.is_empty() {
                revoke_dependent_grants(access, &item.object, lost, &item.target, cascade)?;
            }
        }
        Ok(())
    }

    /// Changes the owner of objects. The new owner also becomes the grantor of the old owner's grants.
    ///
    /// Errors: `AccessDenied`, `NoSuchRole`, `InvalidStatement`.
    pub(super) fn change_owner(
        &self,
        access: &mut Access,
        by: &Identity,
        objects: impl IntoIterator<Item = Object>,
        to: &str,
    ) -> Result<()> {
        let new = access.new_owner(by, to)?;
        let mut objects: BTreeSet<Object> = objects.into_iter().collect();
        self.add_owned_sequences(&mut objects, new)?;
        if objects.iter().any(|object| matches!(object, Object::Program(_))) {
            let error = Error::new(Code::InvalidStatement, "only admin can own the functions of application roles");
            return Err(error.with_hint("GRANT EXECUTE on them instead"));
        }
        if let Some(owner) = access.identity(new) {
            let given = self.schema.routines.values().filter(|routine| objects.contains(&Object::Routine(routine.id)));
            given.into_iter().try_for_each(|routine| check_may_own(&owner, routine))?;
        }
        objects.iter().for_each(|object| access.transfer_ownership(object, new));
        Ok(())
    }

    pub(super) fn reassign(&self, access: &mut Access, by: &Identity, from: &[String], to: &str) -> Result<()> {
        for old in resolve_role_ids(access, from)? {
            if !by.is_admin() && !by.has_role(old) {
                let message = format!("only members of \"{}\" may reassign its objects", access.name_of(old));
                return Err(Error::new(Code::AccessDenied, message));
            }
            if old == ADMIN {
                let message = "cannot reassign all objects of admin: name each one with ALTER ... OWNER TO";
                return Err(Error::new(Code::InvalidStatement, message));
            }
            let owned = access.owners.iter().filter(|(_, owner)| **owner == old).map(|(object, _)| object.clone());
            let owned: Vec<Object> = owned.collect();
            self.change_owner(access, by, owned, to)?;
            access.in_other_databases_of(old, |other| {
                if other.owner(&Object::Database) == old {
                    other.set_database_owner(other.new_owner(by, to)?);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Describes an object for messages.
    pub(super) fn describe(&self, object: &Object) -> String {
        match object {
            Object::Table(id) => match self.schema.table_by_id(*id) {
                Some(table) => format!("table \"{}\"", table.name),
                None => format!("table {id}"),
            },
            Object::View(name) => format!("view \"{name}\""),
            Object::Sequence(id) => match self.sequences.name_of(*id) {
                Some(name) => format!("sequence \"{name}\""),
                None => format!("sequence {id}"),
            },
            Object::Routine(id) => match self.schema.routine_by_id(*id) {
                Some(routine) => format!("{} \"{}\"", routine.kind, routine.name),
                None => format!("routine {id}"),
            },
            Object::Program(name) => format!("function \"{name}\""),
            Object::AllOfRole(role) => PrivilegeTarget::AllOfRole(role.clone()).to_string(),
            Object::Schema => "schema public".into(),
            Object::NamedSchema(id) => {
                format!("schema \"{}\"", self.schema.namespaces.name_of(*id).unwrap_or_default())
            }
            Object::Database => "the database".into(),
        }
    }

    /// The objects that a role owns, without the sequences that are dropped with its tables.
    pub fn owned_by(&self, role: RoleId) -> Vec<PrivilegeTarget> {
        let target = |object: &Object| match object {
            Object::Table(id) => self.schema.table_by_id(*id).map(|table| PrivilegeTarget::Table(table.name.clone())),
            Object::View(name) => Some(PrivilegeTarget::Table(name.clone())),
            Object::Sequence(id) if self.sequences.owners.contains_key(id) => None,
            Object::Sequence(id) => self.sequences.name_of(*id).map(|name| PrivilegeTarget::Sequence(name.to_owned())),
            Object::Routine(id) => {
                self.schema.routine_by_id(*id).map(|routine| PrivilegeTarget::Routine(routine.name.clone()))
            }
            Object::NamedSchema(id) => self.schema.namespaces.name_of(*id).map(PrivilegeTarget::of_schema),
            Object::Schema | Object::Database | Object::Program(_) | Object::AllOfRole(_) => None,
        };
        self.access
            .owners
            .iter()
            .filter(|(_, owner)| **owner == role)
            .filter_map(|(object, _)| target(object))
            .collect()
    }
}

impl Access {
    /// Looks up the role that `by` wants to make an owner.
    pub(crate) fn new_owner(&self, by: &Identity, to: &str) -> Result<RoleId> {
        let new = self.role(to)?.id;
        if new == PUBLIC {
            return Err(Error::new(Code::InvalidStatement, "PUBLIC cannot own objects"));
        }
        if !by.is_admin() && !by.has_role(new) {
            let message = format!("only members of \"{to}\" may make it the owner of an object");
            return Err(Error::new(Code::AccessDenied, message));
        }
        Ok(new)
    }

    pub(super) fn transfer_ownership(&mut self, object: &Object, new: RoleId) {
        let old = self.owner(object);
        self.set_owner(object.clone(), new);
        for role in self.roles.values_mut() {
            let Some(held) = role.grants.get(object).and_then(|grants| grants.get(&old)).copied() else { continue };
            set_grant(role, object, old, GrantedRights::default());
            role.make_mut().grants.entry(object.clone()).or_default().entry(new).or_default().add(held);
        }
    }
}

/// Revokes all privileges of these roles on all objects, and the default privileges that they give or get.
///
/// Errors: `AccessDenied`, `NoSuchRole`; `InUse` when they were passed on.
pub(super) fn revoke_all(access: &mut Access, by: &Identity, from: &[String]) -> Result<()> {
    for id in resolve_role_ids(access, from)? {
        let name = access.name_of(id).to_owned();
        if !by.is_admin() && !by.has_role(id) {
            let message = format!("only members of \"{name}\" may revoke all its privileges");
            return Err(Error::new(Code::AccessDenied, message));
        }
        default_privileges::remove_role(access, id);
        revoke_all_on(access, id, |_| true)?;
        access.in_other_databases_of(id, |other| revoke_all_on(other, id, |object| *object == Object::Database))?;
    }
    Ok(())
}

fn revoke_all_on(access: &mut Access, id: RoleId, is_selected: fn(&Object) -> bool) -> Result<()> {
    let Some(role) = access.roles.get_mut(&id) else { return Ok(()) };
    let revoked: Vec<_> = role.make_mut().grants.extract_if(.., |object, _| is_selected(object)).collect();
    for (object, grants) in revoked {
        let lost = grants.values().fold(Rights::NONE, |lost, held| lost.with(held.grantable));
        revoke_dependent_grants(access, &object, lost, &PrivilegeTarget::AllTables, true)?;
    }
    Ok(())
}

pub(super) fn resolve_role_ids(access: &Access, names: &[String]) -> Result<Vec<RoleId>> {
    names.iter().map(|name| access.role(name).map(|role| role.id)).collect()
}

fn acts_for_owner(access: &Access, by: &Identity, object: &Object) -> bool {
    by.is_admin() || by.has_role(access.owner(object))
}

/// The roles to record as grantors, each with its part of the privileges. Admins and members of the owner grant as the
/// owner.
///
/// Errors: `AccessDenied`.
fn grantors(access: &Access, by: &Identity, item: &GrantItem) -> Result<BTreeMap<RoleId, Rights>> {
    let GrantItem { object, rights, target, is_partial } = item;
    if acts_for_owner(access, by, object) {
        return Ok(BTreeMap::from([(access.owner(object), *rights)]));
    }
    let parts = if *is_partial { rights.iter().collect() } else { vec![*rights] };
    let mut grantors: BTreeMap<RoleId, Rights> = BTreeMap::new();
    for part in parts {
        let mut candidates = std::iter::once(&by.role).chain(&by.roles);
        if let Some(grantor) = candidates.find(|id| grantable(access, **id, object).has(part)) {
            let known = grantors.entry(*grantor).or_default();
            *known = known.with(part);
        }
    }
    if grantors.is_empty() {
        let message = format!("user \"{}\" may not grant the right to {rights} on {target}", access.name_of(by.role));
        return Err(Error::new(Code::AccessDenied, message).with_hint("the owner can grant it WITH GRANT OPTION"));
    }
    Ok(grantors)
}

/// The privileges that a role holds directly WITH GRANT OPTION.
fn grantable(access: &Access, role: RoleId, object: &Object) -> Rights {
    let grants = access.roles.get(&role).and_then(|role| role.grants.get(object));
    grants.into_iter().flat_map(BTreeMap::values).fold(Rights::NONE, |rights, held| rights.with(held.grantable))
}

/// Replaces one grantor's grant to a role, and removes it if it is empty.
fn set_grant(role: &mut Shared<Role>, object: &Object, grantor: RoleId, held: GrantedRights) {
    let all = &mut role.make_mut().grants;
    let Some(grants) = all.get_mut(object) else { return };
    match held.rights.is_empty() {
        true => _ = grants.remove(&grantor),
        false => _ = grants.insert(grantor, held),
    }
    if grants.is_empty() {
        all.remove(object);
    }
}

/// Revokes dependent grants, whose grantor has lost the grant option.
///
/// Errors: `InUse` without CASCADE.
fn revoke_dependent_grants(
    access: &mut Access,
    object: &Object,
    lost: Rights,
    target: &PrivilegeTarget,
    cascade: bool,
) -> Result<()> {
    for right in lost.iter() {
        let owner = access.owner(object);
        let mut valid = BTreeSet::from([owner]);
        // Find the roles whose grant option can be traced back to the owner.
        loop {
            let passes = |role: &&Shared<Role>| {
                let mut grants = role.grants.get(object).into_iter().flatten();
                !valid.contains(&role.id) && grants.any(|(by, held)| held.grantable.has(right) && valid.contains(by))
            };
            let more: Vec<RoleId> = access.roles.values().filter(passes).map(|role| role.id).collect();
            if more.is_empty() {
                break;
            }
            valid.extend(more);
        }
        let orphans = |role: &Role| -> Vec<(RoleId, GrantedRights)> {
            let grants = role.grants.get(object).into_iter().flatten();
            let orphans = grants.filter(|(by, held)| held.rights.has(right) && !valid.contains(by));
            orphans.map(|(by, held)| (*by, *held)).collect()
        };
        let found = access.roles.values().map(|role| (role.id, orphans(role))).filter(|(_, held)| !held.is_empty());
        let found: Vec<(RoleId, Vec<(RoleId, GrantedRights)>)> = found.collect();
        if let Some((first, _)) = found.first().filter(|_| !cascade) {
            let message = format!("the right to {right} on {target} was regranted to \"{}\"", access.name_of(*first));
            return Err(Error::new(Code::InUse, message).with_hint("REVOKE ... CASCADE revokes that too"));
        }
        for (id, orphans) in found {
            let Some(role) = access.roles.get_mut(&id) else { continue };
            for (by, held) in orphans {
                let left =
                    GrantedRights { rights: held.rights.without(right), grantable: held.grantable.without(right) };
                set_grant(role, object, by, left);
            }
        }
    }
    Ok(())
}

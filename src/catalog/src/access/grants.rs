//! Rights on objects: granted, passed on, taken back; and owners.

use super::{Access, Held, Identity, Object, Role, may_own};
use crate::shared::Shared;
use crate::state::State;
use model::access::{ADMIN, PUBLIC};
use model::{Code, Error, Result, Rights, RoleId, Target};
use std::collections::{BTreeMap, BTreeSet};

impl Held {
    pub(super) fn add(&mut self, other: Held) {
        self.rights = self.rights.with(other.rights);
        self.grantable = self.grantable.with(other.grantable);
    }
}

/// An object with the rights that a statement is about.
type Aim = (Object, Rights, Target);

impl State {
    /// The objects that a statement names. The database has none: every right on it is everybody's who can log in.
    ///
    /// Errors: `NoSuchTable`, `InvalidStatement` for rights that do not fit.
    fn aims(&self, rights: Rights, on: &[Target]) -> Result<Vec<Aim>> {
        let mut aims = Vec::new();
        for target in on {
            // ALL is all that there are.
            let rights = if rights == Rights::ALL { target.rights() } else { rights };
            let unfit = rights.without(target.rights());
            if !unfit.is_empty() {
                let message = format!("there is no right to {unfit} on {target}");
                let hint = format!("there are: {}", target.rights());
                return Err(Error::new(Code::InvalidStatement, message).with_hint(hint));
            }
            let table = |name: &String| Target::Table(name.clone());
            let all: Vec<Target> = match target {
                Target::Database => continue,
                Target::AllTables => self
                    .schema
                    .public_tables()
                    .map(|table| &table.name)
                    .chain(self.schema.views.keys())
                    .map(table)
                    .collect(),
                Target::AllRoutines => self.schema.routines.keys().cloned().map(Target::Routine).collect(),
                Target::AllSequences => self.sequences.named.keys().cloned().map(Target::Sequence).collect(),
                one => vec![one.clone()],
            };
            for target in all {
                aims.push((self.object(&target)?, rights, target));
            }
        }
        Ok(aims)
    }

    pub(super) fn grant(
        &self,
        access: &mut Access,
        by: &Identity,
        (rights, on): (Rights, &[Target]),
        to: &[String],
        grantable: bool,
    ) -> Result<()> {
        let grantees = roles(access, to)?;
        if grantable && grantees.contains(&PUBLIC) {
            let message = "what everybody has can not be granted WITH GRANT OPTION";
            return Err(Error::new(Code::InvalidStatement, message));
        }
        for (object, rights, target) in self.aims(rights, on)? {
            let grantor = self.grantor(access, by, (&object, rights, &target))?;
            let held = Held { rights, grantable: if grantable { rights } else { Rights::NONE } };
            for grantee in &grantees {
                if let Some(role) = access.roles.get_mut(grantee) {
                    role.make_mut().grants.entry(object.clone()).or_default().entry(grantor).or_default().add(held);
                }
            }
        }
        Ok(())
    }

    pub(super) fn revoke(
        &self,
        access: &mut Access,
        by: &Identity,
        (rights, on): (Rights, &[Target]),
        from: &[String],
        (option_only, cascade): (bool, bool),
    ) -> Result<()> {
        let grantees = roles(access, from)?;
        for (object, rights, target) in self.aims(rights, on)? {
            let grantor = self.grantor(access, by, (&object, rights, &target))?;
            let mut lost = Rights::NONE;
            for grantee in &grantees {
                let Some(role) = access.roles.get_mut(grantee) else { continue };
                let Some(held) = role.grants.get(&object).and_then(|grants| grants.get(&grantor)).copied() else {
                    continue;
                };
                lost = lost.with(held.grantable.and(rights));
                let left = Held {
                    rights: if option_only { held.rights } else { held.rights.without(rights) },
                    grantable: held.grantable.without(rights),
                };
                put(role, &object, grantor, left);
            }
            if !lost.is_empty() {
                prune(access, (&object, lost, &target), cascade)?;
            }
        }
        Ok(())
    }

    /// Who is written down as the grantor: the owner, for whoever may act for it.
    ///
    /// Errors: `AccessDenied`.
    fn grantor(
        &self,
        access: &Access,
        by: &Identity,
        (object, rights, target): (&Object, Rights, &Target),
    ) -> Result<RoleId> {
        let owner = access.owner(object);
        if by.is_admin() || by.has(owner) {
            return Ok(owner);
        }
        let may_pass_on = |id: &RoleId| grantable(access, *id, object).has(rights);
        let found = std::iter::once(&by.role).chain(&by.roles).find(|id| may_pass_on(id)).copied();
        found.ok_or_else(|| {
            let name = access.name_of(by.role);
            let message = format!("user \"{name}\" may not pass on the right to {rights} on {target}");
            Error::new(Code::AccessDenied, message).with_hint("the owner can grant it WITH GRANT OPTION")
        })
    }

    /// Gives objects to another owner, and with them what the old one granted.
    ///
    /// Errors: `AccessDenied`, `NoSuchRole`, `InvalidStatement`.
    pub(super) fn give(
        &self,
        access: &mut Access,
        by: &Identity,
        objects: impl IntoIterator<Item = Object>,
        to: &str,
    ) -> Result<()> {
        let new = access.role(to)?.id;
        if new == PUBLIC {
            return Err(Error::new(Code::InvalidStatement, "everybody together can not own anything"));
        }
        if !by.is_admin() && !by.has(new) {
            let message = format!("only members of \"{to}\" may give it something to own");
            return Err(Error::new(Code::AccessDenied, message));
        }
        let objects: BTreeSet<Object> = objects.into_iter().collect();
        if objects.iter().any(|object| matches!(object, Object::Program(_))) {
            let error = Error::new(Code::InvalidStatement, "the functions of roles belong to admin");
            return Err(error.with_hint("GRANT EXECUTE on them instead"));
        }
        if let Some(owner) = access.identity(new) {
            let given = self.schema.routines.values().filter(|routine| objects.contains(&Object::Routine(routine.id)));
            given.into_iter().try_for_each(|routine| may_own(&owner, routine))?;
        }
        for object in objects {
            let old = access.owner(&object);
            access.set_owner(object.clone(), new);
            for role in access.roles.values_mut() {
                let Some(held) = role.grants.get(&object).and_then(|grants| grants.get(&old)).copied() else {
                    continue;
                };
                put(role, &object, old, Held::default());
                role.make_mut().grants.entry(object.clone()).or_default().entry(new).or_default().add(held);
            }
        }
        Ok(())
    }

    pub(super) fn reassign(&self, access: &mut Access, by: &Identity, from: &[String], to: &str) -> Result<()> {
        for old in roles(access, from)? {
            if !by.is_admin() && !by.has(old) {
                let message = format!("only members of \"{}\" may give away what it owns", access.name_of(old));
                return Err(Error::new(Code::AccessDenied, message));
            }
            if old == ADMIN {
                let message = "what admin owns is the whole cluster's: name the objects, with ALTER ... OWNER TO";
                return Err(Error::new(Code::InvalidStatement, message));
            }
            let owned = access.owners.iter().filter(|(_, owner)| **owner == old).map(|(object, _)| object.clone());
            let owned: Vec<Object> = owned.collect();
            self.give(access, by, owned, to)?;
        }
        Ok(())
    }

    /// What an object is called in messages.
    pub(super) fn describe(&self, object: &Object) -> String {
        match object {
            Object::Table(id) => match self.schema.table_by_id(*id) {
                Some(table) => format!("table \"{}\"", table.name),
                None => format!("table {id}"),
            },
            Object::View(name) => format!("view \"{name}\""),
            Object::Sequence(id) => match self.sequences.named.iter().find(|(_, known)| *known == id) {
                Some((name, _)) => format!("sequence \"{name}\""),
                None => format!("sequence {id}"),
            },
            Object::Routine(id) => match self.schema.routine_by_id(*id) {
                Some(routine) => format!("{} \"{}\"", routine.kind, routine.name),
                None => format!("routine {id}"),
            },
            Object::Program(name) => format!("function \"{name}\""),
            Object::Schema => "schema public".into(),
        }
    }

    /// What a role owns.
    pub fn owned_by(&self, role: RoleId) -> Vec<Target> {
        let target = |object: &Object| match object {
            Object::Table(id) => self.schema.table_by_id(*id).map(|table| Target::Table(table.name.clone())),
            Object::View(name) => Some(Target::Table(name.clone())),
            Object::Sequence(id) => {
                let found = self.sequences.named.iter().find(|(_, known)| *known == id);
                found.map(|(name, _)| Target::Sequence(name.clone()))
            }
            Object::Routine(id) => self.schema.routine_by_id(*id).map(|routine| Target::Routine(routine.name.clone())),
            Object::Schema | Object::Program(_) => None,
        };
        self.access
            .owners
            .iter()
            .filter(|(_, owner)| **owner == role)
            .filter_map(|(object, _)| target(object))
            .collect()
    }
}

/// Takes away all grants to these roles, on anything.
///
/// Errors: `AccessDenied`, `NoSuchRole`; `InUse` when they were passed on.
pub(super) fn revoke_all(access: &mut Access, by: &Identity, from: &[String]) -> Result<()> {
    for id in roles(access, from)? {
        let name = access.name_of(id).to_owned();
        if !by.is_admin() && !by.has(id) {
            let message = format!("only members of \"{name}\" may give up its rights");
            return Err(Error::new(Code::AccessDenied, message));
        }
        let Some(role) = access.roles.get_mut(&id) else { continue };
        let grants = std::mem::take(&mut role.make_mut().grants);
        for (object, grants) in grants {
            let lost = grants.values().fold(Rights::NONE, |lost, held| lost.with(held.grantable));
            if !lost.is_empty() {
                prune(access, (&object, lost, &Target::AllTables), true)?;
            }
        }
    }
    Ok(())
}

fn roles(access: &Access, names: &[String]) -> Result<Vec<RoleId>> {
    names.iter().map(|name| access.role(name).map(|role| role.id)).collect()
}

/// What a role itself may pass on.
fn grantable(access: &Access, role: RoleId, object: &Object) -> Rights {
    let grants = access.roles.get(&role).and_then(|role| role.grants.get(object));
    grants.into_iter().flat_map(BTreeMap::values).fold(Rights::NONE, |rights, held| rights.with(held.grantable))
}

/// Writes down what one grantor leaves to a role.
fn put(role: &mut Shared<Role>, object: &Object, grantor: RoleId, held: Held) {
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

/// Rights that were passed on by somebody who may not do so any more go too, or forbid the change.
///
/// Errors: `InUse` without CASCADE.
fn prune(access: &mut Access, (object, lost, target): (&Object, Rights, &Target), cascade: bool) -> Result<()> {
    for right in lost.each() {
        let owner = access.owner(object);
        let mut valid = BTreeSet::from([owner]);
        // Whose right goes back to the owner, through others that may pass it on.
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
        let orphans = |role: &Role| -> Vec<(RoleId, Held)> {
            let grants = role.grants.get(object).into_iter().flatten();
            let orphans = grants.filter(|(by, held)| held.rights.has(right) && !valid.contains(by));
            orphans.map(|(by, held)| (*by, *held)).collect()
        };
        let found = access.roles.values().map(|role| (role.id, orphans(role))).filter(|(_, held)| !held.is_empty());
        let found: Vec<(RoleId, Vec<(RoleId, Held)>)> = found.collect();
        if let Some((first, _)) = found.first().filter(|_| !cascade) {
            let message = format!("the right to {right} on {target} was passed on, to \"{}\"", access.name_of(*first));
            return Err(Error::new(Code::InUse, message).with_hint("REVOKE ... CASCADE takes that away too"));
        }
        for (id, orphans) in found {
            let Some(role) = access.roles.get_mut(&id) else { continue };
            for (by, held) in orphans {
                let left = Held { rights: held.rights.without(right), grantable: held.grantable.without(right) };
                put(role, object, by, left);
            }
        }
    }
    Ok(())
}

//! Owners and privileges in PostgreSQL's terms: access control lists, and the answers of `has_table_privilege` and its
//! kin.

use crate::objects::{Class, ClassKind};
use crate::snapshot::Catalog;
use catalog::Access;
use catalog::Identity;
use catalog::access::{GrantedRights, Object, Role};
use model::access::{ADMIN, PUBLIC};
use model::{Code, Error, PrivilegeTarget, Result, Rights, RoleId};
use postgres::oids;

/// The letters of an access control list, in PostgreSQL's order.
const LETTERS: [(Rights, char); 10] = [
    (Rights::INSERT, 'a'),
    (Rights::SELECT, 'r'),
    (Rights::UPDATE, 'w'),
    (Rights::DELETE, 'd'),
    (Rights::TRUNCATE, 'D'),
    (Rights::EXECUTE, 'X'),
    (Rights::USAGE, 'U'),
    (Rights::CREATE, 'C'),
    (Rights::TEMPORARY, 'T'),
    (Rights::CONNECT, 'c'),
];

/// The privileges that one role has given to another on an object.
pub struct Grant {
    pub grantor: RoleId,
    pub grantee: RoleId,
    pub held: GrantedRights,
}

/// The privileges that exist for an object.
fn applicable(object: &Object) -> Rights {
    match object {
        Object::Table(_) | Object::View(_) => PrivilegeTarget::AllTables,
        Object::Sequence(_) => PrivilegeTarget::AllSequences,
        Object::Routine(_) | Object::Program(_) | Object::AllOfRole(_) => PrivilegeTarget::AllRoutines,
        Object::Schema | Object::NamedSchema(_) => PrivilegeTarget::Schema,
        Object::Database => return Rights::CONNECT.with(Rights::TEMPORARY),
    }
    .rights()
}

/// Prints privileges as in an access control list.
fn letters(rights: Rights, grantable: Rights) -> String {
    let mut letters = String::new();
    for (right, letter) in LETTERS.into_iter().filter(|(right, _)| rights.has(*right)) {
        letters.push(letter);
        letters.extend(grantable.has(right).then_some('*'));
    }
    letters
}

/// Prints a role's name as in an access control list.
fn acl_name(name: &str) -> String {
    match name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        true => name.to_owned(),
        false => format!("\"{}\"", name.replace('"', "\"\"")),
    }
}

pub(crate) fn unknown_privilege_error(written: &str) -> Error {
    Error::new(Code::Argument, format!("unrecognized privilege type: \"{written}\""))
}

/// Reads a list such as `SELECT, UPDATE WITH GRANT OPTION`. Returns each privilege, and whether it has that option.
///
/// Errors: `Argument` for a privilege that is not known.
pub(crate) fn parse_privileges<'k>(list: &str, known: &[&'k str]) -> Result<Vec<(&'k str, bool)>> {
    let parse = |written: &str| {
        let upper = written.to_ascii_uppercase();
        let (name, passes_on) = upper.strip_suffix(" WITH GRANT OPTION").map_or((&*upper, false), |name| (name, true));
        let name = known.iter().find(|known| **known == name).ok_or_else(|| unknown_privilege_error(written))?;
        Ok((*name, passes_on))
    };
    list.split(',').map(str::trim).map(parse).collect()
}

/// The privileges on an object: the owner's, those that everybody has by default, and the granted ones.
pub(crate) fn grants(access: &Access, object: &Object) -> Vec<Grant> {
    let rights = applicable(object);
    let owner = access.owner(object);
    let of_owner =
        |grantee, rights| Grant { grantor: owner, grantee, held: GrantedRights { rights, grantable: Rights::NONE } };
    let mut grants = vec![of_owner(owner, rights.and(access.owner_rights(object)))];
    let public = access.identity(PUBLIC).map_or(Rights::NONE, |public| access.rights(&public, object));
    let by_default = public.and(Rights::USAGE.with(Rights::CONNECT).with(Rights::TEMPORARY));
    if matches!(object, Object::Schema | Object::Database) && !by_default.is_empty() {
        grants.push(of_owner(PUBLIC, by_default));
    }
    for role in access.roles.values() {
        for (grantor, held) in role.grants.get(object).into_iter().flatten() {
            match grants.iter_mut().find(|known| (known.grantor, known.grantee) == (*grantor, role.id)) {
                Some(known) => known.held = GrantedRights { rights: known.held.rights.with(held.rights), ..*held },
                None => grants.push(Grant { grantor: *grantor, grantee: role.id, held: *held }),
            }
        }
    }
    grants
}

impl Catalog {
    /// The access control list that NULL stands for, by PostgreSQL's letter for a kind of object. The kinds that have
    /// no privileges here get PostgreSQL's lists.
    ///
    /// Errors: `Argument` for an unknown kind.
    pub(crate) fn default_acl(&self, kind: &str, owner: u32) -> Result<Vec<String>> {
        let all = |target: PrivilegeTarget| letters(target.rights(), Rights::NONE);
        let (is_public, held) = match kind {
            "c" => return Ok(Vec::new()),
            "r" => (false, all(PrivilegeTarget::AllTables)),
            "s" => (false, all(PrivilegeTarget::AllSequences)),
            "f" => (false, all(PrivilegeTarget::AllRoutines)),
            "n" => (false, all(PrivilegeTarget::Schema)),
            "d" => (true, letters(applicable(&Object::Database), Rights::NONE)),
            "l" | "T" => (true, "U".to_owned()),
            "F" | "S" => (false, "U".to_owned()),
            "L" => (false, "rw".to_owned()),
            "t" => (false, "C".to_owned()),
            "p" => (false, "sA".to_owned()),
            _ => return Err(Error::new(Code::Argument, format!("unrecognized kind of object: \"{kind:.8}\""))),
        };
        let owner = self.acl_name_of(owner);
        let grantees = is_public.then_some("").into_iter().chain([owner.as_str()]);
        Ok(grantees.map(|grantee| format!("{grantee}={held}/{owner}")).collect())
    }

    /// Prints a role as in an access control list, or its OID if there is no such role.
    pub(crate) fn acl_name_of(&self, oid: u32) -> String {
        self.role(oid).map_or_else(|| oid.to_string(), |role| acl_name(&role.name))
    }

    /// All roles but `public`, which PostgreSQL does not list.
    pub(crate) fn roles(&self) -> impl Iterator<Item = &Role> {
        self.state.access.roles.values().map(|role| &**role).filter(|role| role.id != PUBLIC)
    }

    pub(crate) fn role(&self, oid: u32) -> Option<&Role> {
        self.roles().find(|role| oids::of_role(role.id) == oid)
    }

    pub(crate) fn role_name(&self, id: RoleId) -> &str {
        self.state.access.name_of(id)
    }

    pub(crate) fn is_superuser(&self, id: RoleId) -> bool {
        self.state.access.identity(id).is_some_and(|identity| identity.is_admin())
    }

    pub(crate) fn owner(&self, class: &Class) -> RoleId {
        class.guarded_by.as_ref().map_or(ADMIN, |object| self.state.access.owner(object))
    }

    /// The privileges of a role on a class. Everybody can read system relations, and nobody can change them.
    pub(crate) fn rights(&self, by: &Identity, class: &Class) -> Rights {
        class.guarded_by.as_ref().map_or(Rights::SELECT, |object| self.state.access.rights(by, object))
    }

    /// Whether the caller has any privilege on a class, so that `information_schema` shows it.
    pub(crate) fn has_any_privilege(&self, class: &Class) -> bool {
        !self.rights(&self.by, class).is_empty() && !self.is_other_temporary_schema(class.schema())
    }

    pub(crate) fn may_execute(&self, routine: &model::Routine) -> bool {
        self.state.access.rights(&self.by, &Object::Routine(routine.id)).has(Rights::EXECUTE)
    }

    pub(crate) fn grants(&self, object: &Object) -> Vec<Grant> {
        grants(&self.state.access, object)
    }

    /// The items of an object's access control list; None if its owner has all privileges, and nobody else any.
    pub(crate) fn acl(&self, object: &Object) -> Option<Vec<String>> {
        let grants = self.grants(object);
        let is_changed = grants.len() > 1 || self.state.access.owner_rights(object) != Rights::ALL;
        is_changed.then(|| {
            grants.iter().filter(|grant| !grant.held.rights.is_empty()).map(|grant| self.acl_item(grant)).collect()
        })
    }

    pub(crate) fn acl_item(&self, grant: &Grant) -> String {
        let name = |id: RoleId| if id == PUBLIC { String::new() } else { acl_name(self.role_name(id)) };
        format!("{}={}/{}", name(grant.grantee), letters(grant.held.rights, grant.held.grantable), name(grant.grantor))
    }

    pub(crate) fn class_acl(&self, class: &Class) -> Option<Vec<String>> {
        let has_own = match class.kind {
            ClassKind::Index(_) => false,
            ClassKind::Sequence(..) => matches!(class.guarded_by, Some(Object::Sequence(_))),
            _ => true,
        };
        self.acl(class.guarded_by.as_ref().filter(|_| has_own)?)
    }

    /// Whether a role has one of a list of privileges such as `SELECT, UPDATE WITH GRANT OPTION`. `object` is None for
    /// a system relation. `known` are PostgreSQL's privileges for its kind; those that do not exist here are the
    /// owner's.
    ///
    /// Errors: `Argument` for a privilege that is not known.
    pub(crate) fn has_privilege(
        access: &Access,
        by: &Identity,
        object: Option<&Object>,
        list: &str,
        known: &[&str],
    ) -> Result<bool> {
        let is_owner = by.is_admin() || object.is_some_and(|object| by.has_role(access.owner(object)));
        let rights = object.map_or(Rights::SELECT, |object| access.rights(by, object));
        let grants = object.map_or_else(Vec::new, |object| grants(access, object));
        let mut has_any = false;
        for (name, passes_on) in parse_privileges(list, known)? {
            let may_grant = |right| grants.iter().any(|g| by.has_role(g.grantee) && g.held.grantable.has(right));
            has_any |= match Rights::from_name(name) {
                Some(right) if !passes_on => rights.has(right),
                Some(right) => is_owner || may_grant(right),
                None => is_owner,
            };
        }
        Ok(has_any)
    }
}

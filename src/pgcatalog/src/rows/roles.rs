//! The rows about users and roles. Without `Catalog::with_verifiers`, none shows even whether there is a password.

use super::Rows;
use crate::snapshot::Catalog;
use catalog::access::{Role, SessionScope};
use postgres::oids;

pub fn fill_pg_authid(catalog: &Catalog, rows: &mut Rows) {
    for role in catalog.roles() {
        add_role(catalog, role, rows);
        // Each cluster has its own `admin`, whose password a script must not replace before it connects again.
        let verifier = role.verifier.as_ref().filter(|it| role.id != model::access::ADMIN && !it.is_empty());
        set!(rows, rolpassword: catalog.print_verifier.and_then(|print| print(verifier?)));
    }
}

pub fn fill_pg_roles(catalog: &Catalog, rows: &mut Rows) {
    for role in catalog.roles() {
        add_role(catalog, role, rows);
        set!(rows, rolconfig: own_parameters(catalog, role));
    }
}

fn add_role(catalog: &Catalog, role: &Role, rows: &mut Rows) {
    let is_superuser = catalog.is_superuser(role.id);
    row!(rows,
        oid: oids::of_role(role.id), rolname: &role.name, rolcanlogin: role.can_log_in, rolsuper: is_superuser,
        rolcreaterole: is_superuser, rolcreatedb: is_superuser || role.can_create_databases,
        rolbypassrls: is_superuser, rolvaliduntil: role.valid_until_us.map(model::Value::TimestampTz),
    );
}

fn own_parameters(catalog: &Catalog, role: &Role) -> Option<Vec<String>> {
    let scope = SessionScope { role: Some(role.id), is_in_database: false };
    catalog.state.access.session_defaults.get(&scope).map(|list| assignments(list))
}

pub(super) fn assignments(list: &[(String, String)]) -> Vec<String> {
    list.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

pub fn fill_pg_user(catalog: &Catalog, rows: &mut Rows) {
    for role in catalog.roles().filter(|role| role.can_log_in) {
        let is_superuser = catalog.is_superuser(role.id);
        row!(rows,
            usename: &role.name, usesysid: oids::of_role(role.id), usesuper: is_superuser,
            usecreatedb: is_superuser || role.can_create_databases,
            usebypassrls: is_superuser, useconfig: own_parameters(catalog, role),
            valuntil: role.valid_until_us.map(model::Value::TimestampTz),
        );
    }
}

pub fn fill_pg_group(catalog: &Catalog, rows: &mut Rows) {
    for group in catalog.roles().filter(|role| !role.can_log_in) {
        let members = catalog.roles().filter(|role| role.member_of.contains_key(&group.id));
        let members: Vec<u32> = members.map(|role| oids::of_role(role.id)).collect();
        row!(rows, groname: &group.name, grosysid: oids::of_role(group.id), grolist: members);
    }
}

/// PostgreSQL 15 has one row for a membership, whatever the number of its grantors.
pub fn fill_pg_auth_members(catalog: &Catalog, rows: &mut Rows) {
    for member in catalog.roles() {
        for (role, grantors) in &member.member_of {
            row!(rows,
                roleid: oids::of_role(*role), member: oids::of_role(member.id),
                grantor: grantors.keys().next().map_or(0, |grantor| oids::of_role(*grantor)),
                admin_option: grantors.values().any(|may_grant| *may_grant),
            );
        }
    }
}

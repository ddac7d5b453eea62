//! System tables for users, roles, memberships and privileges. Credentials are never shown.

use super::{BOOLEAN, NUMBER, Rows, SystemTable, TEXT, number, text};
use crate::access::{GrantedRights, Object, Role};
use crate::state::State;
use model::{PrivilegeTarget, Rights, RoleId, RoutineId, SequenceId, TableId, Value};
use std::collections::HashMap;

pub const TABLES: &[SystemTable] = &[
    SystemTable::own(
        "_pico_user",
        &[("id", NUMBER), ("name", TEXT), ("can_log_in", BOOLEAN), ("audit", TEXT)],
        |state, _| {
            let row = |role: &Role| {
                vec![number(role.id), text(&role.name), Value::Boolean(role.can_log_in), text(role.audited)]
            };
            state.access.roles.values().map(|role| row(role)).collect()
        },
    ),
    SystemTable::own(
        "_pico_membership",
        &[("role", TEXT), ("member", TEXT), ("grantor", TEXT), ("is_grantable", BOOLEAN)],
        |state, _| memberships(state),
    ),
    SystemTable::own(
        "_pico_privilege",
        &[
            ("grantee", TEXT),
            ("privilege", TEXT),
            ("object_type", TEXT),
            ("object_name", TEXT),
            ("grantor", TEXT),
            ("is_grantable", BOOLEAN),
        ],
        |state, _| {
            let names = ObjectNames::of(state);
            let row = |grant: Grant<'_>| {
                let (kind, name) = names.of_object(grant.on);
                vec![
                    text(&grant.to.name),
                    text(grant.right),
                    text(kind),
                    text(name),
                    text(state.access.name_of(grant.by)),
                    Value::Boolean(grant.is_grantable),
                ]
            };
            grants(state).map(row).collect()
        },
    ),
];

/// Role memberships: role, member, grantor, admin option.
pub(super) fn memberships(state: &State) -> Rows {
    let mut rows = Vec::new();
    for member in state.access.roles.values() {
        for (of, grantors) in &member.member_of {
            for (grantor, may_grant) in grantors {
                rows.push(vec![
                    text(state.access.name_of(*of)),
                    text(&member.name),
                    text(state.access.name_of(*grantor)),
                    Value::Boolean(*may_grant),
                ]);
            }
        }
    }
    rows
}

/// Privileges on tables and views, including those of owners: grantor, grantee, table, privilege, grant option.
pub(super) fn table_privileges(state: &State) -> Vec<(RoleId, RoleId, String, Rights, bool)> {
    let tables = state.schema.public_tables().map(|table| (Object::Table(table.id), &table.name));
    let views = state.schema.views.keys().map(|name| (Object::View(name.clone()), name));
    let mut rows = Vec::new();
    for (object, name) in tables.chain(views) {
        let owner = state.access.owner(&object);
        let rights = PrivilegeTarget::AllTables.rights().and(state.access.owner_rights(&object));
        rows.extend(rights.iter().map(|right| (owner, owner, name.clone(), right, true)));
    }
    let names = ObjectNames::of(state);
    for Grant { to, on, by, right, is_grantable } in grants(state) {
        if matches!(on, Object::Table(_) | Object::View(_)) && (to.id != by || by != state.access.owner(on)) {
            rows.push((by, to.id, names.of_object(on).1.to_owned(), right, is_grantable));
        }
    }
    rows
}

/// One privilege granted to a role.
pub(super) struct Grant<'a> {
    pub to: &'a Role,
    pub on: &'a Object,
    pub by: RoleId,
    pub right: Rights,
    pub is_grantable: bool,
}

pub(super) fn grants(state: &State) -> impl Iterator<Item = Grant<'_>> {
    let held = state.access.roles.values().flat_map(|to| {
        to.grants.iter().flat_map(move |(on, grantors)| grantors.iter().map(move |(by, held)| (to, on, *by, *held)))
    });
    held.flat_map(|(to, on, by, GrantedRights { rights, grantable })| {
        rights.iter().map(move |right| Grant { to, on, by, right, is_grantable: grantable.has(right) })
    })
}

/// Maps object ids to names.
pub(super) struct ObjectNames<'a> {
    tables: HashMap<TableId, &'a str>,
    sequences: HashMap<SequenceId, &'a str>,
    routines: HashMap<RoutineId, &'a str>,
    namespaces: &'a model::namespace::Namespaces,
    database: &'a str,
}

impl<'a> ObjectNames<'a> {
    pub fn of(state: &'a State) -> Self {
        Self {
            tables: state.schema.tables.values().map(|table| (table.id, table.name.as_str())).collect(),
            sequences: state.sequences.named.iter().map(|(name, id)| (*id, name.as_str())).collect(),
            routines: state.schema.routines.values().map(|routine| (routine.id, routine.name.as_str())).collect(),
            namespaces: &state.schema.namespaces,
            database: state.database_name(state.database()),
        }
    }

    /// The kind and the name of an object.
    pub fn of_object<'n>(&'n self, object: &'n Object) -> (&'static str, &'n str) {
        match object {
            Object::Table(id) => ("table", self.tables.get(id).copied().unwrap_or_default()),
            Object::View(name) => ("view", name),
            Object::Sequence(id) => ("sequence", self.sequences.get(id).copied().unwrap_or_default()),
            Object::Routine(id) => ("routine", self.routines.get(id).copied().unwrap_or_default()),
            Object::Program(name) => ("routine", name),
            Object::AllOfRole(role) => ("role", role),
            Object::Schema => ("schema", "public"),
            Object::NamedSchema(id) => ("schema", self.namespaces.name_of(*id).unwrap_or_default()),
            Object::Database => ("database", self.database),
        }
    }
}

//! Authorization of statements. Follows the required privileges through views and functions to the tables that a
//! statement may use.

use super::{Identity, Object, quoted};
use crate::state::State;
use model::access::ADMIN;
use model::namespace::{PUBLIC_SCHEMA, missing_error};
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, Routine, Table, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The tables that a statement was authorized for, with the privileges that were checked on each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizedTables(BTreeMap<TableId, Rights>);

impl AuthorizedTables {
    pub fn rights_on(&self, table: TableId) -> Rights {
        self.0.get(&table).copied().unwrap_or_default()
    }

    pub fn extend(&mut self, more: AuthorizedTables) {
        more.0.into_iter().for_each(|(table, rights)| self.add(table, rights));
    }

    fn add(&mut self, table: TableId, rights: Rights) {
        self.0.insert(table, self.rights_on(table).with(rights));
    }
}

/// The roles in effect at one point of a statement.
#[derive(Clone, Copy)]
struct EffectiveRoles<'a> {
    /// The role whose privileges are checked: inside a view, its owner.
    acting: &'a Identity,
    /// The user, or inside a SECURITY DEFINER function its owner.
    caller: &'a Identity,
}

struct Authorization<'a> {
    state: &'a State,
    permits: AuthorizedTables,
    /// Views and functions that were checked already, with the acting and the calling role.
    seen: BTreeSet<(RoleId, RoleId, Object)>,
}

impl Authorization<'_> {
    fn check(&mut self, roles: EffectiveRoles<'_>, need: &RequiredRights) -> Result<()> {
        let state = self.state;
        let object = state.object(&need.on)?;
        let lacking = need.rights.without(state.access.rights(roles.acting, &object));
        if !lacking.is_empty() {
            return Err(state.access_denied(roles.acting, lacking, &need.on));
        }
        if let Object::Table(id) = object {
            self.permits.add(id, need.rights);
        }
        let (needs, is_as_owner) = state.inner_needs(&object);
        if needs.is_empty() || !self.seen.insert((roles.acting.role, roles.caller.role, object.clone())) {
            return Ok(());
        }
        let owner = state.caller_identity(state.access.owner(&object))?;
        let is_as_reader = matches!(object, Object::Routine(id) if state.schema.routine_by_id(id).is_some_and(|it| has_postgres_rules(it)));
        let inner = match (&object, is_as_owner) {
            (Object::View(_), _) => EffectiveRoles { acting: &owner, ..roles },
            (_, true) => EffectiveRoles { acting: &owner, caller: &owner },
            // A function's owner can replace its body, and must not gain the privileges of a view's owner that way.
            (_, false) if !is_as_reader && (owner.is_admin() || owner.has_role(roles.acting.role)) => roles,
            (_, false) => EffectiveRoles { acting: roles.caller, ..roles },
        };
        let checked = needs.iter().try_for_each(|need| {
            // A view is bound to its objects, but a function looks its own up in each call.
            let schema = state.schema_to_use(need).filter(|schema| *schema != PUBLIC_SCHEMA);
            if let (Object::Routine(_), Some(schema)) = (&object, schema) {
                state.check_usage(inner.acting, schema)?;
            }
            self.check(inner, need)
        });
        checked.map_err(|error| match is_as_owner {
            true => {
                let what = state.describe(&object);
                Error { message: format!("{what} reads with the rights of its owner: {}", error.message), ..error }
            }
            false => error,
        })
    }
}

/// In PostgreSQL, a view lends its privileges to no function. Programs of the other protocols rely on it to do so.
fn has_postgres_rules(function: &Routine) -> bool {
    function.rules.is_some_and(|rules| rules.is_postgres)
}

impl State {
    /// Checks the privileges that a statement needs, without resolving them to tables for the caller.
    ///
    /// Errors: as `authorize`.
    pub fn check_privileges(&self, by: &Identity, needs: &[RequiredRights]) -> Result<()> {
        if by.is_admin() { Ok(()) } else { self.authorize(by, needs).map(drop) }
    }

    /// Checks the privileges that a statement needs, and returns the tables that they resolve to. Views and SECURITY
    /// DEFINER functions use their owner's privileges.
    ///
    /// Errors: `AccessDenied`; `NoSuchTable`, because privileges on a table that is created later cannot be checked.
    pub fn authorize(&self, by: &Identity, needs: &[RequiredRights]) -> Result<AuthorizedTables> {
        let mut authorization =
            Authorization { state: self, permits: AuthorizedTables::default(), seen: BTreeSet::new() };
        let schemas: BTreeSet<&str> = needs.iter().filter_map(|need| self.schema_to_use(need)).collect();
        schemas.into_iter().try_for_each(|schema| self.check_usage(by, schema))?;
        needs.iter().try_for_each(|need| authorization.check(EffectiveRoles { acting: by, caller: by }, need))?;
        Ok(authorization.permits)
    }

    /// The tables that privileges refer to, also through views and functions. Nothing is checked.
    pub fn used_tables(&self, needs: &[RequiredRights]) -> Vec<(&Table, Rights)> {
        let (mut tables, mut seen, mut inner) = (Vec::new(), BTreeSet::new(), Vec::new());
        let mut visit = |need: &RequiredRights, inner: &mut Vec<RequiredRights>| {
            if let PrivilegeTarget::Table(name) = &need.on
                && let Some(table) = self.schema.tables.get(name)
            {
                tables.push((&**table, need.rights));
            } else if let Some(object) = self.object(&need.on).ok().filter(|object| seen.insert(object.clone())) {
                inner.extend(self.inner_needs(&object).0);
            }
        };
        needs.iter().for_each(|need| visit(need, &mut inner));
        while let Some(need) = inner.pop() {
            visit(&need, &mut inner);
        }
        tables
    }

    /// The schema in which the object of a privilege is looked up.
    fn schema_to_use<'n>(&self, need: &'n RequiredRights) -> Option<&'n str> {
        match &need.on {
            PrivilegeTarget::Routine(name) if self.programs.exports(name) => None,
            PrivilegeTarget::Table(name) | PrivilegeTarget::Sequence(name) | PrivilegeTarget::Routine(name) => {
                Some(self.schema_of(name))
            }
            PrivilegeTarget::NamedSchema(_) | PrivilegeTarget::Database => None,
            _ => Some(PUBLIC_SCHEMA),
        }
    }

    /// Errors: `AccessDenied` without USAGE on the schema.
    pub fn check_usage(&self, by: &Identity, schema: &str) -> Result<()> {
        let object = match schema {
            // The system's own view of tasks is in `public` even after that was dropped.
            PUBLIC_SCHEMA => Object::Schema,
            // Only its own session can reach a temporary schema, and may use it in any role.
            _ if model::temporary::is_temporary_schema(schema) => return Ok(()),
            _ => self.schema_object(schema).ok_or_else(|| missing_error(schema))?,
        };
        match self.access.rights(by, &object).has(Rights::USAGE) {
            true => Ok(()),
            false => Err(self.access_denied(by, Rights::USAGE, &PrivilegeTarget::of_schema(schema))),
        }
    }

    /// Returns the privileges that the body of a view or function requires, and whether they are checked against its
    /// owner instead of the caller.
    fn inner_needs(&self, object: &Object) -> (Vec<RequiredRights>, bool) {
        match object {
            Object::View(name) => {
                let Some(view) = self.schema.views.get(name) else { return (Vec::new(), true) };
                let tables = view.uses.iter().map(|name| (PrivilegeTarget::Table(name.clone()), Rights::SELECT));
                let functions = view.calls.iter().map(|name| (PrivilegeTarget::Routine(name.clone()), Rights::EXECUTE));
                (tables.chain(functions).map(|(on, rights)| RequiredRights { on, rights }).collect(), true)
            }
            Object::Routine(id) => match self.schema.routine_by_id(*id) {
                Some(routine) => (routine.needs.clone(), routine.as_owner),
                None => (Vec::new(), false),
            },
            _ => (Vec::new(), false),
        }
    }

    /// Checks privileges on an already resolved table, even if it has been renamed since.
    ///
    /// Errors: `AccessDenied`.
    pub fn check_table_privileges(&self, by: &Identity, table: &Table, rights: Rights) -> Result<()> {
        if table.location.database != self.database() {
            return self.in_database(table.location.database).check_table_privileges(by, table, rights);
        }
        table.check_public()?;
        self.check_usage(by, self.schema_of(&table.name))?;
        let lacking = rights.without(self.access.rights(by, &Object::Table(table.id)));
        if lacking.is_empty() {
            Ok(())
        } else {
            Err(self.access_denied(by, lacking, &PrivilegeTarget::Table(table.name.clone())))
        }
    }

    fn access_denied(&self, by: &Identity, lacking: Rights, on: &PrivilegeTarget) -> Error {
        let name = self.access.name_of(by.role);
        let message = format!("user \"{name}\" has no right to {lacking} on {on}");
        let qualified = |stored: &str| match self.schema.namespaces.split_name(stored) {
            (PUBLIC_SCHEMA, name) => quoted(name),
            (schema, name) => format!("{}.{}", quoted(schema), quoted(name)),
        };
        let on = match on {
            PrivilegeTarget::Table(name) => qualified(name),
            PrivilegeTarget::Sequence(name) => format!("SEQUENCE {}", qualified(name)),
            PrivilegeTarget::NamedSchema(name) => format!("SCHEMA {}", quoted(name)),
            PrivilegeTarget::Database => {
                format!("DATABASE {}", quoted(self.database_name(self.database())))
            }
            PrivilegeTarget::Routine(name) if self.programs.exports(name) => {
                format!("FUNCTION {}", name.split('.').map(quoted).collect::<Vec<_>>().join("."))
            }
            PrivilegeTarget::Routine(name) => match self.schema.routines.get(name) {
                Some(routine) if self.schema.routines_named(routine.sql_name()).len() > 1 => {
                    format!("ROUTINE {}({})", qualified(routine.sql_name()), routine.input_types().join(", "))
                }
                _ => format!("ROUTINE {}", qualified(name)),
            },
            other => other.to_string().to_uppercase().replace("PUBLIC", "public"),
        };
        Error::new(Code::AccessDenied, message).with_hint(format!("GRANT {lacking} ON {on} TO {}", quoted(name)))
    }

    /// Checks that a user may call a role's function or a procedure, or submit it as a task.
    ///
    /// Errors: `AccessDenied`, `NoSuchFunction`.
    pub fn check_execute(&self, by: RoleId, name: &str) -> Result<()> {
        if by == ADMIN {
            return Ok(());
        }
        self.check_privileges(
            &self.caller_identity(by)?,
            &[RequiredRights { on: PrivilegeTarget::Routine(name.to_owned()), rights: Rights::EXECUTE }],
        )
    }
}

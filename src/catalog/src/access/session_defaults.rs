//! Stores the run-time parameters of ALTER ROLE ... SET and ALTER DATABASE ... SET.
//!
//! The catalog does not know the parameters: the statement checks a value before it is proposed.

use super::{Access, Identity, Object};
use crate::op::{FORMAT_24, FORMAT_WITH_DRAFTS};
use crate::shared::Shared;
use model::access::{ADMIN, ROLE_ID_FIRST};
use model::format::Format;
use model::session_defaults::{Assignment, SessionDefaultsChange};
use model::{Code, Error, Result, RoleId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The limit on the names and values of one scope, together. Every user may set its own.
const SCOPE_BYTES_MAX: usize = 8 << 10;

/// The defaults that a format has changed: that format, the parameter, and its value before.
const EARLIER_DEFAULTS: [(Format, &str, &str); 2] = [
    (FORMAT_WITH_DRAFTS, "picodata.autocommit_before_ddl", "on"),
    (FORMAT_24, "picodata.returning_joined_columns", "off"),
];

/// The names and values of the parameters whose default at a format differs from that at a later one.
pub fn earlier_defaults(old: Format, new: Format) -> impl Iterator<Item = (&'static str, &'static str)> {
    let changed = EARLIER_DEFAULTS.into_iter().filter(move |(format, ..)| old < *format && *format <= new);
    changed.map(|(_, name, value)| (name, value))
}

/// The sessions that a list of parameters applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionScope {
    /// None for all roles.
    pub role: Option<RoleId>,
    pub is_in_database: bool,
}

/// The names and values of each scope, in the order in which they were first set. No list is empty.
pub type SessionDefaults = BTreeMap<SessionScope, Vec<(String, String)>>;

pub(super) fn is_empty(defaults: &Shared<SessionDefaults>) -> bool {
    defaults.is_empty()
}

impl SessionScope {
    /// The name of the scope in `pg_settings.source`.
    pub fn source(self) -> &'static str {
        match (self.role, self.is_in_database) {
            (None, false) => "global",
            (None, true) => "database",
            (Some(_), false) => "user",
            (Some(_), true) => "database user",
        }
    }
}

impl Access {
    /// Stores the defaults of an old format in each database, because its programs may rely on them.
    pub(crate) fn keep_earlier_defaults(&mut self, old: Format, new: Format, version: u64) {
        let (current, all) = (self.database.id, Vec::from_iter(self.databases().map(|database| database.id)));
        for (name, value) in earlier_defaults(old, new) {
            for id in &all {
                self.enter(*id);
                self.keep_default(name, value, version);
            }
        }
        self.enter(current);
    }

    fn keep_default(&mut self, name: &str, value: &str, version: u64) {
        let mut for_all = self.session_defaults.iter().filter(|(scope, _)| scope.role.is_none()).flat_map(|(_, it)| it);
        if for_all.all(|(known, _)| known != name) {
            let list = self.session_defaults.make_mut().entry(SessionScope { role: None, is_in_database: true });
            list.or_default().push((name.into(), value.into()));
            self.version = version;
        }
    }

    /// The parameters of a user's new session. A later one overrides an earlier one. As in PostgreSQL, a user does not
    /// inherit those of the roles that it is a member of.
    pub fn session_defaults_of(&self, user: RoleId) -> impl Iterator<Item = (SessionScope, &(String, String))> {
        let scopes = [(None, false), (None, true), (Some(user), false), (Some(user), true)];
        scopes.into_iter().flat_map(move |(role, is_in_database)| {
            let scope = SessionScope { role, is_in_database };
            self.session_defaults.get(&scope).into_iter().flatten().map(move |setting| (scope, setting))
        })
    }
}

/// Whether an application defines the parameter. It may trust the value, so a user cannot change its own.
fn is_custom(name: &str) -> bool {
    name.contains('.') && !name.to_ascii_lowercase().starts_with("picodata.")
}

/// Errors: `AccessDenied`, `NoSuchRole`, `LimitExceeded`.
pub(super) fn change(access: &mut Access, by: &Identity, change: &SessionDefaultsChange) -> Result<()> {
    let role = change.role.as_ref().map(|name| access.role(name).map(|role| role.id)).transpose()?;
    let denied = |message: String| Err(Error::new(Code::AccessDenied, message));
    if let Some(id) = role.filter(|id| *id < ROLE_ID_FIRST && *id != ADMIN) {
        return denied(format!("\"{}\" is a predefined role that cannot log in", access.name_of(id)));
    }
    let is_of_own_database = role.is_none() && change.is_in_database && by.has_role(access.owner(&Object::Database));
    if !by.is_admin() && role != Some(by.role) && !is_of_own_database {
        return denied("only admin may change the run-time parameters of the database and of other users".into());
    }
    let scope = SessionScope { role, is_in_database: change.is_in_database };
    let mut list = access.session_defaults.get(&scope).cloned().unwrap_or_default();
    let may_change = |name: &str| by.is_admin() || !is_custom(name);
    match &change.assignment {
        Assignment::Set { name, .. } | Assignment::Reset { name } if !may_change(name) => {
            return denied(format!("only admin may store or remove the parameter \"{name}\""));
        }
        Assignment::Set { name, value } => match list.iter().position(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some(at) => list[at].1.clone_from(value),
            None => list.push((name.clone(), value.clone())),
        },
        Assignment::Reset { name } => list.retain(|(known, _)| !known.eq_ignore_ascii_case(name)),
        Assignment::ResetAll => list.retain(|(known, _)| !may_change(known)),
    }
    if list.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > SCOPE_BYTES_MAX {
        let kib = SCOPE_BYTES_MAX >> 10;
        let message = format!("the run-time parameters of a role or of the database have at most {kib} KiB together");
        return Err(Error::new(Code::LimitExceeded, message).with_hint("RESET those that are not needed"));
    }
    let defaults = access.session_defaults.make_mut();
    if list.is_empty() {
        defaults.remove(&scope);
    } else {
        defaults.insert(scope, list);
    }
    Ok(())
}

pub(super) fn remove_role(access: &mut Access, id: RoleId) {
    if access.session_defaults.keys().any(|scope| scope.role == Some(id)) {
        access.session_defaults.make_mut().retain(|scope, _| scope.role != Some(id));
    }
}

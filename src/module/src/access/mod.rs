//! Identifies the user of a session and checks its privileges.
//!
//! A call is authorized once, by this instance, when it begins. Users are distinguished by their Tarantool ids:
//!
//! - `admin` and this instance's own fibers may do everything.
//! - A user of the cluster may do what the catalog says ([`catalog::access`]).
//! - A user that was created manually in Tarantool may call what it was granted there, with the privileges of `admin`.
//!
//! The local catalog is trusted while this instance holds a lease from the Raft leader, because a change of privileges
//! does not return until all instances that may hold a lease have applied it. Without a lease, the instance first
//! catches up, or queries a master that holds one ([`latest`]).

pub mod audited;
pub mod change;
pub mod latest;
pub mod logins;
pub mod password;
pub mod temporary;

use crate::host::{Session, session};
use crate::node;
use catalog::access::AuthorizedTables;
use catalog::{Identity, State};
use latest::AccessView;
use model::access::{ADMIN, MONITOR, OPERATOR};
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, Table, TableId};
use postgres::activity::dropped_user_error;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

/// A user's cached privileges on tables, as of an access version of the catalog.
#[derive(Default)]
struct CachedRights {
    version: u64,
    tables: HashMap<TableId, Rights>,
}

tx_local! {
    static RIGHTS_CACHE: RefCell<HashMap<RoleId, CachedRights>> = RefCell::default();
}

/// The cluster user who makes a call.
#[derive(Clone, Debug)]
pub struct Caller {
    pub identity: Identity,
    pub name: String,
    /// The privileges as of the start of the call.
    view: AccessView,
}

/// Returns the cluster user of a session; None for `admin` and manually created users, who may do everything.
///
/// Errors: `AccessDenied` when the user was dropped or may not log in any more.
pub fn caller(session: &Session) -> Result<Option<Caller>> {
    let user = session.user();
    match session::is_cluster_user(user) {
        true => caller_for(session, latest::access_view()?).map(Some),
        false => check_manual_user(user).map(|()| None),
    }
}

/// Checks that a user who was created in Tarantool, not with SQL, still exists.
///
/// Errors: `AccessDenied` when the user was dropped since it logged in.
fn check_manual_user(user: u32) -> Result<()> {
    if user == ADMIN || session::user_exists(user)? { Ok(()) } else { Err(dropped_user_error()) }
}

/// Whether a user was dropped, or may not log in any more.
pub fn is_locked_out(state: &State, user: RoleId) -> bool {
    session::is_cluster_user(user) && state.access.roles.get(&user).is_none_or(|role| !role.can_log_in)
}

/// Like `caller`, for a call that needs no privilege. It costs one lookup, unless the local catalog refuses the user.
pub fn check_not_locked_out(session: &Session) -> Result<()> {
    if is_locked_out(&node::get()?.state(), session.user()) { caller(session).map(drop) } else { Ok(()) }
}

fn caller_for(session: &Session, view: AccessView) -> Result<Caller> {
    let (user, access) = (session.user(), &view.state.access);
    let role = access
        .roles
        .get(&user)
        .filter(|role| role.can_log_in || session.is_impersonating())
        .ok_or_else(dropped_user_error)?;
    let identity = access.identity(user).ok_or_else(dropped_user_error)?;
    Ok(Caller { identity, name: role.name.clone(), view })
}

impl Caller {
    /// Checks that the user has the privileges that a statement needs. Uses the schema in `state`, and the newer of its
    /// privileges and those from the start of the call.
    ///
    /// Errors: `AccessDenied`; `NoSuchTable` and the like for missing objects; `Unreachable` when the privileges may be
    /// stale.
    pub fn check_privileges(&self, state: &State, needs: &[RequiredRights]) -> Result<()> {
        self.authorize(state, needs).map(drop)
    }

    /// Like `check_privileges`, but also returns the tables that the statement may use. The result is empty for members
    /// of `admin`, who may use all.
    pub fn authorize(&self, state: &State, needs: &[RequiredRights]) -> Result<AuthorizedTables> {
        let authorize = |state: &State, by: &Identity| match by.is_admin() && self.identity.is_admin() {
            true => Ok(AuthorizedTables::default()),
            false => state.authorize(by, needs),
        };
        for need in needs {
            if let PrivilegeTarget::Table(name) = &need.on
                && let Ok(table) = state.schema.table(name)
            {
                self.view.check_up_to_date_for(table.id)?;
            }
        }
        if state.access.version >= self.view.state.access.version {
            return authorize(state, &state.access.identity(self.identity.role).ok_or_else(dropped_user_error)?);
        }
        authorize(&state.with_access(self.view.state.access.clone()), &self.identity)
    }

    /// Returns the role whose privileges apply instead of the caller's, such as a routine's owner. None for `admin`.
    ///
    /// Errors: `NoSuchRole`, `AccessDenied` when there is no such role any more.
    pub fn acting_as(state: &Arc<State>, role: &str) -> Result<Option<Caller>> {
        let role = state.access.role(role)?;
        let identity = state.access.identity(role.id).ok_or_else(dropped_user_error)?;
        let view = AccessView { state: Arc::clone(state), is_up_to_date: true };
        Ok((role.id != ADMIN).then(|| Caller { identity, name: role.name.clone(), view }))
    }
}

/// Returns the role on whose behalf a change is made.
///
/// Errors: `AccessDenied` when the user was dropped.
pub fn role(session: &Session) -> Result<RoleId> {
    Ok(caller(session)?.map_or(ADMIN, |caller| caller.identity.role))
}

/// Checks that the caller has the given privileges on a table.
///
/// Errors: `AccessDenied`.
#[inline]
pub fn check(session: &Session, table: &Table, needed: Rights) -> Result<()> {
    temporary::check_use(session.client_session().map(|client| &**client), &table.name, needed)?;
    let user = session.user();
    if user == ADMIN || is_cached(user, table.id, needed) { Ok(()) } else { check_in_catalog(session, table, needed) }
}

fn is_cached(user: RoleId, table: TableId, needed: Rights) -> bool {
    let Some(version) = latest::local_privileges_version() else { return false };
    RIGHTS_CACHE.with_borrow(|known| {
        let known = known.get(&user).filter(|known| known.version == version);
        known.and_then(|known| known.tables.get(&table)).is_some_and(|rights| rights.has(needed))
    })
}

/// Checks the privileges in the catalog and caches them. A denial is checked again after catching up with the cluster,
/// because the privilege may have just been granted.
fn check_in_catalog(session: &Session, table: &Table, needed: Rights) -> Result<()> {
    let user = session.user();
    if !session::is_cluster_user(user) {
        return check_manual_user(user);
    }
    let authorize = |view: AccessView| -> Result<u64> {
        view.check_up_to_date_for(table.id)?;
        let caller = caller_for(session, view)?;
        let state = &caller.view.state;
        state.check_table_privileges(&caller.identity, table, needed).map(|()| state.access.version)
    };
    let version = match authorize(latest::access_view()?) {
        Ok(version) => version,
        Err(_) => authorize(latest::latest_access_view()?)?,
    };
    RIGHTS_CACHE.with_borrow_mut(|known| {
        let known = known.entry(user).or_default();
        if known.version != version {
            *known = CachedRights { version, tables: HashMap::new() };
        }
        let rights = known.tables.entry(table.id).or_default();
        *rights = rights.with(needed);
    });
    Ok(())
}

/// The access check for functions whose handlers check the objects named in their arguments.
pub fn defer_to_handler(_: &Session, _: &str) -> Result<()> {
    Ok(())
}

/// The access check for functions that any user who can log in may call.
pub fn allow_any_user(session: &Session, _: &str) -> Result<()> {
    // Before this instance is a member, only `admin` can be connected.
    if node::get().is_ok() { caller(session).map(drop) } else { Ok(()) }
}

/// Whether the caller has a predefined role.
fn is_member(session: &Session, role: RoleId) -> Result<bool> {
    Ok(caller(session)?.is_none_or(|caller| caller.identity.is_admin() || caller.identity.has_role(role)))
}

/// Whether the caller may see other users' activity.
pub fn is_monitor(session: &Session) -> Result<bool> {
    is_member(session, MONITOR)
}

/// Whether the caller may operate the cluster.
pub fn is_operator(session: &Session) -> Result<bool> {
    is_member(session, OPERATOR)
}

/// The access check for functions that need the role `pg_monitor`.
pub fn require_monitor(session: &Session, function: &str) -> Result<()> {
    if is_monitor(session)? { Ok(()) } else { Err(denied(function, "pg_monitor")) }
}

/// The access check for functions that need the role `pico_operator`.
pub fn require_operator(session: &Session, function: &str) -> Result<()> {
    if is_operator(session)? { Ok(()) } else { Err(denied(function, "pico_operator")) }
}

pub fn require_admin(session: &Session, function: &str) -> Result<()> {
    // Before this instance is a member, only `admin` can be connected.
    match session::is_cluster_user(session.user()) && !is_member(session, ADMIN)? {
        true => Err(denied(function, "admin")),
        false => Ok(()),
    }
}

fn denied(function: &str, role: &str) -> Error {
    Error::new(Code::AccessDenied, format!("{function} requires the role {role}"))
        .with_hint(format!("GRANT {role} TO the user"))
}

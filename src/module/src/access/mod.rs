//! Who calls, and what they may do.
//!
//! A call is judged once, by this instance, when it begins. Users are told apart by their numbers in Tarantool:
//!
//! - `admin` and this instance's own fibers may do everything.
//! - A user of the cluster may do what the catalog says ([`catalog::access`]).
//! - A user that somebody made by hand in Tarantool may call what it was granted there, with the rights of `admin`.
//!
//! The catalog here counts while this instance holds a lease of the Raft leader: whoever changes rights gets no answer
//! before all instances that may hold one have applied the change. Without a lease the catalog is first brought up to
//! date, or a master is asked that holds one ([`latest`]).

pub mod audited;
pub mod change;
pub mod latest;
pub mod logins;
pub mod password;

use crate::host::session;
use crate::node;
use catalog::access::Permits;
use catalog::{Identity, State};
use latest::Basis;
use model::access::{ADMIN, MONITOR, OPERATOR};
use model::{Code, Error, Need, Result, Rights, RoleId, Table, TableId, Target};
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

/// What is known of a user's rights on tables, as of a version of the catalog's part about them.
#[derive(Default)]
struct Known {
    version: u64,
    tables: HashMap<TableId, Rights>,
}

thread_local! {
    static KNOWN: RefCell<HashMap<RoleId, Known>> = RefCell::default();
}

/// A user of the cluster who calls.
#[derive(Clone, Debug)]
pub struct Asker {
    pub identity: Identity,
    pub name: String,
    /// What the call is judged by.
    basis: Basis,
}

/// The user of the cluster who calls; None for `admin` and those that were made by hand, who may do everything.
///
/// Errors: `AccessDenied` when the user was dropped or may not log in any more.
pub fn asker() -> Result<Option<Asker>> {
    let user = session::user();
    match session::is_of_cluster(user) {
        true => asker_of(user, latest::basis()?).map(Some),
        false => check_made_by_hand(user).map(|()| None),
    }
}

/// Errors: `AccessDenied` when the user was dropped since it logged in.
fn check_made_by_hand(user: u32) -> Result<()> {
    if user == ADMIN || session::is_there(user)? { Ok(()) } else { Err(gone()) }
}

fn gone() -> Error {
    Error::new(Code::AccessDenied, "this user was dropped, or may not log in any more")
}

fn asker_of(user: RoleId, basis: Basis) -> Result<Asker> {
    let access = &basis.state.access;
    let role = access.roles.get(&user).filter(|role| role.can_log_in || session::is_acting()).ok_or_else(gone)?;
    let identity = access.identity(user).ok_or_else(gone)?;
    Ok(Asker { identity, name: role.name.clone(), basis })
}

impl Asker {
    /// Whether the user may do what a statement needs, by the schema in `state`, and by the newer of the rights there
    /// and those of the moment when the call began.
    ///
    /// Errors: `AccessDenied`; `NoSuchTable` and the like for what is not there; `Unreachable` when the rights can not
    /// be known.
    pub fn judge(&self, state: &State, needs: &[Need]) -> Result<()> {
        self.authorize(state, needs).map(drop)
    }

    /// The same, with the tables that the needs resolve to: none for members of `admin`, who need no permits.
    pub fn authorize(&self, state: &State, needs: &[Need]) -> Result<Permits> {
        let authorize = |state: &State, by: &Identity| match by.is_admin() && self.identity.is_admin() {
            true => Ok(Permits::default()),
            false => state.authorize(by, needs),
        };
        for need in needs {
            if let Target::Table(name) = &need.on
                && let Ok(table) = state.schema.table(name)
            {
                self.basis.check(table.id)?;
            }
        }
        if state.access.version >= self.basis.state.access.version {
            return authorize(state, &state.access.identity(self.identity.role).ok_or_else(gone)?);
        }
        let access = self.basis.state.access.clone();
        authorize(&State { access, ..State::clone(state) }, &self.identity)
    }

    /// A role whose rights count in place of the caller's: the owner of a routine. None for `admin`.
    ///
    /// Errors: `NoSuchRole`, `AccessDenied` when there is no such role any more.
    pub fn acting_as(state: &Arc<State>, role: &str) -> Result<Option<Asker>> {
        let role = state.access.role(role)?;
        let identity = state.access.identity(role.id).ok_or_else(gone)?;
        let basis = Basis { state: Arc::clone(state), is_certain: true };
        Ok((role.id != ADMIN).then(|| Asker { identity, name: role.name.clone(), basis }))
    }
}

/// The role that a change is asked for by.
///
/// Errors: `AccessDenied` when the user was dropped.
pub fn role() -> Result<RoleId> {
    Ok(asker()?.map_or(ADMIN, |asker| asker.identity.role))
}

/// Checks that the caller has rights on a table.
///
/// Errors: `AccessDenied`.
#[inline]
pub fn check(table: &Table, needed: Rights) -> Result<()> {
    let user = session::user();
    if user == ADMIN || is_known(user, table.id, needed) { Ok(()) } else { look_up(user, table, needed) }
}

fn is_known(user: RoleId, table: TableId, needed: Rights) -> bool {
    let Some(version) = latest::version() else { return false };
    KNOWN.with_borrow(|known| {
        let known = known.get(&user).filter(|known| known.version == version);
        known.and_then(|known| known.tables.get(&table)).is_some_and(|rights| rights.has(needed))
    })
}

/// Judges by the catalog, and notes what was allowed for the next time. What is refused is looked up once more when this
/// instance has caught up with the cluster: the right may have been granted a moment ago.
fn look_up(user: u32, table: &Table, needed: Rights) -> Result<()> {
    if !session::is_of_cluster(user) {
        return check_made_by_hand(user);
    }
    let judge = |basis: Basis| -> Result<u64> {
        basis.check(table.id)?;
        let asker = asker_of(user, basis)?;
        let state = &asker.basis.state;
        state.judge_table(&asker.identity, table, needed).map(|()| state.access.version)
    };
    let version = match judge(latest::basis()?) {
        Ok(version) => version,
        Err(_) => judge(latest::caught_up()?)?,
    };
    KNOWN.with_borrow_mut(|known| {
        let known = known.entry(user).or_default();
        if known.version != version {
            *known = Known { version, tables: HashMap::new() };
        }
        let rights = known.tables.entry(table.id).or_default();
        *rights = rights.with(needed);
    });
    Ok(())
}

/// For functions whose handlers look at the names in their arguments.
pub fn by_names(_: &str) -> Result<()> {
    Ok(())
}

/// For functions that everybody may call who can log in.
pub fn all(_: &str) -> Result<()> {
    // Before this instance is a member only `admin` can be there.
    if node::get().is_ok() { asker().map(drop) } else { Ok(()) }
}

/// Whether the caller has a ready-made role.
fn is_member(role: RoleId) -> Result<bool> {
    Ok(asker()?.is_none_or(|asker| asker.identity.is_admin() || asker.identity.has(role)))
}

/// Whether the caller may see what others do.
pub fn is_monitor() -> Result<bool> {
    is_member(MONITOR)
}

/// Whether the caller may look after the cluster.
pub fn is_operator() -> Result<bool> {
    is_member(OPERATOR)
}

/// For functions that change how the cluster works.
pub fn operator(function: &str) -> Result<()> {
    if is_operator()? { Ok(()) } else { Err(denied(function, "pico_operator")) }
}

pub fn admin(function: &str) -> Result<()> {
    // Before this instance is a member only `admin` can be there.
    match session::is_of_cluster(session::user()) && !is_member(ADMIN)? {
        true => Err(denied(function, "admin")),
        false => Ok(()),
    }
}

fn denied(function: &str, role: &str) -> Error {
    Error::new(Code::AccessDenied, format!("{function} takes the role {role}"))
        .with_hint(format!("GRANT {role} TO the user"))
}

//! Logins: keeps Tarantool's users in line with the catalog.
//!
//! A master writes the users, and its replicas receive them by replication. Meanwhile every login is also checked
//! against the catalog, so an old password stops working everywhere at once.

use crate::access::latest;
use crate::host::lua::script::Script;
use crate::host::lua::{bytes_arg, internal};
use crate::host::{Deadline, WorkSignal, audit, endpoint, fiber, session, space};
use crate::node::{self, Node};
use catalog::State;
use catalog::access::LOGINS_MAX;
use catalog::op::{FORMAT_7, FORMAT_WITH_USERS};
use model::access::{ADMIN, ROLE_ID_FIRST};
use model::msgpack::{Reader, write_array_len, write_bool, write_str, write_uint};
use model::{AccessChange, Code, Error, Format, Result, RoleId};
use serde::Deserialize;
use std::cell::{Cell, OnceCell};
use std::ffi::c_int;
use std::net::SocketAddr;
use tlua::ffi::lua_State;
use wire::message::{decode, encode};
use wire::verifier::{self, ScramVerifier};

static LUA: Script = Script { name: c"=picodata.internal.logins", source: include_str!("logins.lua"), uses: &[] };

/// The pause before a failed attempt is retried.
const RETRY_MS: u64 = 200;
/// The function that the connection pools of client drivers call to find the running instances.
const BOX_INFO: &str = "box.info";

tx_local! {
    static DUE: OnceCell<&'static WorkSignal> = const { OnceCell::new() };
    /// The master term, the logins version and the format for which Tarantool's users were last written.
    static WRITTEN: Cell<Option<(u64, u64, Format)>> = const { Cell::new(None) };
    /// The catalog's `logins_version` at which Tarantool's users were last seen to match the catalog.
    static SEEN: Cell<u64> = const { Cell::new(0) };
    /// The result of `configured_verifier`, which takes milliseconds.
    static CONFIGURED: OnceCell<Option<ScramVerifier>> = const { OnceCell::new() };
}

/// Starts the fiber that writes Tarantool's users on a master.
pub fn start(node: &'static Node) -> Result<()> {
    let due: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    DUE.with(|cell| cell.set(due)).map_err(|_| Error::internal("the logins fiber is started twice"))?;
    fiber::spawn("pico_logins", move || {
        let mut last = None;
        while !fiber::is_cancelled() {
            due.wait();
            let failure = sync_users(node).err();
            if let Some(error) = &failure {
                if last != failure {
                    log::error!("users: Tarantool's users do not match the catalog yet: {error}");
                }
                due.retry_after_ms(RETRY_MS);
            }
            last = failure;
        }
    })
    .map(drop)
}

/// Wakes the fiber that syncs Tarantool's users with the catalog. Called after a catalog change, or when this instance
/// becomes writable.
pub fn on_catalog_change() {
    if let Some(due) = DUE.with(|cell| cell.get().copied()) {
        due.wake();
    }
}

/// On a master, makes Tarantool's users match the catalog, unless they are known to already.
///
/// Errors: Tarantool's.
fn sync_users(node: &Node) -> Result<()> {
    let wanted = || {
        let state = node.state();
        let term = node.master_term().filter(|_| !space::is_read_only() && state.format >= FORMAT_WITH_USERS);
        term.map(|term| (term, state.access.logins_version, state.format))
    };
    if wanted().is_none_or(|wanted| Some(wanted) == WRITTEN.get()) {
        return Ok(());
    }
    let write = || {
        let Some(wanted) = wanted() else { return Ok(()) };
        LUA.call_msgpack("set_users", &users_and_functions(&node.state()))?;
        WRITTEN.set(Some(wanted));
        Ok(())
    };
    node.beside_builds(|| true, write)?;
    node.storage_changed.notify_all();
    Ok(())
}

/// Like `sync_users`, but unconditionally: the users were changed manually.
///
/// Errors: Tarantool's.
pub fn force_sync_users(node: &Node) -> Result<()> {
    WRITTEN.set(None);
    sync_users(node)
}

/// Returns a description of Tarantool's users, their grants and our functions, and their differences from the catalog.
///
/// Errors: Tarantool's.
pub fn compare_users_with_catalog(state: &State) -> Result<(String, Vec<String>)> {
    decode(&LUA.call_msgpack("inspect", &users_and_functions(state))?)
}

/// Returns the names of the users that were created manually on this replicaset.
///
/// Errors: Tarantool's.
pub fn manually_created_users() -> Result<Vec<String>> {
    decode(&LUA.call_msgpack("made_by_hand", &[0x90])?)
}

/// The arguments that the functions of `logins.lua` take.
fn users_and_functions(state: &State) -> Vec<u8> {
    // Before format 7, grant each function of a role to each user: older builds expect those grants and would recreate
    // them.
    let is_shared = state.format >= FORMAT_7;
    let mut args = Vec::new();
    write_array_len(&mut args, 5);
    write_users(state, &mut args);
    let of_roles = state.programs.functions();
    let mut granted = if is_shared { [BOX_INFO].into() } else { of_roles.clone() };
    granted.extend(endpoint::names().into_iter().filter(|name| endpoint::is_user_callable(name)));
    for names in [granted, of_roles, state.programs.native_functions()] {
        write_array_len(&mut args, names.len());
        names.iter().for_each(|name| write_str(&mut args, name));
    }
    write_bool(&mut args, is_shared);
    args
}

/// Appends `[[id, name, hash], ...]` for the users that log in to Tarantool, including `admin` once the catalog has its
/// password. A user whose password was removed gets an empty hash while it exists in Tarantool, so that its open
/// connections keep working.
fn write_users(state: &State, out: &mut Vec<u8>) {
    let is_kept = |id| state.format >= FORMAT_7 && id != ADMIN && session::user_exists(id).unwrap_or(false);
    let roles = state.access.roles.values().filter(|role| role.can_log_in);
    let users: Vec<_> = roles.filter(|role| hash_of(role).is_some() || is_kept(role.id)).collect();
    write_array_len(out, users.len());
    for role in users {
        write_array_len(out, 3);
        write_uint(out, role.id.into());
        write_str(out, &role.name);
        write_str(out, hash_of(role).map_or("", String::as_str));
    }
}

/// Checks that Tarantool can hold one more user, if the change may add one. Manually created users take slots that the
/// catalog does not know about.
///
/// Errors: `LimitExceeded` with their names.
pub fn check_user_limit(change: &AccessChange, state: &State) -> Result<()> {
    let gives_login = match change {
        AccessChange::CreateRole { can_log_in: true, verifier: Some(verifier), name, .. } => {
            verifier.chap_sha1.is_some().then_some(name)
        }
        AccessChange::AlterRole { can_log_in: Some(false), .. } => None,
        AccessChange::AlterRole { can_log_in: None, verifier: None, .. } => None,
        AccessChange::AlterRole { verifier: Some(verifier), .. } if verifier.chap_sha1.is_none() => None,
        AccessChange::AlterRole { name, .. } => Some(name),
        _ => None,
    };
    let logs_in = |role: &catalog::access::Role| role.can_log_in && hash_of(role).is_some();
    let Some(name) = gives_login.filter(|name| !state.access.role(name).is_ok_and(|role| logs_in(role))) else {
        return Ok(());
    };
    let mut names = manually_created_users()?;
    names.retain(|known| known != name);
    let logins = state.access.roles.values().filter(|role| role.id >= ROLE_ID_FIRST && logs_in(role)).count();
    if names.is_empty() || logins + names.len() < LOGINS_MAX {
        return Ok(());
    }
    let message = format!(
        "Tarantool supports at most {LOGINS_MAX} users that log in, including these that were created manually: {}",
        names.join(", ")
    );
    Err(Error::new(Code::LimitExceeded, message)
        .with_hint("drop them with box.schema.user.drop, or remove LOGIN from other users"))
}

fn hash_of(role: &catalog::access::Role) -> Option<&String> {
    role.verifier.as_ref().and_then(|verifier| verifier.chap_sha1.as_ref())
}

/// Waits until Tarantool's users match the catalog, provided that there is a master to write them.
///
/// Errors: `Timeout`; Tarantool's.
pub fn await_synced(node: &Node, deadline: Deadline) -> Result<()> {
    node.storage_changed.wait_until(deadline, "Tarantool's users", || {
        let state = node.state();
        let version = state.access.logins_version;
        if SEEN.get() == version || !has_master(node, &state) {
            return Some(Ok(()));
        }
        let args = users_and_functions(&state);
        let are_there = LUA.call_msgpack("has_users", &args).and_then(|answer| Reader::new(&answer).bool());
        are_there.map(|are_there| are_there.then(|| SEEN.set(version))).transpose()
    })?
}

fn has_master(node: &Node, state: &State) -> bool {
    let replicaset = state.topology.instances.get(&node.me.name).map(|record| &record.replicaset);
    let record = replicaset.and_then(|name| state.topology.replicasets.get(name));
    let master = record.and_then(|replicaset| replicaset.master.as_ref());
    master.and_then(|master| state.topology.instances.get(master)).is_some_and(|master| master.is_online())
}

/// Logs in a client of another protocol than IPROTO, with the same rules, delays and audit. `hash` is the chap-sha1
/// hash of the password that it has sent. Returns the user's id. Yields.
///
/// Errors: `AccessDenied`.
pub fn log_in(name: &str, hash: &str, peer: SocketAddr) -> Result<RoleId> {
    #[derive(Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Outcome {
        Id(RoleId),
        Refusal(String),
    }
    match decode(&internal::AUTHENTICATION.call_msgpack("log_in", &encode(&(name, hash, peer.to_string()))?)?)? {
        Outcome::Id(id) => Ok(id),
        Outcome::Refusal(reason) => Err(Error::new(Code::AccessDenied, reason)),
    }
}

/// Returns the verifier against which a SCRAM login is checked. It is a mock one if the user cannot log in with SCRAM.
/// Yields.
///
/// Errors: `NotReady` before this instance is a member.
pub fn scram_verifier(name: &str) -> Result<ScramVerifier> {
    let mock = mock_verifier(node::get()?, name)?;
    Ok(login_role(&latest::access_view()?.state, name).and_then(scram_of).unwrap_or(mock))
}

/// Returns the verifier against which a password must be checked, unless `hash` is the user's own. A user who has
/// another hash gets a mock one, so that all wrong passwords take the same time. Yields.
///
/// Errors: `NotReady` before this instance is a member.
pub fn verifier_instead_of_hash(name: &str, hash: &str) -> Result<Option<ScramVerifier>> {
    let has_hash = |role: &catalog::access::Role| !is_managed(role) || hash_of(role).is_some_and(|own| own == hash);
    // `log_in` catches up by itself, so the usual login does not do that twice.
    if login_role(&node::get()?.state(), name).is_some_and(has_hash) {
        return Ok(None);
    }
    let state = latest::access_view()?.state;
    let own = login_role(&state, name).filter(|role| hash_of(role).is_none()).and_then(scram_of);
    own.map_or_else(|| mock_verifier(node::get()?, name), Ok).map(Some)
}

pub fn has_only_verifier(state: &State, name: &str) -> bool {
    login_role(state, name).is_some_and(|role| role.id != ADMIN && hash_of(role).is_none())
}

/// Like `log_in_with_scram`, with the errors of `log_in`, so that they do not tell which kind of password a user has.
pub fn log_in_with_verifier(name: &str, proven: Option<&ScramVerifier>, peer: SocketAddr) -> Result<RoleId> {
    let denied = |message: String| Error::new(Code::AccessDenied, message);
    let id = log_in_with_scram(name, model::database::MAIN_ALIAS, proven, peer)
        .map_err(|error| denied(error.to_string()))?;
    id.ok_or_else(|| denied("the user name or the password is wrong".into()))
}

/// Like `log_in`, after a SCRAM exchange. `proven` is the verifier for which the client's proof was right. Returns None
/// if the user or the password is wrong. Yields.
///
/// Errors: `LimitExceeded` while too many logins are delayed; `AccessDenied` without the CONNECT privilege.
pub fn log_in_with_scram(
    name: &str,
    database: &str,
    proven: Option<&ScramVerifier>,
    peer: SocketAddr,
) -> Result<Option<RoleId>> {
    let peer = peer.to_string();
    let decide = || {
        let exists = login_role(&node::get()?.state(), name).is_some();
        let args = encode(&(name, exists, proven.is_some(), &peer))?;
        let refusal: Vec<String> = decode(&internal::AUTHENTICATION.call_msgpack("throttle", &args)?)?;
        if let Some(reason) = refusal.into_iter().next() {
            return Err(Error::new(Code::LimitExceeded, reason));
        }
        // Look the user up again: it may have changed during the SCRAM exchange or the login delay.
        let state = latest::access_view()?.state;
        match login_role(&state, name).filter(|role| proven.is_some() && scram_of(role).as_ref() == proven) {
            Some(role) => {
                // An unknown database is reported after the login.
                let known = state.database_for_user(database, name);
                known.map_or(Ok(()), |id| state.in_database(id).check_connect(role.id)).map(|()| Some(role.id))
            }
            None => Ok(None),
        }
    };
    let outcome = decide();
    record_login(name, &peer, matches!(outcome, Ok(Some(_))));
    outcome
}

fn login_role<'a>(state: &'a State, name: &str) -> Option<&'a catalog::access::Role> {
    state.access.find_role(name).map(|role| &**role).filter(|role| accepts_password(role))
}

/// Whether the role has LOGIN, and its password has not expired.
fn accepts_password(role: &catalog::access::Role) -> bool {
    role.can_log_in && role.valid_until_us.is_none_or(|until_us| postgres::session::now_us() < until_us)
}

fn mock_verifier(node: &Node, name: &str) -> Result<ScramVerifier> {
    // The cluster's id serves as the secret: it is random, the same on all instances, and unknown before a login.
    ScramVerifier::mock(name, &node.me.cluster_id)
}

fn scram_of(role: &catalog::access::Role) -> Option<ScramVerifier> {
    if !is_managed(role) {
        let node = node::get().ok()?;
        return CONFIGURED.with(|cell| cell.get_or_init(|| configured_verifier(node, &role.name)).clone());
    }
    ScramVerifier::parse(role.verifier.as_ref()?.scram_sha_256.as_ref()?)
}

/// Computes the verifier of the option `admin_password`, which applies until the catalog has a password for `admin`.
fn configured_verifier(node: &Node, name: &str) -> Option<ScramVerifier> {
    let (password, salt) = (node.config.admin_password.as_ref()?, mock_verifier(node, name).ok()?.salt);
    let made = verifier::from_password(password.as_bytes(), &salt.try_into().ok()?).ok()?;
    ScramVerifier::parse(&made.scram_sha_256?)
}

fn record_login(name: &str, peer: &str, is_accepted: bool) {
    let event = if is_accepted { "login" } else { "login refused" };
    audit::record(event, &[("user", name.into()), ("address", peer.into())]);
}

/// Whether a user whom `log_in` has accepted with this hash could still log in with it.
pub fn is_still_valid(state: &State, user: RoleId, hash: &str) -> bool {
    state.access.roles.get(&user).is_some_and(|role| !is_managed(role) || check_role(state, role, hash).is_ok())
}

/// Like `is_still_valid`, after `log_in_with_scram`.
pub fn is_verifier_still_valid(state: &State, user: RoleId, verifier: &ScramVerifier) -> bool {
    let role = state.access.roles.get(&user).filter(|role| accepts_password(role));
    role.is_some_and(|role| scram_of(role).as_ref() == Some(verifier) && state.check_connect(role.id).is_ok())
}

/// `core.check_login(name, hash)`, for `authentication.lua`: raises unless the catalog also accepts the user whom
/// Tarantool has just authenticated with this hash.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn check_login(l: *mut lua_State) -> c_int {
    // SAFETY: the strings are arguments and stay on the stack until this function returns.
    unsafe {
        crate::host::lua::return_bytes(l, || {
            let text = |index| bytes_arg(l, index).and_then(|bytes| std::str::from_utf8(bytes).ok());
            match (text(1), text(2)) {
                (Some(name), Some(hash)) => check(name, hash).map(|()| Vec::new()),
                _ => Err(Error::internal("a login has no user name")),
            }
        })
    }
}

/// `core.note_login(name, address, is_accepted)`, for `authentication.lua`: records a login in the audit.
///
/// # Safety
/// As `check_login`.
pub unsafe extern "C-unwind" fn note_login(l: *mut lua_State) -> c_int {
    // SAFETY: as above.
    unsafe {
        crate::host::lua::return_bytes(l, || {
            let text = |index| bytes_arg(l, index).map(String::from_utf8_lossy).unwrap_or_default().into_owned();
            record_login(&text(1), &text(2), text(3) == "yes");
            Ok(Vec::new())
        })
    }
}

fn check(name: &str, hash: &str) -> Result<()> {
    // Until this instance is a member it has no catalog, so only Tarantool checks the password.
    if node::get().is_err() {
        return Ok(());
    }
    let state = latest::access_view()?.state;
    let role = state.access.role(name).ok().filter(|role| role.id >= ROLE_ID_FIRST || role.id == ADMIN);
    role.filter(|role| is_managed(role)).map_or(Ok(()), |role| check_role(&state, role, hash))
}

/// Whether the catalog has the user's password. Until it has that of `admin`, Tarantool alone decides.
fn is_managed(role: &catalog::access::Role) -> bool {
    role.id != ADMIN || role.verifier.is_some()
}

fn check_role(state: &State, role: &catalog::access::Role, hash: &str) -> Result<()> {
    match accepts_password(role) && hash_of(role).is_some_and(|known| known == hash) {
        true => state.check_connect(role.id),
        false => Err(Error::new(Code::AccessDenied, "the password was changed, or the user may not log in any more")),
    }
}

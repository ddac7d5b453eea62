//! The Tarantool session of the running fiber, which is either a client's connection or an internal fiber, and the user
//! that the fiber acts as. A `PeerSession` takes the place of Tarantool's.

use super::PeerSession;
use crate::host::lua::internal;
use crate::host::{Space, fiber};
use model::Result;
use model::access::{ROLE_ID_FIRST, ROLE_ID_STEP};
use model::msgpack::{write_array_len, write_uint};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::{CStr, c_int};
use std::net::SocketAddr;
use tlua::AsLua;
use tlua::ffi::{self as lua, lua_CFunction, lua_State};
use wire::message::{decode, encode};

unsafe extern "C-unwind" {
    fn lua_tocfunction(l: *mut lua_State, index: c_int) -> Option<lua_CFunction>;
}

/// A function of `box.session` that returns a number, and a dedicated Lua thread to call it on.
#[derive(Clone, Copy)]
struct SessionGetter {
    function: lua_CFunction,
    thread: *mut lua_State,
}

tx_local! {
    static ID: Cell<Option<SessionGetter>> = const { Cell::new(None) };
    static USER: Cell<Option<SessionGetter>> = const { Cell::new(None) };
    static SOCKET: Cell<Option<SessionGetter>> = const { Cell::new(None) };
    /// The user that each fiber acts as, by fiber id, and the number of entries.
    static ACTING: RefCell<BTreeMap<usize, u32>> = const { RefCell::new(BTreeMap::new()) };
    static ACTING_COUNT: Cell<usize> = const { Cell::new(0) };
}

/// Returns the user that the running fiber acts as, if that overrides the connection's user.
#[inline]
pub(super) fn impersonated_user() -> Option<u32> {
    if ACTING_COUNT.get() == 0 { None } else { ACTING.with_borrow(|acting| acting.get(&fiber::id()).copied()) }
}

/// Runs `f` so that the calls it makes have the privileges of a user or role instead of those of the connection's user.
pub fn acting_as<T>(role: u32, f: impl FnOnce() -> T) -> T {
    /// Restores the previous user, also after a panic: another fiber may get the same id later.
    struct PreviousUser(usize, Option<u32>);
    impl Drop for PreviousUser {
        fn drop(&mut self) {
            set(self.0, self.1);
        }
    }
    fn set(fiber: usize, role: Option<u32>) -> Option<u32> {
        ACTING.with_borrow_mut(|acting| {
            let before = match role {
                Some(role) => acting.insert(fiber, role),
                None => acting.remove(&fiber),
            };
            ACTING_COUNT.set(acting.len());
            before
        })
    }
    let fiber = fiber::id();
    let _before = PreviousUser(fiber, set(fiber, Some(role)));
    f()
}

/// Returns `box.session.id()`, or 0 if it is unavailable. Call on the tx thread, after `box.cfg`.
pub fn id() -> u64 {
    PeerSession::current(PeerSession::id).or_else(|| call_getter(&ID, c"id")).unwrap_or(0)
}

/// Whether the running fiber works for a client whose connection is open.
pub fn is_connected() -> bool {
    socket().is_some()
}

/// The descriptor of the connection that the running fiber works for, while it is open.
pub fn socket() -> Option<u64> {
    PeerSession::current(PeerSession::socket)
        .unwrap_or_else(|| call_getter(&SOCKET, c"fd").filter(|socket| *socket > 0))
}

/// The address of the client of a Tarantool session, if that has an open TCP connection.
pub fn peer_of(id: u64) -> Option<SocketAddr> {
    let answer = internal::AUTHENTICATION.call_msgpack("peer", &encode(&[id]).ok()?).ok()?;
    decode::<Vec<&str>>(&answer).ok()?.first()?.parse().ok()
}

/// Returns the id of the logged-in user (`box.session.uid()`, which ignores setuid). That is `admin` for internal
/// fibers, and `guest` if it is unavailable. Call on the tx thread.
#[inline]
pub(super) fn logged_in_user() -> u32 {
    const GUEST: u64 = 0;
    PeerSession::current(PeerSession::user).unwrap_or_else(|| call_getter(&USER, c"uid").unwrap_or(GUEST) as u32)
}

/// Whether a Tarantool user id belongs to a cluster user, that is, a user created with SQL.
#[inline]
pub fn is_cluster_user(user: u32) -> bool {
    user >= ROLE_ID_FIRST && user.is_multiple_of(ROLE_ID_STEP)
}

/// Whether the user still exists in Tarantool: a connection can outlive its user.
///
/// Errors: Tarantool's.
pub fn user_exists(user: u32) -> Result<bool> {
    const USERS: Space = Space(304);
    let mut key = Vec::with_capacity(8);
    write_array_len(&mut key, 1);
    write_uint(&mut key, user.into());
    USERS.get(0, &key).map(|found| found.is_some())
}

#[inline]
fn call_getter(cache: &crate::host::TxLocal<Cell<Option<SessionGetter>>>, name: &CStr) -> Option<u64> {
    let source = cache.get().or_else(|| find(name))?;
    cache.set(Some(source));
    // SAFETY: the function leaves one number on the stack of a thread that nothing else uses, and does not yield.
    unsafe {
        (source.function)(source.thread);
        let number = lua::lua_tonumber(source.thread, -1);
        lua::lua_settop(source.thread, 0);
        Some(number as u64)
    }
}

fn find(name: &CStr) -> Option<SessionGetter> {
    let l = tarantool::lua_state().as_lua();
    // SAFETY: reads fields of tables that exist after `box.cfg`, and restores the stack. The registry keeps the thread
    // alive.
    unsafe {
        let top = lua::lua_gettop(l);
        lua::lua_getglobal(l, c"box".as_ptr());
        lua::lua_getfield(l, -1, c"session".as_ptr());
        lua::lua_getfield(l, -1, name.as_ptr());
        let source = lua_tocfunction(l, -1).map(|function| {
            let thread = lua::lua_newthread(l);
            lua::luaL_ref(l, lua::LUA_REGISTRYINDEX);
            SessionGetter { function, thread }
        });
        lua::lua_settop(l, top);
        source
    }
}

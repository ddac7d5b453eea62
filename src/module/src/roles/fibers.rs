//! Functions that a sandbox calls to supervise the fibers that its code starts, and to query the state of their role.

use super::loaded::LoadedRole;
use crate::host::lua::script::{self, LuaError};
use crate::host::lua::watchdog::{self, ProgramGroup};
use crate::host::lua::{return_bytes, uint_arg};
use crate::host::{context, fiber, guard};
use crate::node;
use model::{Code, Error};
use std::ffi::c_int;
use tlua::ffi::{self as lua, lua_State};

/// `core.supervise(function, key, group, is_connection)`: runs the body of a fiber under the watchdog, unless its group
/// is closed. Raises what the body raised, without the secrets of its role.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn supervise(l: *mut lua_State) -> c_int {
    // SAFETY: works on the stack of this call. Nothing with a destructor is alive when the error on top of it is
    // raised.
    unsafe {
        let (Some(key), Some(group)) = (uint_arg(l, 2).map(ProgramGroup), uint_arg(l, 3).map(ProgramGroup)) else {
            return 0;
        };
        let is_connection = lua::lua_toboolean(l, 4) != 0;
        lua::lua_settop(l, 1);
        let has_failed =
            group.is_open() && guard::catch_panic(|| Ok(run_body(l, key, group, is_connection))) != Ok(true);
        if has_failed { lua::lua_error(l) } else { 0 }
    }
}

/// Calls the function on the stack; returns whether it succeeded. On failure the error to raise is on top of the stack.
unsafe fn run_body(l: *mut lua_State, key: ProgramGroup, group: ProgramGroup, is_connection: bool) -> bool {
    let (role, mut original) = (LoadedRole::find(key), None);
    let connection = role.as_deref().filter(|_| is_connection).and_then(LoadedRole::register_connection);
    // SAFETY: guaranteed by the caller.
    let body =
        || unsafe { script::protected_call(l, 0) }.inspect_err(|raised| original = Some(raised.error.to_string()));
    let Err(LuaError { error, .. }) = watchdog::run_program(Some(group), body) else { return true };
    drop(connection);
    let scrub = |text: &str| role.as_ref().map_or_else(|| text.to_owned(), |role| role.mask_secrets(text));
    let is_interrupted = matches!(error.code, Code::LimitExceeded | Code::Cancelled);
    let text = scrub(&error.to_string());
    // Keep the original error object for `join`, unless it must be replaced or contains a secret.
    if original.is_none_or(|original| is_interrupted && original == "interrupted" || scrub(&original) != original) {
        // SAFETY: a C call has space for 20 values.
        unsafe { lua::lua_pushlstring(l, text.as_ptr().cast(), text.len()) };
    }
    if let Some(role) = role.filter(|_| !fiber::is_cancelled()) {
        log::error!("role {}: a fiber failed: {text}", role.manifest().name);
        role.fiber_failed(group, text);
    }
    false
}

/// `core.group_state(group)`: `open`, `closed`, or `retiring` when another version takes the new calls of its role.
///
/// # Safety
/// As `supervise`.
pub unsafe extern "C-unwind" fn group_state(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe {
        return_bytes(l, || {
            let state = match uint_arg(l, 1).map(ProgramGroup).ok_or_else(|| Error::internal("bad fiber group id"))? {
                group if !group.is_open() => "closed",
                group if LoadedRole::find(group.root()).is_some_and(|role| role.is_retiring.get()) => "retiring",
                _ => "open",
            };
            Ok(state.into())
        })
    }
}

/// `core.caller()`: the name of the user who called the running function, or an empty string.
///
/// # Safety
/// As `supervise`.
pub unsafe extern "C-unwind" fn caller(l: *mut lua_State) -> c_int {
    let name = || {
        let state = node::get()?.state();
        let user = context::caller().and_then(|caller| state.access.roles.get(&caller));
        Ok(user.map(|user| user.name.as_bytes().to_vec()).unwrap_or_default())
    };
    // SAFETY: `l` comes from Lua.
    unsafe { return_bytes(l, name) }
}

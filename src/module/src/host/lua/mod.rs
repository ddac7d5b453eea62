//! Everything that runs Lua: scripts, sandboxes, the watchdog and the memory limit. This file has the helpers for C
//! functions that Lua calls, and builds the table that `require('picodata.core')` returns.
//!
//! Errors are raised with `luaT_error`, which unwinds through C frames: no value with a destructor may be alive then.

pub mod decoder;
pub mod internal;
pub mod memory_limit;
pub mod sandbox;
pub mod script;
pub mod traceback;
pub mod watchdog;

use super::tuple::Tuple;
use super::{endpoint, error, guard};
use model::{Code, Error, Result};
use std::ffi::{CStr, c_char, c_int};
use tarantool::ffi::tarantool::BoxTuple;
use tlua::ffi::{self as lua, lua_CFunction, lua_State};

unsafe extern "C-unwind" {
    /// Raises Tarantool's last error as a Lua error; does not return.
    fn luaT_error(l: *mut lua_State) -> c_int;
    /// Returns the tuple at a stack index, or null.
    fn luaT_istuple(l: *mut lua_State, index: c_int) -> *mut BoxTuple;
}

/// The body of the module's `luaopen_` function: prepares the module `host` and returns a table with these functions.
///
/// # Safety
/// `l` is the state that Tarantool passed in.
pub unsafe fn open_lua_module(l: *mut lua_State, functions: &[(&CStr, lua_CFunction)]) -> c_int {
    // SAFETY: one slot for the table and one for a function; a new C call has at least 20. Nothing with a destructor
    // is alive when the error is raised.
    unsafe {
        if guard::run_at_ffi_boundary(super::init) != 0 {
            return luaT_error(l);
        }
        lua::lua_createtable(l, 0, functions.len() as c_int);
        for (name, function) in functions {
            lua::lua_pushcclosure(l, *function, 0);
            lua::lua_setfield(l, -2, name.as_ptr());
        }
        1
    }
}

/// Runs `f` as the body of a Lua C function whose only argument is a Lua function. `f` gets a closure that calls that
/// function and returns false if it raised. The first result is left on the stack; a Lua error is raised again.
///
/// # Safety
/// As `return_bytes`.
pub unsafe fn with_function_arg(l: *mut lua_State, f: impl FnOnce(&mut dyn FnMut() -> bool) -> Result<()>) -> c_int {
    let mut raised_at = None;
    let result = guard::catch_panic(|| {
        // SAFETY: reads the stack of this call.
        if unsafe { lua::lua_gettop(l) != 1 || lua::lua_type(l, 1) != lua::LUA_TFUNCTION } {
            return Err(Error::new(Code::Argument, "expected one argument, a function without parameters"));
        }
        // SAFETY: the function is on the stack, and whatever it raises stops at `lua_pcall`.
        f(&mut || {
            raised_at = unsafe { traceback::protected_call(l, 0) }.err();
            raised_at.is_none()
        })
    });
    let Err(error) = result else { return 1 };
    let has_raised = raised_at.is_some();
    match raised_at.take() {
        // SAFETY: the function's error is on top of the stack.
        Some(traceback) => unsafe { traceback::attach_to_error(l, traceback) },
        None => _ = error::raise(&error),
    }
    drop((error, raised_at));
    // SAFETY: the error is on the stack or in Tarantool's diagnostics; nothing with a destructor is alive.
    unsafe { if has_raised { lua::lua_error(l) } else { luaT_error(l) } }
}

/// Runs `f` as the body of a Lua C function that returns one string of bytes, or raises.
///
/// # Safety
/// `l` is the state that Tarantool passed in; `f` may yield but not raise a Lua error.
pub unsafe fn return_bytes(l: *mut lua_State, f: impl FnOnce() -> Result<Vec<u8>>) -> c_int {
    if unsafe { push_bytes(l, f) } {
        return 1;
    }
    // SAFETY: the error was set by `push_bytes`, and everything of ours has been dropped.
    unsafe { luaT_error(l) }
}

/// Leaves the bytes on the stack and returns true, or raises the error in Tarantool's diagnostics and returns false.
unsafe fn push_bytes(l: *mut lua_State, f: impl FnOnce() -> Result<Vec<u8>>) -> bool {
    match guard::catch_panic(f) {
        // SAFETY: pointer and length describe `bytes`, which Lua copies.
        Ok(bytes) => unsafe {
            lua::lua_pushlstring(l, bytes.as_ptr().cast(), bytes.len());
            true
        },
        Err(e) => {
            error::raise(&e);
            false
        }
    }
}

/// The string argument at `index`, without converting numbers. Valid while it stays on the Lua stack.
///
/// # Safety
/// `l` is the state that Tarantool passed in, and the result is not used after the C function returns.
pub unsafe fn bytes_arg<'a>(l: *mut lua_State, index: c_int) -> Option<&'a [u8]> {
    // SAFETY: the type is checked, so the pointer is not null and the string is not changed.
    unsafe {
        if lua::lua_type(l, index) != lua::LUA_TSTRING {
            return None;
        }
        let mut len = 0;
        let start: *const c_char = lua::lua_tolstring(l, index, &mut len);
        Some(std::slice::from_raw_parts(start.cast(), len))
    }
}

/// The argument at `index`, if it is a non-negative integer.
///
/// # Safety
/// `l` is the state that Tarantool passed in.
pub unsafe fn uint_arg(l: *mut lua_State, index: c_int) -> Option<u64> {
    // SAFETY: reads a value of the stack; the type is checked.
    unsafe {
        if lua::lua_type(l, index) != lua::LUA_TNUMBER {
            return None;
        }
        let number = lua::lua_tonumber(l, index);
        (number >= 0.0 && number.fract() == 0.0).then_some(number as u64)
    }
}

/// The tuple argument at `index`.
///
/// # Safety
/// `l` is the state that Tarantool passed in.
pub unsafe fn tuple_arg(l: *mut lua_State, index: c_int) -> Option<Tuple> {
    // SAFETY: Tarantool returns null or a tuple that lives as long as it is on the stack.
    unsafe { Tuple::from_ptr(luaT_istuple(l, index)) }
}

/// `core.call(name, arguments as one MessagePack array) -> the reply's MessagePack`; raises the function's error.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn call(l: *mut lua_State) -> c_int {
    // SAFETY: the strings are arguments 1 and 2 and stay on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let (Some(name), Some(args)) = (bytes_arg(l, 1), bytes_arg(l, 2)) else {
                return Err(Error::new(Code::Argument, "core.call takes a name and the arguments as MessagePack"));
            };
            let name =
                std::str::from_utf8(name).map_err(|_| Error::new(Code::Argument, "function name is not UTF-8"))?;
            let endpoint = endpoint::find(name).ok_or_else(|| endpoint::not_registered_error(name))?;
            watchdog::throttle_if_yielded(|| endpoint.run(args))
        })
    }
}

/// The body of a Lua C function that takes MessagePack arguments and runs `handler` behind the checks, the audit and
/// the drain of the endpoint `name`.
///
/// # Safety
/// `l` is the state that Tarantool passed in.
pub unsafe fn call_with_handler(l: *mut lua_State, name: &str, handler: endpoint::Handler) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let args = bytes_arg(l, 1).ok_or_else(|| Error::internal("the arguments are not MessagePack"))?;
            let endpoint = endpoint::find(name).ok_or_else(|| endpoint::not_registered_error(name))?;
            watchdog::throttle_if_yielded(|| endpoint.run_with(handler, args))
        })
    }
}

//! The module's lowest layers (`host`, `net`, `bridge`) as a separate library, with test endpoints for `test_floor.py`.
//!
//! It is compiled from the module's sources, because a test executable cannot link code that needs Tarantool's symbols.

#[macro_use]
#[path = "../../../src/module/src/host/mod.rs"]
pub mod host;

#[path = "../../../src/module/src/bridge/mod.rs"]
pub mod bridge;
#[path = "../../../src/module/src/net/mod.rs"]
pub mod net;

mod try_bridge;
mod try_host;
mod try_net;

use std::ffi::c_int;
use tlua::ffi::lua_State;

/// The library is loaded in place of the core.
///
/// # Safety
/// Called by Lua only, on the tx thread.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn luaopen_picodata_core(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    let results = unsafe { host::lua::open_lua_module(l, &[(c"call", host::lua::call)]) };
    host::inbox::start().expect("a fiber for the inbox");
    try_host::register();
    try_net::register();
    try_bridge::register();
    results
}

//! The environment in which one version of a role or of a Lua procedure runs. Its key is the number of its `Group`.
//!
//! | | |
//! |---|---|
//! | `sandbox.lua` | globals, libraries, fibers and log lines |
//! | `modules.lua` | the files of a role, `require` and `package` |
//! | `c_types.lua` | FFI declarations and metatypes, which LuaJIT keeps for the whole process |
//! | `listeners.lua` | the sockets of `socket.tcp_server`, which are handed over from one version to the next |
//! | `sizes.lua` | an estimate of the memory that a sandbox holds |

use super::memory_limit;
use super::return_bytes;
use super::script::{self, Arg, INTERNAL, LuaError, PROGRAM_HELPERS, Script};
use super::watchdog::{self, ProgramGroup};
use crate::host::{context, fiber, guard};
use model::msgpack::Reader;
use model::{Code, Error, Result};
use std::ffi::c_int;
use tlua::ffi::{self as lua, lua_State};

static MODULES: Script =
    Script { name: c"=picodata.modules", source: include_str!("modules.lua"), uses: &[&PROGRAM_HELPERS] };
static C_TYPES: Script = Script { name: c"=picodata.c_types", source: include_str!("c_types.lua"), uses: &[] };
static LISTENERS: Script =
    Script { name: c"=picodata.listeners", source: include_str!("listeners.lua"), uses: &[&INTERNAL] };
static SIZES: Script = Script { name: c"=picodata.sizes", source: include_str!("sizes.lua"), uses: &[] };
pub static LUA: Script = Script {
    name: c"=picodata.sandbox",
    source: include_str!("sandbox.lua"),
    uses: &[&INTERNAL, &PROGRAM_HELPERS, &MODULES, &C_TYPES, &LISTENERS, &SIZES],
};

/// Creates the sandbox of a group. `kind` is `role` or `procedure`.
pub fn open(group: ProgramGroup, kind: &str, name: &str) -> Result<(), LuaError> {
    LUA.call(c"open", &[Arg::Number(group.0), kind.into(), name.into()]).map(drop)
}

/// Interrupts all programs of a sandbox and frees it. Its ports stay open until `release_ports`. Does not yield.
pub fn close(group: ProgramGroup) {
    group.close();
    if let Err(raised) = LUA.call(c"close", &[Arg::Number(group.0)]) {
        log::error!("a sandbox was not freed: {}", raised.error);
    }
}

/// Closes the ports of a role or procedure on which none of its versions listens any more. Does not yield.
pub fn release_ports(kind: &str, name: &str) {
    if let Err(raised) = LUA.call(c"release_ports", &[kind.into(), name.into()]) {
        log::error!("{kind} {name}: its ports were not closed: {}", raised.error);
    }
}

/// All sandboxes with the bytes that they hold, the largest first. Yields.
pub fn memory_by_sandbox() -> Result<Vec<(ProgramGroup, usize)>> {
    let answer = LUA.call(c"sizes", &[Arg::Number(memory_limit::limit() as u64)])?;
    let mut reader = Reader::new(&answer);
    let count = reader.array_len()? / 2;
    let mut sizes =
        (0..count).map(|_| Ok((ProgramGroup(reader.uint()?), reader.uint()? as usize))).collect::<Result<Vec<_>>>()?;
    sizes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    Ok(sizes)
}

/// Runs two garbage collection cycles in slices; the first may have begun before the garbage was created. Returns the
/// lowest memory usage seen meanwhile, because programs start to use memory as soon as it is freed.
pub fn collect_garbage() -> Result<usize> {
    let mut fewest = usize::MAX;
    LUA.call(c"flush_traces", &[])?;
    for _ in 0..2 {
        while LUA.call(c"collect", &[])?.is_empty() {
            fewest = fewest.min(script::memory_bytes());
            fiber::sleep_zero();
        }
    }
    Ok(fewest.min(script::memory_bytes()))
}

/// `core.group()`: the running program's group and the key of its sandbox, or nothing.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn group(l: *mut lua_State) -> c_int {
    let Some(group) = ProgramGroup::current() else { return 0 };
    // SAFETY: a C call has space for 20 results.
    unsafe {
        lua::lua_pushnumber(l, group.0 as f64);
        lua::lua_pushnumber(l, group.root().0 as f64);
    }
    2
}

/// `core.task()`: the name and id of the task that the fiber works on, or an empty string.
///
/// # Safety
/// As `group`.
pub unsafe extern "C-unwind" fn task(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe { return_bytes(l, || Ok(context::task().unwrap_or_default().into_bytes())) }
}

/// `core.throttle_after_wake()`, for `sandbox.lua`: calls the watchdog's function of that name.
///
/// # Safety
/// As `group`.
pub unsafe extern "C-unwind" fn throttle_after_wake(_: *mut lua_State) -> c_int {
    let _ = guard::catch_panic(|| {
        watchdog::throttle_after_wake();
        Ok(())
    });
    0
}

/// `core.check_stack()`: raises when a program has nearly used up its fiber's stack. LuaJIT checks only Lua's own.
///
/// # Safety
/// As `group`.
pub unsafe extern "C-unwind" fn check_stack(l: *mut lua_State) -> c_int {
    if watchdog::has_stack_left() {
        return 0;
    }
    let overflow = || Error::new(Code::LimitExceeded, "stack overflow in a recursion through gsub, sort or coroutines");
    // SAFETY: `l` comes from Lua.
    unsafe { return_bytes(l, || Err(overflow())) }
}

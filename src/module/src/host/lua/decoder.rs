//! Keeps MessagePack that would crash Tarantool's Lua decoder away from it. The decoder recurses without a limit, and
//! in old versions it trusts the lengths inside extensions.
//!
//! picodata calls `check` before it passes a client's bytes to Lua. For IPROTO's CALL and EVAL, Tarantool does that
//! itself, always through the method `dump_lua` of a MessagePack port. `guard_requests` puts `check` before that
//! method, which covers every Lua function: with or without a body, in `_func` or only global.

use super::luaT_error;
use crate::host::raw_memory::{CheckedMemory, MemoryReader};
use crate::host::{guard, symbols, version};
use model::{Result, nested};
use std::ffi::c_int;
use std::sync::{LazyLock, OnceLock};
use tlua::ffi::lua_State;

/// `mode` is a `bool` in Tarantool 2 and an enum later. Both are passed on in the same register.
type DumpMethod = unsafe extern "C-unwind" fn(port: *mut Port, l: *mut lua_State, mode: c_int);

/// The position of `dump_lua` in the method table of a port.
const DUMP_LUA: usize = 2;

/// The beginning of `struct port_msgpack`. Ports of other kinds share only the first field with it.
#[repr(C)]
pub(in crate::host) struct Port {
    pub methods: *const usize,
    data: *const u8,
    len: u32,
}

static ORIGINAL_DUMP: OnceLock<DumpMethod> = OnceLock::new();
static TRUSTS_EXTENSIONS: LazyLock<bool> = LazyLock::new(|| !version::validates_extensions());

/// Checks that Lua can decode a value.
///
/// Errors: `LimitExceeded` when it nests too deep; `Argument` when it is malformed.
pub fn check(bytes: &[u8]) -> Result<()> {
    nested::check_depth(bytes)?;
    if *TRUSTS_EXTENSIONS && !bytes.is_empty() { nested::check_extensions(bytes) } else { Ok(()) }
}

/// Makes Tarantool check the arguments of each request that runs Lua. Call before a client connects.
pub fn guard_requests() {
    if ORIGINAL_DUMP.get().is_none() && replace_dump_method().is_none() {
        log::warn!("unknown Tarantool build: deeply nested arguments to a Lua function can crash it");
    }
}

fn replace_dump_method() -> Option<()> {
    let [methods, original] = symbols::msgpack_port_addresses()?;
    let entry = methods + DUMP_LUA * size_of::<usize>();
    // SAFETY: the entry is replaced only if it holds the expected function, and by one of the same type.
    unsafe {
        CheckedMemory.read::<usize>(entry).filter(|found| *found == original)?;
        ORIGINAL_DUMP.set(symbols::as_function_pointer(original)).ok()?;
        CheckedMemory::write_constant(entry, checked_dump as DumpMethod as usize)
    }
}

unsafe extern "C-unwind" fn checked_dump(port: *mut Port, l: *mut lua_State, mode: c_int) {
    // SAFETY: the port holds MessagePack. The original method raises Lua errors too, and nothing with a destructor is
    // alive here.
    unsafe {
        if guard::run_at_ffi_boundary(|| check(std::slice::from_raw_parts((*port).data, (*port).len as usize))) != 0 {
            luaT_error(l);
        } else if let Some(dump) = ORIGINAL_DUMP.get() {
            dump(port, l, mode);
        }
    }
}

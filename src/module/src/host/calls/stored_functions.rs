//! Calls over IPROTO of stored Lua functions, such as `conn:call('shop.total', ...)`. A role's function is such a
//! function in `_func`, whose body calls `picodata.role.call`. Tarantool encodes the result itself, and before
//! Tarantool 3 it encodes binary data as a string, which no Lua code can avoid.
//!
//! All stored Lua functions with a body share one method table. `install` replaces its `call` method with one that
//! replies with the original MessagePack when a role's result has binary data.

use crate::host::lua::decoder::Port;
use crate::host::raw_memory::{CheckedMemory, MemoryReader};
use crate::host::{error, reply, symbols, version};
use model::nested;
use std::cell::Cell;
use std::ffi::c_int;
use std::sync::OnceLock;
use tarantool::ffi::tarantool::box_return_mp;

type CallMethod = unsafe extern "C-unwind" fn(function: *mut Function, args: *mut Port, result: *mut Port) -> c_int;

/// The beginning of `struct func`.
#[repr(C)]
struct Function {
    definition: usize,
    /// The pointer to the function's vtable, whose first entry is `call`.
    methods: usize,
}

/// The position of `destroy` in the method table of a port, before Tarantool 3.
const DESTROY: usize = 6;

/// The functions of Tarantool that are used here.
struct Host {
    call: CallMethod,
    function_by_name: unsafe extern "C" fn(*const u8, u32) -> *mut Function,
    create_c_port: unsafe extern "C" fn(*mut Port),
    /// The method table by which a port of MessagePack is recognized.
    msgpack_port_methods: usize,
}

static HOST: OnceLock<Host> = OnceLock::new();

tx_local! {
    /// The number of running IPROTO calls.
    static CALLS: Cell<usize> = const { Cell::new(0) };
    /// The function of the `picodata.role.call` that has just returned, and its result, if that has binary data.
    static BINARY_RESULT: Cell<Option<(*mut Function, Vec<u8>)>> = const { Cell::new(None) };
}

/// Replaces the `call` method of stored Lua functions. Call after `box.cfg`.
pub fn install() {
    if !version::has_varbinary_in_lua() && HOST.get().is_none() && replace_call_method().is_none() {
        log::warn!("unknown Tarantool build: the functions of roles return binary data as strings");
    }
}

fn replace_call_method() -> Option<()> {
    let [function_by_name, create_c_port] = symbols::stored_function_api_addresses()?;
    let [msgpack_port_methods, _] = symbols::msgpack_port_addresses()?;
    // SAFETY: the symbols are functions of these types in all versions. The reads and the write that depend on the
    // layout go through the kernel, which rejects invalid addresses.
    unsafe {
        let function_by_name: unsafe extern "C" fn(*const u8, u32) -> *mut Function =
            symbols::as_function_pointer(function_by_name);
        // Each Tarantool has a stored Lua function of this name.
        let sample = function_by_name(b"LUA".as_ptr(), 3);
        let methods: usize = CheckedMemory.read(sample as usize + std::mem::offset_of!(Function, methods))?;
        let original: usize = CheckedMemory.read(methods)?;
        let host = Host {
            call: symbols::as_function_pointer(original),
            function_by_name,
            create_c_port: symbols::as_function_pointer(create_c_port),
            msgpack_port_methods,
        };
        HOST.set(host).ok()?;
        CheckedMemory::write(methods, call as CallMethod as usize)
    }
}

/// Saves the result that `picodata.role.call` is about to return. No fiber switch happens before the stored function
/// that made the call has returned too.
pub fn save_result(function: &str, result: &[u8]) {
    let Some(host) = HOST.get().filter(|_| CALLS.get() > 0) else { return };
    // SAFETY: looks up a name of this length.
    let stored = || unsafe { (host.function_by_name)(function.as_ptr(), function.len() as u32) };
    BINARY_RESULT.set(nested::has_binary(result).then(|| (stored(), result.to_vec())));
}

unsafe extern "C-unwind" fn call(function: *mut Function, args: *mut Port, result: *mut Port) -> c_int {
    let Some(host) = HOST.get() else { return -1 };
    // SAFETY: Tarantool passes a function and two ports.
    unsafe {
        if (*args).methods as usize != host.msgpack_port_methods {
            return (host.call)(function, args, result);
        }
        CALLS.set(CALLS.get() + 1);
        let status = (host.call)(function, args, result);
        CALLS.set(CALLS.get() - 1);
        match BINARY_RESULT.take() {
            Some((of, bytes)) if status == 0 && of == function => replace_result(host, result, &bytes),
            _ => status,
        }
    }
}

/// Turns a port of Lua values into one that holds this MessagePack.
unsafe fn replace_result(host: &Host, mut port: *mut Port, bytes: &[u8]) -> c_int {
    // SAFETY: a port has space for any kind of port, and the context of a C function begins with a pointer to its port.
    unsafe {
        let destroy: unsafe extern "C" fn(*mut Port) = symbols::as_function_pointer(*(*port).methods.add(DESTROY));
        destroy(port);
        (host.create_c_port)(port);
        let (context, range) = ((&raw mut port).cast(), bytes.as_ptr_range());
        reply::omit_outer_array(context);
        match box_return_mp(context, range.start.cast(), range.end.cast()) {
            0 => 0,
            _ => error::raise(&error::last()),
        }
    }
}

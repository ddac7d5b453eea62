//! Makes the reply of a C procedure look like that of a Lua function.
//!
//! Tarantool 2.6 wraps the result of a C procedure in an extra array, so a client would see `[[value]]` where a Lua
//! function gives `[value]`. To avoid that, the port that collects the reply gets a method table in which the wrapping
//! method is replaced by its older variant, which does not wrap.
//!
//! The layout is checked once against symbols that Tarantool exports. Later versions export none of them, and
//! `box_cfg.lua` configures them not to wrap.

use crate::host::symbols::exported_address;
use std::ffi::c_void;
use std::sync::OnceLock;
use tarantool::ffi::tarantool::BoxFunctionCtx;

const METHODS: usize = 7;
const DUMP_MSGPACK: usize = 0;
const DUMP_MSGPACK_16: usize = 1;
const DUMP_LUA: usize = 2;
const GET_VDBEMEM: usize = 5;

type Methods = [usize; METHODS];

/// Returns the address of Tarantool's method table `port_c_vtab`; None in versions that do not wrap a C procedure's
/// result in an extra array.
fn own_methods() -> Option<usize> {
    static OWN: OnceLock<Option<usize>> = OnceLock::new();
    *OWN.get_or_init(|| exported_address(c"port_c_vtab"))
}

/// The context that Tarantool passes to a call, and the first field of the port that it points to.
#[repr(C)]
struct Context {
    port: *mut Port,
}

#[repr(C)]
struct Port {
    methods: *const c_void,
}

/// Returns a method table for Tarantool's reply port that does not wrap results in an extra array; None when
/// Tarantool's table has an unknown layout.
fn flat_methods() -> Option<&'static Methods> {
    static FLAT: OnceLock<Option<Methods>> = OnceLock::new();
    FLAT.get_or_init(|| {
        // SAFETY: a constant table of Tarantool, which has at least this size in the versions that export it.
        let mut methods = unsafe { *(own_methods()? as *const Methods) };
        let is_known = exported_address(c"port_c_dump_lua") == Some(methods[DUMP_LUA])
            && exported_address(c"port_c_get_vdbemem") == Some(methods[GET_VDBEMEM]);
        methods[DUMP_MSGPACK] = methods[DUMP_MSGPACK_16];
        is_known.then_some(methods)
    })
    .as_ref()
}

/// Makes the reply to this call arrive without the extra array.
///
/// # Safety
/// `context` is that of a call which is still running.
pub unsafe fn omit_outer_array(context: *mut BoxFunctionCtx) {
    let Some(flat) = flat_methods() else { return };
    // SAFETY: the context begins with a pointer to the port, and the port with a pointer to its methods. These are
    // checked to be a C procedure's before they are replaced by a static table of the same layout.
    unsafe {
        let port = (*context.cast::<Context>()).port;
        if Some((*port).methods as usize) == own_methods() {
            (*port).methods = std::ptr::from_ref(flat).cast();
        }
    }
}

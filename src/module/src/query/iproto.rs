//! Handles IPROTO's native SQL request, the `execute` of connectors. Tarantool 2.11 and later allow overriding its
//! handler, which `lua/picodata/iproto.lua` does. The request enters through the endpoint `picodata.sql`, so
//! it is authorized, audited and drained in the same way, and only its reply is encoded differently.

use crate::host::lua::{bytes_arg, return_bytes};
use crate::host::{Call, endpoint};
use model::msgpack::write_str;
use model::{Error, Result};
use sql::result::StatementResult;
use std::ffi::c_int;
use tlua::ffi::lua_State;
use wire::execute::arguments;

/// `core.execute(body)`, for `iproto.lua`: returns the body of the reply, or for BEGIN the handle, as MessagePack.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn execute(l: *mut lua_State) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let body = bytes_arg(l, 1).ok_or_else(|| Error::internal("execute was called without its body"))?;
            let sql = endpoint::find("picodata.sql").ok_or_else(|| endpoint::not_registered_error("picodata.sql"))?;
            sql.run_with(serve, &arguments(body)?)
        })
    }
}

fn serve(call: &mut Call<'_>) -> Result<()> {
    match super::execute_call(call)? {
        // The reply to `execute` has no place for a handle, so the override gives it to the request's stream.
        StatementResult::Begun(id) => {
            let mut handle = Vec::new();
            write_str(&mut handle, &id.to_string());
            call.reply(&handle)
        }
        result => call.reply(&result.into_iproto_body()),
    }
}

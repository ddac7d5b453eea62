//! Handles IPROTO's native SQL request, the `execute` of connectors. Tarantool 2.11 and later allow overriding its
//! handler (`override_execute` in `host/lua/setup.lua`).
//! The request enters through the endpoint `picodata.sql`, so that it is authorized, audited and drained in the same way.

use crate::host::lua::{bytes_arg, return_bytes};
use crate::host::{Call, endpoint};
use model::msgpack::{Reader, write_array_len};
use model::{Code, Error, Result};
use std::ffi::c_int;
use tlua::ffi::lua_State;

/// IPROTO's keys.
const SQL_TEXT: u64 = 0x40;
const SQL_BIND: u64 = 0x41;
/// `core.execute(body)`, for `setup.lua`.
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
    let result = super::execute_call(call)?;
    call.reply(&result.into_iproto_body())
}

/// Converts the request body to the arguments of `picodata.sql`.
///
/// Errors: `Argument` for a prepared statement.
fn arguments(body: &[u8]) -> Result<Vec<u8>> {
    let (mut text, mut params) = (None, &[0x90][..]);
    let mut reader = Reader::new(body);
    for _ in 0..reader.map_len()? {
        match reader.uint()? {
            SQL_TEXT => text = Some(reader.raw()?),
            SQL_BIND => params = reader.raw()?,
            _ => reader.skip()?,
        }
    }
    let text = text.ok_or_else(|| {
        Error::new(Code::Argument, "execute takes the text of a statement, not the number of a prepared one")
            .with_hint("send the SQL text: compiled statements are cached")
    })?;
    let mut args = Vec::with_capacity(text.len() + params.len() + 1);
    write_array_len(&mut args, 2);
    args.extend_from_slice(text);
    args.extend_from_slice(params);
    Ok(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn execute_requests_are_translated_from_iproto() {
        let body = [&[0x82, 0x40, 0xa1][..], b"x", &[0x41, 0x91, 7]].concat();
        assert_eq!(arguments(&body).unwrap(), [0x92, 0xa1, b'x', 0x91, 7]);
        assert_eq!(arguments(&[0x81, 0x43, 1]).unwrap_err().code, Code::Argument);
    }
}

//! Calls from Rust into the library's own embedded Lua functions, such as those in `setup.lua`.
//!
//! Arguments and results are passed as MessagePack, so that one bridge, `internal.lua`, serves all functions. A Lua
//! error is returned as a `model::Error` with Tarantool's message.

use super::script::{Arg, INTERNAL, LuaError};
use model::{Code, Error, Result, nested};
use std::ffi::CStr;

/// The chunks that the watchdog does not interrupt. Tarantool calls the triggers of `setup.lua` without the bridge.
pub(super) const UNINTERRUPTED: [&CStr; 2] = [c"=picodata.own", c"picodata.setup"];

/// An embedded Lua chunk that returns a table of functions.
pub struct LuaChunk {
    pub name: &'static str,
    pub source: &'static str,
}

/// Calls `setup.<name>` with the elements of the MessagePack array `args` (8 at most). May yield.
///
/// Errors: `Storage` with Tarantool's message; `LimitExceeded` for arguments that nest too deeply.
pub fn call(name: &str, args: &[u8]) -> Result<Vec<u8>> {
    call_in(&LuaChunk { name: "picodata.setup", source: include_str!("setup.lua") }, name, args)
}

/// Like `call`, for a function of another chunk.
pub fn call_in(chunk: &LuaChunk, name: &str, args: &[u8]) -> Result<Vec<u8>> {
    nested::check_depth(args)?;
    let call = || {
        let failed = |raised: LuaError| Error::new(Code::Storage, raised.error.message);
        INTERNAL.call(c"call", &[chunk.name.into(), name.into(), Arg::Bytes(args)]).map_err(failed)
    };
    let result = call()?;
    if !result.is_empty() {
        return Ok(result);
    }
    let loaded = INTERNAL.call(c"load", &[chunk.name.into(), chunk.source.into()]);
    loaded.map_err(|raised| Error::internal(format!("cannot load picodata's embedded Lua code: {}", raised.error)))?;
    call()
}

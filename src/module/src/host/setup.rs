//! Calls from Rust into the few Lua functions that this module carries with it, such as those of `setup.lua`.
//!
//! Arguments and results travel as MessagePack, so that one bridge, `own.lua`, serves all functions; a Lua error comes back
//! as a `model::Error` with Tarantool's words.

use super::script::{Arg, OWN, Raised};
use model::{Code, Error, Result, nested};
use std::ffi::CStr;

/// The chunks that the watchdog does not interrupt. Tarantool calls the triggers of `setup.lua` without the bridge.
pub(super) const UNINTERRUPTED: [&CStr; 2] = [c"=picodata.own", c"picodata.setup"];

/// A Lua text that returns a table of functions.
pub struct Part {
    pub name: &'static str,
    pub source: &'static str,
}

/// Calls `setup.<name>` with the elements of the MessagePack array `args` (8 at most). May yield.
///
/// Errors: `Storage` with Tarantool's words; `LimitExceeded` for arguments that nest too deep.
pub fn call(name: &str, args: &[u8]) -> Result<Vec<u8>> {
    call_in(&Part { name: "picodata.setup", source: include_str!("setup.lua") }, name, args)
}

/// The same for a function of another part.
pub fn call_in(part: &Part, name: &str, args: &[u8]) -> Result<Vec<u8>> {
    nested::check_depth(args)?;
    let call = || {
        let failed = |raised: Raised| Error::new(Code::Storage, raised.error.message);
        OWN.call(c"call", &[part.name.into(), name.into(), Arg::Bytes(args)]).map_err(failed)
    };
    let result = call()?;
    if !result.is_empty() {
        return Ok(result);
    }
    let loaded = OWN.call(c"load", &[part.name.into(), part.source.into()]);
    loaded.map_err(|raised| Error::internal(format!("the Lua part of the module: {}", raised.error)))?;
    call()
}

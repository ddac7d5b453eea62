//! Calls from Rust into the few Lua functions that this module carries with it, such as those of `setup.lua`.
//!
//! Arguments and results travel as MessagePack, so that one bridge serves all functions; a Lua error comes back as a
//! `model::Error` with Tarantool's words.

use model::{Code, Error, Result};
use tlua::{AnyLuaString, LuaFunction};

/// Keeps the functions in `package.loaded`, so that the text is parsed once a process. They are interpreted: they run
/// rarely, and the JIT makes wrong code of some loops, which shows only once a process has run them often enough.
const BRIDGE: &str = r#"
    local name, args, part, source = ...
    local loaded = package.loaded
    local functions = loaded[part]
    if functions == nil then
        local chunk = loadstring(source, part)
        jit.off(chunk, true)
        functions = chunk()
        loaded[part] = functions
    end
    local msgpack = require('msgpack')
    local ok, result = pcall(functions[name], unpack(msgpack.decode(args), 1, 8))
    if ok then
        return true, msgpack.encode(result), ''
    end
    return false, '', tostring(result)
"#;

/// A Lua text that returns a table of functions.
pub struct Part {
    pub name: &'static str,
    pub source: &'static str,
}

/// Calls `setup.<name>` with the elements of the MessagePack array `args` (8 at most). May yield.
///
/// Errors: `Storage` with Tarantool's words.
pub fn call(name: &str, args: &[u8]) -> Result<Vec<u8>> {
    call_in(&Part { name: "picodata.setup", source: include_str!("setup.lua") }, name, args)
}

/// The same for a function of another part.
pub fn call_in(part: &Part, name: &str, args: &[u8]) -> Result<Vec<u8>> {
    let broken = |e: &dyn std::fmt::Display| Error::internal(format!("the Lua part of the module: {e}"));
    let bridge = LuaFunction::load(tarantool::lua_state(), BRIDGE).map_err(|e| broken(&e))?;
    let answer: std::result::Result<(bool, AnyLuaString, String), _> =
        bridge.call_with_args((name, AnyLuaString(args.to_vec()), part.name, part.source));
    match answer {
        Ok((true, result, _)) => Ok(result.0),
        Ok((false, _, message)) => Err(Error::new(Code::Storage, message)),
        Err(e) => Err(broken(&e)),
    }
}

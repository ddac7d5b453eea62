//! Users' programs in Lua: global functions, and the bodies of procedures.

use model::{Code, Error, Result};
use tlua::{AnyLuaString, LuaFunction};

/// Keeps the functions of `programs.lua` in `package.loaded`, so that they are compiled once a process.
const BRIDGE: &str = r#"
    local name, spec, args, source = ...
    local functions = package.loaded['picodata.programs']
    if functions == nil then
        functions = loadstring(source, 'picodata.programs')()
        package.loaded['picodata.programs'] = functions
    end
    return functions[name](require('msgpack').decode(spec), args)
"#;

/// Calls a function of `programs.lua` with what it has to know of a program and the program's arguments, both as
/// MessagePack. Returns the result's MessagePack; None when the program's body has to be in `spec`. May yield.
///
/// Errors, in which `program` names it: `NoSuchFunction`, `Syntax`, `LimitExceeded` when it kept all others waiting
/// or returned too much, `Procedure` with what it raised; an error of ours that it passes on keeps its code.
pub fn call(function: &str, spec: Vec<u8>, args: &[u8], program: &str) -> Result<Option<Vec<u8>>> {
    let broken = |error: &dyn std::fmt::Display| Error::internal(format!("the Lua part of the module: {error}"));
    // Each call has a Lua thread of its own, so that programs that yield do not disturb each other.
    let bridge = LuaFunction::load(tarantool::lua_state(), BRIDGE).map_err(|error| broken(&error))?;
    let arguments = (function, AnyLuaString(spec), AnyLuaString(args.to_vec()), include_str!("programs.lua"));
    let answer: std::result::Result<(String, u32, AnyLuaString), _> = bridge.call_with_args(arguments);
    let (what, number, bytes) = answer.map_err(|error| broken(&error))?;
    let message = || String::from_utf8_lossy(&bytes.0).into_owned();
    let named = |code: Code| Error::new(code, format!("{program}: {}", message()));
    match what.as_str() {
        "done" => Ok(Some(bytes.0)),
        "unknown" => Ok(None),
        "missing" => Err(Error::new(Code::NoSuchFunction, format!("there is no Lua {program} on this instance"))
            .with_hint("define it as a global function on every instance that can be a master")),
        "syntax" => Err(named(Code::Syntax)),
        "large" => Err(named(Code::LimitExceeded).with_hint("return less at once")),
        "busy" => Err(named(Code::LimitExceeded)
            .with_hint("let others run with fiber.yield() now and then, or raise the setting lua_busy_max_ms")),
        _ => Err(Code::from_number(number).map_or_else(|| named(Code::Procedure), |code| Error::new(code, message()))),
    }
}

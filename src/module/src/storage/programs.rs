//! Users' programs in Lua: global functions, and the bodies of procedures.

use crate::host::script::{Arg, COMMON, Raised, Script};
use crate::host::supervisor;
use model::msgpack::{write_array_len, write_str};
use model::routine::{Returns, Routine};
use model::{Code, Error, Result};

static LUA: Script = Script { name: c"=picodata.programs", source: include_str!("programs.lua"), uses: &[&COMMON] };

/// Runs a function by its global name, with a MessagePack array of arguments. May yield.
///
/// Errors: `NoSuchFunction`; `Procedure` with what it raised. An error of ours that it passes on keeps its code.
pub fn global(name: &str, args: &[u8]) -> Result<Vec<u8>> {
    match LUA.call(c"global", &[name.into(), Arg::Bytes(args)]) {
        Ok(result) if result.is_empty() => {
            Err(Error::new(Code::NoSuchFunction, format!("there is no Lua function {name} on this instance"))
                .with_hint("deploy it in a role, or define it as a global function on every instance"))
        }
        result => result.map_err(|raised| named(raised, format_args!("function {name}")).error),
    }
}

/// Compiles the body of a procedure. Errors: `Syntax`.
pub fn compile(routine: &Routine) -> Result<()> {
    let mut parameters = Vec::new();
    write_array_len(&mut parameters, routine.parameters.len());
    routine.parameters.iter().for_each(|parameter| write_str(&mut parameters, &parameter.name));
    let (name, body) = (routine.name.as_str(), routine.body.as_str());
    let compiled =
        LUA.call(c"compile", &[name.into(), Arg::Number(routine.version), Arg::Bytes(&parameters), body.into()]);
    compiled.map(drop).map_err(|raised| raised.error.about(format_args!("procedure \"{name}\"")))
}

/// Runs a procedure, and returns its rows. May yield.
///
/// Errors: as `global`; `Syntax`; `LimitExceeded` when it kept all others waiting or returned too much.
pub fn run(routine: &Routine, args: &[u8]) -> Result<Vec<u8>, Raised> {
    // No columns: the answer is one value as JSON.
    let width = if let Returns::Rows(columns) = &routine.returns { columns.len() as u64 } else { 0 };
    let args = [routine.name.as_str().into(), Arg::Number(routine.version), Arg::Bytes(args)];
    let run = || supervisor::run(None, || LUA.call(c"run", &args));
    let ran = run().and_then(|ran| match ran.is_empty() {
        true => compile(routine).map_err(Raised::from).and_then(|()| run()),
        false => Ok(ran),
    });
    // Not on the procedure's time: it is over, and may have written.
    let rows = ran.and_then(|_| LUA.call(c"answer", &[Arg::Number(width)]));
    rows.map_err(|raised| named(raised, format_args!("procedure \"{}\"", routine.name)))
}

/// Puts the name of a program before what it raised by itself, or was ended for.
pub fn named(raised: Raised, program: impl std::fmt::Display) -> Raised {
    match raised.error.code {
        Code::Procedure | Code::LimitExceeded | Code::Cancelled | Code::Unknown => {
            Raised { error: raised.error.about(program), ..raised }
        }
        _ => raised,
    }
}

//! The handlers of `picodata.start(options)` (from Lua only), `picodata.options()` and `picodata.help([name])`, and the
//! reader of the command line's YAML configuration files.

use crate::host::Call;
use crate::host::lua::internal;
use crate::host::lua::{bytes_arg, return_bytes};
use boot::config::KEYS;
use boot::yaml::{self, Variables};
use model::msgpack::{Reader, write_array_len, write_map_len, write_str};
use model::{Code, Error, Result};
use std::ffi::c_int;
use tlua::ffi::lua_State;
use wire::message::{decode, encode};

pub fn serve_start(call: &mut Call<'_>) -> Result<()> {
    let args = call.copy_args();
    let mut reader = Reader::new(&args);
    if reader.array_len()? != 1 {
        return Err(Error::new(Code::Config, "picodata.start takes one table of options"));
    }
    crate::start::start(reader.raw()?)
}

pub fn serve_options(call: &mut Call<'_>) -> Result<()> {
    let mut out = Vec::with_capacity(2048);
    write_array_len(&mut out, KEYS.len());
    for key in KEYS {
        write_map_len(&mut out, 3);
        for (field, value) in [("name", key.name), ("default", key.default), ("takes", key.takes)] {
            write_str(&mut out, field);
            write_str(&mut out, value);
        }
    }
    call.reply(&out)
}

/// Loads the Lua modules that the option `compat` names.
///
/// Errors: `Config` when the process already has another module of such a name.
pub(super) fn load_compat(names: &[String]) -> Result<()> {
    let loaded = internal::FUNCTIONS.call_msgpack("load_compat", &encode(&(names,))?);
    loaded.map(drop).map_err(|error| Error::new(Code::Config, format!("picodata.start: compat: {}", error.message)))
}

/// Returns the help text, which the Lua facade builds.
pub fn serve_help(call: &mut Call<'_>) -> Result<()> {
    let text = internal::FUNCTIONS.call_msgpack("help", &call.copy_args())?;
    call.reply(&text)
}

/// `core.read_yaml(text, how)`: converts YAML to MessagePack. `how` is a MessagePack pair: the top-level keys whose
/// values are strings (nil for all), and whether to expand `${NAME}` from the environment.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn read_yaml(l: *mut lua_State) -> c_int {
    let read = |text: Option<&[u8]>, how: Option<&[u8]>| {
        let (Some(Ok(text)), Some(how)) = (text.map(std::str::from_utf8), how) else {
            return Err(Error::new(Code::Argument, "YAML must be encoded in UTF-8"));
        };
        let (strings, has_variables): (Option<Vec<String>>, bool) = decode(how)?;
        let environment: Variables<'_> = &|name| std::env::var(name).ok();
        let is_string =
            |path: &[&str]| strings.as_ref().is_none_or(|keys| keys.iter().any(|key| path == [key.as_str()]));
        Ok(yaml::parse(text, has_variables.then_some(environment))?.pack(&is_string))
    };
    // SAFETY: the strings are arguments 1 and 2 and stay on the stack until this function returns.
    unsafe { return_bytes(l, || read(bytes_arg(l, 1), bytes_arg(l, 2))) }
}

//! Calls from Rust into the Lua scripts that are embedded in the library. A script is compiled at its first call, and
//! runs on a pooled Lua thread; anything that it raises is returned as an error.

use super::bytes_arg;
use super::decoder;
use super::traceback;
use model::msgpack::Reader;
use model::{Code, Error, Result};
use std::cell::RefCell;
use std::ffi::{CStr, c_int};
use tlua::AsLua;
use tlua::ffi::{self as lua, lua_State};

unsafe extern "C-unwind" {
    fn luaL_loadbuffer(l: *mut lua_State, text: *const u8, len: usize, name: *const std::ffi::c_char) -> c_int;
}

/// A Lua chunk that returns a table of functions. It receives the tables of the scripts in `uses` as its arguments.
pub struct Script {
    pub name: &'static CStr,
    pub source: &'static str,
    pub uses: &'static [&'static Script],
}

pub static INTERNAL: Script =
    Script { name: c"=picodata.internal", source: include_str!("internal/internal.lua"), uses: &[] };
pub static PROGRAM_HELPERS: Script =
    Script { name: c"=picodata.script", source: include_str!("script.lua"), uses: &[] };

#[derive(Clone, Copy)]
pub enum Arg<'a> {
    Bytes(&'a [u8]),
    Number(u64),
    Nil,
    /// A script's table of functions.
    Script(&'a Script),
}

impl Arg<'_> {
    /// Pushes the value; false when it pushes an error instead.
    unsafe fn push(self, l: *mut lua_State) -> bool {
        // SAFETY: as in `Script::call`.
        unsafe {
            match self {
                Arg::Bytes(bytes) => lua::lua_pushlstring(l, bytes.as_ptr().cast(), bytes.len()),
                Arg::Number(number) => lua::lua_pushnumber(l, number as f64),
                Arg::Nil => lua::lua_pushnil(l),
                Arg::Script(script) => return script.push(l),
            }
        }
        true
    }
}

impl<'a> From<&'a str> for Arg<'a> {
    fn from(text: &'a str) -> Self {
        Arg::Bytes(text.as_bytes())
    }
}

/// An error raised in Lua. A picodata error keeps its code; all others are `Procedure`, possibly with the application's
/// own error number.
#[derive(Clone, Debug)]
pub struct LuaError {
    pub error: Error,
    /// The delay before the next attempt, if the failed task handler requested one.
    pub retry_after_ms: Option<u64>,
    pub gives_up: bool,
    /// The frames of users' code, until `with_traceback` moves them into the message.
    pub traceback: String,
}

impl LuaError {
    /// Appends the traceback to the message, unless the message already starts with it or the error was deliberate.
    pub fn with_traceback(mut self) -> Self {
        let traceback = std::mem::take(&mut self.traceback);
        let is_deliberate = self.retry_after_ms.is_some() || self.gives_up || self.error.own_number.is_some();
        if !traceback.is_empty() && !is_deliberate && !self.error.message.starts_with(&format!("{traceback}:")) {
            self.error.message += &format!(" (traceback: {traceback})");
        }
        self
    }
}

impl From<Error> for LuaError {
    fn from(error: Error) -> Self {
        Self { error, retry_after_ms: None, gives_up: false, traceback: String::new() }
    }
}

impl From<LuaError> for Error {
    fn from(raised: LuaError) -> Self {
        raised.error
    }
}

tx_local! {
    /// Idle Lua threads. The Lua registry keeps them alive forever.
    static IDLE: RefCell<Vec<*mut lua_State>> = const { RefCell::new(Vec::new()) };
}

impl Script {
    /// Calls a function with up to 12 arguments. Returns its string result, or an empty vector. May yield.
    pub fn call(&self, function: &CStr, args: &[Arg<'_>]) -> Result<Vec<u8>, LuaError> {
        let new = || std::mem::ManuallyDrop::new(tarantool::lua_state()).as_lua();
        let l = IDLE.with_borrow_mut(Vec::pop).unwrap_or_else(new);
        // SAFETY: nothing else uses the thread, its stack is empty and has space for 20 values, and all Lua runs in
        // protected calls. Strings are copied before the stack is emptied.
        let result = unsafe {
            let is_pushed = self.push(l) && {
                lua::lua_getfield(l, -1, function.as_ptr());
                args.iter().all(|arg| arg.push(l))
            };
            let called = if is_pushed { protected_call(l, args.len() as c_int) } else { Err(error_on_stack(l)) };
            let result = called.map(|()| bytes_arg(l, -1).unwrap_or_default().to_vec());
            lua::lua_settop(l, 0);
            result
        };
        IDLE.with_borrow_mut(|idle| idle.push(l));
        result
    }

    /// Calls a function of an internal script with the elements of the MessagePack array `args` (8 at most), and
    /// returns its result as MessagePack. May yield.
    ///
    /// Errors: `Storage` with Tarantool's message; `LimitExceeded` for arguments that nest too deeply.
    pub fn call_msgpack(&self, function: &str, args: &[u8]) -> Result<Vec<u8>> {
        decoder::check(args)?;
        let result = INTERNAL.call(c"call", &[Arg::Script(self), function.into(), Arg::Bytes(args)]);
        result.map_err(|raised| Error::new(Code::Storage, raised.error.message))
    }

    /// Pushes the script's table of functions onto the Lua stack, loading the script on first use. On failure, pushes
    /// the error and returns false.
    unsafe fn push(&self, l: *mut lua_State) -> bool {
        // SAFETY: as in `call`.
        unsafe {
            lua::lua_getfield(l, lua::LUA_REGISTRYINDEX, self.name.as_ptr());
            if lua::lua_type(l, -1) == lua::LUA_TTABLE {
                return true;
            }
            lua::lua_pop(l, 1);
            let is_loaded = luaL_loadbuffer(l, self.source.as_ptr(), self.source.len(), self.name.as_ptr()) == 0
                && self.uses.iter().all(|used| used.push(l))
                && lua::lua_pcall(l, self.uses.len() as c_int, 1, 0) == 0;
            if is_loaded {
                lua::lua_pushvalue(l, -1);
                lua::lua_setfield(l, lua::LUA_REGISTRYINDEX, self.name.as_ptr());
            }
            is_loaded
        }
    }
}

/// Calls the function below these arguments, and leaves its first result or its error on top of the stack.
///
/// # Safety
/// `l` is the running thread, and its stack has space for four more values.
pub unsafe fn protected_call(l: *mut lua_State, arg_count: c_int) -> Result<(), LuaError> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        traceback::protected_call(l, arg_count).map_err(|traceback| {
            let top = lua::lua_gettop(l);
            let raised = LuaError { traceback, ..error_on_stack(l) };
            lua::lua_settop(l, top);
            raised
        })
    }
}

/// Converts the Lua error on top of the stack.
unsafe fn error_on_stack(l: *mut lua_State) -> LuaError {
    // SAFETY: as in `call`.
    unsafe {
        if let Some(text) = bytes_arg(l, -1) {
            return Error::new(Code::Procedure, String::from_utf8_lossy(text)).into();
        }
        let is_described = PROGRAM_HELPERS.push(l) && {
            lua::lua_getfield(l, -1, c"describe".as_ptr());
            lua::lua_pushvalue(l, -3);
            lua::lua_pcall(l, 1, 1, 0) == 0
        };
        let described = bytes_arg(l, -1).filter(|_| is_described).and_then(|bytes| read_description(bytes).ok());
        described.unwrap_or_else(|| {
            Error::new(Code::Procedure, "the program raised a value that cannot be converted to a message").into()
        })
    }
}

fn read_description(bytes: &[u8]) -> Result<LuaError> {
    let mut reader = Reader::new(bytes);
    reader.array_len()?;
    let (kind, message) = (reader.value()?, reader.str_lossy()?);
    let with_code = |code: Option<Code>| Error::from_text(code.unwrap_or(Code::Procedure), &message);
    let error = match kind {
        model::Value::Integer(number) => {
            let number = u32::try_from(number).unwrap_or(0);
            Error::from_application(number, &message).unwrap_or_else(|| with_code(Code::from_number(number)))
        }
        model::Value::Text(name) => with_code(Code::ALL.iter().copied().find(|code| code.name() == name)),
        _ => with_code(None),
    };
    Ok(LuaError { retry_after_ms: u64::try_from(reader.int()?).ok(), gives_up: reader.bool()?, ..error.into() })
}

/// Returns the memory used by all Lua in this process, garbage included. Async-signal-safe.
pub fn memory_bytes() -> usize {
    const COUNT_KIB: c_int = 3;
    unsafe extern "C" {
        fn lua_gc(l: *mut lua_State, what: c_int, data: c_int) -> c_int;
    }
    // SAFETY: reads a counter.
    (unsafe { lua_gc(tarantool::ffi::tarantool::luaT_state(), COUNT_KIB, 0) } as usize) << 10
}

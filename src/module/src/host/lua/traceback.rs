//! Formats the stack of users' Lua code at an error as one line: `shop/lib/db.lua:3 in save, shop/init.lua:10`.
//!
//! The message handler is a C function, so the watchdog's hook cannot interrupt it, and it also shows where a program
//! was when it was interrupted.

use crate::host::guard;
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use tlua::ffi::{self as lua, lua_State};

/// The number of stack levels to examine. Lua finds each level by counting from the top.
const LEVELS_MAX: c_int = 48;
/// Keeps the traceback short: an error message is limited to 511 bytes.
const FRAMES_MAX: usize = 6;

/// LuaJIT's `lua_Debug`.
#[repr(C)]
struct Frame {
    event: c_int,
    name: *const c_char,
    name_kind: *const c_char,
    kind: *const c_char,
    source: *const c_char,
    line: c_int,
    upvalues: c_int,
    first_line: c_int,
    last_line: c_int,
    short_source: [c_char; 60],
    position: c_int,
}

unsafe extern "C-unwind" {
    fn lua_getstack(l: *mut lua_State, level: c_int, frame: *mut Frame) -> c_int;
    fn lua_getinfo(l: *mut lua_State, fields: *const c_char, frame: *mut Frame) -> c_int;
    fn lua_getlocal(l: *mut lua_State, frame: *const Frame, number: c_int) -> *const c_char;
    fn lua_topointer(l: *mut lua_State, index: c_int) -> *const c_void;
}

tx_local! {
    /// The traceback, from the message handler until the protected call returns. No fiber switch happens in between.
    static CAPTURED: Cell<String> = const { Cell::new(String::new()) };
    /// The address of an error that is being raised again, and its first traceback.
    static RAISED_AGAIN: Cell<Option<(usize, String)>> = const { Cell::new(None) };
}

/// `lua_pcall` with one result. On failure, leaves the error on the stack and returns its traceback.
///
/// # Safety
/// As `lua_pcall`; the stack has space for one more value.
pub unsafe fn protected_call(l: *mut lua_State, arg_count: c_int) -> Result<(), String> {
    // SAFETY: the handler lies below the function for the time of the call.
    unsafe {
        let handler = lua::lua_gettop(l) - arg_count;
        lua::lua_pushcclosure(l, capture, 0);
        lua::lua_insert(l, handler);
        let status = lua::lua_pcall(l, arg_count, 1, handler);
        lua::lua_remove(l, handler);
        if status == 0 { Ok(()) } else { Err(CAPTURED.take()) }
    }
}

/// Lets the error on top of the stack keep its traceback when it is raised again.
///
/// # Safety
/// `l` is a live thread with a value on its stack.
pub unsafe fn attach_to_error(l: *mut lua_State, traceback: String) {
    // SAFETY: guaranteed by the caller.
    RAISED_AGAIN.set(Some((unsafe { lua_topointer(l, -1) } as usize, traceback)));
}

/// Whether a function of a chunk whose name starts with `prefix` is running on the thread.
///
/// # Safety
/// `l` is the running thread.
pub unsafe fn is_chunk_on_stack(l: *mut lua_State, prefix: &[u8]) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { frames(l).any(|frame| frame.source().to_bytes().starts_with(prefix)) }
}

unsafe extern "C-unwind" fn capture(l: *mut lua_State) -> c_int {
    let _ = guard::catch_panic(|| {
        // SAFETY: Lua calls a message handler with the error, and with space for 20 values.
        unsafe {
            let kept = RAISED_AGAIN.take().filter(|(error, _)| *error == lua_topointer(l, 1) as usize);
            CAPTURED.set(kept.map_or_else(|| describe(l), |(_, traceback)| traceback));
        }
        Ok(())
    });
    1
}

unsafe fn frames(l: *mut lua_State) -> impl Iterator<Item = Frame> {
    // SAFETY: zero is valid for each field, and Lua fills the requested ones.
    (0..LEVELS_MAX).map_while(move |level| unsafe {
        let mut frame: Frame = std::mem::zeroed();
        (lua_getstack(l, level, &raw mut frame) != 0 && lua_getinfo(l, c"Sln".as_ptr(), &raw mut frame) != 0)
            .then_some(frame)
    })
}

unsafe fn describe(l: *mut lua_State) -> String {
    // SAFETY: `l` is the running thread.
    let mut lines: Vec<String> = unsafe { frames(l) }.filter(Frame::is_of_user).map(|frame| frame.text()).collect();
    lines.dedup();
    lines.truncate(FRAMES_MAX);
    if lines.is_empty() {
        // SAFETY: as above.
        lines.extend(unsafe { frames(l).find_map(|frame| tail_caller(l, &frame)) });
    }
    lines.join(", ")
}

/// Recovers the caller of a tail call, such as `return picodata.crud.get(...)`. Its stack frame is gone, but
/// `sandbox.run` still holds its function.
unsafe fn tail_caller(l: *mut lua_State, frame: &Frame) -> Option<String> {
    if frame.source() != c"=picodata.sandbox" {
        return None;
    }
    // SAFETY: within the message handler. A local that exists is pushed, and only the error stays on the stack.
    unsafe {
        let name = lua_getlocal(l, frame, 1);
        if name.is_null() {
            return None;
        }
        if CStr::from_ptr(name) != c"program" || lua::lua_type(l, -1) != lua::LUA_TFUNCTION {
            lua::lua_pop(l, 1);
            return None;
        }
        let mut program: Frame = std::mem::zeroed();
        // Tarantool's LuaJIT takes a function from the stack only if at least two values lie below it.
        lua::lua_pushvalue(l, -1);
        lua_getinfo(l, c">S".as_ptr(), &raw mut program);
        lua::lua_settop(l, 1);
        (program.first_line > 0)
            .then(|| format!("a tail call of the function at {}:{}", program.file(), program.first_line))
    }
}

impl Frame {
    fn source(&self) -> &CStr {
        // SAFETY: Lua has filled the field, and the function that owns the text is on the stack.
        unsafe { CStr::from_ptr(self.source) }
    }

    fn file(&self) -> String {
        // SAFETY: Lua has filled the field with a text that ends in zero.
        unsafe { CStr::from_ptr(self.short_source.as_ptr()) }.to_string_lossy().into_owned()
    }

    fn is_of_user(&self) -> bool {
        let source = self.source().to_bytes();
        let is_of_package = source.starts_with(b"@") && source.rsplit(|byte| *byte == b'/').nth(1) == Some(b"picodata");
        self.line > 0 && !source.starts_with(b"=picodata.") && !source.starts_with(b"@builtin/") && !is_of_package
    }

    fn text(&self) -> String {
        // SAFETY: null, or a text that the calling function owns.
        let name = (!self.name.is_null()).then(|| unsafe { CStr::from_ptr(self.name) }.to_string_lossy());
        // Omit the generic names that the sandbox gives to every entry point and module.
        match name.filter(|name| !["program", "chunk"].contains(&&**name)) {
            Some(name) => format!("{}:{} in {name}", self.file(), self.line),
            None => format!("{}:{}", self.file(), self.line),
        }
    }
}

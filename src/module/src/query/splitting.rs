//! The functions with which Lua splits and classifies SQL text. They need no running instance.
//!
//! Each takes a text and the offset at which to begin, and returns MessagePack.

use crate::host::lua::{bytes_arg, return_bytes, uint_arg};
use model::{Code, Error};
use postgres::control::{self, StatementClass};
use postgres::split::{self, PieceKind};
use serde::Serialize;
use std::ffi::c_int;
use tlua::ffi::lua_State;

/// # Safety
/// `l` is the state that Tarantool passed in.
unsafe fn scan<T: Serialize>(l: *mut lua_State, read: fn(&[u8]) -> T) -> c_int {
    let usage = || Error::new(Code::Argument, "expected a text and an offset in it");
    // SAFETY: the string is argument 1 and stays on the stack until this function returns.
    unsafe {
        let rest = bytes_arg(l, 1).zip(uint_arg(l, 2)).and_then(|(text, offset)| text.get(offset as usize..));
        return_bytes(l, || wire::message::encode(&read(rest.ok_or_else(usage)?)))
    }
}

/// `core.blank_len(text, offset)`: see `split::blank_len`.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn blank_len(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe { scan(l, split::blank_len) }
}

/// `core.statement_len(text, offset)`: see `split::statement_len`.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn statement_len(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe { scan(l, split::statement_len) }
}

/// `core.first_piece(text, offset)`: returns `{kind, length}`.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn first_piece(l: *mut lua_State) -> c_int {
    let read = |text: &[u8]| match split::first_piece(text) {
        (PieceKind::Comment, length) => ("comment", length),
        (PieceKind::Quoted, length) => ("quoted", length),
        (PieceKind::Code, length) => ("code", length),
    };
    // SAFETY: `l` comes from Lua.
    unsafe { scan(l, read) }
}

/// `core.classify(statement, offset)`: see `control::classify`.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn classify(l: *mut lua_State) -> c_int {
    let read = |text: &[u8]| match control::classify(&String::from_utf8_lossy(text)) {
        StatementClass::Begin => "BEGIN",
        StatementClass::Commit => "COMMIT",
        StatementClass::Rollback => "ROLLBACK",
        StatementClass::SchemaChange => "schema",
        StatementClass::Other => "other",
    };
    // SAFETY: `l` comes from Lua.
    unsafe { scan(l, read) }
}

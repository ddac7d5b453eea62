//! Access to Tarantool beyond its stable C API, and the differences between its versions: undeclared functions,
//! unexported symbols, and the layouts of private structures.

pub(super) mod ffi;
pub(super) mod layout;
pub(super) mod raw_memory;
pub(super) mod symbols;
pub mod version;

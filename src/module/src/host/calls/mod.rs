//! The handling of incoming calls around an `endpoint`: large requests, the form of replies, calls of stored Lua
//! functions, and the refusal of new work at shutdown.

pub mod drain;
pub(super) mod reassembly;
pub(super) mod reply;
pub mod stored_functions;

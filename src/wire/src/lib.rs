//! The IPROTO protocol between instances, without sockets, clock or fibers; the `module` crate adds those.
//!
//! `frame` encodes and decodes requests and responses, and `inbound` and `outbound` buffer them. `greeting` and
//! `scramble` implement the handshake, and `verifier` password hashes. `message` serialises structures, `batch` packs
//! many operations into one call, `parts` splits large requests, and `slots` tracks requests in flight.
//! `execute` decodes the SQL request of connectors, and `failure` encodes an error with its details.

pub mod batch;
pub mod execute;
pub mod failure;
pub mod frame;
pub mod greeting;
pub mod inbound;
pub mod message;
pub mod outbound;
pub mod parts;
pub mod scramble;
pub mod slots;
pub mod verifier;

/// The maximum size of a request or a response. Both ends keep whole frames in memory.
pub const FRAME_BYTES_MAX: usize = 256 << 20;

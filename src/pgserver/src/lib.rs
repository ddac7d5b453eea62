//! The server of the PostgreSQL protocol. It runs on threads of its own, and reaches the instance only through traits
//! that the module implements.
//!
//! | | |
//! |---|---|
//! | `server`, `connections` | the listener and its threads; the limits on connections |
//! | `login` | encryption, the startup packet, SCRAM, cancel requests |
//! | `session`, `backend` | queries, transactions and cursors; the interface through which they run statements |
//! | `copy` | the statement and the formats of COPY |
//! | `transport` | a connection's socket and buffers |
//! | `frontend`, `error` | the framing and decoding of clients' messages; the errors of the protocol |

pub mod backend;
mod connections;
pub mod copy;
pub mod error;
pub mod frontend;
pub mod login;
mod server;
mod session;
mod transport;

pub use connections::ConnectionCounts;
pub use error::ReadError;
pub use server::{Server, ServerOptions};
pub use transport::{Phase, Transport};

//! Connections between instances, in the tx thread's fibers.
//!
//! A `Pool` has one `Peer` for each address; a peer connects on first use and reconnects after a break. All fibers
//! share the peer's `Link`: they append calls to its outbound buffer, one fiber writes that once in each loop turn, and
//! another parses the responses and wakes the callers. The single-key operations of a loop turn are sent together as
//! one call.
//!
//! `discovery_server` is the server side before `box.cfg`, when Tarantool's own server is not listening yet. With the
//! option `tls`, the module owns the port (`tls`), and `server` serves other instances instead of Tarantool.

pub mod discovery_server;
pub mod error;
mod exit_watch;
mod expiry;
pub mod follower;
mod handshake;
mod link;
mod listen;
pub mod peer;
pub mod pool;
pub mod protocol;
pub mod secrets;
pub mod server;
mod socket;
pub mod tls;

pub use discovery_server::{DiscoveryServer, Passwords};
pub use error::{CallError, RequestStatus};
pub use handshake::{Verifier, secret_for};
pub use link::ARGS_BYTES_MAX;
pub use listen::listen_address;
pub use peer::InstancePeer;
pub use pool::{LinkEvent, Pool};
pub use socket::{Listener, Socket};
pub use wire::outbound::Priority;

/// The user as which instances connect to one another; its password is the cluster's secret.
pub const SERVICE_USER: &str = "pico_service";
/// The procedure that runs a batch of operations.
pub const BATCH_PROCEDURE: &str = "picodata.peer.batch";

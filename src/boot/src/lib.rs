//! Startup decisions that a process makes before it has any storage: its configuration, its identity, and its cluster.
//!
//! The inputs are the table passed to `picodata.start` and the responses of peers; the outputs are a validated `Config`
//! and a `DiscoveryDecision`. Files, sockets and the clock are left to the `module` crate.
//!
//! `log_file`, `storage_files`, `memtx` and `version` describe the Tarantool that the process runs in: its files, its
//! allocator and its version.

pub mod address;
pub mod config;
pub mod discovery;
pub mod followed;
pub mod http;
pub mod identity;
pub mod listener;
pub mod log_file;
pub mod member;
pub mod memtx;
pub mod pg;
pub mod secrets;
pub mod size;
pub mod storage_files;
pub mod tls;
pub mod version;
pub mod yaml;
mod yaml_spacing;

pub use address::Address;
pub use config::Config;
pub use discovery::{Discovery, DiscoveryDecision, HandshakeRequest, Hello, HelloResponse};
pub use followed::LastFollowedMaster;
pub use identity::Identity;
pub use member::Member;

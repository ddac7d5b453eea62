//! TLS for the servers of HTTP and of the PostgreSQL protocol.
//!
//! | | |
//! |---|---|
//! | `certificate` | loads a server's certificate and key, and follows changes of their files |
//! | `channel_binding` | the hash of a certificate, which ties a SCRAM login to its connection |

mod certificate;
mod channel_binding;

pub use certificate::{Certificate, Credentials};

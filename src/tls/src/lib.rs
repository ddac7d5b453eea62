//! TLS for all ports of an instance, and for the `picodata` command.
//!
//! | | |
//! |---|---|
//! | `certificate` | the certificate of a server for clients |
//! | `instance` | the certificate with which instances verify each other |
//! | `client` | the settings of a client |
//! | `reloading` | follows changes of these files |
//! | `session` | encrypts a non-blocking socket without an async runtime |
//! | `failure` | explains failed handshakes |
//! | `failure_log` | logs them without flooding the log |
//! | `authority` | issues certificates |
//! | `channel_binding` | the hash of a certificate, which ties a SCRAM login to its connection |
//! | `pem`, `x509` | read the files, and the fields of a certificate that rustls does not expose |

mod authority;
mod certificate;
mod channel_binding;
mod client;
mod failure;
mod failure_log;
mod instance;
mod pem;
mod reloading;
mod session;
mod x509;

pub use authority::{Authority, Issued, Subject};
pub use certificate::{Certificate, Credentials};
pub use client::{ClientFiles, server_name};
pub use failure::{explain, is_plaintext_peer};
pub use failure_log::FailureLog;
pub use instance::{InstanceCertificate, InstanceCredentials, InstanceFiles, Protocol};
pub use session::Session;
pub use x509::format_time;

use std::sync::Arc;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

#[expect(deprecated, reason = "the provider with post-quantum key exchange needs cmake and a long C build")]
fn provider() -> Arc<CryptoProvider> {
    // The default order begins with P-384, which takes most of the time of a handshake.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

//! The certificate and key of a server for clients, which are reloaded when their files change.

use crate::channel_binding::server_end_point;
use crate::failure_log::FailureLog;
use crate::pem::{KeyPair, PemFile, absolute};
use crate::reloading::Reloading;
use model::{Error, Result};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};

/// One version of the files, ready for use.
#[derive(Clone)]
pub struct Credentials {
    pub acceptor: TlsAcceptor,
    /// The data of the channel binding `tls-server-end-point`; None if the certificate's signature has none.
    pub channel_binding: Option<Arc<[u8]>>,
    /// The Unix time at which the certificate expires.
    pub expires_at_s: i64,
}

pub struct Certificate {
    credentials: Reloading<Credentials>,
    verifies_clients: bool,
    failures: FailureLog,
}

impl Certificate {
    /// Loads a certificate chain and its private key from PEM files. Relative paths are resolved now.
    ///
    /// With `client_ca`, clients are asked for a certificate, and the handshake fails if none of these authorities has
    /// signed it. It succeeds without one, so that the protocol can refuse the client with an explanation.
    ///
    /// Errors: `Config`.
    pub fn load(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> Result<Self> {
        let (certificate, key, client_ca) =
            (absolute(certificate)?, absolute(key)?, client_ca.map(absolute).transpose()?);
        let verifies_clients = client_ca.is_some();
        let credentials = Reloading::load(move |sources| {
            let pair = KeyPair::parse(&sources.read(&certificate)?, &sources.read(&key)?)?;
            let client_ca = client_ca.as_deref().map(|path| sources.read(path)).transpose()?;
            Ok(Credentials {
                acceptor: config_for_clients(&pair, client_ca.as_ref())?.into(),
                channel_binding: pair.chain.first().and_then(|own| server_end_point(own)).map(Arc::from),
                expires_at_s: pair.expires_at_s(),
            })
        })?;
        Ok(Self { credentials, verifies_clients, failures: FailureLog::default() })
    }

    /// Returns the credentials for a new connection.
    pub fn credentials(&self) -> Credentials {
        self.credentials.get()
    }

    pub fn verifies_clients(&self) -> bool {
        self.verifies_clients
    }

    /// Logs why a client of the port with this name has not got past TLS.
    pub fn log_failure(&self, port: &str, peer: SocketAddr, cause: &str) {
        self.failures.record(format!("a connection to the {port} port from {} failed: {cause}", peer.ip()));
    }

    /// Whether the files are unusable, so that an earlier version of them is in use.
    pub fn is_stale(&self) -> bool {
        self.credentials.is_stale()
    }
}

pub(crate) fn config_for_clients(pair: &KeyPair, client_ca: Option<&PemFile>) -> Result<Arc<ServerConfig>> {
    let clients = match client_ca {
        Some(ca) => WebPkiClientVerifier::builder_with_provider(ca.authorities()?, crate::provider())
            .allow_unauthenticated()
            .build()
            .map_err(|error| ca.error(error))?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let builder = ServerConfig::builder_with_provider(crate::provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::internal(error.to_string()))?;
    let mut config = builder.with_client_cert_verifier(clients).with_cert_resolver(pair.resolver.clone());
    if client_ca.is_some() {
        // A resumed session would skip the check of a certificate that has expired since.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
    }
    Ok(Arc::new(config))
}

//! The settings of a TLS client. It always verifies the server's certificate and host name.

use crate::pem::{KeyPair, PemFile};
use model::{Error, Result};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::ServerName;

pub struct ClientFiles<'f> {
    /// The authorities, one of which must have signed the server's certificate.
    pub ca: &'f Path,
    /// The client's own certificate and its key.
    pub certificate: Option<(&'f Path, &'f Path)>,
}

impl ClientFiles<'_> {
    /// Errors: `Config`.
    pub fn load(&self) -> Result<TlsConnector> {
        let own = self.certificate.map(|(chain, key)| KeyPair::parse(&PemFile::read(chain)?, &PemFile::read(key)?));
        Ok(Arc::new(client_config(&PemFile::read(self.ca)?, own.transpose()?.as_ref())?).into())
    }
}

pub(crate) fn client_config(ca: &PemFile, own: Option<&KeyPair>) -> Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(crate::provider()).with_safe_default_protocol_versions();
    let builder =
        builder.map_err(|error| Error::internal(error.to_string()))?.with_root_certificates(ca.authorities()?);
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(own.resolver.clone()),
        None => builder.with_no_client_auth(),
    };
    // A resumed session would skip the check of a certificate that has expired since.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Converts a host name or an IP address to the name that a certificate must have.
pub fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, format!("no certificate can name the host {host}"));
    ServerName::try_from(host.to_owned()).map_err(invalid)
}

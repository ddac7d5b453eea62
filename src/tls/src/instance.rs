//! The certificate of an instance, which serves its clients and both ends of connections between instances.
//!
//! An instance that connects names a `Protocol` by ALPN, and must then present a *server's* certificate from the
//! cluster's CA: one that names a host, and whose extended key usage, if it has any, includes serverAuth. So a client's
//! certificate does not pass for an instance's, and an instance's needs no clientAuth.

use crate::certificate::config_for_clients;
use crate::client::{client_config, server_name};
use crate::failure::explain_certificate;
use crate::pem::{KeyPair, PemFile, absolute, trust};
use crate::reloading::Reloading;
use crate::x509;
use model::{Error, Result};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};

/// The purpose of a connection between instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// picodata's calls, including Raft's messages.
    Calls,
    /// Tarantool's replication.
    Replication,
}

impl Protocol {
    const ALL: [Self; 2] = [Self::Calls, Self::Replication];

    fn alpn(self) -> &'static [u8] {
        match self {
            Self::Calls => b"picodata-calls",
            Self::Replication => b"picodata-replication",
        }
    }

    pub fn from_alpn(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.alpn() == name)
    }
}

pub struct InstanceFiles<'f> {
    pub certificate: &'f Path,
    pub key: &'f Path,
    /// The authorities of the instances' certificates.
    pub ca: &'f Path,
    /// The authorities of clients' certificates, if clients need one.
    pub client_ca: Option<&'f Path>,
}

/// One version of the files, ready for use.
#[derive(Clone)]
pub struct InstanceCredentials {
    /// As with `Certificate`, the handshake of a client succeeds without a certificate.
    pub for_clients: Arc<ServerConfig>,
    pub requires_client_certificate: bool,
    pub for_instances: Arc<ServerConfig>,
    outgoing: Arc<ClientConfig>,
    /// The Unix time at which the certificate expires, or the CA that has signed it if that is earlier.
    pub expires_at_s: i64,
}

impl InstanceCredentials {
    pub fn connector(&self, protocol: Protocol) -> TlsConnector {
        let mut config = ClientConfig::clone(&self.outgoing);
        config.alpn_protocols = vec![protocol.alpn().to_vec()];
        Arc::new(config).into()
    }
}

pub struct InstanceCertificate(Reloading<InstanceCredentials>);

impl InstanceCertificate {
    /// Loads the files of the instance that others reach at `host`. Files that those would refuse count as unusable,
    /// now and when they are reloaded.
    ///
    /// Errors: `Config`.
    pub fn load(files: &InstanceFiles<'_>, host: &str) -> Result<Self> {
        let (certificate, key, ca) = (absolute(files.certificate)?, absolute(files.key)?, absolute(files.ca)?);
        let (client_ca, host) = (files.client_ca.map(absolute).transpose()?, host.to_owned());
        let credentials = Reloading::load(move |sources| {
            let (certificate, key, ca) = (sources.read(&certificate)?, sources.read(&key)?, sources.read(&ca)?);
            let client_ca = client_ca.as_deref().map(|path| sources.read(path)).transpose()?;
            let (pair, verifier) = (KeyPair::parse(&certificate, &key)?, InstanceVerifier::new(ca.authorities()?));
            verifier.verify_own(&pair.chain, &host).map_err(|why| {
                certificate.error(why).with_hint(format!(
                    "an instance needs a server's certificate for its advertise host {host}, signed by a CA in {}",
                    ca.path().display()
                ))
            })?;
            let ca_expires_at_s = signer_expires_at_s(&pair, &ca, &host)?;
            Ok(InstanceCredentials {
                for_clients: config_for_clients(&pair, client_ca.as_ref())?,
                requires_client_certificate: client_ca.is_some(),
                for_instances: config_for_instances(&pair, verifier)?,
                outgoing: Arc::new(client_config(&ca, Some(&pair))?),
                expires_at_s: pair.expires_at_s().min(ca_expires_at_s),
            })
        })?;
        Ok(Self(credentials))
    }

    /// Returns the credentials for a new connection.
    pub fn credentials(&self) -> InstanceCredentials {
        self.0.get()
    }

    /// Whether the files are unusable, so that an earlier version of them is in use.
    pub fn is_stale(&self) -> bool {
        self.0.is_stale()
    }
}

/// The Unix time at which the last of the authorities that have signed a chain expires.
///
/// Errors: `Config` if that is past. rustls would not mind, but other clients do.
fn signer_expires_at_s(pair: &KeyPair, ca: &PemFile, host: &str) -> Result<i64> {
    let has_signed = |authority: &&CertificateDer<'_>| {
        trust(vec![(*authority).clone()])
            .is_ok_and(|it| InstanceVerifier::new(it).verify_own(&pair.chain, host).is_ok())
    };
    match ca.certificates()?.iter().filter(has_signed).filter_map(|signer| x509::expires_at_s(signer)).max() {
        Some(at_s) if at_s < UnixTime::now().as_secs() as i64 => {
            Err(ca.error(format!("the CA of the instance's certificate expired at {}", x509::format_time(at_s))))
        }
        at_s => Ok(at_s.unwrap_or(i64::MAX)),
    }
}

fn config_for_instances(pair: &KeyPair, verifier: InstanceVerifier) -> Result<Arc<ServerConfig>> {
    let builder =
        ServerConfig::builder_with_provider(crate::provider()).with_protocol_versions(&[&rustls::version::TLS13]);
    let builder = builder.map_err(|error| Error::internal(error.to_string()))?;
    let mut config = builder.with_client_cert_verifier(Arc::new(verifier)).with_cert_resolver(pair.resolver.clone());
    config.alpn_protocols = Protocol::ALL.map(|protocol| protocol.alpn().to_vec()).into();
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

#[derive(Debug)]
struct InstanceVerifier {
    authorities: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl InstanceVerifier {
    fn new(authorities: Arc<RootCertStore>) -> Self {
        Self { authorities, algorithms: crate::provider().signature_verification_algorithms }
    }

    /// Makes the checks that other instances will make. The error says why they would refuse the chain.
    fn verify_own(&self, chain: &[CertificateDer<'_>], host: &str) -> Result<(), String> {
        let (own, intermediates) = chain.split_first().ok_or("it has no certificate")?;
        let host = server_name(host).map_err(|error| error.to_string())?;
        let verified = self.verify_client_cert(own, intermediates, UnixTime::now());
        verified.and_then(|_| verify_server_name(&ParsedCertificate::try_from(own)?, &host)).map_err(
            |error| match error {
                rustls::Error::InvalidCertificate(cause) => format!("it {}", explain_certificate(&cause)),
                other => other.to_string(),
            },
        )
    }
}

impl ClientCertVerifier for InstanceVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.authorities, intermediates, now, self.algorithms.all)?;
        match x509::names_a_host(certificate) {
            true => Ok(ClientCertVerified::assertion()),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! A server's certificate and key, which are reloaded when their files change.
//!
//! The files are read for each new connection, which costs little beside the handshake. That needs neither a signal nor
//! a timer, and works however they are replaced: in place, by renaming, or through a symbolic link. While they are
//! unusable, as between the renewal of one and of the other, the last good pair stays in use.

use crate::channel_binding::server_end_point;
use model::{Code, Error, Result};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{self, RootCertStore, ServerConfig};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The contents of the files.
#[derive(PartialEq)]
struct Pem {
    certificate: Vec<u8>,
    key: Vec<u8>,
    client_ca: Option<Vec<u8>>,
}

/// One version of the files, ready for use.
#[derive(Clone)]
pub struct Credentials {
    pub acceptor: TlsAcceptor,
    /// The data of the channel binding `tls-server-end-point`; None if the certificate's signature has none.
    pub channel_binding: Option<Arc<[u8]>>,
}

pub struct Certificate {
    files: Files,
    state: Mutex<State>,
}

struct Files {
    certificate: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
}

struct State {
    loaded: Pem,
    credentials: Credentials,
    /// The reason why the files, as last read, are not in use.
    failure: Option<Error>,
}

impl Certificate {
    /// Loads a certificate chain and its private key from PEM files. Relative paths are resolved now.
    ///
    /// With `client_ca`, clients are asked for a certificate, and the handshake fails if none of these authorities has
    /// signed it. It succeeds without one, so that the protocol can refuse the client with an explanation.
    ///
    /// Errors: `Config`.
    pub fn load(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> Result<Self> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(|error| file_error(path, &error.to_string()));
        let client_ca = client_ca.map(absolute).transpose()?;
        let files = Files { certificate: absolute(certificate)?, key: absolute(key)?, client_ca };
        let loaded = files.read()?;
        let credentials = files.parse(&loaded)?;
        Ok(Self { files, state: Mutex::new(State { loaded, credentials, failure: None }) })
    }

    /// Returns the credentials for a new connection.
    pub fn credentials(&self) -> Credentials {
        self.refresh().credentials.clone()
    }

    pub fn verifies_clients(&self) -> bool {
        self.files.client_ca.is_some()
    }

    /// Whether the files are unusable, so that an earlier version of them is in use.
    pub fn is_stale(&self) -> bool {
        self.refresh().failure.is_some()
    }

    fn refresh(&self) -> MutexGuard<'_, State> {
        let mut guard = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *guard;
        let reloaded = self.files.read().and_then(|pem| {
            if pem != state.loaded {
                (state.credentials, state.loaded) = (self.files.parse(&pem)?, pem);
                log::info!("tls: reloaded the certificate {}", self.files.certificate.display());
            }
            Ok(())
        });
        let failure = reloaded.err();
        if let Some(error) = failure.as_ref().filter(|_| failure != state.failure) {
            log::warn!("tls: the previous certificate stays in use: {error}");
        }
        state.failure = failure;
        guard
    }
}

impl Files {
    fn read(&self) -> Result<Pem> {
        let client_ca = self.client_ca.as_deref().map(read).transpose()?;
        Ok(Pem { certificate: read(&self.certificate)?, key: read(&self.key)?, client_ca })
    }

    fn parse(&self, pem: &Pem) -> Result<Credentials> {
        let chain = parse_certificates(&self.certificate, &pem.certificate)?;
        let channel_binding = chain.first().and_then(|own| server_end_point(own)).map(Arc::from);
        // The parser's error could quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(&pem.key)
            .map_err(|_| file_error(&self.key, "it is not a private key in PEM format without a passphrase"))?;
        #[expect(deprecated, reason = "the provider with post-quantum key exchange needs cmake and a long C build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let clients = match self.client_ca.as_ref().zip(pem.client_ca.as_ref()) {
            Some((path, pem)) => client_verifier(path, pem, Arc::clone(&provider))?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_client_cert_verifier(clients).with_single_cert(chain, key))
            .map_err(|error| self.pair_error(&error))?;
        Ok(Credentials { acceptor: Arc::new(config).into(), channel_binding })
    }

    fn pair_error(&self, error: &rustls::Error) -> Error {
        match error {
            rustls::Error::InconsistentKeys(_) => {
                file_error(&self.key, &format!("it is not the key of {}", self.certificate.display()))
                    .with_hint("the server's own certificate must be the first in its file")
            }
            rustls::Error::InvalidCertificate(cause) => file_error(&self.certificate, &cause.to_string())
                .with_hint("use an X.509 version 3 certificate, with the host's name as a subjectAltName"),
            _ => file_error(&self.key, &error.to_string())
                .with_hint("use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519"),
        }
    }
}

fn parse_certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(pem).map(Result::ok).collect();
    all.filter(|all| !all.is_empty()).ok_or_else(|| file_error(path, "it is not a certificate in PEM format"))
}

fn client_verifier(path: &Path, pem: &[u8], provider: Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>> {
    let mut authorities = RootCertStore::empty();
    for certificate in parse_certificates(path, pem)? {
        authorities.add(certificate).map_err(|error| file_error(path, &error.to_string()))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), provider);
    builder.allow_unauthenticated().build().map_err(|error| file_error(path, &error.to_string()))
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let failed = |error: std::io::Error| file_error(path, &error.to_string());
    let metadata = path.metadata().map_err(failed)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(file_error(path, "it is not a regular file of at most 1 MiB"));
    }
    let bytes = std::fs::read(path).map_err(failed)?;
    // Some editors begin a file with a byte order mark.
    Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec())
}

fn file_error(path: &Path, why: &str) -> Error {
    Error::new(Code::Config, format!("{} cannot be used: {why}", path.display()))
}

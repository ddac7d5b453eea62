//! A server's certificate and key, which are reloaded when their files change.
//!
//! The files are read for each new connection, which costs little beside the handshake. That needs neither a signal nor
//! a timer, and works however they are replaced: in place, by renaming, or through a symbolic link. While they are
//! unusable, as between the renewal of one and of the other, the last good pair stays in use.

use crate::lock;
use model::{Code, Error, Result};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The contents of the certificate's file and of the key's.
type Pem = [Vec<u8>; 2];

pub struct Certificate {
    files: Files,
    state: Mutex<State>,
}

struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

struct State {
    loaded: Pem,
    acceptor: TlsAcceptor,
    /// The reason why the files, as last read, are not in use.
    failure: Option<Error>,
}

impl Certificate {
    /// Loads a certificate chain and its private key from PEM files. Relative paths are resolved now.
    ///
    /// Errors: `Config`.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(|error| file_error(path, &error.to_string()));
        let files = Files { certificate: absolute(certificate)?, key: absolute(key)? };
        let loaded = files.read()?;
        let acceptor = files.parse(&loaded)?;
        Ok(Self { files, state: Mutex::new(State { loaded, acceptor, failure: None }) })
    }

    /// Returns the acceptor for a new connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        let mut state = lock(&self.state);
        self.refresh(&mut state);
        state.acceptor.clone()
    }

    /// Whether the files are unusable, so that an earlier version of them is in use.
    pub fn is_stale(&self) -> bool {
        let mut state = lock(&self.state);
        self.refresh(&mut state);
        state.failure.is_some()
    }

    fn refresh(&self, state: &mut State) {
        let reloaded = self.files.read().and_then(|pem| {
            if pem != state.loaded {
                (state.acceptor, state.loaded) = (self.files.parse(&pem)?, pem);
                log::info!("tls: reloaded the certificate {}", self.files.certificate.display());
            }
            Ok(())
        });
        let failure = reloaded.err();
        if let Some(error) = failure.as_ref().filter(|_| failure != state.failure) {
            log::warn!("tls: the previous certificate stays in use: {error}");
        }
        state.failure = failure;
    }
}

impl Files {
    fn read(&self) -> Result<Pem> {
        Ok([read(&self.certificate)?, read(&self.key)?])
    }

    fn parse(&self, [certificate, key]: &Pem) -> Result<TlsAcceptor> {
        let chain: Option<Vec<_>> = CertificateDer::pem_slice_iter(certificate).map(Result::ok).collect();
        let chain = chain.filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| file_error(&self.certificate, "it is not a certificate in PEM format"))?;
        // The parser's error could quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| file_error(&self.key, "it is not a private key in PEM format without a passphrase"))?;
        #[expect(deprecated, reason = "the provider with post-quantum key exchange needs cmake and a long C build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| self.pair_error(&error))?;
        Ok(Arc::new(config).into())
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

fn read(path: &Path) -> Result<Vec<u8>> {
    let failed = |error: std::io::Error| file_error(path, &error.to_string());
    let metadata = path.metadata().map_err(failed)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(file_error(path, "it is not a regular file of at most 1 MiB"));
    }
    std::fs::read(path).map_err(failed)
}

fn file_error(path: &Path, why: &str) -> Error {
    Error::new(Code::Config, format!("{} cannot be used: {why}", path.display()))
}

//! Reads certificates and keys from PEM files. All errors are `Config`, and name the file.

use crate::failure::explain_certificate;
use crate::x509;
use model::{Code, Error, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, RootCertStore};

const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone)]
pub(crate) struct PemFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

/// A certificate chain with its private key.
pub(crate) struct KeyPair {
    pub chain: Vec<CertificateDer<'static>>,
    pub resolver: Arc<SingleCertAndKey>,
}

impl PemFile {
    pub fn read(path: &Path) -> Result<Self> {
        let failed = |error: std::io::Error| file_error(path, error);
        let metadata = path.metadata().map_err(failed)?;
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(file_error(path, "it is not a regular file of at most 1 MiB"));
        }
        let bytes = std::fs::read(path).map_err(failed)?;
        // The parser skips a section that does not begin its line, as after a byte order mark, or in a file that was
        // appended to one without a final line break.
        let bytes = String::from_utf8_lossy(&bytes)
            .replace("-----BEGIN ", "\n-----BEGIN ")
            .replace('\u{feff}', "")
            .into_bytes();
        Ok(Self { path: path.to_owned(), bytes })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn is_unchanged(&self) -> bool {
        Self::read(&self.path).is_ok_and(|now| now.bytes == self.bytes)
    }

    pub fn error(&self, why: impl std::fmt::Display) -> Error {
        file_error(&self.path, why)
    }

    /// Returns the file's certificates, of which there is at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>> {
        let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(&self.bytes).map(Result::ok).collect();
        all.filter(|all| !all.is_empty()).ok_or_else(|| self.error("it is not a certificate in PEM format"))
    }

    pub fn key(&self) -> Result<PrivateKeyDer<'static>> {
        // The parser's error could quote a line of the key.
        PrivateKeyDer::from_pem_slice(&self.bytes)
            .map_err(|_| self.error("it is not a private key in PEM format without a passphrase"))
    }

    pub fn authorities(&self) -> Result<Arc<RootCertStore>> {
        trust(self.certificates()?).map_err(|error| self.error(error))
    }
}

pub(crate) fn trust(certificates: Vec<CertificateDer<'_>>) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut authorities = RootCertStore::empty();
    certificates.into_iter().try_for_each(|certificate| authorities.add(certificate))?;
    Ok(Arc::new(authorities))
}

impl KeyPair {
    pub fn parse(certificate: &PemFile, key: &PemFile) -> Result<Self> {
        let chain = certificate.certificates()?;
        let parsed = CertifiedKey::from_der(chain.clone(), key.key()?, &crate::provider());
        let parsed = parsed.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => key
                .error(format!("it is not the key of {}", certificate.path.display()))
                .with_hint("the server's own certificate must be the first in its file"),
            rustls::Error::InvalidCertificate(cause) => certificate
                .error(format!("it {}", explain_certificate(&cause)))
                .with_hint("use an X.509 version 3 certificate, with the host's name as a subjectAltName"),
            _ => key.error(error).with_hint("use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519"),
        })?;
        Ok(Self { chain, resolver: Arc::new(parsed.into()) })
    }

    /// The Unix time at which the first certificate of the chain expires.
    pub fn expires_at_s(&self) -> i64 {
        self.chain.iter().filter_map(|certificate| x509::expires_at_s(certificate)).min().unwrap_or(i64::MAX)
    }
}

/// Resolves a relative path now, because the working directory changes later.
pub(crate) fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).map_err(|error| file_error(path, error))
}

fn file_error(path: &Path, why: impl std::fmt::Display) -> Error {
    Error::new(Code::Config, format!("{} cannot be used: {why}", path.display()))
}

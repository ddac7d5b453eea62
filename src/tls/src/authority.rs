//! A small certificate authority, for `picodata certs create`. Its keys are ECDSA with P-256.

use crate::pem::PemFile;
use model::{Code, Error, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use sha2::{Digest, Sha256};
use std::path::Path;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 3_653;
/// Certificates are valid from this long ago, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_secs(3_600);

pub struct Authority(Issuer<'static, KeyPair>);

/// The holder of a certificate.
pub struct Subject<'s> {
    pub name: &'s str,
    /// The host names and IP addresses of an instance; none for a client.
    pub hosts: &'s [String],
}

/// A new certificate and its key, in PEM format.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    /// Creates an authority. Also returns its own certificate and key.
    pub fn create() -> Result<(Self, Issued)> {
        let key = new_key()?;
        let params = authority_params(&key);
        let issued = Issued { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() };
        Ok((Self(Issuer::new(params, key)), issued))
    }

    /// Loads an authority that `create` has made. Its certificate may be one of several in the file.
    ///
    /// Errors: `Config`.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self> {
        let (certificate, key_file) = (PemFile::read(certificate)?, PemFile::read(key)?);
        let foreign = || {
            key_file
                .error(format!("it is not the key of a CA in {} that picodata has made", certificate.path().display()))
                .with_hint("issue the certificates with that CA's own tools, or name an empty folder")
        };
        let key = KeyPair::try_from(&key_file.key()?).map_err(|_| foreign())?;
        let name = authority_name(&key);
        let has_name = |der: &[u8]| der.windows(name.len()).any(|part| part == name.as_bytes());
        if !certificate.certificates()?.iter().any(|der| has_name(der)) {
            return Err(foreign());
        }
        Ok(Self(Issuer::new(authority_params(&key), key)))
    }

    /// Errors: `Argument` for an invalid host.
    pub fn issue(&self, subject: &Subject<'_>, days: u32) -> Result<Issued> {
        if !(1..=AUTHORITY_DAYS).contains(&days) {
            return Err(Error::new(
                Code::Argument,
                format!("a certificate can be valid for 1 to {AUTHORITY_DAYS} days"),
            ));
        }
        let is_valid = |host: &&String| crate::server_name(host.strip_prefix("*.").unwrap_or(host)).is_ok();
        if let Some(host) = subject.hosts.iter().find(|host| !is_valid(host)) {
            return Err(Error::new(Code::Argument, format!("\"{host}\" is neither a host name nor an IP address"))
                .with_hint("write it without a port, and without brackets"));
        }
        let mut params = named_params(subject.name, days);
        params.subject_alt_names = CertificateParams::new(subject.hosts).map_err(failed)?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match subject.hosts {
            [] => ExtendedKeyUsagePurpose::ClientAuth,
            _ => ExtendedKeyUsagePurpose::ServerAuth,
        }];
        let key = new_key()?;
        Ok(Issued { certificate: params.signed_by(&key, &self.0).map_err(failed)?.pem(), key: key.serialize_pem() })
    }
}

/// The name follows from the key, so the key is enough to issue more certificates, and two authorities never share it.
fn authority_name(key: &KeyPair) -> String {
    format!("picodata CA {:.16}", model::text::hex(&Sha256::digest(key.public_key_raw())))
}

fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = named_params(&authority_name(key), AUTHORITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn named_params(name: &str, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    (params.not_before, params.not_after) = ((now - BACKDATED).into(), (now + DAY * days).into());
    params
}

fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn failed(error: rcgen::Error) -> Error {
    Error::internal(format!("a certificate cannot be made: {error}"))
}

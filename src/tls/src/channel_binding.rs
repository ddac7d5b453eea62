//! The channel binding `tls-server-end-point` (RFC 5929): the hash of the server's certificate, by the function that
//! its signature uses. SHA-256 takes the place of MD5 and SHA-1.

use crate::x509::{OBJECT_IDENTIFIER, SEQUENCE, element};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

/// The tag of the hash function among the parameters of RSASSA-PSS.
const PSS_HASH: u8 = 0xa0;

/// Encoded object identifiers without their last number: 1.2.840.113549.1.1, 1.2.840.10045.4.3, 2.16.840.1.101.3.4.2.
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01";
const ECDSA_WITH_SHA2: &[u8] = b"\x2a\x86\x48\xce\x3d\x04\x03";
const SHA2: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02";
/// 1.2.840.10045.4, which ECDSA with SHA-1 is under.
const ECDSA: &[u8] = b"\x2a\x86\x48\xce\x3d\x04";

/// Hashes a certificate in DER. Returns None if no binding is defined for its signature, as for Ed25519.
pub fn server_end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (fields, _) = element(certificate, SEQUENCE)?;
    let (_, after_signed_part) = element(fields, SEQUENCE)?;
    hash(after_signed_part, certificate)
}

/// Hashes `data` with the function of the AlgorithmIdentifier at the start of `algorithm`.
fn hash(algorithm: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let (identifier, parameters) = element(element(algorithm, SEQUENCE)?.0, OBJECT_IDENTIFIER)?;
    let (last, family) = identifier.split_last()?;
    Some(match (family, last) {
        (RSA, 14) | (ECDSA_WITH_SHA2, 1) | (SHA2, 4) => Sha224::digest(data).to_vec(),
        (RSA, 4 | 5 | 11) | (ECDSA, 1) | (ECDSA_WITH_SHA2, 2) | (SHA2, 1) => Sha256::digest(data).to_vec(),
        (RSA, 12) | (ECDSA_WITH_SHA2, 3) | (SHA2, 2) => Sha384::digest(data).to_vec(),
        (RSA, 13) | (ECDSA_WITH_SHA2, 4) | (SHA2, 3) => Sha512::digest(data).to_vec(),
        // RSASSA-PSS names its function in the parameters, unless that is SHA-1.
        (RSA, 10) => match element(element(parameters, SEQUENCE)?.0, PSS_HASH) {
            Some((named, _)) => hash(named, data)?,
            None => Sha256::digest(data).to_vec(),
        },
        _ => return None,
    })
}

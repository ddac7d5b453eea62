//! Explains why a TLS connection failed, on the side that refused and on the side that was refused.

use crate::x509::format_time;
use std::io;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, InvalidMessage};

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether a handshake failed because the other side answered in another protocol than TLS.
pub fn is_plaintext_peer(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

/// Returns the cause of an error of a connection, as a clause.
pub fn explain(error: &io::Error) -> String {
    match tls_error(error) {
        _ if is_plaintext_peer(error) => "the other side does not use TLS".into(),
        Some(rustls::Error::InvalidCertificate(cause)) => {
            format!("the other side's certificate {}", explain_certificate(cause))
        }
        Some(rustls::Error::NoCertificatesPresented) => "the other side presented no certificate".into(),
        Some(rustls::Error::AlertReceived(alert)) => format!("the other side {}", explain_alert(*alert)),
        _ => error.to_string(),
    }
}

/// Returns a predicate whose subject is the certificate.
pub(crate) fn explain_certificate(cause: &CertificateError) -> String {
    use CertificateError::*;
    match cause {
        UnknownIssuer | BadSignature => "is not signed by a trusted CA".into(),
        ExpiredContext { not_after, .. } => format!("expired at {}", format_time(not_after.as_secs() as i64)),
        Expired => "has expired".into(),
        NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}; compare the clocks", format_time(not_before.as_secs() as i64))
        }
        NotValidForNameContext { expected, presented } => {
            // They come as `DnsName("db1")` and `IpAddress(10.0.0.1)`.
            let names = presented.iter().map(|name| name.split(['(', ')']).nth(1).unwrap_or(name).trim_matches('"'));
            format!(
                "is not for the host {}, but for [{}]",
                expected.to_str(),
                Vec::from_iter(names).join(", ").escape_debug()
            )
        }
        NotValidForName => "names no host in a subjectAltName, so it is not an instance's".into(),
        InvalidPurposeContext { required, .. } => format!("lacks the extended key usage for {required}"),
        UnsupportedSignatureAlgorithmContext { .. } | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm, such as SHA-1".into()
        }
        // rustls passes these errors of its verifier on without types of its own.
        Other(cause) if cause.to_string() == "CaUsedAsEndEntity" => {
            "is that of a CA, as a self-signed one usually is".into()
        }
        Other(cause) if cause.to_string() == "UnsupportedCertVersion" => "is not of X.509 version 3".into(),
        other => format!("is invalid: {other}"),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    use AlertDescription::*;
    match alert {
        UnknownCA | DecryptError => "does not trust the CA that signed this side's certificate".into(),
        CertificateExpired => "refused this side's certificate, because it has expired or is not valid yet".into(),
        BadCertificate => "refused this side's certificate, as it does if the host name is wrong".into(),
        UnsupportedCertificate => "refused this side's certificate, which was issued for another purpose".into(),
        CertificateRequired => "requires a certificate".into(),
        other => format!("ended the handshake with the alert {other:?}"),
    }
}

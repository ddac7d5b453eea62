//! The keys that the options of the listeners, `http` and `pg`, have in common. All errors are `Config`.

use crate::address::Address;
use model::error::closest_name;
use model::{Code, Error, Result};
use std::collections::BTreeMap;

/// The paths of a listener's PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    pub certificate: String,
    pub key: String,
}

impl TlsFiles {
    /// Takes the keys `certificate`, `key` and `tls` from the option of a listener. Without the first two, `default` applies.
    /// Returns None for plain text, which must be asked for unless the address is loopback.
    ///
    /// Errors: `Config`.
    pub fn read(
        option: &str,
        listen: &Address,
        values: &mut BTreeMap<String, String>,
        default: Option<&Self>,
    ) -> Result<Option<Self>> {
        let refusal = |key: &str, why: &str| invalid(&format!("{option}.{key}"), why);
        let wants_tls = values.remove("tls").map(|text| text.to_ascii_lowercase().parse::<bool>()).transpose();
        let wants_tls = wants_tls.map_err(|_| refusal("tls", "is neither true nor false"))?;
        match (take_path(option, "certificate", values)?, take_path(option, "key", values)?, wants_tls) {
            (None, None, Some(false)) => Ok(None),
            (None, None, _) if default.is_some() => Ok(default.cloned()),
            (None, None, None) if listen.is_loopback() => Ok(None),
            (None, None, None) => Err(refusal("certificate", "is needed to listen on an address other than loopback")
                .with_hint("set certificate and key, or write tls = false to accept logins and data in plain text")),
            (_, _, Some(false)) => Err(refusal("tls", "is false, so certificate and key would not be used")),
            (None, _, _) => Err(refusal("certificate", "is missing")),
            (_, None, _) => Err(refusal("key", "is missing")),
            (Some(certificate), Some(key), _) => Ok(Some(Self { certificate, key })),
        }
    }
}

pub(crate) fn invalid(key: &str, why: &str) -> Error {
    Error::new(Code::Config, format!("picodata.start: {key} {why}"))
}

pub(crate) fn check_keys(option: &str, keys: &[&str], values: &BTreeMap<String, String>) -> Result<()> {
    let Some(unknown) = values.keys().find(|key| !keys.contains(&key.as_str())) else { return Ok(()) };
    let hint = match closest_name(unknown, keys.iter().copied()) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => format!("{option} takes {}", keys.join(", ")),
    };
    Err(invalid(option, &format!("has no key \"{unknown}\"")).with_hint(hint))
}

/// Removes the key `listen` from `values`, and parses it as an address.
pub(crate) fn take_address(option: &str, example: &str, values: &mut BTreeMap<String, String>) -> Result<Address> {
    let missing = || invalid(&format!("{option}.listen"), "is missing").with_hint(format!("write it as {example}"));
    let listen = values.remove("listen").ok_or_else(missing)?;
    listen.parse().map_err(|error: Error| {
        error.with_subject(format!("picodata.start: {option}.listen")).with_hint(format!("write it as {example}"))
    })
}

/// Checks that no two of these options name the same address.
pub(crate) fn check_distinct(addresses: &[(&str, Option<&Address>)]) -> Result<()> {
    for (at, (key, address)) in addresses.iter().enumerate() {
        if let Some((other, _)) = addresses[..at].iter().find(|(_, other)| other.is_some() && other == address) {
            return Err(invalid(key, &format!("is the same as {other}")).with_hint("give each of them its own port"));
        }
    }
    Ok(())
}

pub(crate) fn take_path(option: &str, key: &str, values: &mut BTreeMap<String, String>) -> Result<Option<String>> {
    match values.remove(key) {
        // The value is not quoted, because it may be a private key.
        Some(path) if path.is_empty() || path.contains(['\n', '\0']) || path.contains("-----BEGIN") => {
            Err(invalid(&format!("{option}.{key}"), "must be the name of a file"))
        }
        path => Ok(path),
    }
}

/// Takes the key `client_ca` of a listener. Errors: `Config` if the listener has no TLS.
pub(crate) fn take_client_ca(
    option: &str,
    tls: Option<&TlsFiles>,
    values: &mut BTreeMap<String, String>,
) -> Result<Option<String>> {
    let client_ca = take_path(option, "client_ca", values)?;
    if client_ca.is_some() && tls.is_none() {
        return Err(invalid(&format!("{option}.client_ca"), "needs TLS").with_hint("set certificate and key"));
    }
    Ok(client_ca)
}

//! The option `http` of `picodata.start`.

use crate::address::Address;
use model::error::closest_name;
use model::{Code, Error, Result};
use std::collections::BTreeMap;

const KEYS: [&str; 5] = ["listen", "certificate", "key", "tls", "metrics"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    pub listen: Address,
    pub tls: Option<TlsFiles>,
    /// Whether `/metrics` needs no login.
    pub are_metrics_open: bool,
}

/// The paths of a listener's PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    pub certificate: String,
    pub key: String,
}

impl HttpConfig {
    /// Errors: `Config`, naming the key.
    pub fn read(mut values: BTreeMap<String, String>) -> Result<Self> {
        if let Some(unknown) = values.keys().find(|key| !KEYS.contains(&key.as_str())) {
            let hint = match closest_name(unknown, KEYS) {
                Some(near) => format!("did you mean \"{near}\"?"),
                None => format!("http takes {}", KEYS.join(", ")),
            };
            return Err(invalid("http", &format!("has no key \"{unknown}\"")).with_hint(hint));
        }
        let missing = || invalid("http.listen", "is missing").with_hint("write it as 127.0.0.1:8081");
        let listen = values.remove("listen").ok_or_else(missing)?;
        let listen: Address =
            listen.parse().map_err(|error: Error| error.with_subject("picodata.start: http.listen"))?;
        let are_metrics_open = match values.remove("metrics").as_deref() {
            None | Some("pg_monitor") => false,
            Some("open") => true,
            Some(_) => return Err(invalid("http.metrics", "is neither 'pg_monitor' nor 'open'")),
        };
        Ok(Self { tls: TlsFiles::read("http", &listen, &mut values)?, listen, are_metrics_open })
    }
}

impl TlsFiles {
    /// Takes the keys `certificate`, `key` and `tls` from the option of a listener. Returns None for plain text, which
    /// must be asked for unless the address is loopback.
    ///
    /// Errors: `Config`.
    pub fn read(option: &str, listen: &Address, values: &mut BTreeMap<String, String>) -> Result<Option<Self>> {
        let refusal = |key: &str, why: &str| invalid(&format!("{option}.{key}"), why);
        let wants_tls = values.remove("tls").map(|text| text.to_ascii_lowercase().parse::<bool>()).transpose();
        let wants_tls = wants_tls.map_err(|_| refusal("tls", "is neither true nor false"))?;
        let mut path = |key: &str| match values.remove(key) {
            // The value is not quoted, because it may be a private key.
            Some(path) if path.is_empty() || path.contains(['\n', '\0']) || path.contains("-----BEGIN") => {
                Err(refusal(key, "must be the name of a file"))
            }
            path => Ok(path),
        };
        match (path("certificate")?, path("key")?, wants_tls) {
            (None, None, Some(false)) => Ok(None),
            (None, None, None) if listen.is_loopback() => Ok(None),
            (None, None, None) => Err(refusal("certificate", "is needed to listen on an address other than loopback")
                .with_hint("set certificate and key, or write tls = false to accept passwords in plain text")),
            (_, _, Some(false)) => Err(refusal("tls", "is false, so certificate and key would not be used")),
            (None, _, _) => Err(refusal("certificate", "is missing")),
            (_, None, _) => Err(refusal("key", "is missing")),
            (Some(certificate), Some(key), _) => Ok(Some(Self { certificate, key })),
        }
    }
}

fn invalid(key: &str, why: &str) -> Error {
    Error::new(Code::Config, format!("picodata.start: {key} {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &str) -> Result<HttpConfig> {
        let pairs = pairs.split(',').filter_map(|pair| pair.split_once('='));
        HttpConfig::read(pairs.map(|(key, value)| (key.into(), value.into())).collect())
    }

    #[test]
    fn plain_text_away_from_loopback_must_be_asked_for() {
        for listen in ["0.0.0.0:80", "[::]:80", "*:80", "10.0.0.1:80", "db1:80"] {
            assert!(read(&format!("listen={listen}")).unwrap_err().to_string().contains("tls = false"), "{listen}");
            assert_eq!(read(&format!("listen={listen},tls=false")).unwrap().tls, None);
            assert!(read(&format!("listen={listen},certificate=c,key=k")).unwrap().tls.is_some());
        }
        for listen in ["127.0.0.1:80", "[::1]:80", "localhost:80"] {
            let config = read(&format!("listen={listen}")).unwrap();
            assert_eq!((config.tls, config.are_metrics_open), (None, false));
        }
    }

    #[test]
    fn errors_name_the_key() {
        for (pairs, words) in [
            ("", "http.listen is missing"),
            ("listen=8081", "http.listen: "),
            ("lisen=localhost:80", "did you mean \"listen\"?"),
            ("listen=localhost:80,tls=true", "http.certificate is missing"),
            ("listen=localhost:80,tls=off", "neither true nor false"),
            ("listen=localhost:80,certificate=c", "http.key is missing"),
            ("listen=localhost:80,certificate=c,key=k,tls=false", "would not be used"),
            ("listen=localhost:80,certificate=c,key=-----BEGIN hush", "http.key must be the name of a file"),
            ("listen=localhost:80,metrics=true", "neither 'pg_monitor' nor 'open'"),
        ] {
            let message = read(pairs).unwrap_err().to_string();
            assert!(message.contains(words) && !message.contains("hush"), "{message}");
        }
    }
}

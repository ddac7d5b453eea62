//! The option `http` of `picodata.start`.

use crate::address::Address;
use crate::listener::{TlsFiles, check_keys, invalid, take_address, take_client_ca};
use model::Result;
use std::collections::BTreeMap;

const KEYS: [&str; 6] = ["listen", "certificate", "key", "tls", "client_ca", "metrics"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    pub listen: Address,
    pub tls: Option<TlsFiles>,
    /// As `PgConfig::client_ca`. Health checks need no certificate.
    pub client_ca: Option<String>,
    /// Whether `/metrics` needs no login.
    pub are_metrics_open: bool,
}

impl HttpConfig {
    /// Parses the keys of the option `http`. Errors: `Config`, naming the key.
    pub fn read(mut values: BTreeMap<String, String>, default: Option<&TlsFiles>) -> Result<Self> {
        check_keys("http", &KEYS, &values)?;
        let listen = take_address("http", "127.0.0.1:8081", &mut values)?;
        let are_metrics_open = match values.remove("metrics").as_deref() {
            None | Some("pg_monitor") => false,
            Some("open") => true,
            Some(_) => return Err(invalid("http.metrics", "is neither 'pg_monitor' nor 'open'")),
        };
        let tls = TlsFiles::read("http", &listen, &mut values, default)?;
        Ok(Self { client_ca: take_client_ca("http", tls.as_ref(), &mut values)?, tls, listen, are_metrics_open })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &str) -> Result<HttpConfig> {
        let pairs = pairs.split(',').filter_map(|pair| pair.split_once('='));
        HttpConfig::read(pairs.map(|(key, value)| (key.into(), value.into())).collect(), None)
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
            ("listen=localhost:80,client_ca=ca.pem", "http.client_ca needs TLS"),
            ("listen=localhost:80,metrics=true", "neither 'pg_monitor' nor 'open'"),
        ] {
            let message = read(pairs).unwrap_err().to_string();
            assert!(message.contains(words) && !message.contains("hush"), "{message}");
        }
    }
}

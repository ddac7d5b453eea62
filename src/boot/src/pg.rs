//! The option `pg` of `picodata.start`: the port for clients of the PostgreSQL protocol.

use crate::address::Address;
use crate::listener::{TlsFiles, check_keys, invalid, take_address, take_client_ca};
use model::Result;
use std::collections::BTreeMap;

const KEYS: [&str; 7] = ["listen", "certificate", "key", "tls", "client_ca", "connections_max", "threads"];
const CONNECTIONS_DEFAULT: usize = 4_000;
const CONNECTIONS_MAX: usize = 100_000;
/// The tx thread runs the statements, so a few threads are enough to keep it busy.
const PROCESSORS_PER_THREAD: usize = 4;
const THREADS_DEFAULT_MAX: usize = 4;
const THREADS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PgConfig {
    pub listen: Address,
    pub tls: Option<TlsFiles>,
    /// The PEM file of the authorities, one of which must have signed each client's certificate.
    pub client_ca: Option<String>,
    /// The limit on connections that have logged in.
    pub connections_max: usize,
    pub threads: usize,
}

impl PgConfig {
    /// Parses the keys of the option `pg`. Errors: `Config`, naming the key.
    pub fn read(mut values: BTreeMap<String, String>, default: Option<&TlsFiles>, processors: usize) -> Result<Self> {
        check_keys("pg", &KEYS, &values)?;
        let listen = take_address("pg", "127.0.0.1:4327", &mut values)?;
        let tls = TlsFiles::read("pg", &listen, &mut values, default)?;
        let client_ca = take_client_ca("pg", tls.as_ref(), &mut values)?;
        let number = |key: &str, default: usize, max: usize| {
            let number = values.get(key).map_or(Some(default), |text| text.parse().ok());
            let refusal = || invalid(&format!("pg.{key}"), &format!("must be an integer from 1 to {max}"));
            number.filter(|number| (1..=max).contains(number)).ok_or_else(refusal)
        };
        Ok(Self {
            listen,
            tls,
            client_ca,
            connections_max: number("connections_max", CONNECTIONS_DEFAULT, CONNECTIONS_MAX)?,
            threads: number(
                "threads",
                (processors / PROCESSORS_PER_THREAD).clamp(1, THREADS_DEFAULT_MAX),
                THREADS_MAX,
            )?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &str) -> Result<PgConfig> {
        let pairs = pairs.split(',').filter_map(|pair| pair.split_once('='));
        PgConfig::read(pairs.map(|(key, value)| (key.into(), value.into())).collect(), None, 8)
    }

    #[test]
    fn loopback_needs_only_an_address() {
        let config = read("listen=127.0.0.1:4327").unwrap();
        assert_eq!((config.tls, config.connections_max, config.threads), (None, 4_000, 2));
    }

    #[test]
    fn errors_name_the_key() {
        for (pairs, words) in [
            ("", "pg.listen is missing"),
            ("listen=4327", "write it as 127.0.0.1:4327"),
            ("listen=0.0.0.0:4327", "pg.certificate is needed"),
            ("listen=localhost:4327,client_ca=ca.pem", "pg.client_ca needs TLS"),
            ("listen=localhost:4327,connections_max=0", "pg.connections_max must be an integer from 1 to 100000"),
            ("listen=localhost:4327,threads=many", "pg.threads must be an integer"),
            ("listen=localhost:4327,thread=1", "did you mean \"threads\"?"),
        ] {
            let message = read(pairs).unwrap_err().to_string();
            assert!(message.contains(words), "{message}");
        }
    }
}

//! The option `tls` of `picodata.start`.

use crate::listener::{TlsFiles, check_keys, invalid, take_path};
use model::Result;
use std::collections::BTreeMap;

const KEYS: [&str; 4] = ["certificate", "key", "ca", "client_ca"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    pub files: TlsFiles,
    /// The PEM file of the authorities, one of which must have signed each instance's certificate.
    pub ca: String,
    /// The same for IPROTO clients. Without it they need no certificate.
    pub client_ca: Option<String>,
}

impl TlsConfig {
    /// Parses the keys of the option `tls`. Errors: `Config`, naming the key.
    pub fn read(mut values: BTreeMap<String, String>) -> Result<Self> {
        check_keys("tls", &KEYS, &values)?;
        let client_ca = take_path("tls", "client_ca", &mut values)?;
        let mut required = |key: &str| {
            let missing =
                || invalid(&format!("tls.{key}"), "is missing").with_hint("`picodata certs create` makes the files");
            take_path("tls", key, &mut values)?.ok_or_else(missing)
        };
        let files = TlsFiles { certificate: required("certificate")?, key: required("key")? };
        Ok(Self { files, ca: required("ca")?, client_ca })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, yaml};
    use model::Result;

    const TLS: &str = "tls: {certificate: c, key: k, ca: a}";

    fn read(lines: &str) -> Result<Config> {
        Config::parse_without_files(&yaml::parse(&format!("name: i1\n{lines}"), None)?.pack(&|_| true), 2)
    }

    #[test]
    fn the_other_ports_have_the_same_certificate_unless_they_say_otherwise() {
        let config = read(&format!("{TLS}\nhttp: {{listen: '0.0.0.0:80'}}\npg: {{listen: 'db1:4327'}}")).unwrap();
        let files = Some(config.tls.unwrap().files);
        assert_eq!((&config.http.unwrap().tls, &config.pg.unwrap().tls), (&files, &files));
        let own = "http: {listen: 'db1:80', tls: false}\npg: {listen: 'db1:4327', certificate: p, key: q}";
        let config = read(&format!("{TLS}\n{own}")).unwrap();
        assert_eq!(config.http.unwrap().tls, None);
        assert_eq!(config.pg.unwrap().tls.unwrap().certificate, "p");
    }

    #[test]
    fn errors_name_the_key() {
        for (lines, words) in [
            ("tls: {}", "tls.certificate is missing"),
            ("tls: {certificate: c, key: k}", "tls.ca is missing"),
            ("tls: {cert: c}", "tls has no key \"cert\""),
            ("tls: true", "tls takes a table"),
            (&format!("{TLS}\npg: {{listen: 'db1:4327', key: q}}"), "pg.certificate is missing"),
        ] {
            let message = read(lines).unwrap_err().to_string();
            assert!(message.contains(words), "{message}");
        }
    }
}

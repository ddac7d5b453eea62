//! The `host:port` address of an instance, used in the configuration and between instances.

use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::str::FromStr;

/// A TCP address. Addresses are ordered by host, then port; the smallest candidate bootstraps a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Whether only this machine can reach the address.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Whether the address means "all interfaces", so that others cannot connect to it.
    pub fn is_unspecified(&self) -> bool {
        self.host == "*" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Returns the other members, starting after this address and wrapping around. If only the first few are contacted,
    /// each instance then picks different ones.
    pub fn other_members<'a>(&'a self, members: &'a BTreeSet<Address>) -> impl Iterator<Item = &'a Address> {
        members.range((Excluded(self), Unbounded)).chain(members.range(..self))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl From<Address> for String {
    fn from(address: Address) -> String {
        address.to_string()
    }
}

impl TryFrom<String> for Address {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl FromStr for Address {
    type Err = Error;

    /// Parses `127.0.0.1:3301`, `db1.example.com:3301` or `[::1]:3301`. An IPv6 address is converted to its canonical
    /// lower-case form, the only one that Tarantool accepts.
    fn from_str(text: &str) -> Result<Self> {
        if let Some((_, address)) = text.rsplit_once('@') {
            let message = format!("\"...@{address}\" is not an address: it begins with a user name");
            return Err(Error::new(Code::Config, message).with_hint("write it as 127.0.0.1:3301"));
        }
        let bad = |why: &str| {
            Error::new(Code::Config, format!("\"{text}\" is not an address: {why}"))
                .with_hint("write it as 127.0.0.1:3301")
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(|| bad("the port is missing"))?;
        let port: u16 = port.parse().map_err(|_| bad("the port is not a number from 1 to 65535"))?;
        if port == 0 {
            return Err(bad("the port is not a number from 1 to 65535"));
        }
        if host.contains(':') || host.starts_with('[') {
            let bare = host.strip_prefix('[').map_or(Some(host), |rest| rest.strip_suffix(']'));
            let ip = bare.and_then(|bare| bare.parse::<IpAddr>().ok());
            let host = ip.ok_or_else(|| bad("the host is not an IPv6 address"))?.to_string();
            return Ok(Self { host, port });
        }
        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '*');
        if host.is_empty() || host.len() > 253 || !host.chars().all(fits) {
            return Err(bad("the host is missing or contains invalid characters"));
        }
        Ok(Self { host: host.to_owned(), port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_members_are_listed_starting_after_this_address() {
        let members: BTreeSet<Address> = (1..5).map(|port| format!("a:{port}").parse().unwrap()).collect();
        let ports = |me: &str| {
            let me: Address = me.parse().unwrap();
            me.other_members(&members).map(|other| other.port).collect::<Vec<_>>()
        };
        assert_eq!(ports("a:3"), [4, 1, 2]);
        assert_eq!(ports("a:4"), [1, 2, 3]);
        assert_eq!(ports("b:1"), [1, 2, 3, 4]);
        assert_eq!(ports("a:1"), [2, 3, 4]);
    }

    #[test]
    fn addresses_are_parsed_and_formatted() {
        for text in ["127.0.0.1:3301", "[::1]:3301", "db-1.example.com:1", "localhost:65535"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        for text in
            ["", "3301", "host", "host:", "host:0", "host:65536", ":1", "[::1:1", "a b:1", "u:p@h:1", "host:1:x"]
        {
            assert_eq!(text.parse::<Address>().unwrap_err().code, Code::Config, "{text}");
        }
        assert_eq!("[2001:DB8:0::A]:1".parse::<Address>().unwrap().to_string(), "[2001:db8::a]:1");
        assert!("127.0.0.5:1".parse::<Address>().unwrap().is_loopback());
        assert!("0.0.0.0:1".parse::<Address>().unwrap().is_unspecified());
    }
}

//! Resolves the addresses that the servers for clients listen on.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

/// Resolves a host name. IPv4 is preferred, because clients of `localhost` often try nothing else.
pub fn listen_address(address: &boot::Address) -> io::Result<SocketAddr> {
    if address.host == "*" {
        return Ok((Ipv4Addr::UNSPECIFIED, address.port).into());
    }
    let found = (address.host.as_str(), address.port).to_socket_addrs()?;
    found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}

//! The binary format of `inet`: the family, the length of the prefix, a flag for `cidr`, the size and the address.

use super::{exactly, invalid_binary};
use crate::types::Type;
use model::Result;
use model::inet::Inet;
use std::net::IpAddr;

const IPV4: u8 = 2;
const IPV6: u8 = 3;

pub(super) fn write_binary(value: Inet, out: &mut Vec<u8>) {
    match value.address() {
        IpAddr::V4(address) => out.extend([IPV4, value.prefix_bits(), 0, 4].into_iter().chain(address.octets())),
        IpAddr::V6(address) => out.extend([IPV6, value.prefix_bits(), 0, 16].into_iter().chain(address.octets())),
    }
}

pub(super) fn read_binary(bytes: &[u8]) -> Result<Inet> {
    let value = match bytes {
        [IPV4, bits, _, 4, address @ ..] => Inet::new(exactly::<4>(address, Type::INET)?.into(), *bits),
        [IPV6, bits, _, 16, address @ ..] => Inet::new(exactly::<16>(address, Type::INET)?.into(), *bits),
        _ => None,
    };
    value.ok_or_else(|| invalid_binary(Type::INET))
}

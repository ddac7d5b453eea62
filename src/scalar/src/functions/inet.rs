//! The functions of `inet`, except those that return a `cidr`.

use crate::call::body;
use crate::errors::{invalid_parameter, out_of_range};
use crate::table::Table;
use crate::{Base, Type};
use model::Result;
use model::inet::Inet;
use std::net::IpAddr;

pub(super) fn register(table: &mut Table) {
    table.operator("<<(inet, inet) -> bool", body!(|inner, outer| strictly_contains(outer, inner)));
    table.operator(">>(inet, inet) -> bool", body!(|outer, inner| strictly_contains(outer, inner)));
    table.operator("<<=(inet, inet) -> bool", body!(|inner, outer: Inet| outer.contains(inner)));
    table.operator(">>=(inet, inet) -> bool", body!(|outer: Inet, inner| outer.contains(inner)));
    table.operator("&&(inet, inet) -> bool", body!(|a: Inet, b: Inet| a.contains(b) || b.contains(a)));
    table.operator("~(inet) -> inet", body!(|inet| with_address(inet, !number(inet), inet.prefix_bits())));
    table.operator("&(inet, inet) -> inet", body!(|left, right| combine(left, right, |a, b| a & b)?));
    table.operator("|(inet, inet) -> inet", body!(|left, right| combine(left, right, |a, b| a | b)?));
    table.operator("+(inet, int8) -> inet", body!(|inet, offset: i64| add(inet, offset.into())?));
    table.operator("+(int8, inet) -> inet", body!(|offset: i64, inet| add(inet, offset.into())?));
    table.operator(
        "-(inet, int8) -> inet",
        body!(|inet, offset: i64| add(inet, offset.checked_neg().ok_or_else(|| out_of_range(&Type::INT8))?.into())?),
    );
    table.operator("-(inet, inet) -> int8", body!(|left, right| difference(left, right)?));

    table.function("abbrev(inet) -> text", body!(|printed: &str| printed));
    table.function("host(inet) -> text", body!(|inet: Inet| inet.host()));
    table.function("family(inet) -> int4", body!(|inet: Inet| i32::from(inet.family())));
    table.function("inet_same_family(inet, inet) -> bool", body!(|a: Inet, b: Inet| a.family() == b.family()));
    table.function("masklen(inet) -> int4", body!(|inet: Inet| i32::from(inet.prefix_bits())));
    table.function("set_masklen(inet, int4) -> inet", body!(|inet, length| set_masklen(inet, length)?));
    table.function("hostmask(inet) -> inet", body!(|inet| with_address(inet, host_mask(inet), width(inet))));
    table.function("netmask(inet) -> inet", body!(|inet| with_address(inet, !host_mask(inet), width(inet))));
    table.function(
        "broadcast(inet) -> inet",
        body!(|inet| with_address(inet, number(inet) | host_mask(inet), inet.prefix_bits())),
    );
}

/// The number of bits in an address of this family.
fn width(inet: Inet) -> u8 {
    if inet.address().is_ipv4() { 32 } else { 128 }
}

fn number(inet: Inet) -> u128 {
    match inet.address() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn number_max(inet: Inet) -> u128 {
    u128::MAX >> (128 - width(inet))
}

fn host_mask(inet: Inet) -> u128 {
    number_max(inet).checked_shr(inet.prefix_bits().into()).unwrap_or(0)
}

/// Makes a value of the same family from the lowest bits of a number. None if the prefix is too long.
fn with_address(inet: Inet, number: u128, prefix_bits: u8) -> Option<Inet> {
    let address = if inet.address().is_ipv4() { IpAddr::V4((number as u32).into()) } else { IpAddr::V6(number.into()) };
    Inet::new(address, prefix_bits)
}

fn strictly_contains(outer: Inet, inner: Inet) -> bool {
    outer.prefix_bits() < inner.prefix_bits() && outer.contains(inner)
}

fn check_families(left: Inet, right: Inet) -> Result<()> {
    if left.family() == right.family() { Ok(()) } else { Err(invalid_parameter("cannot combine IPv4 with IPv6")) }
}

fn combine(left: Inet, right: Inet, operation: fn(u128, u128) -> u128) -> Result<Option<Inet>> {
    check_families(left, right)?;
    Ok(with_address(left, operation(number(left), number(right)), left.prefix_bits().max(right.prefix_bits())))
}

fn add(inet: Inet, offset: i128) -> Result<Inet> {
    let sum = number(inet).checked_add_signed(offset).filter(|sum| *sum <= number_max(inet));
    sum.and_then(|sum| with_address(inet, sum, inet.prefix_bits())).ok_or_else(|| out_of_range(&Base::INET.into()))
}

/// As in PostgreSQL, the last address of IPv6 is one less than the first.
fn difference(left: Inet, right: Inet) -> Result<i64> {
    check_families(left, right)?;
    number(left).wrapping_sub(number(right)).cast_signed().try_into().map_err(|_| out_of_range(&Type::INT8))
}

/// The length -1 stands for the whole address.
fn set_masklen(inet: Inet, length: i32) -> Result<Inet> {
    let bits = if length == -1 { Some(width(inet)) } else { length.try_into().ok() };
    let invalid = || invalid_parameter(format!("a mask of IPv{} cannot have {length} bits", inet.family()));
    bits.and_then(|bits| Inet::new(inet.address(), bits)).ok_or_else(invalid)
}

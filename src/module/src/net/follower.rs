//! TCP tuning of replication connections. Tarantool sends each row in its own packet, which wakes the follower. With
//! TCP_NODELAY off, the kernel holds rows back while an earlier one is unacknowledged and then sends them together.
//! Under load that means less work on both sides and lower latency; a single row in flight is not delayed.
//!
//! The kernel delays an ACK by 40 ms unless it can go with a response, and Tarantool's applier responds only to whole
//! transactions. So a follower sets TCP_QUICKACK in each loop turn; otherwise the second row of a transaction would
//! wait for the ACK of the first.
//!
//! Over a long distance a row would wait for most of a round trip, so this is done only between nearby instances.

use crate::host::{clock, event_loop, lua as host_lua};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::ffi::c_int;
use tarantool::ffi::lua::lua_State;

/// The round-trip time below which TCP_NODELAY is turned off. Above it, the added delay outweighs the gain from
/// batching rows.
const NEAR_US: u32 = 500;

/// `core.follower_connected(fd)`, called by Tarantool's trigger when a connection is known to be a follower's.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn follower_connected(l: *mut lua_State) -> c_int {
    // SAFETY: as above.
    let Some(fd) = (unsafe { host_lua::uint_arg(l, 1) }).and_then(|fd| c_int::try_from(fd).ok()) else { return 0 };
    if round_trip_us(fd).is_some_and(|us| us < NEAR_US) {
        // This fails on a closed connection, which is harmless.
        set(fd, libc::TCP_NODELAY, 0);
    }
    0
}

/// Returns the shortest round trip so far, which a busy machine does not inflate; None if `fd` is not a TCP connection.
fn round_trip_us(fd: c_int) -> Option<u32> {
    // SAFETY: the structure has only integers, so zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut size = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the pointer and size describe `info`.
    let result =
        unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut size) };
    (result == 0).then_some(info.tcpi_min_rtt)
}

/// The interval between checks of the connections: Tarantool does not report when it reconnects.
const CHECK_INTERVAL_S: f64 = 1.0;

tx_local! {
    static FOLLOWING: OnceCell<&'static Following> = const { OnceCell::new() };
}

#[derive(Default)]
struct Following {
    /// The ports of the upstream members.
    ports: RefCell<BTreeSet<u16>>,
    /// The sockets of Tarantool's replication connections to the upstream members.
    sockets: RefCell<Vec<c_int>>,
    next_check_s: Cell<f64>,
}

/// Sets the ports of the members that this instance replicates from.
pub fn set_upstream_ports(ports: BTreeSet<u16>) {
    let following = FOLLOWING.with(|cell| {
        *cell.get_or_init(|| {
            event_loop::on_each_iteration(acknowledge);
            Box::leak(Box::default())
        })
    });
    following.ports.replace(ports);
    following.next_check_s.set(0.0);
}

/// Sets TCP_QUICKACK on the replication sockets. Runs in each event loop iteration.
fn acknowledge() {
    let Some(following) = FOLLOWING.with(|cell| cell.get().copied()) else { return };
    let ports = following.ports.borrow();
    if ports.is_empty() {
        return;
    }
    let now_s = clock::now_s();
    if now_s >= following.next_check_s.get() {
        following.next_check_s.set(now_s + CHECK_INTERVAL_S);
        let mut sockets = following.sockets.borrow_mut();
        sockets.retain(|fd| is_applier_socket(*fd, &ports));
        // Scan all descriptors only when a connection is missing: there may be thousands.
        if sockets.len() < ports.len() {
            *sockets = descriptors().filter(|fd| is_applier_socket(*fd, &ports)).collect();
        }
    }
    for fd in following.sockets.borrow().iter() {
        set(*fd, libc::TCP_QUICKACK, 1);
    }
}

/// All descriptors of this process.
fn descriptors() -> impl Iterator<Item = c_int> {
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// Whether `fd` is an applier's connection: one to these ports without TCP_USER_TIMEOUT, which our own sockets set.
fn is_applier_socket(fd: c_int, ports: &BTreeSet<u16>) -> bool {
    // SAFETY: the structure has only integers, so zero is valid.
    let mut peer: libc::sockaddr_in6 = unsafe { std::mem::zeroed() };
    let mut size = size_of::<libc::sockaddr_in6>() as libc::socklen_t;
    // SAFETY: the pointer and size describe `peer`.
    let is_connected = unsafe { libc::getpeername(fd, (&raw mut peer).cast(), &raw mut size) } == 0;
    // The port is at the same offset in IPv4 and IPv6 addresses.
    let is_inet = [libc::AF_INET, libc::AF_INET6].contains(&c_int::from(peer.sin6_family));
    is_connected
        && is_inet
        && ports.contains(&u16::from_be(peer.sin6_port))
        && get(fd, libc::TCP_USER_TIMEOUT) == Some(0)
}

fn get(fd: c_int, option: c_int) -> Option<c_int> {
    let (mut value, mut size) = (0, size_of::<c_int>() as libc::socklen_t);
    // SAFETY: the pointer and size describe `value`.
    let result = unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, option, (&raw mut value).cast(), &raw mut size) };
    (result == 0).then_some(value)
}

fn set(fd: c_int, option: c_int, value: c_int) -> bool {
    let size = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: the pointer and size describe `value`.
    unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, option, (&raw const value).cast(), size) == 0 }
}

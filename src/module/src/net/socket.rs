//! Non-blocking TCP, with TLS if this process has the option `tls`. Every wait parks only the running fiber, so the event
//! loop keeps running. Works before `box.cfg`.

use crate::host::clock::Deadline;
use crate::host::fiber::is_cancelled;
use crate::host::{error as host_error, fiber};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::ffi::{CString, c_int};
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use tarantool::ffi::tarantool::{CoIOFlags, coio_getaddrinfo, coio_wait};
use tls::Session;
use wire::outbound::{Outbound, SLICES_MAX};

/// The kernel drops a connection whose sent bytes stay unacknowledged for this long: the other machine is down.
const UNACKNOWLEDGED_MS: c_int = 5_000;
/// The longest single wait, after which closing and cancellation are checked again.
const WAIT_S: f64 = 60.0;
/// The timeout for resolving the address to listen on.
const BIND_TIMEOUT_MS: u64 = 5_000;

/// How a wait for the socket ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The socket is ready, or the wake-up was spurious: try the operation.
    MaybeReady,
    TimedOut,
}

/// A connected socket.
pub struct Socket {
    stream: TcpStream,
    session: Option<RefCell<Session>>,
    is_shut: Cell<bool>,
}

fn unreachable(address: &str, cause: impl std::fmt::Display) -> Error {
    Error::new(Code::Unreachable, format!("{address} cannot be reached: {cause}"))
}

impl Socket {
    /// Connects to `host:port`.
    ///
    /// Errors: `Unreachable`.
    pub fn connect(address: &str, deadline: Deadline) -> Result<Socket> {
        let socket = Self::connect_plaintext(address, deadline)?;
        let Some(gateway) = super::tls::gateway() else { return Ok(socket) };
        match super::tls::secure(&gateway, socket.stream, address, deadline) {
            Ok((stream, session)) => Ok(Socket { stream, session: Some(session.into()), is_shut: Cell::new(false) }),
            Err(error) if tls::is_plaintext_peer(&error) && gateway.allows_plaintext() => {
                Self::connect_plaintext(address, deadline)
            }
            Err(error) => Err(unreachable(address, tls::explain(&error))),
        }
    }

    fn connect_plaintext(address: &str, deadline: Deadline) -> Result<Socket> {
        let mut cause = unreachable(address, "the host name does not resolve");
        for candidate in resolve(address, deadline)? {
            match connect_one(candidate, deadline) {
                Ok(socket) => return Ok(socket),
                Err(error) => cause = unreachable(address, error),
            }
        }
        Err(cause)
    }

    /// Whether connections to the address are refused, which means that no process listens there. Yields.
    pub fn is_refused(address: &str, deadline: Deadline) -> bool {
        let refused = |candidate| {
            connect_one(candidate, deadline).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        };
        resolve(address, deadline).is_ok_and(|candidates| !candidates.is_empty() && candidates.into_iter().all(refused))
    }

    pub(super) fn new(stream: TcpStream, session: Option<Session>) -> std::io::Result<Socket> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        set_option(stream.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS)?;
        set_option(stream.as_raw_fd(), libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1)?;
        Ok(Socket { stream, session: session.map(RefCell::new), is_shut: Cell::new(false) })
    }

    pub fn is_encrypted(&self) -> bool {
        self.session.is_some()
    }

    pub(super) fn descriptor(&self) -> u64 {
        self.stream.as_raw_fd().unsigned_abs().into()
    }

    /// Reads the available bytes; None when there are none, 0 at the end of the stream.
    pub fn read(&self, buffer: &mut [u8]) -> std::io::Result<Option<usize>> {
        none_if_would_block(match &self.session {
            Some(session) => session.borrow_mut().read(&self.stream, buffer),
            None => (&self.stream).read(buffer),
        })
    }

    /// Writes as much as the kernel accepts; None when it would block. Call it again while `has_unsent`.
    fn write(&self, slices: &[IoSlice<'_>]) -> std::io::Result<Option<usize>> {
        none_if_would_block(match &self.session {
            Some(session) => session.borrow_mut().write(&self.stream, slices),
            None => (&self.stream).write_vectored(slices),
        })
    }

    fn has_unsent(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.borrow().has_unsent())
    }

    /// Whether `write_some` has work to do.
    pub fn has_to_write(&self, outbound: &Outbound) -> bool {
        !outbound.is_empty() || self.has_unsent()
    }

    /// Writes the first bytes of a buffer, or waits until the socket can take some.
    pub fn write_some(&self, outbound: &RefCell<Outbound>) -> std::io::Result<()> {
        let written = {
            let outbound = outbound.borrow();
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = outbound.slices(&mut slices);
            self.write(&slices[..count])?
        };
        match written {
            Some(count) => outbound.borrow_mut().on_written(count),
            None => _ = self.wait_writable(Deadline::NEVER),
        }
        Ok(())
    }

    pub fn wait_readable(&self, deadline: Deadline) -> Readiness {
        wait(self.stream.as_raw_fd(), CoIOFlags::READ, deadline)
    }

    pub fn wait_writable(&self, deadline: Deadline) -> Readiness {
        wait(self.stream.as_raw_fd(), CoIOFlags::WRITE, deadline)
    }

    /// Ends both directions: fibers that wait for the socket wake up and see it.
    pub fn shut_down(&self) {
        if !self.is_shut.replace(true) {
            // A connection that the other side has closed already has nothing to shut down.
            let _ = self.stream.shutdown(std::net::Shutdown::Both);
        }
    }

    /// Reads until `done` returns a value. For handshakes and the discovery server.
    pub fn read_until<T>(
        &self,
        inbound: &mut wire::inbound::Inbound,
        deadline: Deadline,
        mut done: impl FnMut(&mut wire::inbound::Inbound) -> Result<Option<T>>,
    ) -> Result<T> {
        let broken =
            |cause: &dyn std::fmt::Display| Error::new(Code::Unreachable, format!("the connection broke: {cause}"));
        loop {
            if let Some(found) = done(inbound)? {
                return Ok(found);
            }
            match self.read(inbound.free_space()) {
                Ok(Some(0)) => return Err(broken(&"the other side closed it")),
                Ok(Some(count)) => inbound.on_read(count),
                Ok(None) if is_cancelled() => return Err(Error::new(Code::Cancelled, "the socket read was cancelled")),
                Ok(None) if self.wait_readable(deadline) == Readiness::TimedOut => {
                    return Err(Error::new(Code::Timeout, "timed out waiting for a response"));
                }
                Ok(None) => {}
                Err(error) => return Err(broken(&tls::explain(&error))),
            }
        }
    }

    /// Writes all of `bytes`. For handshakes and the discovery server.
    pub fn write_all(&self, mut bytes: &[u8], deadline: Deadline) -> Result<()> {
        while !bytes.is_empty() || self.has_unsent() {
            match self.write(&[IoSlice::new(bytes)]) {
                Ok(Some(count)) => bytes = &bytes[count..],
                Ok(None) if is_cancelled() => {
                    return Err(Error::new(Code::Cancelled, "the socket write was cancelled"));
                }
                Ok(None) if self.wait_writable(deadline) == Readiness::TimedOut => {
                    return Err(Error::new(Code::Timeout, "timed out waiting for the other side to read"));
                }
                Ok(None) => {}
                Err(error) => return Err(Error::new(Code::Unreachable, format!("the connection broke: {error}"))),
            }
        }
        Ok(())
    }
}

/// A socket that accepts connections. Closed when dropped.
pub struct Listener {
    listener: TcpListener,
}

impl Listener {
    /// Binds `host:port` so that the same address can be bound again at once after closing.
    ///
    /// Errors: `Config` when the address cannot be bound.
    pub fn bind(address: &str) -> Result<Listener> {
        const NOT_OURS: &str =
            "listen takes an address of this machine; put the address that other instances use in advertise";
        const IN_USE: &str = "stop the process that listens there, or set listen to another address";
        let refused =
            |cause: &dyn std::fmt::Display| Error::new(Code::Config, format!("cannot listen on {address}: {cause}"));
        // The resolver would take `*` for loopback, whereas Tarantool takes it for all interfaces.
        let numeric = address.replace("*:", "0.0.0.0:");
        let candidates = resolve(&numeric, Deadline::after_ms(BIND_TIMEOUT_MS))
            .map_err(|error| refused(&error.message).with_hint(NOT_OURS))?;
        // The standard library binds with SO_REUSEADDR; the addresses are resolved, so it does not block.
        let listener = TcpListener::bind(&candidates[..]).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok(listener)
        });
        listener.map(|listener| Listener { listener }).map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => refused(&error).with_hint(IN_USE),
            ErrorKind::AddrNotAvailable => refused(&error).with_hint(NOT_OURS),
            _ => refused(&error),
        })
    }

    /// The next connection; None when there is none now.
    pub fn accept(&self) -> std::io::Result<Option<Socket>> {
        match none_if_would_block(self.listener.accept())? {
            Some((stream, _)) => Socket::new(stream, None).map(Some),
            None => Ok(None),
        }
    }

    pub(super) fn into_std(self) -> TcpListener {
        self.listener
    }

    pub fn wait(&self) -> Readiness {
        wait(self.listener.as_raw_fd(), CoIOFlags::READ, Deadline::NEVER)
    }
}

fn none_if_would_block<T>(result: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
        Err(error) => Err(error),
    }
}

fn wait(fd: RawFd, events: CoIOFlags, deadline: Deadline) -> Readiness {
    let left_s = deadline.left_s();
    if left_s == 0.0 {
        return Readiness::TimedOut;
    }
    // SAFETY: the descriptor is open, because the caller borrows its owner; called on a fiber of the tx thread.
    unsafe { coio_wait(fd, events.bits(), left_s.min(WAIT_S)) };
    Readiness::MaybeReady
}

fn set_option(fd: RawFd, level: c_int, option: c_int, value: c_int) -> std::io::Result<()> {
    let size = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: the pointer and size describe `value`.
    match unsafe { libc::setsockopt(fd, level, option, (&raw const value).cast(), size) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Resolves `host:port`: at once if it is numeric, otherwise on Tarantool's resolver threads.
fn resolve(address: &str, deadline: Deadline) -> Result<Vec<SocketAddr>> {
    if let Ok(numeric) = address.parse::<SocketAddr>() {
        return Ok(vec![numeric]);
    }
    let malformed = || Error::new(Code::Config, format!("\"{address}\" is not an address of the form host:port"));
    let (name, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    let port: u16 = port.parse().map_err(|_| malformed())?;
    let name = CString::new(name).map_err(|_| malformed())?;
    let mut list: *mut libc::addrinfo = std::ptr::null_mut();
    // SAFETY: the strings outlive the call, which yields; the list is freed after it was read.
    unsafe {
        let mut hints: libc::addrinfo = std::mem::zeroed();
        hints.ai_socktype = libc::SOCK_STREAM;
        let timeout_s = deadline.left_s().min(WAIT_S);
        if coio_getaddrinfo(name.as_ptr(), std::ptr::null(), &hints, &mut list, timeout_s) != 0 {
            return Err(unreachable(address, host_error::last().message));
        }
        let addresses = read_addresses(list, port);
        libc::freeaddrinfo(list);
        Ok(addresses)
    }
}

/// # Safety
/// `entry` is a list that getaddrinfo returned.
unsafe fn read_addresses(mut entry: *const libc::addrinfo, port: u16) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    // SAFETY: entries are linked until null, and the family says which struct the address is.
    unsafe {
        while let Some(info) = entry.as_ref() {
            match info.ai_family {
                libc::AF_INET => {
                    let address = &*info.ai_addr.cast::<libc::sockaddr_in>();
                    addresses.push(SocketAddr::from((address.sin_addr.s_addr.to_ne_bytes(), port)));
                }
                libc::AF_INET6 => {
                    let address = &*info.ai_addr.cast::<libc::sockaddr_in6>();
                    addresses.push(SocketAddr::from((address.sin6_addr.s6_addr, port)));
                }
                _ => {}
            }
            entry = info.ai_next;
        }
    }
    addresses
}

fn connect_one(address: SocketAddr, deadline: Deadline) -> std::io::Result<Socket> {
    let family = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    // SAFETY: a new descriptor that nothing else owns.
    let stream = unsafe {
        let fd = libc::socket(family, libc::SOCK_STREAM | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC, 0);
        if fd < 0 {
            return Err(std::io::Error::last_os_error());
        }
        TcpStream::from_raw_fd(fd)
    };
    start_connect(stream.as_raw_fd(), address)?;
    let socket = Socket::new(stream, None)?;
    loop {
        if socket.wait_writable(deadline) == Readiness::TimedOut {
            return Err(std::io::Error::new(ErrorKind::TimedOut, "connection timed out"));
        }
        if let Some(error) = socket.stream.take_error()? {
            return Err(error);
        }
        // A spurious wake-up leaves the socket without a peer.
        match socket.stream.peer_addr() {
            Ok(_) => return Ok(socket),
            Err(_) if is_cancelled() => return Err(ErrorKind::Interrupted.into()),
            Err(_) => fiber::sleep_zero(),
        }
    }
}

fn start_connect(fd: RawFd, address: SocketAddr) -> std::io::Result<()> {
    // SAFETY: each arm passes a filled struct together with its size.
    let status = unsafe {
        match address {
            SocketAddr::V4(v4) => {
                let mut raw: libc::sockaddr_in = std::mem::zeroed();
                raw.sin_family = libc::AF_INET as libc::sa_family_t;
                raw.sin_port = v4.port().to_be();
                raw.sin_addr.s_addr = u32::from_ne_bytes(v4.ip().octets());
                libc::connect(fd, (&raw const raw).cast(), size_of_val(&raw) as libc::socklen_t)
            }
            SocketAddr::V6(v6) => {
                let mut raw: libc::sockaddr_in6 = std::mem::zeroed();
                raw.sin6_family = libc::AF_INET6 as libc::sa_family_t;
                raw.sin6_port = v6.port().to_be();
                raw.sin6_addr.s6_addr = v6.ip().octets();
                raw.sin6_scope_id = v6.scope_id();
                libc::connect(fd, (&raw const raw).cast(), size_of_val(&raw) as libc::socklen_t)
            }
        }
    };
    let error = std::io::Error::last_os_error();
    if status == 0 || error.raw_os_error() == Some(libc::EINPROGRESS) { Ok(()) } else { Err(error) }
}

//! Connects the crate `gateway` to the tx thread, in a process that has the option `tls`.
//!
//! Tarantool then listens only on a Unix socket, and replicates through others. They are in a folder that only this
//! user may enter.

use super::socket::{Listener, Socket};
use crate::bridge::threads;
use crate::host::lua::{return_bytes, uint_arg};
use crate::host::process::open_files_limit;
use crate::host::{Deadline, Event, inbox};
use boot::Address;
use gateway::{Accepted, Backend, Gateway, Listening, Options, Origin, Peer, Target, Tunnel};
use model::{Code, Error, Result};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::fs::{self, DirEntry, File, Permissions};
use std::io;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;
use tls::{InstanceCertificate, Session};
use tlua::ffi::lua_State;

const SOCKETS_FOLDER: &str = "sockets";
const TARANTOOL_SOCKET: &str = "iproto.sock";
const PENDING_MAX: usize = 1_024;
/// A relayed client takes three file descriptors, so clients may take three quarters, and handshakes a sixteenth.
const CLIENTS_SHARE_OF_OPEN_FILES: usize = 4;
const PENDING_SHARE_OF_OPEN_FILES: usize = 16;
/// The tx thread runs the requests, so a few threads are enough to keep it busy.
const PROCESSORS_PER_THREAD: usize = 4;
const THREADS_MAX: usize = 4;

/// Takes a connection that the gateway does not relay. It must not yield.
type Receiver = dyn Fn(Socket, Origin);

/// The running gateway. It is not dropped when the process exits, so that the exit does not wait for its threads.
static GATEWAY: Mutex<Option<Arc<Gateway>>> = Mutex::new(None);

tx_local! {
    static SOCKETS: RefCell<Option<File>> = const { RefCell::new(None) };
    static RECEIVER: RefCell<Option<Weak<Receiver>>> = const { RefCell::new(None) };
    /// The tunnels to the upstream members, each with its socket, and the number of those opened so far.
    static TUNNELS: RefCell<BTreeMap<Address, (Tunnel, PathBuf)>> = const { RefCell::new(BTreeMap::new()) };
    static TUNNEL_COUNT: Cell<u64> = const { Cell::new(0) };
    static WORK_ENDED: OnceCell<Rc<Event>> = const { OnceCell::new() };
}

/// The gateway; None without the option `tls`. Any thread may call this.
pub fn gateway() -> Option<Arc<Gateway>> {
    GATEWAY.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Starts the gateway's threads. It does not listen yet.
///
/// Errors: `Config`, `Storage`.
pub fn start(certificate: InstanceCertificate, data_folder: &Path, allows_plaintext: bool) -> Result<()> {
    inbox::start()?;
    let event = Rc::new(Event::new()?);
    WORK_ENDED.with(|slot| _ = slot.set(event));
    let sockets = create_private_folder(data_folder)?;
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let started = Gateway::start(Options {
        certificate,
        allows_plaintext,
        clients_max: open_files_limit() / CLIENTS_SHARE_OF_OPEN_FILES,
        pending_max: PENDING_MAX.min(open_files_limit() / PENDING_SHARE_OF_OPEN_FILES),
        relay_threads: (processors / PROCESSORS_PER_THREAD).clamp(1, THREADS_MAX),
        on_thread_start: threads::block_signals,
    });
    let started =
        started.map_err(|error| Error::new(Code::Storage, format!("tls: threads cannot be started: {error}")))?;
    SOCKETS.set(Some(sockets));
    *GATEWAY.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(started));
    Ok(())
}

/// Undoes `start`, so that `picodata.start` can be called again.
pub fn stop() {
    GATEWAY.lock().unwrap_or_else(PoisonError::into_inner).take();
    SOCKETS.take();
}

/// Returns the sockets that an earlier process has left in a data folder.
///
/// Errors: `Config` if anything else is in their place.
pub fn stale_sockets(data_folder: &Path) -> Result<Vec<PathBuf>> {
    let folder = data_folder.join(SOCKETS_FOLDER);
    let socket = |entry: io::Result<DirEntry>| match entry? {
        entry if entry.file_type()?.is_socket() => Ok(entry.path()),
        entry => Err(io::Error::other(format!("it has the file {}", entry.file_name().display()))),
    };
    match fs::read_dir(&folder).and_then(|entries| entries.map(socket).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        found => found.map_err(|error| folder_error(&folder, &error)),
    }
}

fn create_private_folder(data_folder: &Path) -> Result<File> {
    let (folder, stale) = (data_folder.join(SOCKETS_FOLDER), stale_sockets(data_folder)?);
    let create = || {
        stale.iter().try_for_each(fs::remove_file)?;
        fs::create_dir_all(&folder)?;
        fs::set_permissions(&folder, Permissions::from_mode(0o700))?;
        File::open(&folder)
    };
    create().map_err(|error| folder_error(&folder, &error))
}

fn folder_error(folder: &Path, cause: &io::Error) -> Error {
    Error::new(Code::Config, format!("tls: {} cannot be used for sockets: {cause}", folder.display()))
        .with_hint("move it away")
}

/// The path of a socket leads through the folder's descriptor, because it may have only 107 bytes.
fn socket_path(name: &str) -> PathBuf {
    let folder = SOCKETS.with_borrow(|folder| folder.as_ref().map_or(-1, AsRawFd::as_raw_fd));
    format!("/proc/self/fd/{folder}/{name}").into()
}

fn uri(socket: &Path) -> String {
    format!("unix/:{}", socket.display())
}

/// The URI on which Tarantool listens, behind the gateway.
pub fn tarantool_uri() -> String {
    uri(&socket_path(TARANTOOL_SOCKET))
}

/// Which connections a `Port` leaves to Tarantool.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Relaying {
    Nothing,
    AllButCalls,
}

/// The public port, which the gateway serves until this is dropped.
pub(super) struct Port {
    listening: RefCell<Listening>,
    _receiver: Rc<Receiver>,
}

impl Port {
    /// Errors: `Config`.
    pub fn open(gateway: &Gateway, listener: Listener, relaying: Relaying, receiver: Rc<Receiver>) -> Result<Self> {
        RECEIVER.set(Some(Rc::downgrade(&receiver)));
        let socket = (relaying == Relaying::AllButCalls).then(|| socket_path(TARANTOOL_SOCKET));
        // If the queue is full, the connection is closed with the job.
        let hand_over = Box::new(|accepted| _ = inbox::post_droppable(move || receive(accepted)));
        let listening = gateway.listen(listener.into_std(), Backend { socket, hand_over });
        let listening = listening.map_err(|error| Error::new(Code::Config, format!("tls: cannot listen: {error}")))?;
        Ok(Self { listening: listening.into(), _receiver: receiver })
    }

    /// Waits until the responses that Tarantool has given to clients have left this process.
    pub fn flush(&self, deadline: Deadline) -> io::Result<()> {
        wait_for("clients to read their responses", deadline, |done| self.listening.borrow_mut().flush(done))
    }
}

fn receive(accepted: Accepted) {
    let receiver = RECEIVER.with_borrow(|receiver| receiver.as_ref().and_then(Weak::upgrade));
    if let Some(receiver) = receiver
        && let Ok(socket) = Socket::new(accepted.stream, accepted.session)
    {
        receiver(socket, accepted.origin);
    }
}

/// Runs the handshake of an outgoing connection on the gateway's thread, and waits for it.
pub(super) fn secure(
    gateway: &Gateway,
    stream: TcpStream,
    address: &str,
    deadline: Deadline,
) -> io::Result<(TcpStream, Session)> {
    let host = address.parse::<Address>().map_err(|error| io::Error::other(error.message))?.host;
    let timeout = Duration::try_from_secs_f64(deadline.left_s()).unwrap_or(Duration::MAX);
    wait_for("the TLS handshake", deadline, |done| gateway.secure(stream, host, timeout, done))
}

/// Starts work of the gateway, and parks the fiber until that calls the function which it is given.
fn wait_for<T: Send + 'static>(
    what: &str,
    deadline: Deadline,
    start: impl FnOnce(Box<dyn FnOnce(io::Result<T>) + Send>),
) -> io::Result<T> {
    let ended = WORK_ENDED.with(|slot| slot.get().cloned()).ok_or(io::ErrorKind::NotConnected)?;
    let (sender, receiver) = mpsc::channel();
    start(Box::new(move |result| {
        if sender.send(result).is_ok() {
            inbox::post(|| WORK_ENDED.with(|slot| slot.get().iter().for_each(|ended| ended.notify_all())));
        }
    }));
    let result = ended.wait_until(deadline, what, || receiver.try_recv().ok());
    result.map_err(|error| io::Error::new(io::ErrorKind::TimedOut, error.message))?
}

/// Returns the URIs through which Tarantool reaches these members, and closes the tunnels to all others.
///
/// Errors: `Storage`.
pub fn open_tunnels(gateway: &Gateway, members: &[Address]) -> Result<Vec<String>> {
    TUNNELS.with_borrow_mut(|tunnels| {
        for (_, (_, socket)) in tunnels.extract_if(.., |member, _| !members.contains(member)) {
            // A file that stays is deleted at the next start.
            let _ = fs::remove_file(socket);
        }
        let uri_of = |member: &Address| {
            if let Some((_, socket)) = tunnels.get(member) {
                return Ok(uri(socket));
            }
            TUNNEL_COUNT.set(TUNNEL_COUNT.get() + 1);
            let socket = socket_path(&format!("upstream-{}.sock", TUNNEL_COUNT.get()));
            let opened = gateway.open_tunnel(&socket, Target { host: member.host.clone(), port: member.port });
            let failed =
                |error| Error::new(Code::Storage, format!("tls: no socket for replication from {member}: {error}"));
            tunnels.insert(member.clone(), (opened.map_err(failed)?, socket.clone()));
            log::info!("tls: replication from {member} goes through {}", socket.display());
            Ok(uri(&socket))
        };
        members.iter().map(uri_of).collect()
    })
}

/// The origin of one of Tarantool's connections, if the gateway relays it.
fn origin_of(descriptor: Option<u64>) -> Option<Origin> {
    let descriptor = RawFd::try_from(descriptor?).ok()?;
    // SAFETY: not negative, and used for one query. If it was closed meanwhile, that finds no relay's name.
    gateway()?.origin_of(unsafe { BorrowedFd::borrow_raw(descriptor) })
}

/// `core.relayed_address(fd)`: the address of a relayed connection's client; empty for any other connection.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn relayed_address(l: *mut lua_State) -> c_int {
    let address = |origin: Origin| origin.address.to_string().into_bytes();
    // SAFETY: as above.
    unsafe { return_bytes(l, || Ok(origin_of(uint_arg(l, 1)).map(address).unwrap_or_default())) }
}

/// `core.check_instance_connection(fd)`: raises the error of `check_may_be_instance`.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn check_instance_connection(l: *mut lua_State) -> c_int {
    // SAFETY: as above.
    unsafe { return_bytes(l, || check_may_be_instance(origin_of(uint_arg(l, 1))).map(|()| Vec::new())) }
}

/// Checks that the users of instances may log in on a connection. `origin` is None if the gateway does not know it.
///
/// Errors: `AccessDenied`.
pub(super) fn check_may_be_instance(origin: Option<Origin>) -> Result<()> {
    let Some(gateway) = gateway() else { return Ok(()) };
    match origin.map(|origin| origin.peer) {
        Some(Peer::Instance) => Ok(()),
        Some(Peer::Plaintext) if gateway.allows_plaintext() => Ok(()),
        _ => Err(Error::new(Code::AccessDenied, "only a connection with an instance's certificate may log in as one")),
    }
}

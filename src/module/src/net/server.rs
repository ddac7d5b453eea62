//! Serves the calls of other instances in the tx thread's event loop, for connections that the gateway hands over.
//!
//! It speaks the same IPROTO as Tarantool, without the two crossings to Tarantool's network thread. One fiber reads a
//! connection, each call runs on a fiber of its own, and another fiber writes the responses once in each loop turn. A
//! new fiber inherits neither a cancellation nor a transaction from an earlier call.

use super::handshake::greet;
use super::link::NO_SYNC;
use super::socket::{Listener, Socket};
use super::tls::{Port, Relaying};
use super::{Priority, SERVICE_USER, secrets};
use crate::host::lua::internal;
use crate::host::session::PeerSession;
use crate::host::{Deadline, Event, endpoint, fiber};
use gateway::{Gateway, Origin};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use wire::frame::{self, Frame, request};
use wire::inbound::Inbound;
use wire::message::{decode, encode};
use wire::outbound::Outbound;
use wire::scramble::{self, Scramble};

/// The most calls that run at once, as Tarantool's `net_msg_max` would allow. Beyond it no connection is read.
const CALLS_MAX: usize = 16 << 10;
/// The most unwritten bytes of a connection. Beyond it the connection is not read.
const OUTBOUND_BYTES_MAX: usize = 64 << 20;
const LOGIN_BYTES_MAX: usize = 4 << 10;

tx_local! {
    static PORT: Cell<Option<&'static Port>> = const { Cell::new(None) };
}

struct Server {
    instance_uuid: String,
    /// Ends the work that belonged to the connection with this session id.
    on_disconnect: fn(u64),
    calls: Cell<usize>,
    capacity_freed: Event,
}

struct Connection {
    server: Rc<Server>,
    socket: Socket,
    session: Rc<PeerSession>,
    outbound: RefCell<Outbound>,
    has_responses: Event,
}

/// Starts to serve the public port for the rest of the process's life. Tarantool must listen on its socket already.
///
/// Errors: `Config` when the address cannot be bound.
pub fn start(gateway: &Gateway, listen: &str, instance_uuid: &str, on_disconnect: fn(u64)) -> Result<()> {
    let (instance_uuid, capacity_freed) = (instance_uuid.to_owned(), Event::new()?);
    let server = Rc::new(Server { instance_uuid, on_disconnect, calls: Cell::new(0), capacity_freed });
    let receiver = Rc::new(move |socket, origin: Origin| {
        let server = Rc::clone(&server);
        // Without memory for a fiber the connection is closed by dropping it.
        let _ = fiber::spawn("pico_peer_read", move || {
            if let Err(error) = server.serve(socket, origin) {
                log::debug!("the connection of the instance at {} ended: {error}", origin.address);
            }
        });
    });
    let port = Port::open(gateway, Listener::bind(listen)?, Relaying::AllButCalls, receiver)?;
    PORT.set(Some(Box::leak(Box::new(port))));
    Ok(())
}

/// Waits until the relays have sent the responses to clients, if this process has any. Call once, before it exits.
pub fn flush_clients(deadline: Deadline) {
    if let Some(Err(error)) = PORT.get().map(|port| port.flush(deadline)) {
        log::warn!("stopping: clients may lose responses: {error}");
    }
}

impl Server {
    fn serve(self: Rc<Self>, socket: Socket, origin: Origin) -> Result<()> {
        let user = self.log_in(&socket, origin)?;
        let session = PeerSession::new(user, socket.descriptor());
        let (outbound, has_responses) = (RefCell::default(), Event::new()?);
        let connection = Rc::new(Connection { server: self, socket, session, outbound, has_responses });
        let writing = Rc::clone(&connection);
        fiber::spawn("pico_peer_write", move || writing.write_all())?;
        let ended = connection.read_all();
        connection.close();
        (connection.server.on_disconnect)(connection.session.id());
        ended
    }

    /// Returns the id of the user. There is no timeout: an `ExitWatch` stays silent for ever.
    fn log_in(&self, socket: &Socket, origin: Origin) -> Result<u32> {
        let salt = greet(socket, &self.instance_uuid, Deadline::NEVER)?;
        let (sync, secret) = socket.read_until(&mut Inbound::new(LOGIN_BYTES_MAX), Deadline::NEVER, |inbound| {
            inbound.frame()?.map(|login| Ok((login.sync, proven_secret(&login, &salt)?))).transpose()
        })?;
        let arguments = encode(&(secret.unwrap_or_default(), origin.address.to_string()))?;
        let user = decode::<Vec<u32>>(&internal::AUTHENTICATION.call_msgpack("log_in_instance", &arguments)?)?.pop();
        let (user, mut response) =
            (user.ok_or_else(|| Error::new(Code::AccessDenied, "wrong cluster secret")), Vec::new());
        match &user {
            Ok(_) => frame::write_response(&mut response, sync, None),
            Err(error) => frame::write_error(&mut response, sync, error),
        }
        socket.write_all(&response, Deadline::NEVER).and(user)
    }
}

/// Returns the secret of this process that a login proves, if any.
fn proven_secret(login: &Frame<'_>, salt: &Scramble) -> Result<Option<String>> {
    if login.code != request::AUTH {
        return Err(Error::new(Code::AccessDenied, "the first request is not a login"));
    }
    let (user, proof) = login.auth()?;
    Ok(secrets::known().into_iter().find(|secret| user == SERVICE_USER && scramble::verify(secret, salt, proof)))
}

impl Connection {
    fn is_open(&self) -> bool {
        // Tarantool 3 cancels all fibers when the process ends, and waits for them.
        self.session.is_open() && !fiber::is_cancelled()
    }

    fn close(&self) {
        self.session.close();
        self.socket.shut_down();
        self.has_responses.notify_all();
        self.server.capacity_freed.notify_all();
    }

    fn has_capacity(&self) -> bool {
        self.server.calls.get() < CALLS_MAX && self.outbound.borrow().len_bytes() < OUTBOUND_BYTES_MAX
    }

    fn read_all(self: &Rc<Self>) -> Result<()> {
        let mut inbound = Inbound::default();
        while self.is_open() {
            if !self.has_capacity() {
                self.server.capacity_freed.wait(Deadline::NEVER);
                continue;
            }
            let free_space = inbound.free_space();
            let free_bytes = free_space.len();
            let count = match self.socket.read(free_space) {
                Ok(Some(0)) => break,
                Ok(count) => count.unwrap_or(0),
                Err(error) => return Err(Error::new(Code::Unreachable, error.to_string())),
            };
            inbound.on_read(count);
            while let Some(frame) = inbound.frame()? {
                self.start_call(&frame);
            }
            if count < free_bytes {
                self.socket.wait_readable(Deadline::NEVER);
            } else {
                fiber::sleep_zero();
            }
        }
        Ok(())
    }

    /// Calls begin in the order of their frames, as in Tarantool.
    fn start_call(self: &Rc<Self>, frame: &Frame<'_>) {
        let (connection, sync) = (Rc::clone(self), frame.sync);
        let started = frame.call().and_then(|(name, args)| {
            let endpoint = endpoint::find(name).filter(|_| name.starts_with(endpoint::PEER_PREFIX));
            let endpoint =
                endpoint.ok_or_else(|| Error::new(Code::NoSuchFunction, format!("there is no function {name}")))?;
            let args = args.to_vec();
            fiber::spawn("pico_peer_call", move || {
                let result = connection.session.enter(|| endpoint.run_for_peer(&args));
                connection.end_call(sync, result.as_deref());
            })
        });
        self.server.calls.update(|calls| calls + 1);
        if let Err(error) = started {
            self.end_call(sync, Err(&error));
        }
    }

    fn end_call(&self, sync: u64, result: Result<&[u8], &Error>) {
        if self.server.calls.replace(self.server.calls.get() - 1) == CALLS_MAX {
            self.server.capacity_freed.notify_all();
        }
        if sync != NO_SYNC && self.session.is_open() {
            self.outbound.borrow_mut().push(Priority::Normal, |out| match result {
                Ok(object) => frame::write_response(out, sync, Some(object)),
                Err(error) => frame::write_error(out, sync, error),
            });
            self.has_responses.notify_all();
        }
    }

    fn write_all(&self) {
        while self.is_open() {
            if !self.socket.has_to_write(&self.outbound.borrow()) {
                self.has_responses.wait(Deadline::NEVER);
                continue;
            }
            let was_full = self.outbound.borrow().len_bytes() >= OUTBOUND_BYTES_MAX;
            if self.socket.write_some(&self.outbound).is_err() {
                return self.close();
            }
            if was_full {
                self.server.capacity_freed.notify_all();
            }
        }
    }
}

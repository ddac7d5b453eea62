//! A small IPROTO server for the time before `box.cfg`, when an instance must already respond to others that are
//! looking for their cluster.
//!
//! Other instances authenticate with the cluster secret, and a callback handles their calls. Any request by `admin`
//! gets an error that says what the instance is waiting for. Connections, request size and idle time are limited.
//! `stop` closes everything, so that `box.cfg` can listen on the same address.

use super::SERVICE_USER;
use super::handshake::greet;
use super::socket::{Listener, Socket};
use super::tls::{self, Port, Relaying};
use crate::host::clock::Deadline;
use crate::host::fiber::{self, Event, FiberHandle};
use crate::host::guard;
use gateway::Origin;
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use wire::frame::{self, Frame, request};
use wire::greeting;
use wire::inbound::Inbound;
use wire::scramble::{self, Scramble};

const CONNECTIONS_MAX: usize = 128;
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// How long a connection may be silent before authentication and between two requests.
const HANDSHAKE_TIMEOUT_MS: u64 = 3_000;
const IDLE_TIMEOUT_MS: u64 = 30_000;
const WRITE_TIMEOUT_MS: u64 = 5_000;
/// The pause after `accept` failed for lack of descriptors or memory.
const ACCEPT_PAUSE_S: f64 = 0.05;

/// Handles a call: `(function, args) -> one MessagePack object`. May yield.
pub type CallHandler = dyn Fn(&str, &[u8]) -> Result<Vec<u8>>;

const ADMIN: &str = "admin";

/// The passwords of the users that may log in.
pub struct Passwords {
    /// The passwords of other instances: the cluster's secrets.
    pub service: Vec<String>,
    /// The password of `admin`, who cannot log in without one.
    pub admin: Option<String>,
}

/// The user that has logged in.
#[derive(Clone, Copy, PartialEq)]
enum User {
    Instance,
    Admin,
}

impl Passwords {
    /// Returns the user if the proof matches that user's password.
    fn identify(&self, name: &str, salt: &Scramble, proof: &[u8]) -> Option<User> {
        let (user, passwords) = match name {
            SERVICE_USER => (User::Instance, self.service.as_slice()),
            ADMIN => (User::Admin, self.admin.as_slice()),
            _ => return None,
        };
        passwords.iter().any(|password| scramble::verify(password, salt, proof)).then_some(user)
    }
}

/// A running server. Dropping it stops it without waiting.
pub struct DiscoveryServer {
    state: Rc<State>,
    _acceptor: Acceptor,
}

/// The source of connections, which ends when it is dropped.
enum Acceptor {
    Fiber(FiberHandle),
    Gateway { _port: Port },
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        if let Acceptor::Fiber(accepting) = self {
            accepting.wake();
        }
    }
}

struct State {
    passwords: Passwords,
    answer: Box<CallHandler>,
    /// Describes what the instance is waiting for.
    describe_wait: Box<dyn Fn() -> String>,
    stopping: Cell<bool>,
    sockets: RefCell<Vec<Weak<Socket>>>,
    /// Fibers that have not ended, the accepting one included.
    fibers: Cell<usize>,
    ended: Event,
}

impl State {
    /// Whether the running fiber must exit. Tarantool 3 cancels all fibers when the process exits, and waits for them.
    fn must_stop(&self) -> bool {
        self.stopping.get() || fiber::is_cancelled()
    }
}

/// Counts a fiber while it runs.
struct Running(Rc<State>);

impl Running {
    fn new(state: &Rc<State>) -> Running {
        state.fibers.set(state.fibers.get() + 1);
        Running(Rc::clone(state))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fibers.set(self.0.fibers.get() - 1);
        self.0.ended.notify_all();
    }
}

impl DiscoveryServer {
    /// Listens on `host:port`.
    ///
    /// Errors: `Config` when the address cannot be bound.
    pub fn start(
        listen: &str,
        passwords: Passwords,
        answer: impl Fn(&str, &[u8]) -> Result<Vec<u8>> + 'static,
        waits: impl Fn() -> String + 'static,
    ) -> Result<DiscoveryServer> {
        let listener = Listener::bind(listen)?;
        let state = Rc::new(State {
            passwords,
            answer: Box::new(answer),
            describe_wait: Box::new(waits),
            stopping: Cell::new(false),
            sockets: RefCell::default(),
            fibers: Cell::new(0),
            ended: Event::new()?,
        });
        let acceptor = match tls::gateway() {
            Some(gateway) => {
                let state = Rc::clone(&state);
                let receiver = Rc::new(move |socket, origin| spawn_connection(&state, socket, Some(origin)));
                Acceptor::Gateway { _port: Port::open(&gateway, listener, Relaying::Nothing, receiver)? }
            }
            None => {
                let running = Running::new(&state);
                Acceptor::Fiber(fiber::spawn("pico_discovery", move || accept_all(running, listener))?)
            }
        };
        Ok(DiscoveryServer { state, _acceptor: acceptor })
    }

    /// Stops listening, closes all connections and waits until the last fiber has ended: then the address is free.
    ///
    /// Errors: `Timeout` when a callback does not return in time.
    pub fn stop(self, deadline: Deadline) -> Result<()> {
        let state = Rc::clone(&self.state);
        drop(self);
        state.ended.wait_until(deadline, "the discovery server to stop", || (state.fibers.get() == 0).then_some(()))
    }
}

impl Drop for DiscoveryServer {
    fn drop(&mut self) {
        self.state.stopping.set(true);
        for socket in self.state.sockets.borrow().iter().filter_map(Weak::upgrade) {
            socket.shut_down();
        }
    }
}

fn accept_all(running: Running, listener: Listener) {
    let state = &running.0;
    while !state.must_stop() {
        match listener.accept() {
            Ok(Some(socket)) => spawn_connection(state, socket, None),
            Ok(None) => {
                listener.wait();
            }
            Err(error) => {
                log::warn!("the discovery server cannot accept a connection: {error}");
                fiber::sleep(ACCEPT_PAUSE_S);
            }
        }
    }
}

/// Starts a fiber for a connection, unless there are too many.
fn spawn_connection(state: &Rc<State>, socket: Socket, origin: Option<Origin>) {
    let mut sockets = state.sockets.borrow_mut();
    sockets.retain(|socket| socket.strong_count() > 0);
    if sockets.len() >= CONNECTIONS_MAX {
        return;
    }
    let socket = Rc::new(socket);
    sockets.push(Rc::downgrade(&socket));
    let running = Running::new(state);
    // Without memory for a fiber the connection is closed by dropping it.
    let _ = fiber::spawn("pico_discovery", move || {
        if let Err(error) = serve(&running.0, &socket, origin) {
            log::debug!("a connection of the discovery server ended: {error}");
        }
    });
}

fn serve(state: &State, socket: &Socket, origin: Option<Origin>) -> Result<()> {
    let salt = greet(socket, greeting::NO_UUID, Deadline::after_ms(HANDSHAKE_TIMEOUT_MS))?;
    let mut inbound = Inbound::new(REQUEST_BYTES_MAX);
    let mut user = None;
    let mut out = Vec::new();
    while !state.must_stop() {
        let timeout_ms = if user.is_some() { IDLE_TIMEOUT_MS } else { HANDSHAKE_TIMEOUT_MS };
        out.clear();
        socket.read_until(&mut inbound, Deadline::after_ms(timeout_ms), |inbound| {
            let Some(frame) = inbound.frame()? else { return Ok(None) };
            let answer = respond(state, &frame, &salt, origin, &mut user);
            match &answer {
                Ok(object) => frame::write_response(&mut out, frame.sync, object.as_deref()),
                Err(error) => frame::write_error(&mut out, frame.sync, error),
            }
            Ok(Some(()))
        })?;
        socket.write_all(&out, Deadline::after_ms(WRITE_TIMEOUT_MS))?;
        if user.is_none() {
            return Err(Error::new(Code::AccessDenied, "the client did not authenticate"));
        }
    }
    Ok(())
}

/// Returns the response to one request: an object for a call, None for other requests.
fn respond(
    state: &State,
    frame: &Frame<'_>,
    salt: &Scramble,
    origin: Option<Origin>,
    user: &mut Option<User>,
) -> Result<Option<Vec<u8>>> {
    match (frame.code, *user) {
        (request::AUTH, _) => {
            let (name, proof) = frame.auth()?;
            if name == SERVICE_USER {
                tls::check_may_be_instance(origin)?;
            }
            *user = state.passwords.identify(name, salt, proof);
            let refused = || Error::new(Code::AccessDenied, "wrong user, password or cluster secret");
            user.map(|_| None).ok_or_else(refused)
        }
        (_, None) => Err(Error::new(Code::AccessDenied, "authenticate first")),
        (request::PING, _) => Ok(None),
        (request::CALL | request::CALL_16, Some(User::Instance)) => {
            let (function, args) = frame.call()?;
            guard::catch_panic(|| (state.answer)(function, args)).map(Some)
        }
        _ => Err(Error::new(
            Code::NotReady,
            format!("this instance is not part of a cluster yet: {}", (state.describe_wait)()),
        )),
    }
}

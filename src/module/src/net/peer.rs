//! The connection to another instance's address: opened on demand, and reopened after a break with exponential backoff.
//!
//! Requests through a `Peer` go to any member of the cluster that runs at the address. Those for one particular
//! instance go through an `InstancePeer`, which shares the connection.

use super::Priority;
use super::error::CallError;
use super::exit_watch::ExitWatch;
use super::handshake::{self, Connection};
use super::link::Link;
use super::pool::{LinkEvent, PoolState};
use crate::host::clock::Deadline;
use crate::host::fiber::{self, Event};
use model::{Code, Durability, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// How long one attempt to connect and authenticate may take.
const CONNECT_TIMEOUT_MS: u64 = 2_000;
/// The pause after a failed attempt, doubled with each further one.
const PAUSE_MIN_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 1_000;

enum State {
    /// Not connected. Requests before `retry_after` fail at once with the cause of the last failure.
    Down {
        retry_after: Deadline,
        cause: Option<Error>,
    },
    /// Holds the cause of the last failure.
    Connecting(Option<Error>),
    Up(Rc<Link>),
    /// Taken out of the pool; never connects again.
    Closed,
}

pub struct Peer {
    address: String,
    shared: Rc<PoolState>,
    state: RefCell<State>,
    /// Fires when the state leaves `Connecting`.
    settled: Event,
    pause_ms: Cell<u64>,
    was_closed: Cell<bool>,
    exit_watch: Rc<ExitWatch>,
    /// Whether calls fail at once instead of waiting for a connection, because none is expected.
    fails_fast: Cell<bool>,
    /// The UUID of the instance that the last connection led to; None in a pool that does not verify.
    instance: RefCell<Option<String>>,
}

/// A peer whose requests are sent only if the instance with a given UUID runs at its address.
pub struct InstancePeer {
    peer: Rc<Peer>,
    uuid: String,
}

impl InstancePeer {
    pub fn uuid(&self) -> &str {
        &self.uuid
    }

    /// Like `Peer::call`, but only if the expected instance runs at the address.
    pub fn call(
        &self,
        procedure: &str,
        args: &[u8],
        priority: Priority,
        deadline: Deadline,
    ) -> Result<Vec<u8>, CallError> {
        self.link(deadline)?.call(procedure, args, priority, deadline)
    }

    /// Sends one operation in the batch that its durability has in this loop turn; returns the object that
    /// `picodata.peer.batch` returned for it.
    pub fn call_batched(
        &self,
        operation: &[u8],
        durability: Durability,
        deadline: Deadline,
    ) -> Result<Vec<u8>, CallError> {
        self.link(deadline)?.call_batched(operation, durability, deadline)
    }

    /// Whether the expected instance supports this protocol version.
    pub fn supports(&self, protocol: u64, deadline: Deadline) -> Result<bool, CallError> {
        self.link(deadline)?.supports(protocol, deadline)
    }

    /// Checks that the instance accepts an operation of this size.
    ///
    /// Errors: `LimitExceeded` when it does not; any error from querying its protocol version.
    pub fn check_size(&self, bytes: usize, deadline: Deadline) -> Result<(), CallError> {
        self.link(deadline)?.check_size(bytes, deadline)
    }

    fn link(&self, deadline: Deadline) -> Result<Rc<Link>, CallError> {
        let link = self.peer.link(deadline)?;
        if self.peer.instance.borrow().as_ref().is_none_or(|there| *there == self.uuid) {
            return Ok(link);
        }
        // As in `Peer::link`: a caller that tries again at once must not keep the event loop from running.
        fiber::sleep_zero();
        let message = format!("the instance at {} is not the one in the catalog", self.peer.address);
        Err(CallError::not_sent(Error::new(Code::Unreachable, message)))
    }
}

impl Peer {
    pub(super) fn new(address: &str, shared: &Rc<PoolState>) -> Result<Rc<Peer>> {
        Ok(Rc::new(Peer {
            address: address.to_owned(),
            shared: Rc::clone(shared),
            state: RefCell::new(State::Down { retry_after: Deadline::after_ms(0), cause: None }),
            settled: Event::new()?,
            pause_ms: Cell::new(PAUSE_MIN_MS),
            was_closed: Cell::new(false),
            exit_watch: ExitWatch::new(address)?,
            fails_fast: Cell::new(false),
            instance: RefCell::new(None),
        }))
    }

    /// Returns a handle that sends requests only if the instance at this address has the given UUID.
    pub fn with_expected_uuid(self: Rc<Self>, uuid: &str) -> InstancePeer {
        InstancePeer { peer: self, uuid: uuid.to_owned() }
    }

    /// The UUID of the instance that runs at the address; None in a pool that does not verify. Connects first when
    /// needed.
    ///
    /// Errors: why there is no connection.
    pub fn instance_uuid(self: &Rc<Self>, deadline: Deadline) -> Result<Option<String>, CallError> {
        self.link(deadline).map(|_| self.instance.borrow().clone())
    }

    /// Whether the connection uses TLS. Connects first when needed, without the pause after an earlier failure.
    ///
    /// Errors: why there is no connection.
    pub fn is_encrypted(self: &Rc<Self>, deadline: Deadline) -> Result<bool, CallError> {
        let failed_fast = self.fails_fast.replace(false);
        self.retry_now();
        let link = self.link(deadline).inspect_err(|_| self.fails_fast.update(|fails| fails || failed_fast));
        link.map(|link| link.is_encrypted())
    }

    /// Whether the other side closed or reset the last connection, and there has been none since. A network failure
    /// does not do that; an exiting process does, and a firewall may.
    pub fn was_closed(&self) -> bool {
        self.was_closed.get()
    }

    /// Starts watching for the exit of the process, for `has_exited`. Call after it has responded.
    pub fn watch_exit(&self) {
        self.exit_watch.start();
    }

    /// Whether the process closed the watch connection with FIN and has accepted none since; waits for that until the
    /// deadline. Together with refused connections, this proves that it has exited.
    pub fn has_exited(&self, deadline: Deadline) -> bool {
        self.exit_watch.was_closed(deadline)
    }

    /// Calls a C procedure with `args`, one MessagePack array. Returns its result, one MessagePack object. Connects
    /// first when needed, within the same deadline.
    pub fn call(
        self: &Rc<Self>,
        procedure: &str,
        args: &[u8],
        priority: Priority,
        deadline: Deadline,
    ) -> Result<Vec<u8>, CallError> {
        self.link(deadline)?.call(procedure, args, priority, deadline)
    }

    /// Whether the instance supports this protocol version.
    ///
    /// Errors: any error from querying its version.
    pub fn supports(self: &Rc<Self>, protocol: u64, deadline: Deadline) -> Result<bool, CallError> {
        self.link(deadline)?.supports(protocol, deadline)
    }

    /// Sends a one-way call ahead of all others. Never waits: without a connection the message is lost, and a
    /// connection attempt starts.
    pub fn send(self: &Rc<Self>, procedure: &str, args: &[u8]) -> Result<(), CallError> {
        self.link_now()?.send(procedure, args)
    }

    /// Starts to connect, unless already connected, connecting or backing off. Never waits.
    pub fn connect(self: &Rc<Self>) {
        if let State::Down { retry_after, .. } = &*self.state.borrow()
            && !retry_after.has_passed()
        {
            return;
        }
        let is_down = matches!(&*self.state.borrow(), State::Down { .. });
        if is_down {
            self.state.replace(State::Connecting(self.failure()));
            let peer = Rc::clone(self);
            if let Err(error) = fiber::spawn("pico_connect", move || peer.run_attempt()) {
                self.went_down(&error);
            }
        }
    }

    /// Resets the backoff and connects at once. Call when the peer is known to be up.
    pub fn retry_now(self: &Rc<Self>) {
        if let State::Down { retry_after, .. } = &mut *self.state.borrow_mut() {
            *retry_after = Deadline::after_ms(0);
            self.pause_ms.set(PAUSE_MIN_MS);
        }
        self.connect();
    }

    /// Returns the link if it is up; otherwise starts to connect and returns an error.
    fn link_now(self: &Rc<Self>) -> Result<Rc<Link>, CallError> {
        if let State::Up(link) = &*self.state.borrow() {
            return Ok(Rc::clone(link));
        }
        self.connect();
        Err(CallError::not_sent(self.why_down()))
    }

    /// Returns the link, connecting first if needed.
    fn link(self: &Rc<Self>, deadline: Deadline) -> Result<Rc<Link>, CallError> {
        if let Ok(link) = self.link_now() {
            return Ok(link);
        }
        while matches!(&*self.state.borrow(), State::Connecting(_)) && !self.fails_fast.get() {
            let parked = self.settled.wait(deadline);
            parked.or_error(&format!("a connection to {}", self.address)).map_err(CallError::not_sent)?;
        }
        if let State::Up(link) = &*self.state.borrow() {
            return Ok(Rc::clone(link));
        }
        // Yield, so that a caller that retries at once does not keep the event loop from running.
        fiber::sleep_zero();
        Err(CallError::not_sent(self.why_down()))
    }

    /// Why the last attempt to connect failed; None while there is a connection, or none was tried.
    pub fn failure(&self) -> Option<Error> {
        match &*self.state.borrow() {
            State::Down { cause, .. } | State::Connecting(cause) => cause.clone(),
            _ => None,
        }
    }

    fn why_down(&self) -> Error {
        match &*self.state.borrow() {
            State::Down { cause: Some(cause), .. } => cause.clone(),
            State::Closed => Error::new(Code::Unreachable, format!("{} is no longer a peer", self.address)),
            _ => Error::new(Code::Unreachable, format!("{} is not connected yet", self.address)),
        }
    }

    /// The body of the connecting fiber.
    fn run_attempt(self: &Rc<Self>) {
        let result = self.attempt();
        if matches!(&*self.state.borrow(), State::Closed) {
            if let Ok(link) = result {
                link.disconnect(self.why_down());
            }
            return;
        }
        match result {
            Ok(link) => {
                self.pause_ms.set(PAUSE_MIN_MS);
                self.was_closed.set(false);
                self.fails_fast.set(false);
                self.state.replace(State::Up(link));
                self.settled.notify_all();
                self.shared.notify(&self.address, LinkEvent::Up);
            }
            Err(error) => self.went_down(&error),
        }
    }

    fn attempt(self: &Rc<Self>) -> Result<Rc<Link>> {
        let Connection { socket, inbound, instance } =
            handshake::connect(&self.address, self.shared.verifier.as_deref(), CONNECT_TIMEOUT_MS)?;
        self.instance.replace(instance);
        let peer = Rc::downgrade(self);
        Link::start(&self.address, socket, inbound, &self.shared.expiry, move |cause| {
            if let Some(peer) = peer.upgrade() {
                peer.went_down(cause);
            }
        })
    }

    fn went_down(&self, cause: &Error) {
        if matches!(&*self.state.borrow(), State::Closed) {
            return;
        }
        let was_up = match &*self.state.borrow() {
            State::Up(link) => {
                self.was_closed.set(link.was_closed());
                true
            }
            _ => false,
        };
        let pause_ms = self.pause_ms.get();
        // An established connection that broke is retried at once.
        let retry_after = Deadline::after_ms(if was_up { 0 } else { pause_ms });
        self.pause_ms.set((pause_ms * 2).min(PAUSE_MAX_MS));
        self.state.replace(State::Down { retry_after, cause: Some(cause.clone()) });
        self.settled.notify_all();
        self.shared.notify(&self.address, if was_up { LinkEvent::Down } else { LinkEvent::Failed });
    }

    /// Fails all waiting calls. Until a connection succeeds again, requests fail at once and each starts a connection
    /// attempt.
    pub fn fail_fast(&self, cause: Error) {
        self.fails_fast.set(true);
        let link = match &*self.state.borrow() {
            State::Up(link) => Some(Rc::clone(link)),
            _ => None,
        };
        match link {
            Some(link) => link.disconnect(cause),
            None => self.settled.notify_all(),
        }
    }

    /// Closes the connection for good.
    pub(super) fn close(&self) {
        self.exit_watch.stop();
        if let State::Up(link) = self.state.replace(State::Closed) {
            link.disconnect(self.why_down());
        }
        self.settled.notify_all();
    }
}

//! An idle connection that detects with certainty that another process has exited.
//!
//! When a process exits, the kernel closes its connections with FIN, or with RST if they have unread data. Requests
//! keep arriving while a killed process releases its memory, so busy connections end with RST. A firewall that rejects
//! packets can send RST for a live process too, but never FIN. So only a connection without traffic gives proof.

use super::socket::Socket;
use crate::host::fiber::{self, FiberHandle};
use crate::host::{Deadline, Event};
use model::Result;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// How long an attempt to connect may take.
const CONNECT_MS: u64 = 1_000;
/// More than the greeting, which is all that Tarantool sends unprompted.
const GREETING_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Nothing is known about the process.
    Unknown,
    Connected,
    /// The other side closed the last connection with FIN.
    Closed,
}

pub struct ExitWatch {
    address: String,
    state: Cell<State>,
    changed: Event,
    fiber: RefCell<Option<FiberHandle>>,
}

impl ExitWatch {
    pub fn new(address: &str) -> Result<Rc<Self>> {
        let (address, state) = (address.to_owned(), Cell::new(State::Unknown));
        Ok(Rc::new(Self { address, state, changed: Event::new()?, fiber: RefCell::new(None) }))
    }

    /// Starts to connect, unless already connected. Call when the process is known to be alive. Does not wait.
    pub fn start(self: &Rc<Self>) {
        if self.fiber.borrow().as_ref().is_some_and(FiberHandle::is_running) {
            return;
        }
        self.state.set(State::Unknown);
        let lifeline = Rc::clone(self);
        match fiber::spawn("pico_lifeline", move || lifeline.watch()) {
            Ok(fiber) => *self.fiber.borrow_mut() = Some(fiber),
            Err(error) => log::warn!("cannot watch for the exit of the process at {}: {error}", self.address),
        }
    }

    fn watch(&self) {
        let Ok(socket) = Socket::connect(&self.address, Deadline::after_ms(CONNECT_MS)) else { return };
        self.state.set(State::Connected);
        let (mut buffer, mut was_greeted) = ([0; GREETING_BYTES], false);
        let end = loop {
            match socket.read(&mut buffer) {
                Ok(Some(0)) if was_greeted => break State::Closed,
                // The gateway of a live process closes a connection that it does not accept.
                Ok(Some(0)) => break State::Unknown,
                Ok(Some(_)) => was_greeted = true,
                Ok(None) if fiber::is_cancelled() => break State::Unknown,
                Ok(None) => _ = socket.wait_readable(Deadline::NEVER),
                Err(_) => break State::Unknown,
            }
        };
        self.state.set(end);
        self.changed.notify_all();
    }

    /// Whether the process closed the last connection with FIN. If it is still open, waits until the deadline.
    pub fn was_closed(&self, deadline: Deadline) -> bool {
        while self.state.get() == State::Connected && !deadline.has_passed() && !fiber::is_cancelled() {
            self.changed.wait(deadline);
        }
        self.state.get() == State::Closed
    }

    pub fn stop(&self) {
        if let Some(fiber) = self.fiber.borrow().as_ref() {
            fiber.cancel();
        }
    }
}

//! Work that is due: the fiber that does it waits here, and code that knows of some wakes it.

use super::{Deadline, Event, Parked};
use model::Result;
use std::cell::Cell;

pub struct Due {
    is_due: Cell<bool>,
    event: Event,
}

impl Due {
    /// Work is due at first. Errors: `Storage` when there is no memory.
    pub fn new() -> Result<Self> {
        Ok(Self { is_due: Cell::new(true), event: Event::new()? })
    }

    pub fn wake(&self) {
        self.is_due.set(true);
        self.event.notify_all();
    }

    /// Waits until there is work, or the fiber is cancelled.
    pub fn wait(&self) {
        self.wait_until(Deadline::NEVER);
    }

    /// The same, no longer than until the deadline.
    pub fn wait_until(&self, deadline: Deadline) {
        while !self.is_due.replace(false) && self.event.wait(deadline) == Parked::Woken {}
    }

    /// Notes that work has failed: it is due again after this pause, or as soon as more comes.
    pub fn retry_after_ms(&self, pause_ms: u64) {
        self.is_due.set(true);
        self.event.wait(Deadline::after_ms(pause_ms));
    }
}

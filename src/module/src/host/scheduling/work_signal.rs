//! A "work is pending" flag for a background fiber: the fiber waits on it, and other code sets it to wake the fiber.

use crate::host::{Deadline, Event, WaitOutcome};
use model::Result;
use std::cell::Cell;

pub struct WorkSignal {
    is_due: Cell<bool>,
    event: Event,
}

impl WorkSignal {
    /// Starts with work pending. Errors: `Storage` when out of memory.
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

    /// Like `wait`, but returns at the deadline at the latest.
    pub fn wait_until(&self, deadline: Deadline) {
        while !self.is_due.replace(false) && self.event.wait(deadline) == WaitOutcome::Woken {}
    }

    /// Keeps failed work pending and sleeps for the pause, or until new work arrives.
    pub fn retry_after_ms(&self, pause_ms: u64) {
        self.is_due.set(true);
        self.event.wait(Deadline::after_ms(pause_ms));
    }
}

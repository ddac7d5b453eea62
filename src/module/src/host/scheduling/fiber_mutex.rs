//! A mutex for fibers: runs one closure at a time, while other fibers wait for their turn.

use crate::host::{Deadline, Event, guard};
use model::Result;
use std::cell::Cell;
use std::rc::Rc;

pub struct FiberMutex {
    /// Names the work in timeout errors.
    name: &'static str,
    busy: Cell<bool>,
    idle: Event,
}

impl FiberMutex {
    /// Creates an unlocked mutex. `name` appears in timeout errors.
    ///
    /// Errors: `Storage` when there is no memory.
    pub fn new(name: &'static str) -> Result<Rc<Self>> {
        Ok(Rc::new(Self { name, busy: Cell::new(false), idle: Event::new()? }))
    }

    pub fn is_busy(&self) -> bool {
        self.busy.get()
    }

    /// Waits until no work is running, or until a condition holds that other work sets when it begins.
    ///
    /// Errors: `Cancelled`.
    pub fn await_idle_or(&self, holds: impl Fn() -> bool) -> Result<()> {
        self.idle.wait_until(Deadline::NEVER, self.name, || (!self.busy.get() || holds()).then_some(()))
    }

    /// Runs `work` when no other is running.
    ///
    /// Errors: `Timeout` and `Cancelled` before `work` began; `Internal` when it panicked; the errors of `work`.
    pub fn run<T>(&self, deadline: Deadline, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.idle.wait_until(deadline, self.name, || (!self.busy.get()).then_some(()))?;
        self.busy.set(true);
        let result = guard::catch_panic(work);
        self.busy.set(false);
        self.idle.notify_all();
        result
    }
}

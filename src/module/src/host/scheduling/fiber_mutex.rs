//! A mutex for fibers: runs one closure at a time, while other fibers wait for their turn. Closures that
//! agree to it can share a turn.

use crate::host::{Deadline, Event, guard};
use model::Result;
use std::cell::Cell;
use std::rc::Rc;

pub struct FiberMutex {
    /// Names the work in timeout errors.
    name: &'static str,
    busy: Cell<bool>,
    /// The number of running calls of `run_shared`.
    sharers: Cell<usize>,
    idle: Event,
}

impl FiberMutex {
    /// Creates an unlocked mutex. `name` appears in timeout errors.
    ///
    /// Errors: `Storage` when there is no memory.
    pub fn new(name: &'static str) -> Result<Rc<Self>> {
        Ok(Rc::new(Self { name, busy: Cell::new(false), sharers: Cell::new(0), idle: Event::new()? }))
    }

    pub fn is_busy(&self) -> bool {
        self.busy.get() || self.sharers.get() > 0
    }

    /// Runs `work` beside other shared work, once `may_join` holds. That is checked whenever any work ends. Calls can
    /// be nested, because a waiting `run` holds nobody back.
    ///
    /// Errors: as `run`.
    pub fn run_shared<T>(
        &self,
        deadline: Deadline,
        may_join: impl Fn() -> bool,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.idle.wait_until(deadline, self.name, || (!self.busy.get() && may_join()).then_some(()))?;
        self.sharers.set(self.sharers.get() + 1);
        let result = guard::catch_panic(work);
        self.sharers.set(self.sharers.get() - 1);
        self.idle.notify_all();
        result
    }

    /// Runs `work` when no other is running.
    ///
    /// Errors: `Timeout` and `Cancelled` before `work` began; `Internal` when it panicked; the errors of `work`.
    pub fn run<T>(&self, deadline: Deadline, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.idle.wait_until(deadline, self.name, || (!self.is_busy()).then_some(()))?;
        self.busy.set(true);
        let result = guard::catch_panic(work);
        self.busy.set(false);
        self.idle.notify_all();
        result
    }
}

//! Call timeouts without a timer for each call: one fiber sleeps until the earliest known deadline, then scans all
//! calls in flight. A call that completes in time costs one comparison.

use crate::host::clock::{Deadline, now_s};
use crate::host::fiber::{self, FiberHandle};
use model::Result;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The minimum interval between scans, and so the most by which a timeout can be late.
const SCAN_GAP_S: f64 = 0.002;

/// A collection of calls with deadlines.
pub trait ExpiringCalls {
    /// Fails the overdue calls and returns the earliest remaining deadline.
    fn expire(&self) -> Deadline;
}

pub struct DeadlineTimer {
    earliest: Cell<Deadline>,
    watched: RefCell<Vec<Weak<dyn ExpiringCalls>>>,
    fiber: RefCell<Option<FiberHandle>>,
}

impl DeadlineTimer {
    pub fn start() -> Result<Rc<DeadlineTimer>> {
        let expiry = Rc::new(DeadlineTimer {
            earliest: Cell::new(Deadline::NEVER),
            watched: RefCell::new(Vec::new()),
            fiber: RefCell::new(None),
        });
        let weak = Rc::downgrade(&expiry);
        let handle = fiber::spawn("pico_expiry", move || run(&weak))?;
        *expiry.fiber.borrow_mut() = Some(handle);
        Ok(expiry)
    }

    pub fn watch(&self, watched: Weak<dyn ExpiringCalls>) {
        self.watched.borrow_mut().push(watched);
    }

    /// Makes sure that a scan runs once `deadline` has passed.
    #[inline]
    pub fn add_deadline(&self, deadline: Deadline) {
        if deadline < self.earliest.get() {
            self.earliest.set(deadline);
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(fiber) = &*self.fiber.borrow() {
            fiber.wake();
        }
    }

    fn scan(&self) {
        self.earliest.set(Deadline::NEVER);
        let watched: Vec<_> = {
            let mut watched = self.watched.borrow_mut();
            watched.retain(|weak| weak.strong_count() > 0);
            watched.iter().filter_map(Weak::upgrade).collect()
        };
        for calls in watched {
            let next = calls.expire();
            self.earliest.set(self.earliest.get().min(next));
        }
    }
}

impl Drop for DeadlineTimer {
    fn drop(&mut self) {
        // Wake the timeout fiber, which exits when it cannot upgrade its weak reference.
        self.wake();
    }
}

fn run(weak: &Weak<DeadlineTimer>) {
    let mut scan_after_s = 0.0;
    while let Some(expiry) = weak.upgrade() {
        if expiry.earliest.get().has_passed() && now_s() >= scan_after_s {
            expiry.scan();
            scan_after_s = now_s() + SCAN_GAP_S;
        }
        let sleep_s = expiry.earliest.get().left_s().max(scan_after_s - now_s());
        drop(expiry);
        fiber::suspend_for(sleep_s);
        if fiber::is_cancelled() {
            return;
        }
    }
}

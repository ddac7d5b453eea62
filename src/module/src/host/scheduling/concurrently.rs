//! Runs closures concurrently on fibers, and waits for their results.

use crate::host::{Deadline, Event, fiber};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// A piece of work. It runs to its end even when the caller is cancelled.
pub type Task<T> = Box<dyn FnOnce() -> T>;

struct Work<T> {
    tasks: RefCell<Vec<Option<Task<T>>>>,
    results: RefCell<Vec<Option<T>>>,
    next: Cell<usize>,
    left: Cell<usize>,
    done: Event,
}

impl<T> Work<T> {
    fn new(tasks: Vec<Task<T>>) -> Result<Rc<Self>> {
        let count = tasks.len();
        Ok(Rc::new(Self {
            results: RefCell::new((0..count).map(|_| None).collect()),
            tasks: RefCell::new(tasks.into_iter().map(Some).collect()),
            next: Cell::new(0),
            left: Cell::new(count),
            done: Event::new()?,
        }))
    }

    /// Waits until all tasks have ended, and takes their results.
    fn join(&self) -> Result<Vec<T>> {
        self.done.wait_until(Deadline::NEVER, "work on other fibers", || (self.left.get() == 0).then_some(()))?;
        let results: Option<Vec<T>> = self.results.take().into_iter().collect();
        results.ok_or_else(|| Error::new(Code::Internal, "part of the request failed because of a bug in picodata"))
    }

    /// Runs tasks one after another until none are left.
    fn run(&self) {
        loop {
            let at = self.next.get();
            let task = match self.tasks.borrow_mut().get_mut(at) {
                Some(task) => task.take(),
                None => return,
            };
            self.next.set(at + 1);
            if let Some(task) = task {
                let result = crate::host::guard::catch_panic(|| Ok(task()));
                self.results.borrow_mut()[at] = result.ok();
            }
            self.left.set(self.left.get() - 1);
            if self.left.get() == 0 {
                self.done.notify_all();
            }
        }
    }
}

/// Runs the tasks, at most `fibers_max` at a time, the calling fiber being one of them. Returns their results in the
/// tasks' order.
///
/// Errors: `Cancelled` when the caller is; `Internal` when a task panicked.
pub fn run<T: 'static>(name: &str, fibers_max: usize, tasks: Vec<Task<T>>) -> Result<Vec<T>> {
    let count = tasks.len();
    let work = Work::new(tasks)?;
    for _ in 1..count.min(fibers_max) {
        let shared = Rc::clone(&work);
        if fiber::spawn(name, move || shared.run()).is_err() {
            // The fibers that are already running will take all tasks.
            break;
        }
    }
    work.run();
    work.join()
}

/// A task that runs on a fiber of its own. It runs to its end even if this is dropped.
pub struct Background<T>(Rc<Work<T>>);

/// Starts a task without waiting for it.
///
/// Errors: `Storage` when there is no memory for a fiber.
pub fn start<T: 'static>(name: &str, task: impl FnOnce() -> T + 'static) -> Result<Background<T>> {
    let work = Work::new(vec![Box::new(task) as Task<T>])?;
    let shared = Rc::clone(&work);
    fiber::spawn(name, move || shared.run()).map(|_| Background(work))
}

impl<T> Background<T> {
    /// Waits for the task's result. Errors: as `run`.
    pub fn join(self) -> Result<T> {
        self.0.join().map(|mut results| results.remove(0))
    }
}

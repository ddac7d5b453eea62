//! Runs a future on the worker threads while the calling fiber waits for its result.

use super::threads;
use crate::host::clock::Deadline;
use crate::host::fiber::{WaitOutcome, Waiter};
use crate::host::{fiber, inbox};
use futures::FutureExt;
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use wire::slots::{Key, Slots};

/// The most fibers that can wait for worker threads at once.
pub const RUNNING_MAX: usize = 8 << 10;

tx_local! {
    /// The waiting fibers. Their results are stored separately, in `ResultCell`s.
    static WAITING: RefCell<Slots<Waiter>> = RefCell::new(Slots::new(RUNNING_MAX));
    static IS_STOPPED: Cell<bool> = const { Cell::new(false) };
}

/// The length of `WAITING`, for other threads.
static RUNNING_COUNT: AtomicUsize = AtomicUsize::new(0);

pub(super) fn running_count() -> usize {
    RUNNING_COUNT.load(Relaxed)
}

/// Holds a future's result until its fiber takes it.
type ResultCell<T> = Arc<Mutex<Option<Result<T>>>>;

/// Runs `future` on the worker threads and parks the fiber until it is done. When `deadline` passes first, or the fiber
/// is cancelled, the future is dropped at its next await.
///
/// Errors: the future's; `Timeout`, `Cancelled`; `Internal` when it panicked; `LimitExceeded` when too many fibers
/// wait; `NotReady` during shutdown.
pub fn run<T: Send + 'static>(
    deadline: Deadline,
    future: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    run_on(&threads::handle()?, deadline, future)
}

/// Like `run`, on the given threads.
pub fn run_on<T: Send + 'static>(
    threads: &tokio::runtime::Handle,
    deadline: Deadline,
    future: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let waiting = Waiting::new()?;
    let parcel: ResultCell<T> = Arc::default();
    let delivery = Delivery { key: waiting.key, cell: Arc::clone(&parcel), result: None };
    let task = threads.spawn(async move {
        let result = AssertUnwindSafe(future).catch_unwind().await;
        delivery.deliver(result.unwrap_or_else(|_| Err(panic_error())));
    });
    let parked = waiting.park(deadline);
    if let Some(result) = parcel.lock().unwrap_or_else(PoisonError::into_inner).take() {
        return result;
    }
    task.abort();
    parked.or_error("the end of the statement")?;
    Err(threads::stopped_error())
}

fn panic_error() -> Error {
    Error::internal("the request failed because of a bug in picodata").with_hint("the instance's log has the backtrace")
}

/// Wakes all waiting fibers, because the worker threads have stopped.
pub(super) fn wake_all() {
    IS_STOPPED.set(true);
    WAITING.with_borrow_mut(|waiting| waiting.iter_mut().for_each(|waiter| waiter.wake()));
}

/// Registers the running fiber as waiting, until dropped.
struct Waiting {
    key: Key,
}

impl Waiting {
    fn new() -> Result<Waiting> {
        let full = |_| {
            Error::new(Code::LimitExceeded, format!("{RUNNING_MAX} requests are already waiting for worker threads"))
        };
        let key = WAITING.with_borrow_mut(|waiting| waiting.insert(Waiter::new())).map_err(full)?;
        RUNNING_COUNT.fetch_add(1, Relaxed);
        Ok(Waiting { key })
    }

    fn park(&self, deadline: Deadline) -> WaitOutcome {
        loop {
            let is_woken = WAITING.with_borrow_mut(|waiting| waiting.get_mut(self.key).is_none_or(|w| w.is_woken()));
            if is_woken || IS_STOPPED.get() {
                return WaitOutcome::Woken;
            }
            if fiber::is_cancelled() {
                return WaitOutcome::Cancelled;
            }
            if deadline.has_passed() {
                return WaitOutcome::TimedOut;
            }
            fiber::suspend_for(deadline.left_s());
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        WAITING.with_borrow_mut(|waiting| waiting.remove(self.key));
        RUNNING_COUNT.fetch_sub(1, Relaxed);
    }
}

/// Delivers the result and wakes the fiber however the task ends, even if it is dropped unfinished.
struct Delivery<T: Send + 'static> {
    key: Key,
    cell: ResultCell<T>,
    result: Option<Result<T>>,
}

impl<T: Send + 'static> Delivery<T> {
    fn deliver(mut self, result: Result<T>) {
        self.result = Some(result);
    }
}

impl<T: Send + 'static> Drop for Delivery<T> {
    fn drop(&mut self) {
        *self.cell.lock().unwrap_or_else(PoisonError::into_inner) = self.result.take();
        let key = self.key;
        // This fails only during shutdown, when `wake_all` wakes the fiber instead.
        inbox::post(move || {
            WAITING.with_borrow_mut(|waiting| {
                if let Some(waiter) = waiting.get_mut(key) {
                    waiter.wake();
                }
            });
        });
    }
}

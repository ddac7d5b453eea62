//! The calls of Lua procedures that wait on this instance. One for a worker thread waits on a fiber of its own: its body may
//! need the fibers that worker threads share.

use crate::bridge::{self, threads};
use crate::host::fiber::{self, FiberHandle};
use crate::host::{guard, inbox};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// Bodies that run or wait on one instance.
const BODIES_MAX: usize = 1_000;

static LAST: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static COUNT: Cell<usize> = const { Cell::new(0) };
    /// Those that worker threads wait for, by number.
    static AWAITED: RefCell<BTreeMap<u64, FiberHandle>> = const { RefCell::new(BTreeMap::new()) };
}

/// One of `BODIES_MAX`, until it is dropped.
struct Place;

impl Place {
    fn take() -> Result<Place> {
        if COUNT.get() >= BODIES_MAX {
            let message = format!("{BODIES_MAX} procedures in Lua run or wait on this instance already");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        COUNT.set(COUNT.get() + 1);
        Ok(Place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        COUNT.set(COUNT.get() - 1);
    }
}

fn start(body: impl FnOnce() + 'static) -> Result<FiberHandle> {
    let place = Place::take()?;
    fiber::spawn("pico_procedure", move || {
        let _place = place;
        body();
    })
}

/// Runs a body for a worker thread. It is cancelled when nobody awaits it any more.
///
/// Errors: the body's; `LimitExceeded`; `NotReady` during shutdown.
pub async fn run<T: Send + 'static>(body: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    struct Awaits(u64);
    impl Drop for Awaits {
        fn drop(&mut self) {
            let number = self.0;
            inbox::post(move || {
                let left = AWAITED.with_borrow_mut(|awaited| awaited.remove(&number));
                left.inspect(FiberHandle::cancel);
            });
        }
    }
    let (answer, answered) = oneshot::channel();
    let number = LAST.fetch_add(1, Ordering::Relaxed);
    bridge::on_tx(move || {
        let handle = start(move || {
            let result = guard::contain(body);
            AWAITED.with_borrow_mut(|awaited| awaited.remove(&number));
            // Nobody awaits it when this fails.
            let _ = answer.send(result);
        })?;
        AWAITED.with_borrow_mut(|awaited| awaited.insert(number, handle));
        Ok(())
    })
    .await?;
    let awaits = Awaits(number);
    let result = answered.await.unwrap_or_else(|_| Err(threads::stopped()));
    // It is over: there is nothing to cancel.
    std::mem::forget(awaits);
    result
}

/// Runs a body for the running fiber.
///
/// Errors: the body's; `LimitExceeded`.
pub fn run_here<T>(body: impl FnOnce() -> Result<T>) -> Result<T> {
    let _place = Place::take()?;
    body()
}

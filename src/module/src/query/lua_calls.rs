//! Limits and runs the calls of Lua procedures on this instance. A call from a worker thread gets its own fiber,
//! because the procedure may need the fibers that worker threads share.

use crate::bridge::{self, threads};
use crate::host::fiber::{self, FiberHandle};
use crate::host::{guard, inbox};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// Maximum number of Lua procedure calls that run or wait on one instance.
const CALLS_MAX: usize = 1_000;

static LAST: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static COUNT: Cell<usize> = const { Cell::new(0) };
    /// The fibers of the Lua procedure calls that worker threads wait for, by call number.
    static AWAITED: RefCell<BTreeMap<u64, FiberHandle>> = const { RefCell::new(BTreeMap::new()) };
}

/// One of the `CALLS_MAX` slots, held until dropped.
struct CallSlot;

impl CallSlot {
    fn take() -> Result<CallSlot> {
        if COUNT.get() >= CALLS_MAX {
            let message = format!("this instance has reached its limit of {CALLS_MAX} concurrent Lua procedures");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        COUNT.set(COUNT.get() + 1);
        Ok(CallSlot)
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        COUNT.set(COUNT.get() - 1);
    }
}

fn start(body: impl FnOnce() + 'static) -> Result<FiberHandle> {
    let slot = CallSlot::take()?;
    fiber::spawn("pico_procedure", move || {
        let _slot = slot;
        body();
    })
}

/// Runs a procedure for a worker thread. Dropping the future cancels it.
///
/// Errors: the body's; `LimitExceeded`; `NotReady` during shutdown.
pub async fn run_for_worker_thread<T: Send + 'static>(body: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    struct CancelOnDrop(u64);
    impl Drop for CancelOnDrop {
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
            let result = guard::catch_panic(body);
            AWAITED.with_borrow_mut(|awaited| awaited.remove(&number));
            // Sending fails only if the caller no longer waits.
            let _ = answer.send(result);
        })?;
        AWAITED.with_borrow_mut(|awaited| awaited.insert(number, handle));
        Ok(())
    })
    .await?;
    let awaits = CancelOnDrop(number);
    let result = answered.await.unwrap_or_else(|_| Err(threads::stopped_error()));
    // The call has finished, so there is nothing to cancel.
    std::mem::forget(awaits);
    result
}

/// Runs a procedure on the current fiber.
///
/// Errors: the body's; `LimitExceeded`.
pub fn run_on_current_fiber<T>(body: impl FnOnce() -> Result<T>) -> Result<T> {
    let _slot = CallSlot::take()?;
    body()
}

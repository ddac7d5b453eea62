//! Limits and runs the calls of Lua procedures on this instance. A call from a worker thread gets its own fiber,
//! because the procedure may need the fibers that worker threads share.

use crate::bridge;
use model::{Code, Error, Result};
use std::cell::Cell;

/// Maximum number of Lua procedure calls that run or wait on one instance.
const CALLS_MAX: usize = 1_000;

tx_local! {
    static COUNT: Cell<usize> = const { Cell::new(0) };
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

/// Runs a procedure for a worker thread. Dropping the future cancels it.
///
/// Errors: the body's; `LimitExceeded`; `NotReady` during shutdown.
pub async fn run_for_worker_thread<T: Send + 'static>(body: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    bridge::on_own_fiber("pico_procedure", move || run_on_current_fiber(body)).await
}

/// Runs a procedure on the current fiber.
///
/// Errors: the body's; `LimitExceeded`.
pub fn run_on_current_fiber<T>(body: impl FnOnce() -> Result<T>) -> Result<T> {
    let _slot = CallSlot::take()?;
    body()
}

//! Runs a closure for a worker thread on a fiber of its own. Work that may wait for long needs that, because it would
//! use up the fibers that worker threads share.

use super::{on_tx, threads};
use crate::host::fiber::{self, FiberHandle};
use crate::host::{guard, inbox};
use model::Result;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

static LAST: AtomicU64 = AtomicU64::new(0);

tx_local! {
    /// The fibers that worker threads wait for, by call number.
    static AWAITED: RefCell<BTreeMap<u64, FiberHandle>> = const { RefCell::new(BTreeMap::new()) };
}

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

/// Runs `body` on a new fiber of the tx thread. Dropping the future cancels the fiber.
///
/// Errors: the body's; `NotReady` during shutdown.
pub async fn on_own_fiber<T: Send + 'static>(
    name: &'static str,
    body: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (answer, answered) = oneshot::channel();
    let number = LAST.fetch_add(1, Ordering::Relaxed);
    let awaits = CancelOnDrop(number);
    on_tx(move || {
        let handle = fiber::spawn(name, move || {
            let result = guard::catch_panic(body);
            AWAITED.with_borrow_mut(|awaited| awaited.remove(&number));
            // Sending fails only if the caller no longer waits.
            let _ = answer.send(result);
        })?;
        AWAITED.with_borrow_mut(|awaited| awaited.insert(number, handle));
        Ok(())
    })
    .await?;
    let result = answered.await.unwrap_or_else(|_| Err(threads::stopped_error()));
    // The call has finished, so there is nothing to cancel.
    std::mem::forget(awaits);
    result
}

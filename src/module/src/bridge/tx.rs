//! Runs a closure on the tx thread for a worker thread, which awaits its result.

use super::{fibers, threads};
use crate::host::cpu_yield;
use crate::host::{guard, inbox};
use model::Result;
use tokio::sync::{Semaphore, oneshot};

/// The most concurrent requests to the tx thread; further ones wait for a permit. Together with `run::RUNNING_MAX`
/// results they always fit in the inbox.
const REQUESTS_MAX: usize = 16 << 10;

static PERMITS: Semaphore = Semaphore::const_new(REQUESTS_MAX);

const _: () = assert!(REQUESTS_MAX + super::run::RUNNING_MAX <= inbox::JOBS_MAX / 2);

/// Runs `f` on the tx thread. It must not yield and should take at most about 100 us. It is skipped if its result is no
/// longer awaited.
///
/// Errors: those of `f`; `Internal` when it panicked; `NotReady` during shutdown.
pub async fn on_tx<T: Send + 'static>(f: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    send_to_tx(f, |job| job()).await
}

/// Runs `f` on the tx thread in a fiber, where it may yield.
///
/// Errors: as `on_tx`.
pub async fn on_tx_fiber<T: Send + 'static>(f: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    send_to_tx(f, fibers::submit).await
}

/// Sends `f` to the tx thread and awaits its result. `start` is called there, and either runs the job or queues it.
async fn send_to_tx<T: Send + 'static>(
    f: impl FnOnce() -> Result<T> + Send + 'static,
    start: impl FnOnce(fibers::Job) + Send + 'static,
) -> Result<T> {
    let permit = PERMITS.acquire().await.map_err(|_| threads::stopped_error())?;
    let (sender, receiver) = oneshot::channel();
    let is_posted = inbox::post(move || {
        let job = move || {
            if !sender.is_closed() {
                // This fails only if the result is no longer awaited.
                let _ = sender.send(guard::catch_panic(f));
            }
            drop(permit);
        };
        start(Box::new(job));
    });
    if !is_posted {
        return Err(threads::stopped_error());
    }
    // The tx thread may be waiting for this processor.
    cpu_yield::yield_if_due();
    receiver.await.unwrap_or_else(|_| Err(threads::stopped_error()))
}

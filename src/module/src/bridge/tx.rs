//! Runs a closure on the tx thread for a worker thread, which awaits its result.

use super::fibers::{Job, Pool};
use super::threads;
use crate::host::cpu_yield;
use crate::host::{guard, inbox};
use model::{Code, Error, Result};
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
    send_to_tx(f, |job| Pool::Workers.submit(job)).await
}

/// Like `on_tx_fiber`, for a call that waits for the rows of a fragment.
///
/// Errors: as `on_tx`; `LimitExceeded` if too many such calls wait.
pub async fn on_tx_fiber_for_fragment<T: Send + 'static>(f: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    /// They leave half of `PERMITS` to the scans that they wait for.
    static CALLS: Semaphore = Semaphore::const_new(8_192);
    let permit = CALLS.try_acquire().map_err(|_| {
        Error::new(Code::LimitExceeded, "too many stages of queries wait for rows on one instance")
            .with_hint("run fewer large queries at once, or lower the setting sql_concurrent_max")
    })?;
    let call = move || {
        let _permit = permit;
        f()
    };
    send_to_tx(call, |job| Pool::Fragments.submit(job)).await
}

/// Starts a client's statement on a fiber that worker threads do not need. The job must catch its panics.
///
/// Errors: `NotReady` during shutdown, or when the tx thread is far behind.
pub fn submit_for_client(job: impl FnOnce() + Send + 'static) -> Result<()> {
    match inbox::post_droppable(move || Pool::Clients.submit(Box::new(job))) {
        true => Ok(()),
        false => Err(Error::new(Code::NotReady, "the instance is overloaded or shutting down")),
    }
}

/// Sends `f` to the tx thread and awaits its result. `start` is called there, and either runs the job or queues it.
async fn send_to_tx<T: Send + 'static>(
    f: impl FnOnce() -> Result<T> + Send + 'static,
    start: impl FnOnce(Job) + Send + 'static,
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

//! Runs clients' logins and calls on fibers of their own. They may wait for long, and in the pool of `fibers` they would
//! hold fibers that queries need in order to finish.

use super::{on_tx, threads};
use crate::host::{fiber, guard};
use model::{Code, Error, Result};
use tokio::sync::{Semaphore, oneshot};

/// A limit on the fibers that do one kind of work.
pub struct FiberLimit {
    fiber_name: &'static str,
    permits: Semaphore,
    count: usize,
    work: &'static str,
}

impl FiberLimit {
    /// `work` names the work in the plural, for the error.
    pub const fn new(fiber_name: &'static str, count: usize, work: &'static str) -> Self {
        Self { fiber_name, permits: Semaphore::const_new(count), count, work }
    }

    /// Runs `work` on a new fiber.
    ///
    /// Errors: `LimitExceeded`, `NotReady`; those of `work`.
    pub async fn run<T: Send + 'static>(&'static self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let permit = self.permits.try_acquire().map_err(|_| {
            let message = format!("{} {} are already in progress", self.count, self.work);
            Error::new(Code::LimitExceeded, message).with_hint("try again later")
        })?;
        let (sender, receiver) = oneshot::channel();
        let body = move || {
            // This fails only if the client has gone.
            let _ = sender.send(guard::catch_panic(work));
            drop(permit);
        };
        on_tx(move || fiber::spawn(self.fiber_name, body).map(drop)).await?;
        receiver.await.unwrap_or_else(|_| Err(threads::stopped_error()))
    }
}

//! Lets a worker thread wait for a short request to the tx thread, instead of going back to the scheduler.
//!
//! A task that another thread wakes goes through the runtime's shared queue, which wakes two workers. A routine that
//! runs one statement after another would pay that for each.

use super::run;
use crate::host::cpu_yield;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;

/// Enough for a statement on another instance nearby. One that takes longer frees its thread.
const WAIT_MAX: Duration = Duration::from_millis(1);

struct Unparker(Thread);

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Awaits a request. Holds the thread for it only while other workers are free, so that no statement has to wait.
pub async fn await_in_place<F: Future>(request: F) -> F::Output {
    let mut request = pin!(unconstrained(request));
    if run::running_count() < Handle::current().metrics().num_workers() {
        let (waker, end) = (Waker::from(Arc::new(Unparker(thread::current()))), Instant::now() + WAIT_MAX);
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            if let Poll::Ready(output) = request.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
            cpu_yield::mark_thread_idle();
            thread::park_timeout(left);
            cpu_yield::mark_thread_busy();
        }
    }
    request.await
}

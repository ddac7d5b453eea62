//! The bridge between the tx thread, on which Tarantool's API works, and tokio's worker threads, which plan and run
//! queries.
//!
//! A fiber that needs a worker thread calls `run` and parks until the future is done. Code on a worker thread that
//! needs Tarantool awaits `on_tx` for work that takes microseconds, or `on_tx_fiber` for work that may yield. Worker
//! threads never call Tarantool themselves: everything goes through `host::inbox`.

mod fiber_limit;
mod fibers;
mod in_place;
mod own_fiber;
mod run;
pub mod threads;
mod tx;

pub use fiber_limit::FiberLimit;
pub use in_place::await_in_place;
use model::Result;
pub use own_fiber::on_own_fiber;
pub use run::{run, run_on};
pub use threads::configure;
pub use tx::{on_tx, on_tx_fiber, on_tx_fiber_for_fragment, submit_for_client};

/// Runs `future` on the worker threads; no fiber waits for it.
///
/// Errors: as `threads::handle`.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Result<tokio::task::AbortHandle> {
    Ok(threads::handle()?.spawn(future).abort_handle())
}

/// Stops the worker threads: fibers that wait for them get `NotReady`, and their further requests to the tx thread are
/// refused. Called on the tx thread when Tarantool begins to shut down.
pub fn shut_down() {
    threads::stop();
    crate::host::inbox::close();
    run::wake_all();
}

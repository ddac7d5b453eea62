//! The tokio runtime. It is created on first use, which must be after `box.cfg`, because threads do not survive a fork.

use crate::host::cpu_yield;
use model::{Code, Error, Result};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::runtime::{Builder, Handle, Runtime};

/// Planning recurses: the deepest plans that the limits allow need about 1 MB in release builds.
const STACK_BYTES: usize = 8 << 20;
const WORKERS_MAX: usize = 256;
const WORKER_NAME: &str = "pico-worker";

/// The number of worker threads; 0 means one for each processor.
static WORKERS: AtomicUsize = AtomicUsize::new(0);

enum State {
    NotStarted,
    Running(Runtime),
    Stopped,
}

static STATE: Mutex<State> = Mutex::new(State::NotStarted);

/// Sets the number of worker threads; has no effect once they run. 0 means one for each processor.
///
/// Errors: `Config` when there are too many.
pub fn configure(workers: usize) -> Result<()> {
    if workers > WORKERS_MAX {
        return Err(Error::new(Code::Config, format!("{workers} worker threads exceed the limit of {WORKERS_MAX}")));
    }
    WORKERS.store(workers, Ordering::Relaxed);
    Ok(())
}

/// Returns the runtime, creating it on the first call.
///
/// Errors: `NotReady` during shutdown, `Storage` when threads cannot be created.
pub fn handle() -> Result<Handle> {
    let mut state = STATE.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    match &*state {
        State::Running(runtime) => Ok(runtime.handle().clone()),
        State::Stopped => Err(stopped_error()),
        State::NotStarted => {
            let runtime = start()?;
            let handle = runtime.handle().clone();
            *state = State::Running(runtime);
            Ok(handle)
        }
    }
}

pub fn stopped_error() -> Error {
    Error::new(Code::NotReady, "the instance is shutting down")
}

fn start() -> Result<Runtime> {
    let workers = match WORKERS.load(Ordering::Relaxed) {
        0 => std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX),
        workers => workers,
    };
    // The runtime starts its workers first. Later threads run `spawn_blocking`.
    let started = AtomicUsize::new(0);
    let name = move || if started.fetch_add(1, Ordering::Relaxed) < workers { WORKER_NAME } else { "pico-blocking" };
    Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_stack_size(STACK_BYTES)
        .thread_name_fn(move || name().to_owned())
        .on_thread_start(|| {
            block_signals();
            lower_priority();
            // Only workers report when they park. Any other thread would get the timer's signals while it is idle.
            if std::thread::current().name() == Some(WORKER_NAME) {
                cpu_yield::mark_thread_busy();
                allocator::enable_cache();
            }
        })
        .on_thread_unpark(cpu_yield::mark_thread_busy)
        .on_thread_park(cpu_yield::mark_thread_idle)
        .enable_time()
        .build()
        .map_err(|error| Error::new(Code::Storage, format!("worker threads cannot be started: {error}")))
}

/// Leaves the process's signals to the tx thread, where Tarantool expects them.
pub fn block_signals() {
    // SAFETY: fills a set on this stack and changes the mask of this thread only.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&mut all);
        libc::pthread_sigmask(libc::SIG_BLOCK, &all, std::ptr::null_mut());
    }
}

/// Lowers this thread's priority, so that Tarantool's threads get ten times its share of a contended processor: queries
/// must not delay short requests.
fn lower_priority() {
    const NICENESS: libc::c_int = 10;
    // SAFETY: on Linux 0 means the calling thread. A failure leaves the priority unchanged, which is harmless.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
}

/// Stops the threads without waiting for them: one may be in a long computation.
pub(super) fn stop() {
    let mut state = STATE.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if let State::Running(runtime) = std::mem::replace(&mut *state, State::Stopped) {
        runtime.shutdown_background();
    }
}

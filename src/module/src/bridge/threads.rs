//! The tokio runtime. It is created on first use, which must be after `box.cfg`, because threads do not survive a fork.

use crate::host::cpu_yield;
use model::{Code, Error, Result};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle, Runtime};

/// Planning recurses, by about 20 kB for each of up to 4,096 set operations. Only the pages in use take memory.
const STACK_BYTES: usize = 192 << 20;
const WORKERS_MAX: usize = 256;
const WORKER_NAME: &str = "pico-worker";
const RESERVED_NAME: &str = "pico-reserved";
/// How long the tx thread waits for the workers to start.
const START_TIMEOUT: Duration = Duration::from_millis(100);

/// The number of worker threads; 0 means one for each processor.
static WORKERS: AtomicUsize = AtomicUsize::new(0);

tx_local! {
    static HAS_PARKED: Cell<bool> = const { Cell::new(false) };
}

enum State {
    NotStarted,
    Running(Runtime),
    Stopped,
}

static STATE: Mutex<State> = Mutex::new(State::NotStarted);
static RESERVED: Mutex<State> = Mutex::new(State::NotStarted);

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
    handle_of(&STATE, start)
}

/// Like `handle`, for the one thread on which monitors list and cancel statements, however busy the workers are.
pub fn reserved_handle() -> Result<Handle> {
    handle_of(&RESERVED, || {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_stack_size(STACK_BYTES).thread_name(RESERVED_NAME);
        builder.on_thread_start(block_signals).enable_time().build().map_err(start_error)
    })
}

pub fn is_reserved_thread() -> bool {
    std::thread::current().name() == Some(RESERVED_NAME)
}

fn start_error(error: std::io::Error) -> Error {
    Error::new(Code::Storage, format!("worker threads cannot be started: {error}"))
}

fn handle_of(state: &Mutex<State>, start: fn() -> Result<Runtime>) -> Result<Handle> {
    let mut state = state.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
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
    let (parked, first_parks) = mpsc::channel();
    let runtime = Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_stack_size(STACK_BYTES)
        .thread_name_fn(move || name().to_owned())
        .on_thread_start(|| {
            block_signals();
            // Only workers report when they park. Any other thread would get the timer's signals while it is idle.
            if std::thread::current().name() == Some(WORKER_NAME) {
                cpu_yield::mark_thread_busy();
                allocator::enable_cache();
                run_as_batch();
            } else {
                lower_priority();
            }
        })
        .on_thread_unpark(cpu_yield::mark_thread_busy)
        .on_thread_park(move || {
            cpu_yield::mark_thread_idle();
            if !HAS_PARKED.replace(true) {
                // This fails only if `start` has stopped waiting.
                let _ = parked.send(());
            }
        })
        .enable_time()
        .build()
        .map_err(start_error)?;
    // The workers' loops are queued like `spawn_blocking`, so a thread that is started for that could take one of them.
    let began = Instant::now();
    let _ = (0..workers).try_for_each(|_| first_parks.recv_timeout(START_TIMEOUT.saturating_sub(began.elapsed())));
    Ok(runtime)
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

/// Keeps this thread from preempting others when it wakes up. It keeps its full share of a contended processor, which
/// `cpu_yield` gives up only for short requests.
fn run_as_batch() {
    // SAFETY: zero is valid for all fields, and on Linux 0 means the calling thread. A failure is harmless.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &std::mem::zeroed()) };
}

/// Lowers this thread's priority, so that Tarantool's threads get ten times its share of a contended processor. It has
/// no timer that would make it yield.
fn lower_priority() {
    const NICENESS: libc::c_int = 10;
    // SAFETY: on Linux 0 means the calling thread. A failure leaves the priority unchanged, which is harmless.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
}

/// Stops the threads without waiting for them: one may be in a long computation.
pub(super) fn stop() {
    for state in [&STATE, &RESERVED] {
        let mut state = state.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let State::Running(runtime) = std::mem::replace(&mut *state, State::Stopped) {
            runtime.shutdown_background();
        }
    }
}

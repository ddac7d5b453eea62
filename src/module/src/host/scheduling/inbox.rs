//! The queue through which other threads hand work to the tx thread: a bounded lock-free queue, an eventfd, and one
//! fiber that sleeps in `coio_wait` and runs the jobs.
//!
//! A producer pays for the system call only when the fiber is asleep. The fiber gives the event loop a turn after every
//! `SLICE_NS` of work. No other thread ever calls a function of Tarantool's: this is the only way in.

use crate::host::{clock, fiber, guard};
use crossbeam_queue::ArrayQueue;
use model::{Code, Error, Result};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use tarantool::ffi::tarantool::{CoIOFlags, coio_wait};

/// The capacity of the queue; `post` fails beyond it. Code that must not lose a job limits its own number of jobs, as
/// `bridge` does.
pub const JOBS_MAX: usize = 1 << 16;
/// How long the fiber works before other fibers get their turn.
const SLICE_NS: u64 = 300_000;

type Job = Box<dyn FnOnce() + Send>;

struct Inbox {
    jobs: ArrayQueue<Job>,
    /// The fiber waits for the eventfd, or is about to.
    asleep: AtomicBool,
    closed: AtomicBool,
    event: OwnedFd,
}

static INBOX: OnceLock<Inbox> = OnceLock::new();

/// Starts the fiber that runs the jobs. Call on the tx thread; works before `box.cfg`. It is not started when the
/// library is loaded, because a process with a waiting fiber never exits by itself.
///
/// Errors: `Storage` when the process has no file descriptor left.
pub fn start() -> Result<()> {
    if INBOX.get().is_some() {
        return Ok(());
    }
    // SAFETY: a new descriptor that nothing else owns.
    let event = unsafe {
        let fd = libc::eventfd(0, libc::EFD_NONBLOCK | libc::EFD_CLOEXEC);
        if fd < 0 {
            let cause = std::io::Error::last_os_error();
            return Err(Error::new(Code::Storage, format!("cannot create an eventfd: {cause}")));
        }
        OwnedFd::from_raw_fd(fd)
    };
    let inbox = INBOX.get_or_init(|| Inbox {
        jobs: ArrayQueue::new(JOBS_MAX),
        asleep: AtomicBool::new(false),
        closed: AtomicBool::new(false),
        event,
    });
    fiber::spawn("pico_inbox", move || serve(inbox)).map(drop)
}

/// Like `post`, for jobs that may be lost: fails as soon as the queue is half full.
pub fn post_droppable(job: impl FnOnce() + Send + 'static) -> bool {
    INBOX.get().is_some_and(|inbox| inbox.jobs.len() < JOBS_MAX / 2) && post(job)
}

/// Hands `job` to the tx thread, where it must neither yield nor run long. Returns false when the queue is full, not
/// started, or closed.
pub fn post(job: impl FnOnce() + Send + 'static) -> bool {
    let Some(inbox) = INBOX.get() else { return false };
    if inbox.closed.load(Ordering::Acquire) || inbox.jobs.push(Box::new(job)).is_err() {
        return false;
    }
    // Pairs with the fence in `serve`: either the fiber sees the job, or this thread sees that it is asleep.
    fence(Ordering::SeqCst);
    if inbox.asleep.load(Ordering::Relaxed) && inbox.asleep.swap(false, Ordering::AcqRel) {
        signal(inbox.event.as_raw_fd());
    }
    true
}

/// Closes the queue and runs the remaining jobs. Called on the tx thread while Tarantool shuts down.
pub fn close() {
    if let Some(inbox) = INBOX.get() {
        inbox.closed.store(true, Ordering::Release);
        while let Some(job) = inbox.jobs.pop() {
            run(job);
        }
        signal(inbox.event.as_raw_fd());
    }
}

fn signal(event: RawFd) {
    let one: u64 = 1;
    // SAFETY: writes eight bytes from this stack. Increments of one cannot overflow the counter, so it never blocks.
    unsafe { libc::write(event, (&raw const one).cast(), 8) };
}

fn serve(inbox: &'static Inbox) {
    while !inbox.closed.load(Ordering::Acquire) {
        // Tarantool 3 cancels all fibers when the process ends, and waits for them.
        if fiber::is_cancelled() {
            close();
            return;
        }
        if drain(inbox) {
            // More jobs are queued: let the event loop poll its sockets first.
            fiber::sleep_zero();
            continue;
        }
        inbox.asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if inbox.jobs.is_empty() && !inbox.closed.load(Ordering::Acquire) {
            wait_for_signal(inbox.event.as_raw_fd());
        }
        inbox.asleep.store(false, Ordering::Relaxed);
    }
}

fn wait_for_signal(event: RawFd) {
    let mut count: u64 = 0;
    // SAFETY: the descriptor lives as long as the process; the read fills eight bytes of this stack.
    unsafe {
        coio_wait(event, CoIOFlags::READ.bits(), crate::host::TIMEOUT_MAX_S);
        libc::read(event, (&raw mut count).cast(), 8);
    }
}

/// Runs queued jobs for one time slice. Returns true when the slice ran out first.
fn drain(inbox: &Inbox) -> bool {
    let end_ns = clock::precise_ns() + SLICE_NS;
    while let Some(job) = inbox.jobs.pop() {
        run(job);
        if clock::precise_ns() >= end_ns {
            return true;
        }
    }
    false
}

fn run(job: Job) {
    // The hook has logged a panic; code that awaits the job's result sees that the sender was dropped.
    let _ = guard::catch_panic(|| {
        job();
        Ok(())
    });
}

//! Makes CPU-bound threads yield the processor regularly: worker threads always, and the tx thread while Tarantool
//! reads its files at startup.
//!
//! A query step, such as building a hash table, a sort or a window, may compute for a long time without a system call.
//! With few processors, the kernel may let such a thread run until the next 4 ms tick even though the tx thread has
//! woken up, which delays every request of the instance. So a thread yields after each request to the tx thread, and
//! each thread has a timer whose signal makes it yield if it has not done so since the previous signal.
//!
//! The timer runs while its thread is busy, and fires once more: the handler stops it when it finds the thread parked.
//! Threads that park and wake every few microseconds only pay for setting a flag, and threads that yield by themselves
//! for an occasional signal.

use crate::host::{clock, symbols};
use std::cell::OnceCell;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering, compiler_fence};

/// The signal used by the timers and the watchdog. Tarantool 2.11 and later handle it to let an operator interrupt a
/// long request, so signals that are not ours are passed on.
const SIGNAL: libc::c_int = libc::SIGURG;
/// The timer interval for a thread that does not yield by itself, and for a thread that does.
const FORCED_YIELD_NS: i64 = 300_000;
const CHECK_INTERVAL_NS: i64 = 2_000_000;
/// The minimum CPU time that a thread uses between two yields.
const RUN_MIN_NS: u64 = 200_000;
/// A thread also runs for at least its last wait divided by this. The scheduler penalizes threads that yield, so on a
/// busy machine a thread that yields all the time would hardly run.
const WAIT_TO_RUN_RATIO: u64 = 4;

/// The yield timer of one thread. It is never freed, because a signal may be pending.
struct YieldTimer {
    /// None if the timer could not be created; the thread then yields only after requests to the tx thread.
    timer: Option<libc::timer_t>,
    is_parked: AtomicBool,
    /// How often the timer fires; 0 when it does not run.
    interval_ns: AtomicI64,
    /// Whether the thread has yielded since the last signal.
    has_yielded: AtomicBool,
    /// The thread's CPU time at which it may yield again.
    next_cpu_ns: AtomicU64,
}

// SAFETY: the timer is a process-wide id that any thread may use.
unsafe impl Sync for YieldTimer {}

tx_local! {
    static YIELD_TIMER: OnceCell<&'static YieldTimer> = const { OnceCell::new() };
}

/// Marks the calling thread as busy and starts its timer.
pub fn mark_thread_busy() {
    let turns = YIELD_TIMER.with(|turns| *turns.get_or_init(YieldTimer::of_this_thread));
    turns.is_parked.store(false, Ordering::Relaxed);
    // The handler runs on this same thread, so only the order of instructions matters.
    compiler_fence(Ordering::SeqCst);
    if turns.interval_ns.load(Ordering::Relaxed) == 0 {
        turns.set_interval(CHECK_INTERVAL_NS);
    }
}

/// Marks the calling thread as idle, just before it waits.
pub fn mark_thread_idle() {
    if let Some(turns) = YIELD_TIMER.with(|turns| turns.get().copied()) {
        turns.is_parked.store(true, Ordering::Relaxed);
    }
}

/// Runs a long computation with a timer that makes the thread yield regularly.
pub fn with_periodic_yield<T>(compute: impl FnOnce() -> T) -> T {
    struct TimerGuard(&'static YieldTimer);
    impl Drop for TimerGuard {
        fn drop(&mut self) {
            self.0.delete();
        }
    }
    let guard = TimerGuard(YieldTimer::of_this_thread());
    guard.0.set_interval(CHECK_INTERVAL_NS);
    compute()
}

/// Yields the processor if this thread has used enough CPU time since its last yield.
pub fn yield_if_due() {
    if let Some(turns) = YIELD_TIMER.with(|turns| turns.get().copied())
        && turns.try_yield()
    {
        turns.has_yielded.store(true, Ordering::Relaxed);
    }
}

/// Like `yield_if_due`, for the tx thread between two slices of background work. A write needs the threads of the network
/// and of the log too, which would otherwise wait for a processor.
pub fn yield_between_slices() {
    static TX_THREAD: YieldTimer = YieldTimer::stopped();
    TX_THREAD.try_yield();
}

impl YieldTimer {
    const fn stopped() -> Self {
        Self {
            timer: None,
            is_parked: AtomicBool::new(false),
            interval_ns: AtomicI64::new(0),
            has_yielded: AtomicBool::new(false),
            next_cpu_ns: AtomicU64::new(0),
        }
    }

    fn of_this_thread() -> &'static Self {
        install_handler();
        let turns = Box::into_raw(Box::new(Self::stopped()));
        // SAFETY: the structures live on this stack, and zero is valid for all their fields. The handler gets a pointer
        // to memory that is never freed and only shared from here on.
        unsafe {
            let mut event: libc::sigevent = std::mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_notify_thread_id = libc::gettid();
            event.sigev_signo = SIGNAL;
            event.sigev_value.sival_ptr = turns.cast();
            let mut timer = ptr::null_mut();
            if libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer) == 0 {
                (*turns).timer = Some(timer);
            }
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigaddset(&raw mut set, SIGNAL);
            libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const set, ptr::null_mut());
            &*turns
        }
    }

    /// Yields if the thread has used enough CPU time since its last yield; returns whether it did. Async-signal-safe.
    fn try_yield(&self) -> bool {
        if cpu_ns() < self.next_cpu_ns.load(Ordering::Relaxed) {
            return false;
        }
        let began_ns = clock::precise_ns();
        // SAFETY: has no preconditions.
        unsafe { libc::sched_yield() };
        let away_ns = clock::precise_ns().saturating_sub(began_ns);
        let own_ns = RUN_MIN_NS.max(away_ns / WAIT_TO_RUN_RATIO);
        self.next_cpu_ns.store(cpu_ns() + own_ns, Ordering::Relaxed);
        true
    }

    /// Deletes the timer. A pending signal then has no effect.
    fn delete(&self) {
        let Some(timer) = self.timer else { return };
        self.is_parked.store(true, Ordering::Relaxed);
        self.interval_ns.store(0, Ordering::Relaxed);
        compiler_fence(Ordering::SeqCst);
        // SAFETY: a timer of this thread that is not used again.
        unsafe { libc::timer_delete(timer) };
    }

    /// Sets the timer's interval; 0 stops it. Async-signal-safe.
    fn set_interval(&self, ns: i64) {
        let Some(timer) = self.timer else { return };
        if self.interval_ns.swap(ns, Ordering::Relaxed) == ns {
            return;
        }
        let interval = libc::timespec { tv_sec: 0, tv_nsec: ns };
        let times = libc::itimerspec { it_interval: interval, it_value: interval };
        // SAFETY: the timer exists, and `times` is on this stack.
        unsafe { libc::timer_settime(timer, 0, &raw const times, ptr::null_mut()) };
    }
}

/// Processor time of the calling thread.
fn cpu_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: writes to a structure on this stack; every Linux has this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// The action that the signal had before ours.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

pub(in crate::host) fn install_handler() {
    // SAFETY: the structures live on this stack, 0 is a value of all their fields, and the handler has the type that
    // goes with SA_SIGINFO.
    PREVIOUS.get_or_init(|| unsafe {
        let (mut action, mut previous): (libc::sigaction, libc::sigaction) = std::mem::zeroed();
        action.sa_sigaction = on_signal as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
        libc::sigaction(SIGNAL, &raw const action, &raw mut previous);
        previous
    });
}

/// Runs `watchdog::on_signal` on the tx thread. It uses a queued signal with a marker, because Tarantool itself sends
/// plain ones to that thread.
///
/// # Safety
/// The thread is alive.
pub(in crate::host) unsafe fn signal_watchdog(tx: libc::pthread_t) {
    // SAFETY: guaranteed by the caller.
    unsafe { libc::pthread_sigqueue(tx, SIGNAL, libc::sigval { sival_ptr: watchdog_marker() }) };
}

fn watchdog_marker() -> *mut libc::c_void {
    (&raw const PREVIOUS).cast_mut().cast()
}

/// # Safety
/// The arguments are those of a signal handler.
unsafe fn call_previous_handler(signal: libc::c_int, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    type Plain = extern "C" fn(libc::c_int);
    type WithInfo = extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void);
    let is_handler = |previous: &&libc::sigaction| ![libc::SIG_DFL, libc::SIG_IGN].contains(&previous.sa_sigaction);
    let Some(previous) = PREVIOUS.get().filter(is_handler) else { return };
    // SAFETY: the flag tells the handler's type.
    unsafe {
        match previous.sa_flags & libc::SA_SIGINFO {
            0 => symbols::as_function_pointer::<Plain>(previous.sa_sigaction)(signal),
            _ => symbols::as_function_pointer::<WithInfo>(previous.sa_sigaction)(signal, info, context),
        }
    }
}

/// Makes system calls only, and leaves `errno` as it is.
extern "C" fn on_signal(signal: libc::c_int, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: the kernel passes a valid structure. A timer's signal carries the pointer that the timer was created
    // with; signals sent by a process have another code.
    unsafe {
        let errno = libc::__errno_location();
        let before = *errno;
        if (*info).si_code == libc::SI_QUEUE && (*info).si_value().sival_ptr == watchdog_marker() {
            crate::host::lua::watchdog::on_signal();
        } else if (*info).si_code == libc::SI_TIMER {
            let turns = &*(*info).si_value().sival_ptr.cast::<YieldTimer>();
            if turns.is_parked.load(Ordering::Relaxed) {
                turns.set_interval(0);
            } else if turns.has_yielded.swap(false, Ordering::Relaxed) {
                turns.set_interval(CHECK_INTERVAL_NS);
            } else {
                turns.set_interval(FORCED_YIELD_NS);
                turns.try_yield();
            }
        } else {
            call_previous_handler(signal, info, context);
        }
        *errno = before;
    }
}

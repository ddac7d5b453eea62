//! Makes CPU-bound threads yield the processor regularly: worker threads always, and the tx thread while Tarantool
//! reads its files at startup.
//!
//! A query step, such as building a hash table, a sort or a window, may compute for a long time without a system call.
//! With few processors, the kernel may let such a thread run until the next 4 ms tick even though the tx thread has
//! woken up, which delays every request of the instance. So a thread yields after each request to the tx thread, and
//! each thread has a timer whose signal makes it yield if it has not done so since the previous signal.
//!
//! The time that a yield takes tells who else wants the processor:
//!
//! | the yield took | then the thread |
//! |---|---|
//! | a whole time slice: another process is busy | runs for several times as long, so that it keeps its share |
//! | less, while the instance serves short requests | pauses, and yields more often, if it is in a scan or a long step |
//! | less, otherwise | goes on |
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
/// The limits on the CPU time that a thread uses between two yields, unless it gives way.
const RUN_MIN_NS: u64 = 200_000;
const RUN_MAX_NS: u64 = 20_000_000;
/// The time of a yield from which another thread has run, and from which that one has used a whole time slice.
const SWITCH_NS: u64 = 8_000;
const SLICE_NS: u64 = 1_000_000;
/// The scheduler penalizes threads that yield, so beside a busy process a thread that yields all the time would hardly
/// run. After a long wait, a worker runs for this many times as long. The tx thread, and a worker that gives way, run
/// for this fraction of it.
const RUN_PER_WAIT: u64 = 6;
/// How long after a short request workers give way, and how long they then run and pause in turn.
const GIVE_WAY_NS: u64 = 5_000_000;
const SHORT_RUN_NS: i64 = 60_000;
const PAUSE_NS: i64 = 400_000;

/// The number of short requests so far. Only the tx thread writes it.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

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
    /// False for the tx thread, which never pauses.
    is_worker: bool,
    /// Whether the thread's next request to the tx thread is for a further slice of a scan.
    is_scanning: AtomicBool,
    /// The value of `REQUESTS` that the thread saw last, and the time until which it gives way because of that.
    requests_seen: AtomicU64,
    gives_way_until_ns: AtomicU64,
}

// SAFETY: the timer is a process-wide id that any thread may use.
unsafe impl Sync for YieldTimer {}

tx_local! {
    static YIELD_TIMER: OnceCell<&'static YieldTimer> = const { OnceCell::new() };
}

/// Marks the calling thread as busy and starts its timer.
pub fn mark_thread_busy() {
    let turns = YIELD_TIMER.with(|turns| *turns.get_or_init(|| YieldTimer::of_this_thread(true)));
    turns.is_parked.store(false, Ordering::Relaxed);
    // The requests during its wait may be long over.
    turns.requests_seen.store(REQUESTS.load(Ordering::Relaxed), Ordering::Relaxed);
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
    let guard = TimerGuard(YieldTimer::of_this_thread(false));
    guard.0.set_interval(CHECK_INTERVAL_NS);
    compute()
}

/// Notes a request whose client waits for a quick answer. Must be called on the tx thread.
#[inline]
pub fn note_short_request() {
    REQUESTS.store(REQUESTS.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
}

/// Notes that the calling thread reads a table of many slices, so that a pause delays no short statement.
pub fn note_long_scan() {
    if let Some(turns) = YIELD_TIMER.with(|turns| turns.get().copied()) {
        turns.is_scanning.store(true, Ordering::Relaxed);
    }
}

/// Yields the processor if this thread has used enough CPU time since its last yield.
pub fn yield_if_due() {
    if let Some(turns) = YIELD_TIMER.with(|turns| turns.get().copied())
        && turns.try_yield(turns.is_scanning.swap(false, Ordering::Relaxed))
    {
        turns.has_yielded.store(true, Ordering::Relaxed);
    }
}

/// Like `yield_if_due`, for the tx thread between two slices of background work. A write needs the threads of the network
/// and of the log too, which would otherwise wait for a processor.
pub fn yield_between_slices() {
    static TX_THREAD: YieldTimer = YieldTimer::stopped(false);
    TX_THREAD.try_yield(false);
}

impl YieldTimer {
    const fn stopped(is_worker: bool) -> Self {
        Self {
            timer: None,
            is_parked: AtomicBool::new(false),
            interval_ns: AtomicI64::new(0),
            has_yielded: AtomicBool::new(false),
            next_cpu_ns: AtomicU64::new(0),
            is_worker,
            is_scanning: AtomicBool::new(false),
            requests_seen: AtomicU64::new(0),
            gives_way_until_ns: AtomicU64::new(0),
        }
    }

    fn of_this_thread(is_worker: bool) -> &'static Self {
        install_handler();
        let turns = Box::into_raw(Box::new(Self::stopped(is_worker)));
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

    /// Async-signal-safe.
    fn on_timer(&self) {
        if self.is_parked.load(Ordering::Relaxed) {
            return self.set_interval(0);
        }
        let (has_yielded, gives_way) = (self.has_yielded.swap(false, Ordering::Relaxed), self.gives_way());
        self.set_interval(match (has_yielded, gives_way) {
            (_, true) if self.interval_ns.load(Ordering::Relaxed) == SHORT_RUN_NS => SHORT_RUN_NS,
            (true, _) => CHECK_INTERVAL_NS,
            (false, _) => FORCED_YIELD_NS,
        });
        if !has_yielded {
            self.try_yield(true);
        }
    }

    /// Whether this is a worker of an instance that has just had a short request. Async-signal-safe.
    fn gives_way(&self) -> bool {
        let (requests, now_ns) = (REQUESTS.load(Ordering::Relaxed), clock::precise_ns());
        if self.requests_seen.swap(requests, Ordering::Relaxed) != requests {
            self.gives_way_until_ns.store(now_ns + GIVE_WAY_NS, Ordering::Relaxed);
        }
        self.is_worker && now_ns < self.gives_way_until_ns.load(Ordering::Relaxed)
    }

    /// Yields if the thread has used enough CPU time since its last yield; returns whether it did. `is_long_work` allows
    /// a pause. Async-signal-safe.
    fn try_yield(&self, is_long_work: bool) -> bool {
        if cpu_ns() < self.next_cpu_ns.load(Ordering::Relaxed) {
            return false;
        }
        // A signal must not make the thread yield again meanwhile.
        self.next_cpu_ns.store(u64::MAX, Ordering::Relaxed);
        let began_ns = clock::precise_ns();
        // SAFETY: has no preconditions.
        unsafe { libc::sched_yield() };
        let away_ns = clock::precise_ns().saturating_sub(began_ns);
        let run_ns = match (away_ns, self.gives_way()) {
            _ if !self.is_worker => RUN_MIN_NS.max(away_ns / RUN_PER_WAIT),
            (SLICE_NS.., false) => away_ns * RUN_PER_WAIT,
            (SLICE_NS.., true) => away_ns / RUN_PER_WAIT,
            (SWITCH_NS.., true) if is_long_work => {
                pause();
                self.set_interval(SHORT_RUN_NS);
                SHORT_RUN_NS.unsigned_abs() / 2
            }
            _ => RUN_MIN_NS,
        };
        self.next_cpu_ns.store(cpu_ns() + run_ns.min(RUN_MAX_NS), Ordering::Relaxed);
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

/// Sleeps for `PAUSE_NS`, although the timer's signals interrupt that. Async-signal-safe.
fn pause() {
    let mut left = libc::timespec { tv_sec: 0, tv_nsec: PAUSE_NS };
    let until_ns = clock::precise_ns() + PAUSE_NS.unsigned_abs();
    // SAFETY: reads and writes a structure on this stack.
    while unsafe { libc::nanosleep(&raw const left, &raw mut left) } != 0 && clock::precise_ns() < until_ns {}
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
            turns.on_timer();
        } else {
            call_previous_handler(signal, info, context);
        }
        *errno = before;
    }
}

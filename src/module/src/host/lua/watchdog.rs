//! The watchdog, which interrupts users' Lua programs that block the event loop or use too much memory. It costs
//! nothing while programs behave. For a program that loops forever:
//!
//! ```text
//! watchdog   a thread sees that the event loop has not turned since its last tick, and signals the tx thread
//! signal     the handler notes which fiber runs
//! watchdog   one program has run for all of `lua_busy_max_ms` in one turn: it is marked for interruption
//! signal     the handler sets a hook on every step of Lua
//! hook       raises an error in the marked fiber at each step until the program exits, even if it catches errors
//! watchdog   the program still runs seconds later, so it hangs in C code: the process exits
//! ```
//!
//! Hooks do not fire in compiled code, so programs are loaded with the JIT off. The hook does not interrupt picodata's
//! `internal` scripts, which a marked fiber may be running.

use super::script::{self, LuaError};
use super::{internal, memory_limit, traceback};
use crate::host::{Deadline, Event, cpu_yield, event_loop, fiber, guard, inbox};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tlua::ffi::{self as lua, lua_State};

/// The number of watchdog ticks into which the `lua_busy_max_ms` limit is divided.
const TICKS: u64 = 8;
/// How long a program marked for interruption may keep running before the process exits.
const HANG_MS: u64 = 5_000;
const HANG_STATUS: c_int = 70;
const MASK_COUNT: c_int = 8;
/// How much of its fiber's 512 KiB of stack a program may use in recursions through C.
const STACK_BYTES_MAX: usize = 384 << 10;
/// How much memory a program may allocate without yielding once Lua is so far above its limit that the process is at
/// risk.
const GROWTH_BYTES_MAX: usize = 256 << 20;

type Hook = unsafe extern "C-unwind" fn(*mut lua_State, *mut c_void);

unsafe extern "C" {
    fn lua_sethook(l: *mut lua_State, hook: Option<Hook>, mask: c_int, count: c_int) -> c_int;
    fn lua_resume(l: *mut lua_State, arg_count: c_int) -> c_int;
}

/// Programs that are stopped together, such as all those of one version of a role or procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProgramGroup(pub u64);

/// The reason for interrupting a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InterruptReason {
    Busy,
    Memory,
    GroupClosed,
    Stopping,
}

struct RunningProgram {
    group: Option<ProgramGroup>,
    interrupt: Option<InterruptReason>,
    /// The number of an event loop iteration, and how many watchdog ticks found the Lua program running in it.
    ticks: (u64, u64),
    /// The bytes that Lua used at the first watchdog tick counted in `ticks`.
    memory_bytes: usize,
    /// An address on the fiber's stack from before the program began.
    stack_start: usize,
}

/// The running programs, by fiber id.
static RUNS: Mutex<BTreeMap<usize, RunningProgram>> = Mutex::new(BTreeMap::new());
static INTERRUPTED_COUNT: AtomicUsize = AtomicUsize::new(0);
static TURNS: AtomicU64 = AtomicU64::new(0);
static IS_OVERDUE: AtomicBool = AtomicBool::new(false);
/// The fiber that was running at the last signal; 0 once the watchdog has read it.
static SIGNALLED: AtomicUsize = AtomicUsize::new(0);
/// Lua's memory at the last signal.
static MEMORY_BYTES: AtomicUsize = AtomicUsize::new(0);
static BUSY_MAX_MS: AtomicU64 = AtomicU64::new(200);

tx_local! {
    static IS_STARTED: Cell<bool> = const { Cell::new(false) };
    static GROUP_LAST: Cell<u64> = const { Cell::new(0) };
    /// The program groups that are not closed, each with the root group that identifies its sandbox.
    static OPEN: RefCell<BTreeMap<ProgramGroup, ProgramGroup>> = const { RefCell::new(BTreeMap::new()) };
    /// Fibers that must not yield, and have not so far.
    static MUST_NOT_YIELD: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    static ON_INTERRUPTED: Cell<fn()> = const { Cell::new(|| ()) };
    static THROTTLED_UNTIL: Cell<Option<Deadline>> = const { Cell::new(None) };
}

fn runs() -> MutexGuard<'static, BTreeMap<usize, RunningProgram>> {
    RUNS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sets a callback that runs on the fiber of an interrupted program, whose Lua could not clean up. It must not yield.
pub fn on_interrupted(callback: fn()) {
    ON_INTERRUPTED.set(callback);
}

pub fn set_busy_max_ms(busy_max_ms: u64) {
    BUSY_MAX_MS.store(busy_max_ms, Relaxed);
}

impl ProgramGroup {
    pub fn open() -> ProgramGroup {
        Self::open_below(None)
    }

    /// Opens a group for some programs of the same sandbox; it can be closed separately.
    pub fn open_subgroup(self) -> ProgramGroup {
        Self::open_below(Some(self))
    }

    fn open_below(root: Option<ProgramGroup>) -> ProgramGroup {
        let group = ProgramGroup(GROUP_LAST.get() + 1);
        GROUP_LAST.set(group.0);
        OPEN.with_borrow_mut(|open| open.insert(group, root.unwrap_or(group)));
        group
    }

    /// Returns the root program group, whose number identifies this group's Lua sandbox.
    pub fn root(self) -> ProgramGroup {
        OPEN.with_borrow(|open| open.get(&self).copied()).unwrap_or(self)
    }

    /// The group of the running fiber's program.
    pub fn current() -> Option<ProgramGroup> {
        runs().get(&fiber::id())?.group
    }

    pub fn is_open(self) -> bool {
        OPEN.with_borrow(|open| open.contains_key(&self))
    }

    /// Interrupts all programs of the group before their next Lua instruction.
    pub fn close(self) {
        OPEN.with_borrow_mut(|open| open.remove(&self));
        interrupt_where(|_, run| run.group == Some(self));
    }

    /// Like `close`, but the programs fail with an out-of-memory error.
    pub fn close_with_out_of_memory(self) {
        runs()
            .values_mut()
            .filter(|run| run.group == Some(self))
            .for_each(|run| run.mark_interrupted(InterruptReason::Memory));
        self.close();
    }
}

impl RunningProgram {
    fn mark_interrupted(&mut self, reason: InterruptReason) {
        if self.interrupt.is_none() {
            self.interrupt = Some(reason);
            INTERRUPTED_COUNT.fetch_add(1, Relaxed);
        }
    }
}

impl InterruptReason {
    fn error(self) -> Error {
        let busy = format!("it ran for {} ms without yielding", BUSY_MAX_MS.load(Relaxed));
        match self {
            InterruptReason::Busy => Error::new(Code::LimitExceeded, busy)
                .with_hint("call fiber.yield() regularly, or raise the setting lua_busy_max_ms"),
            InterruptReason::Memory => {
                Error::new(Code::LimitExceeded, "it was interrupted because it used too much Lua memory")
                    .with_hint("keep less data in Lua, or raise the setting lua_memory_max_mb")
            }
            InterruptReason::GroupClosed => {
                Error::new(Code::Cancelled, "it was interrupted because its version of the role was stopped")
            }
            InterruptReason::Stopping => {
                Error::new(Code::Cancelled, "it was interrupted because the instance is stopping")
            }
        }
    }
}

/// Closes all groups at the end of a graceful shutdown. Cancelling their fibers is not enough: a loop around `pcall`
/// would continue, and Tarantool 3 exits with a fatal error when a fiber does not end.
pub fn close_all_program_groups() {
    OPEN.with_borrow_mut(BTreeMap::clear);
    runs()
        .values_mut()
        .filter(|run| run.group.is_some())
        .for_each(|run| run.mark_interrupted(InterruptReason::Stopping));
    interrupt_where(|_, run| run.group.is_some());
}

fn interrupt_where(matches_run: impl Fn(usize, &RunningProgram) -> bool) {
    for (fiber, run) in runs().iter_mut().filter(|(fiber, run)| matches_run(**fiber, run)) {
        run.mark_interrupted(InterruptReason::GroupClosed);
        // SAFETY: a fiber lives as long as its run is listed.
        unsafe { tarantool::ffi::tarantool::fiber_cancel(*fiber as *mut _) };
    }
    install_hook();
}

/// Runs a program on this fiber, which is cancelled if its group is closed.
///
/// Errors: the program's, with its traceback; `LimitExceeded` when it ran too long without yielding or used too much
/// memory; `Cancelled` when its group was closed.
pub fn run_program<T>(
    group: Option<ProgramGroup>,
    program: impl FnOnce() -> Result<T, LuaError>,
) -> Result<T, LuaError> {
    start()?;
    if group.is_some_and(|group| !group.is_open()) {
        return Err(InterruptReason::GroupClosed.error().into());
    }
    let fiber = fiber::id();
    if runs().contains_key(&fiber) {
        return program().map_err(LuaError::with_traceback);
    }
    runs().insert(
        fiber,
        RunningProgram { group, interrupt: None, ticks: (0, 0), memory_bytes: 0, stack_start: stack_position() },
    );
    let result = guard::catch_panic(|| Ok(program())).unwrap_or_else(|panic| Err(panic.into()));
    let Some(verdict) = runs().remove(&fiber).and_then(|run| run.interrupt) else {
        return result.map_err(LuaError::with_traceback);
    };
    INTERRUPTED_COUNT.fetch_sub(1, Relaxed);
    ON_INTERRUPTED.get()();
    result.map_err(|LuaError { traceback, .. }| LuaError { traceback, ..verdict.error().into() }.with_traceback())
}

#[inline(never)]
fn stack_position() -> usize {
    let local = 0u8;
    std::hint::black_box(&raw const local) as usize
}

/// Whether the program on this fiber, if any, has C stack left for another call.
pub(super) fn has_stack_left() -> bool {
    runs().get(&fiber::id()).is_none_or(|run| run.stack_start.saturating_sub(stack_position()) < STACK_BYTES_MAX)
}

/// Runs a program on a new fiber, and interrupts it if the deadline passes first.
///
/// Errors: as `run`; `Unknown` when it did not end in time.
pub fn run_on_new_fiber<T: 'static>(
    group: ProgramGroup,
    deadline: Deadline,
    program: impl FnOnce() -> Result<T, LuaError> + 'static,
) -> Result<T, LuaError> {
    // The completion event, the result, and the fiber's id while it runs the program.
    let shared = Rc::new((Event::new()?, RefCell::new(None), Cell::new(0)));
    let for_fiber = Rc::clone(&shared);
    let handle = fiber::spawn("pico_program", move || {
        let (over, result, id) = &*for_fiber;
        throttle_program();
        id.set(fiber::id());
        let ended = (!fiber::is_cancelled()).then(|| run_program(Some(group), program));
        id.set(0);
        result.replace(ended);
        over.notify_all();
    })?;
    let (over, result, id) = &*shared;
    over.wait_until(deadline, "the program to finish", || result.take()).unwrap_or_else(|error| {
        handle.cancel();
        interrupt_where(|fiber, _| fiber == id.get());
        Err(Error::new(Code::Unknown, format!("{}: it was interrupted", error.message)).into())
    })
}

/// Runs work that must not yield. If it yields, interrupts its program, cancels the fiber and returns None.
pub fn without_yielding<T>(work: impl FnOnce() -> T) -> Option<T> {
    let fiber = fiber::id();
    MUST_NOT_YIELD.with_borrow_mut(|strict| strict.push(fiber));
    let result = guard::catch_panic(|| Ok(work()));
    let has_gone_on =
        MUST_NOT_YIELD.with_borrow_mut(|strict| strict.extract_if(.., |other| *other == fiber).count() > 0);
    result.ok().filter(|_| has_gone_on)
}

/// The number of the event loop's turn. It has changed if a fiber has waited for a timer or for I/O.
///
/// Errors: `Storage` when the watchdog cannot start.
pub fn current_turn() -> Result<u64> {
    start().map(|()| TURNS.load(Relaxed))
}

/// Delays a program until the instance has had time for its own work after a long loop turn. Otherwise many programs,
/// each within its limit, could together make the instance lose its lease.
pub fn throttle_program() {
    while !fiber::is_cancelled() {
        match THROTTLED_UNTIL.get().filter(|until| !until.has_passed()) {
            Some(until) => fiber::sleep(until.left_s()),
            None if IS_OVERDUE.load(Relaxed) => fiber::sleep_zero(),
            None => return,
        }
    }
}

/// Throttles a program that has just woken up. Otherwise all programs that wake in one turn would run before the
/// instance does anything else.
pub(super) fn throttle_after_wake() {
    let is_needed = IS_OVERDUE.load(Relaxed)
        || THROTTLED_UNTIL.get().is_some_and(|until| !until.has_passed())
        || memory_limit::must_pause_programs();
    if is_needed && ProgramGroup::current().is_some() {
        memory_limit::pause_during_memory_check();
        throttle_program();
    }
}

/// Runs `work` for a Lua program, then throttles the program only if `work` yielded: throttling must not add a yield
/// where there was none.
pub(super) fn throttle_if_yielded<T>(work: impl FnOnce() -> T) -> T {
    let turn = TURNS.load(Relaxed);
    let result = work();
    if TURNS.load(Relaxed) != turn {
        throttle_after_wake();
    }
    result
}

fn start() -> Result<()> {
    if IS_STARTED.get() {
        return Ok(());
    }
    cpu_yield::install_handler();
    // SAFETY: has no conditions.
    let tx = unsafe { libc::pthread_self() };
    let watchdog = std::thread::Builder::new().name("pico_watchdog".into()).spawn(move || watch(tx));
    watchdog.map_err(|error| Error::new(Code::Storage, format!("cannot start the watchdog thread: {error}")))?;
    event_loop::on_each_iteration(on_turn);
    IS_STARTED.set(true);
    Ok(())
}

fn on_turn() {
    TURNS.fetch_add(1, Relaxed);
    if IS_OVERDUE.swap(false, Relaxed) {
        // The loop's clock still shows the start of the long turn. Pause for a quarter of the turn's length after its
        // end.
        let taken_s = crate::host::clock::precise_ns() as f64 / 1e9 - crate::host::clock::now_s();
        let rest_s = (taken_s / 4.0).min(0.05);
        THROTTLED_UNTIL.set(Some(Deadline::after(Duration::from_secs_f64((taken_s + rest_s).max(0.0)))));
    }
    if MUST_NOT_YIELD.with_borrow(|strict| !strict.is_empty()) {
        let waiting = MUST_NOT_YIELD.take();
        interrupt_where(|fiber, _| waiting.contains(&fiber));
    }
}

/// The watchdog thread. It counts ticks instead of reading a clock, so that a suspended process does not look like a
/// busy program.
fn watch(tx: libc::pthread_t) {
    // SAFETY: fills a set on this stack. Tarantool's signals are for the tx thread.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut all);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const all, std::ptr::null_mut());
    }
    let (mut asked, mut shares) = (None, BTreeMap::<ProgramGroup, u64>::new());
    loop {
        let busy_max_ms = BUSY_MAX_MS.load(Relaxed);
        let tick_ms = (busy_max_ms / TICKS).clamp(1, 50);
        std::thread::park_timeout(Duration::from_millis(tick_ms));
        let (turn, signalled, mut runs) = (TURNS.load(Relaxed), SIGNALLED.swap(0, Relaxed), runs());
        if asked != Some(turn) {
            shares.clear();
            // Wake the event loop with an empty job, so that an idle loop is not mistaken for a blocked one.
            asked = (!runs.is_empty() && inbox::post(|| ())).then_some(turn);
            continue;
        }
        if let Some(run) = runs.get_mut(&signalled) {
            IS_OVERDUE.store(true, Relaxed);
            run.ticks = (turn, if run.ticks.0 == turn { run.ticks.1 + 1 } else { 1 });
            let memory_bytes = MEMORY_BYTES.load(Relaxed);
            if run.ticks.1 == 1 {
                run.memory_bytes = memory_bytes;
            } else if memory_bytes / 3 * 2 > memory_limit::limit() && memory_bytes > run.memory_bytes + GROWTH_BYTES_MAX
            {
                run.mark_interrupted(InterruptReason::Memory);
            }
            if run.ticks.1 * tick_ms >= busy_max_ms {
                run.mark_interrupted(InterruptReason::Busy);
            }
            if run.ticks.1 * tick_ms >= busy_max_ms + HANG_MS && run.group.is_some() {
                crate::host::logger::log_fatal(
                    "a role or procedure hangs where it cannot be interrupted; this process ends",
                );
                // SAFETY: exits the process without running any handlers, because the tx thread is stuck.
                unsafe { libc::_exit(HANG_STATUS) };
            }
            // Many programs that wake in one turn can block the loop together: interrupt all programs of such a group.
            if let (Some(group), own) = (run.group, run.ticks.1) {
                let share = *shares.entry(group).and_modify(|share| *share += 1).or_insert(1);
                if share * tick_ms >= busy_max_ms / 2 * 3 && share.saturating_sub(own) * tick_ms >= busy_max_ms / 2 {
                    runs.values_mut()
                        .filter(|run| run.group == Some(group))
                        .for_each(|run| run.mark_interrupted(InterruptReason::Busy));
                }
            }
        }
        // SAFETY: the tx thread lives as long as the process.
        unsafe { cpu_yield::signal_watchdog(tx) };
    }
}

/// Runs inside the handler of the watchdog's signal, on the tx thread.
pub(crate) fn on_signal() {
    MEMORY_BYTES.store(script::memory_bytes(), Relaxed);
    SIGNALLED.store(fiber::id(), Relaxed);
    install_hook();
}

fn install_hook() {
    if INTERRUPTED_COUNT.load(Relaxed) > 0 {
        // SAFETY: on the tx thread. This is the only Lua function that a signal handler may call.
        unsafe { lua_sethook(tarantool::ffi::tarantool::luaT_state(), Some(hook), MASK_COUNT, 1) };
    }
}

unsafe extern "C-unwind" fn hook(l: *mut lua_State, _: *mut c_void) {
    let is_condemned = runs().get(&fiber::id()).is_some_and(|run| run.interrupt.is_some());
    // SAFETY: a hook may raise and may remove itself; nothing with a destructor is alive.
    unsafe {
        if is_condemned && !traceback::is_chunk_on_stack(l, internal::NAME_PREFIX) {
            leave_hook(l);
            lua::lua_pushstring(l, c"interrupted".as_ptr());
            lua::lua_error(l);
        } else if INTERRUPTED_COUNT.load(Relaxed) == 0 {
            lua_sethook(l, None, 0, 0);
        }
    }
}

/// Clears LuaJIT's "hook is running" flag. The flag is shared by all fibers and suppresses hooks, and it would stay set
/// during an `xpcall` handler, which may loop or yield. No API clears it, but a failing coroutine does.
unsafe fn leave_hook(l: *mut lua_State) {
    unsafe extern "C-unwind" fn nothing(_: *mut lua_State) -> c_int {
        0
    }
    // SAFETY: a hook has space for 20 values. The coroutine fails because nil is not a function. The last call makes
    // `l` LuaJIT's current thread again.
    unsafe {
        let coroutine = lua::lua_newthread(l);
        lua::lua_pushnil(coroutine);
        lua_resume(coroutine, 0);
        lua::lua_cpcall(l, nothing, std::ptr::null_mut());
    }
}

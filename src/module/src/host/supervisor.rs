//! Keeps users' Lua from harming the instance. It costs nothing while all is well:
//!
//! ```text
//! watchdog   a thread sees that the event loop has not turned since its last tick, and signals the tx thread
//! signal     the handler notes which fiber runs
//! watchdog   one program has had all ticks of `lua_busy_max_ms` in one turn: it is condemned
//! signal     the handler sets a hook on every step of Lua
//! hook       raises in the condemned fiber until its program is over, whatever that does about errors
//! watchdog   it still runs after seconds, so it hangs in C: the process ends
//! ```
//!
//! Hooks do not fire in compiled code, so programs are loaded with the JIT off. The hook spares the module's own Lua, which
//! a condemned fiber may be in the middle of.

use super::script::{self, Raised};
use super::{Deadline, Event, fiber, guard, inbox, lua_memory, processor, setup, traceback, turn};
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

/// Ticks of the watchdog in `lua_busy_max_ms`.
const TICKS: u64 = 8;
/// How long a condemned program may go on before the process ends.
const HANG_MS: u64 = 5_000;
const HANG_STATUS: c_int = 70;
const MASK_COUNT: c_int = 8;
/// How much of its fiber's 512 KiB of stack a program may use in recursions through C.
const STACK_BYTES_MAX: usize = 384 << 10;
/// How much memory a program may add without yielding once Lua is far above its limit, where the process is in danger.
const GROWTH_BYTES_MAX: usize = 256 << 20;

type Hook = unsafe extern "C-unwind" fn(*mut lua_State, *mut c_void);

unsafe extern "C" {
    fn lua_sethook(l: *mut lua_State, hook: Option<Hook>, mask: c_int, count: c_int) -> c_int;
    fn lua_resume(l: *mut lua_State, arg_count: c_int) -> c_int;
}

/// Programs that end together, such as all of one version of a role or procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group(pub u64);

/// Why a program is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Busy,
    Memory,
    Ended,
    Stopping,
}

struct Run {
    group: Option<Group>,
    verdict: Option<Verdict>,
    /// A turn of the loop, and the ticks at which the program ran in it.
    ticks: (u64, u64),
    /// Lua's memory at the first of those ticks.
    memory_bytes: usize,
    /// An address on the fiber's stack from before the program began.
    stack_start: usize,
}

/// By fiber.
static RUNS: Mutex<BTreeMap<usize, Run>> = Mutex::new(BTreeMap::new());
static CONDEMNED: AtomicUsize = AtomicUsize::new(0);
static TURNS: AtomicU64 = AtomicU64::new(0);
static IS_OVERDUE: AtomicBool = AtomicBool::new(false);
/// The fiber that the last signal met; 0 once the watchdog has taken note.
static SIGNALLED: AtomicUsize = AtomicUsize::new(0);
/// Lua's memory at the last signal.
static MEMORY_BYTES: AtomicUsize = AtomicUsize::new(0);
static BUSY_MAX_MS: AtomicU64 = AtomicU64::new(200);

thread_local! {
    static IS_STARTED: Cell<bool> = const { Cell::new(false) };
    static GROUP_LAST: Cell<u64> = const { Cell::new(0) };
    /// The open groups, each with its root.
    static OPEN: RefCell<BTreeMap<Group, Group>> = const { RefCell::new(BTreeMap::new()) };
    /// Fibers that must not wait, and have not.
    static STRICT: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    static RESTS_UNTIL: Cell<Option<Deadline>> = const { Cell::new(None) };
}

fn runs() -> MutexGuard<'static, BTreeMap<usize, Run>> {
    RUNS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn set_busy_max_ms(busy_max_ms: u64) {
    BUSY_MAX_MS.store(busy_max_ms, Relaxed);
}

impl Group {
    pub fn open() -> Group {
        Self::open_below(None)
    }

    /// A group for some programs of the same sandbox, which is closed by itself.
    pub fn open_part(self) -> Group {
        Self::open_below(Some(self))
    }

    fn open_below(root: Option<Group>) -> Group {
        let group = Group(GROUP_LAST.get() + 1);
        GROUP_LAST.set(group.0);
        OPEN.with_borrow_mut(|open| open.insert(group, root.unwrap_or(group)));
        group
    }

    /// The group whose number is the key of this one's sandbox.
    pub fn root(self) -> Group {
        OPEN.with_borrow(|open| open.get(&self).copied()).unwrap_or(self)
    }

    /// The group of the running fiber's program.
    pub fn current() -> Option<Group> {
        runs().get(&fiber::id())?.group
    }

    pub fn is_open(self) -> bool {
        OPEN.with_borrow(|open| open.contains_key(&self))
    }

    /// None of its programs makes another step.
    pub fn close(self) {
        OPEN.with_borrow_mut(|open| open.remove(&self));
        end_where(|_, run| run.group == Some(self));
    }

    /// The same for programs that hold too much memory, as their errors will say.
    pub fn close_for_memory(self) {
        runs().values_mut().filter(|run| run.group == Some(self)).for_each(|run| run.condemn(Verdict::Memory));
        self.close();
    }
}

impl Run {
    fn condemn(&mut self, verdict: Verdict) {
        if self.verdict.is_none() {
            self.verdict = Some(verdict);
            CONDEMNED.fetch_add(1, Relaxed);
        }
    }
}

impl Verdict {
    fn error(self) -> Error {
        let busy = format!("it let nobody else run for {} ms", BUSY_MAX_MS.load(Relaxed));
        match self {
            Verdict::Busy => Error::new(Code::LimitExceeded, busy)
                .with_hint("let others run with fiber.yield() now and then, or raise the setting lua_busy_max_ms"),
            Verdict::Memory => {
                Error::new(Code::LimitExceeded, "it was interrupted, as it took too much of Lua's memory")
                    .with_hint("keep less in Lua at a time, or raise the setting lua_memory_max_mb")
            }
            Verdict::Ended => Error::new(Code::Cancelled, "it was interrupted, as its version of the role has ended"),
            Verdict::Stopping => Error::new(Code::Cancelled, "it was interrupted, as the instance is stopping"),
        }
    }
}

/// Closes all groups, at the end of an orderly stop. Cancelling their fibers is not enough: a loop around `pcall` would go
/// on, and Tarantool 3 exits with a fatal error when a fiber does not end.
pub fn close_all() {
    OPEN.with_borrow_mut(BTreeMap::clear);
    runs().values_mut().filter(|run| run.group.is_some()).for_each(|run| run.condemn(Verdict::Stopping));
    end_where(|_, run| run.group.is_some());
}

fn end_where(is_meant: impl Fn(usize, &Run) -> bool) {
    for (fiber, run) in runs().iter_mut().filter(|(fiber, run)| is_meant(**fiber, run)) {
        run.condemn(Verdict::Ended);
        // SAFETY: a fiber lives as long as its run is listed.
        unsafe { tarantool::ffi::tarantool::fiber_cancel(*fiber as *mut _) };
    }
    arm();
}

/// Runs a program on this fiber, which is cancelled if its group is closed.
///
/// Errors: the program's, with its traceback; `LimitExceeded` when it kept all others waiting or took too much memory;
/// `Cancelled` when its group was closed.
pub fn run<T>(group: Option<Group>, program: impl FnOnce() -> Result<T, Raised>) -> Result<T, Raised> {
    start()?;
    if group.is_some_and(|group| !group.is_open()) {
        return Err(Verdict::Ended.error().into());
    }
    let fiber = fiber::id();
    if runs().contains_key(&fiber) {
        return program().map_err(Raised::with_traceback);
    }
    runs().insert(fiber, Run { group, verdict: None, ticks: (0, 0), memory_bytes: 0, stack_start: stack_position() });
    let result = guard::contain(|| Ok(program())).unwrap_or_else(|panic| Err(panic.into()));
    let Some(verdict) = runs().remove(&fiber).and_then(|run| run.verdict) else {
        return result.map_err(Raised::with_traceback);
    };
    CONDEMNED.fetch_sub(1, Relaxed);
    result.map_err(|Raised { traceback, .. }| Raised { traceback, ..verdict.error().into() }.with_traceback())
}

#[inline(never)]
fn stack_position() -> usize {
    let local = 0u8;
    std::hint::black_box(&raw const local) as usize
}

/// Whether the program on this fiber, if there is one, may go deeper.
pub(super) fn has_stack_left() -> bool {
    runs().get(&fiber::id()).is_none_or(|run| run.stack_start.saturating_sub(stack_position()) < STACK_BYTES_MAX)
}

/// Runs a program on a fiber of its own, and ends it when the deadline passes first.
///
/// Errors: as `run`; `Unknown` when it did not end in time.
pub fn run_apart<T: 'static>(
    group: Group,
    deadline: Deadline,
    program: impl FnOnce() -> Result<T, Raised> + 'static,
) -> Result<T, Raised> {
    // What the fiber leaves, and its id while it runs the program.
    let shared = Rc::new((Event::new()?, RefCell::new(None), Cell::new(0)));
    let theirs = Rc::clone(&shared);
    let handle = fiber::spawn("pico_program", move || {
        let (over, result, id) = &*theirs;
        rest();
        id.set(fiber::id());
        let ended = (!fiber::is_cancelled()).then(|| run(Some(group), program));
        id.set(0);
        result.replace(ended);
        over.notify_all();
    })?;
    let (over, result, id) = &*shared;
    over.wait_until(deadline, "its end", || result.take()).unwrap_or_else(|error| {
        handle.cancel();
        end_where(|fiber, _| fiber == id.get());
        Err(Error::new(Code::Unknown, format!("{}: it was interrupted", error.message)).into())
    })
}

/// Runs what must not wait; None when it did. Its program is ended then, and the fiber cancelled.
pub fn without_waiting<T>(work: impl FnOnce() -> T) -> Option<T> {
    let fiber = fiber::id();
    STRICT.with_borrow_mut(|strict| strict.push(fiber));
    let result = guard::contain(|| Ok(work()));
    let has_gone_on = STRICT.with_borrow_mut(|strict| strict.extract_if(.., |other| *other == fiber).count() > 0);
    result.ok().filter(|_| has_gone_on)
}

/// Waits, before a program begins, until the instance has had time for its own work after a long turn. Otherwise programs
/// that each stay within their limit could together cost it its lease.
pub fn rest() {
    while !fiber::is_cancelled() {
        match RESTS_UNTIL.get().filter(|until| !until.has_passed()) {
            Some(until) => fiber::sleep(until.left_s()),
            None if IS_OVERDUE.load(Relaxed) => fiber::sleep_zero(),
            None => return,
        }
    }
}

/// Has a program rest when it wakes from a wait, as it does before it begins. Without that, all that wake in one turn
/// would run before the instance does anything else.
pub(super) fn give_way() {
    let is_needed = IS_OVERDUE.load(Relaxed)
        || RESTS_UNTIL.get().is_some_and(|until| !until.has_passed())
        || lua_memory::must_pause();
    if is_needed && Group::current().is_some() {
        lua_memory::pause();
        rest();
    }
}

/// Runs work for Lua, and gives way if it has waited. Work that has not must not begin to.
pub(super) fn giving_way_after_waits<T>(work: impl FnOnce() -> T) -> T {
    let turn = TURNS.load(Relaxed);
    let result = work();
    if TURNS.load(Relaxed) != turn {
        give_way();
    }
    result
}

fn start() -> Result<()> {
    if IS_STARTED.get() {
        return Ok(());
    }
    processor::install_handler();
    // SAFETY: has no conditions.
    let tx = unsafe { libc::pthread_self() };
    let watchdog = std::thread::Builder::new().name("pico_watchdog".into()).spawn(move || watch(tx));
    watchdog.map_err(|error| Error::new(Code::Storage, format!("no thread to watch programs: {error}")))?;
    turn::each(on_turn);
    IS_STARTED.set(true);
    Ok(())
}

fn on_turn() {
    TURNS.fetch_add(1, Relaxed);
    if IS_OVERDUE.swap(false, Relaxed) {
        // The loop's clock still shows the beginning of the long turn: a quarter of its length is added to its end.
        let taken_s = super::clock::precise_ns() as f64 / 1e9 - super::clock::now_s();
        let rest_s = (taken_s / 4.0).min(0.05);
        RESTS_UNTIL.set(Some(Deadline::after(Duration::from_secs_f64((taken_s + rest_s).max(0.0)))));
    }
    if STRICT.with_borrow(|strict| !strict.is_empty()) {
        let waiting = STRICT.take();
        end_where(|fiber, _| waiting.contains(&fiber));
    }
}

/// The watchdog's thread. It counts ticks and reads no clock: a process that was stopped has kept nobody waiting.
fn watch(tx: libc::pthread_t) {
    // SAFETY: fills a set on this stack. Tarantool's signals are for the tx thread.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut all);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const all, std::ptr::null_mut());
    }
    let (mut asked, mut shares) = (None, BTreeMap::<Group, u64>::new());
    loop {
        let busy_max_ms = BUSY_MAX_MS.load(Relaxed);
        let tick_ms = (busy_max_ms / TICKS).clamp(1, 50);
        std::thread::park_timeout(Duration::from_millis(tick_ms));
        let (turn, signalled, mut runs) = (TURNS.load(Relaxed), SIGNALLED.swap(0, Relaxed), runs());
        if asked != Some(turn) {
            shares.clear();
            // An idle loop does not turn by itself.
            asked = (!runs.is_empty() && inbox::post(|| ())).then_some(turn);
            continue;
        }
        if let Some(run) = runs.get_mut(&signalled) {
            IS_OVERDUE.store(true, Relaxed);
            run.ticks = (turn, if run.ticks.0 == turn { run.ticks.1 + 1 } else { 1 });
            let memory_bytes = MEMORY_BYTES.load(Relaxed);
            if run.ticks.1 == 1 {
                run.memory_bytes = memory_bytes;
            } else if memory_bytes / 3 * 2 > lua_memory::limit() && memory_bytes > run.memory_bytes + GROWTH_BYTES_MAX {
                run.condemn(Verdict::Memory);
            }
            if run.ticks.1 * tick_ms >= busy_max_ms {
                run.condemn(Verdict::Busy);
            }
            if run.ticks.1 * tick_ms >= busy_max_ms + HANG_MS && run.group.is_some() {
                super::logger::say_last("a role or procedure hangs where it can not be interrupted; this process ends");
                // SAFETY: ends the process without running anything of it: its main thread would not answer.
                unsafe { libc::_exit(HANG_STATUS) };
            }
            // Many that wake in one turn would each take their time: a group that does so loses all that it runs.
            if let (Some(group), own) = (run.group, run.ticks.1) {
                let share = *shares.entry(group).and_modify(|share| *share += 1).or_insert(1);
                if share * tick_ms >= busy_max_ms / 2 * 3 && share.saturating_sub(own) * tick_ms >= busy_max_ms / 2 {
                    runs.values_mut().filter(|run| run.group == Some(group)).for_each(|run| run.condemn(Verdict::Busy));
                }
            }
        }
        // SAFETY: the tx thread lives as long as the process.
        unsafe { processor::signal_supervisor(tx) };
    }
}

/// Within the handler of the watchdog's signal, on the tx thread.
pub(super) fn on_signal() {
    MEMORY_BYTES.store(script::memory_bytes(), Relaxed);
    SIGNALLED.store(fiber::id(), Relaxed);
    arm();
}

fn arm() {
    if CONDEMNED.load(Relaxed) > 0 {
        // SAFETY: on the tx thread. It is the one function of Lua that a signal handler may call.
        unsafe { lua_sethook(tarantool::ffi::tarantool::luaT_state(), Some(hook), MASK_COUNT, 1) };
    }
}

unsafe extern "C-unwind" fn hook(l: *mut lua_State, _: *mut c_void) {
    let is_condemned = runs().get(&fiber::id()).is_some_and(|run| run.verdict.is_some());
    // SAFETY: a hook may raise and may remove itself; nothing with a destructor is alive.
    unsafe {
        if is_condemned && !traceback::is_within(l, &setup::UNINTERRUPTED) {
            leave_hook(l);
            lua::lua_pushstring(l, c"interrupted".as_ptr());
            lua::lua_error(l);
        } else if CONDEMNED.load(Relaxed) == 0 {
            lua_sethook(l, None, 0, 0);
        }
    }
}

/// Clears LuaJIT's flag that a hook is running. The flag is one for all fibers and keeps hooks from firing, and it would stay
/// set during the handler of an `xpcall`, which may loop or wait. No function clears it, but a coroutine that fails does.
unsafe fn leave_hook(l: *mut lua_State) {
    unsafe extern "C-unwind" fn nothing(_: *mut lua_State) -> c_int {
        0
    }
    // SAFETY: a hook has room for 20 values. The coroutine fails because nil is no function. The last call makes `l` the
    // thread that LuaJIT takes for the running one again.
    unsafe {
        let coroutine = lua::lua_newthread(l);
        lua::lua_pushnil(coroutine);
        lua_resume(coroutine, 0);
        lua::lua_cpcall(l, nothing, std::ptr::null_mut());
    }
}

//! The budget of a statement: its deadline, its cancellation and its memory.
//!
//! A future can be dropped only between two polls, and a memory pool knows only what operators report. The budget
//! covers what happens within one poll: parsing, planning, or a function over a batch. It is current on the thread
//! during that poll, so code at any depth can consult it, and the allocator counts the memory.
//!
//! | caller                          | calls                 | when the budget is exceeded |
//! |---------------------------------|-----------------------|-----------------------------|
//! | a function or an operator       | `check`, or a `Meter` | gets an error               |
//! | a parser, a pass of a planner   | `checkpoint`          | unwinds to `Budget::run`    |
//!
//! Parsers and planners take an error for a reason to try something else, and may cache the outcome. Unwinding cannot
//! be mistaken for that. On a thread without a budget, such as the tx thread, all checks pass.
//!
//! `with_work_limit` counts work instead of time. It suits the expressions of tables, which must have the same outcome
//! on all instances.

pub mod stop;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::Poll;
use std::time::Instant;
use stop::StopFlag;

/// A poll may always allocate this much, so that a low limit for operators still lets a long text be parsed.
pub const POLL_BYTES_MIN: usize = 128 << 20;
const CHECKPOINTS_PER_CLOCK_READ: u8 = 16;
/// The steps between two checks of a `Meter`. A step takes a few nanoseconds.
const STEPS_PER_CHECK: usize = 1 << 16;
/// The work of a step, or of building a byte. Reading a byte has the work 1.
const WORK_PER_STEP: usize = 4;

/// The reason why work must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exceeded {
    Cancelled,
    Timeout,
    Memory,
    /// See `with_work_limit`.
    Work,
}

/// The limits of a statement, or of its part on one instance.
#[derive(Clone, Debug)]
pub struct Budget {
    /// Within another budget, this must be that budget's flag or a child of it.
    pub stop: StopFlag,
    pub deadline: Instant,
    pub memory_bytes_max: usize,
}

/// A budget while it is current, narrowed by the enclosing ones.
struct Current {
    stop: StopFlag,
    deadline: Instant,
    /// The value of `ALLOCATED_BYTES` when the poll began.
    floor_bytes: isize,
    /// The highest allowed value of `ALLOCATED_BYTES`.
    ceiling_bytes: isize,
    /// Whether a caller catches the unwinding of `checkpoint`.
    may_unwind: bool,
    checkpoints: u8,
}

thread_local! {
    static CURRENT: RefCell<Option<Current>> = const { RefCell::new(None) };
    /// The bytes that this thread has allocated, less those that it has freed.
    static ALLOCATED_BYTES: Cell<isize> = const { Cell::new(0) };
    static WORK_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Counts memory that this thread has allocated or, if negative, freed. Called by the allocator.
#[inline]
pub fn count_allocation(bytes: isize) {
    ALLOCATED_BYTES.with(|sum| sum.set(sum.get().wrapping_add(bytes)));
}

impl Budget {
    /// Runs a step whose checks consult this budget. The step must not yield to another fiber.
    pub fn enter<T>(&self, step: impl FnOnce() -> T) -> T {
        let _outer = self.make_current(false);
        step()
    }

    /// Like `enter`, and also lets `checkpoint` end the step.
    pub fn run<T>(&self, step: impl FnOnce() -> T) -> Result<T, Exceeded> {
        let _outer = self.make_current(true);
        catch_unwind(AssertUnwindSafe(step)).map_err(|payload| match payload.downcast::<Exceeded>() {
            Ok(exceeded) => *exceeded,
            Err(panic) => resume_unwind(panic),
        })
    }

    /// Runs each poll of a future as `run` does.
    pub async fn run_future<F: Future>(&self, mut work: Pin<&mut F>) -> Result<F::Output, Exceeded> {
        poll_fn(|context| match self.run(|| work.as_mut().poll(context)) {
            Ok(poll) => poll.map(Ok),
            Err(exceeded) => Poll::Ready(Err(exceeded)),
        })
        .await
    }

    fn make_current(&self, may_unwind: bool) -> Outer {
        // Operators may fill the limit before they spill, and need some room beside what they keep.
        let bytes = self.memory_bytes_max.saturating_add(self.memory_bytes_max / 8).max(POLL_BYTES_MIN);
        let floor_bytes = ALLOCATED_BYTES.get();
        let ceiling_bytes = floor_bytes.saturating_add_unsigned(bytes);
        let mut inner = Current {
            stop: self.stop.clone(),
            deadline: self.deadline,
            floor_bytes,
            ceiling_bytes,
            may_unwind,
            checkpoints: 0,
        };
        CURRENT.with_borrow_mut(|current| {
            if let Some(outer) = current {
                inner.deadline = inner.deadline.min(outer.deadline);
                inner.floor_bytes = inner.floor_bytes.min(outer.floor_bytes);
                inner.ceiling_bytes = inner.ceiling_bytes.min(outer.ceiling_bytes);
                inner.may_unwind |= outer.may_unwind;
            }
            Outer(current.replace(inner))
        })
    }
}

/// Makes the enclosing budget current again when dropped.
struct Outer(Option<Current>);

impl Drop for Outer {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl Current {
    fn check(&self, more_bytes: usize, reads_clock: bool) -> Result<(), Exceeded> {
        if self.stop.is_set() {
            Err(Exceeded::Cancelled)
        } else if reads_clock && Instant::now() >= self.deadline {
            Err(Exceeded::Timeout)
        } else if ALLOCATED_BYTES.get().saturating_add_unsigned(more_bytes) > self.ceiling_bytes {
            Err(Exceeded::Memory)
        } else {
            Ok(())
        }
    }
}

/// Checks the current budget. It reads the clock, so a tight loop uses a `Meter`.
pub fn check() -> Result<(), Exceeded> {
    check_room(0)
}

/// Like `check`, before this many bytes are allocated.
pub fn check_room(bytes: usize) -> Result<(), Exceeded> {
    charge(bytes.saturating_mul(WORK_PER_STEP))?;
    CURRENT.with_borrow_mut(|current| {
        let Some(current) = current else { return Ok(()) };
        // A planner that computes a constant may ignore the error, so its next checkpoint must read the clock.
        current.check(bytes, true).inspect_err(|_| current.checkpoints = CHECKPOINTS_PER_CLOCK_READ - 1)
    })
}

/// Like `check_room`, for a copy of up to `bytes_max` of what this poll has allocated and still keeps.
pub fn check_room_for_copy(bytes_max: usize) -> Result<(), Exceeded> {
    let kept = CURRENT.with_borrow(|it| it.as_ref().map_or(0, |it| ALLOCATED_BYTES.get().wrapping_sub(it.floor_bytes)));
    check_room(bytes_max.min(usize::try_from(kept).unwrap_or(0)))
}

/// Runs a step whose checks fail once it has done this much work. The step must not yield to another fiber.
pub fn with_work_limit<T>(work_max: usize, step: impl FnOnce() -> T) -> T {
    struct OuterLimit(Option<usize>);
    impl Drop for OuterLimit {
        fn drop(&mut self) {
            WORK_LEFT.set(self.0);
        }
    }
    let _outer = OuterLimit(WORK_LEFT.replace(Some(work_max)));
    step()
}

/// Counts work toward the limit of `with_work_limit`, if there is one.
pub fn charge(work: usize) -> Result<(), Exceeded> {
    let Some(left) = WORK_LEFT.get() else { return Ok(()) };
    WORK_LEFT.set(Some(left.checked_sub(work).ok_or(Exceeded::Work)?));
    Ok(())
}

/// Like `check`, after this many steps.
pub fn check_after(steps: usize) -> Result<(), Exceeded> {
    charge(steps.saturating_mul(WORK_PER_STEP)).and_then(|()| check())
}

/// Unwinds to `Budget::run` if the current budget is exceeded. This is no panic, and is not logged.
pub fn checkpoint() {
    let exceeded = CURRENT.with_borrow_mut(|current| {
        let current = current.as_mut().filter(|current| current.may_unwind)?;
        current.checkpoints = (current.checkpoints + 1) % CHECKPOINTS_PER_CLOCK_READ;
        current.check(0, current.checkpoints == 0).err()
    });
    // Unwinding out of a destructor that runs during unwinding would abort the process.
    if let Some(exceeded) = exceeded.filter(|_| !std::thread::panicking()) {
        resume_unwind(Box::new(exceeded));
    }
}

/// Catches a panic, but not the unwinding of `checkpoint`.
pub fn catch_panic<T>(step: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    match catch_unwind(AssertUnwindSafe(step)) {
        Err(payload) if payload.is::<Exceeded>() => resume_unwind(payload),
        outcome => outcome,
    }
}

/// Counts the steps of a tight loop, and checks the current budget after many of them.
#[derive(Debug, Default)]
pub struct Meter {
    steps: usize,
}

impl Meter {
    #[inline]
    pub fn add(&mut self, steps: usize) -> Result<(), Exceeded> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps < STEPS_PER_CHECK {
            return Ok(());
        }
        check_after(std::mem::take(&mut self.steps))
    }
}

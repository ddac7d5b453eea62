//! The fiber that starts a master's background work on tasks when it is due. Each piece of work runs on its own fiber,
//! so that the next one can write while the previous one waits for the replicas.

use super::master::TaskMaster;
use super::{outbox, runner, timers, timetable};
use crate::host::drain::{self, WorkKind};
use crate::host::{Deadline, clock, fiber, guard};
use crate::router;
use model::{Code, Result};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tasks::{SECOND_US, TaskId};

const RUN_TASKS_MAX: usize = 128;
/// The pause after work that could not be written.
const PAUSE_S: f64 = 0.05;
/// Maximum wait for a wall-clock time, because nothing reports a change of the clock.
const WAIT_US_MAX: i64 = SECOND_US;

/// A bounded pool of fibers for one kind of work.
struct FiberPool {
    master: &'static TaskMaster,
    name: &'static str,
    size: usize,
    busy: Rc<Cell<usize>>,
}

impl FiberPool {
    fn has_free_slot(&self) -> bool {
        self.busy.get() < self.size
    }

    /// Starts work that occupies this many slots of the pool.
    fn start(&self, slots: usize, work: impl FnOnce() -> Result<()> + 'static) {
        let (master, name, busy) = (self.master, self.name, Rc::clone(&self.busy));
        let spawned = fiber::spawn(name, move || {
            match guard::catch_panic(work) {
                Err(error) if !matches!(error.code, Code::WrongBucket | Code::BucketLocked) => {
                    log::warn!("tasks: {name} is held up: {error}");
                    fiber::sleep(PAUSE_S);
                }
                _ => {}
            }
            busy.set(busy.get() - slots);
            master.due.wake();
        });
        match spawned {
            Ok(_) => self.busy.set(self.busy.get() + slots),
            // No fiber was started, so the entries taken from the task index are lost: reload the index.
            Err(_) => self.master.reload_index(),
        }
    }

    /// Runs `work` on the due tasks in a pool fiber, if any are due and the pool is not full. Returns whether it
    /// started.
    fn offer(
        &self,
        due: impl FnOnce() -> Vec<TaskId>,
        work: fn(&'static TaskMaster, Vec<TaskId>) -> Result<()>,
    ) -> bool {
        let (master, ids) = (self.master, if self.has_free_slot() { due() } else { Vec::new() });
        (!ids.is_empty()).then(|| self.start(1, move || work(master, ids))).is_some()
    }
}

pub fn run(master: &'static TaskMaster) {
    let pool = |name, size| FiberPool { master, name, size, busy: Rc::default() };
    let (runners, outbox) = (pool("pico_task_runner", 4), pool("pico_task_courier", 16));
    let (timing, history, schedules) =
        (pool("pico_task_timer", 2), pool("pico_task_history", 2), pool("pico_schedule", 2));
    while !fiber::is_cancelled() {
        if master.is_master() && !master.can_write() {
            _ = router::get().map(|router| router.changed.wait(Deadline::NEVER));
            continue;
        }
        let now_us = clock::wall_us();
        let has_started = [
            schedules.offer(
                || master.timetable.borrow_mut().take_due(&master.index.borrow(), now_us),
                timetable::run_due_schedules,
            ),
            timing.offer(
                || timers::take_due_tasks(master, now_us),
                |master, ids| timers::run_for_each_task(master, ids, timers::handle_due_task),
            ),
            history.offer(
                || timers::expired_history(master, now_us),
                |master, ids| timers::run_for_each_task(master, ids, timers::delete_finished),
            ),
            outbox.offer(|| master.index.borrow_mut().deliveries.take(now_us, outbox::DELIVERIES_MAX), outbox::run),
            start_runner(&runners),
        ];
        if has_started.contains(&true) {
            fiber::sleep_zero();
            continue;
        }
        let next_us = {
            let index = master.index.borrow();
            let times = [
                (&schedules, master.timetable.borrow().next_us()),
                (&timing, index.timers.next_us()),
                (&history, index.history.next_us().map(|_| i64::MAX)),
                (&outbox, index.deliveries.next_us()),
            ];
            times.into_iter().filter_map(|(pool, at_us)| at_us.filter(|_| pool.has_free_slot())).min()
        };
        let after = |at_us: i64| Deadline::after(Duration::from_micros((at_us - now_us).clamp(1, WAIT_US_MAX) as u64));
        master.due.wait_until(next_us.map_or(Deadline::NEVER, after));
    }
}

/// Starts a runner if tasks are ready. A task suspected of crashing processes runs alone, so that no other is blamed.
fn start_runner(runners: &FiberPool) -> bool {
    let (master, state) = (runners.master, runners.master.node.state());
    let offered = |suspects| master.index.borrow().runnable_count(runner::handler_queue_filter(&state, suspects));
    let (count, suspects, slots) = match offered(true) > 0 && !master.suspect.is_busy() {
        false => (offered(false).min(RUN_TASKS_MAX), false, 1),
        true => (1, true, runners.size),
    };
    let may_start = count > 0 && runners.busy.get() + slots <= runners.size && master.node.is_online(&state);
    // Track the whole run, so that a graceful shutdown cannot come between claiming a task and running its handler.
    let may_start = may_start && drain::accepts(WorkKind::Program);
    let run = move || {
        let _tracked = drain::track_work(WorkKind::Program);
        if drain::accepts(WorkKind::Program) { runner::run_task_batch(master, count, suspects) } else { Ok(()) }
    };
    let work = move || if suspects { master.suspect.run(Deadline::after_ms(0), run) } else { run() };
    may_start.then(|| runners.start(slots, work)).is_some()
}

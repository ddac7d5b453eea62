//! Runs many task jobs in one transaction, because the WAL and the replicas cost more time than the rows do.
//!
//! ```text
//! jobs      each runs between savepoints without yielding, for one time slice in all; the rest get the next
//! transaction
//! seal      the task index's counts are updated; the next transaction may begin
//! commit    wait for the WAL, then for the members in sync
//! publish   new tasks are offered, results are returned
//! ```
//!
//! If a handler yields, Tarantool rolls back the whole transaction. Its task is marked to fail, and all jobs run again.

use super::master::{self, TaskMaster};
use super::{compute, journal, monitoring};
use crate::host::lua::watchdog;
use crate::host::{Deadline, Event, clock, failpoint, fiber, guard, inbox, random, txn};
use crate::replication::acks;
use crate::router::{self, TableRoute};
use crate::storage::{BoxStore, TableSet, procedure::mark_not_retryable};
use catalog::op::FORMAT_7;
use crud::batch::StepRunner;
use crud::wire::{FLAG_NO_RETURN, OpKind, write_op_head};
use model::{BucketId, Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use tasks::rules::{self, TaskStore};
use tasks::task_index::{HandlerQueue, WaitReason};
use tasks::{MILLISECOND_US, Task, TaskId, TaskState};

const SLICE_NS: u64 = 4_000_000;
/// Bytes of task rows after which a transaction takes no more jobs.
const SLICE_BYTES: usize = 4 << 20;
/// The pause before a task is checked again after its job could not write.
pub const RETRY_US: i64 = 100 * MILLISECOND_US;
const STALE_OFFERS_MAX: usize = 256;
/// How long a task waits for a row lock before it is looked at again.
const LOCK_WAIT_MS: u64 = 10_000;
const ISOLATION_MS: u64 = 1_000;
/// The bytes by which a task's row may grow regardless of the memory limit, so that its error message fits.
const GROWTH_BYTES_FREE: usize = 2 << 10;

/// The effects of a transaction that must be applied to the task index.
pub struct BatchEffects {
    pub master: &'static TaskMaster,
    pub state: Arc<catalog::State>,
    table: Rc<TableRoute>,
    now_us: i64,
    bytes_max: usize,
    changes: Vec<(Option<Task>, Option<Task>)>,
    /// The total size of the written rows, and their total growth.
    bytes: (usize, usize),
    /// For each queue, the number of tasks that were enqueued and that were started.
    counts: Vec<(String, usize, usize)>,
    /// Tasks that have become due.
    pub due: Vec<Task>,
    /// Tasks that this transaction has taken from the task index to run.
    picked: Vec<TaskId>,
    /// The tasks whose handlers have run in this transaction. The next two flags tell whether the last handler must
    /// never run again, and whether it has yielded.
    pub handled: Vec<TaskId>,
    pub is_irrevocable: bool,
    pub has_yielded: bool,
    has_read: bool,
}

/// A transaction shared by several jobs on tasks, through which they read and write rows.
pub struct Batch<'a> {
    rows: crud::batch::Batch<'a, BoxStore, TableSet>,
    pub effects: BatchEffects,
}

/// A part of a transaction between savepoints, which is kept or rolled back as a whole.
pub struct Subtransaction<'a, 'b> {
    pub steps: &'a mut StepRunner<'b>,
    pub effects: &'a mut BatchEffects,
}

impl Batch<'_> {
    pub fn run_subtransaction<T>(&mut self, work: impl FnOnce(&mut Subtransaction<'_, '_>) -> Result<T>) -> Result<T> {
        let (kept, ledger) = (self.effects.changes.len(), &mut self.effects);
        let result = self.rows.run_steps_without_commit(|steps| {
            guard::catch_panic(|| work(&mut Subtransaction { steps, effects: ledger }))
        });
        result.inspect_err(|_| self.effects.changes.truncate(kept))
    }

    /// Returns the next task that can start in the handler queues selected by `takes`. None when there is none, or too
    /// many candidates from the task index were out of date.
    pub fn pick(&mut self, takes: impl Fn(&str, &HandlerQueue) -> bool) -> Result<Option<Task>> {
        let index = &self.effects.master.index;
        let is_first = |task: &Task| !matches!(index.borrow().wait_reason(task), Some(WaitReason::Earlier(_)));
        for _ in 0..STALE_OFFERS_MAX {
            let Some(offer) = index.borrow_mut().take_next_runnable(&takes, |queue| self.effects.counts_of(queue).1)
            else {
                break;
            };
            self.effects.picked.push(offer.id);
            match self.effects.read(offer.id)?.filter(|task| offer.matches(task) && is_first(task)) {
                Some(task) if task.expiry_us().is_some_and(|at_us| at_us <= self.effects.now_us) => {
                    self.run_subtransaction(|part| rules::apply_timers(part, task))?;
                }
                Some(task) => return Ok(Some(task)),
                None => {}
            }
        }
        Ok(None)
    }
}

impl BatchEffects {
    fn new(master: &'static TaskMaster) -> Result<BatchEffects> {
        let state = master.node.state();
        Ok(BatchEffects {
            master,
            table: master::task_table_route()?,
            now_us: clock::wall_us(),
            bytes_max: master.task_rows_bytes_max(&state),
            state,
            changes: Vec::new(),
            bytes: (0, 0),
            counts: Vec::new(),
            due: Vec::new(),
            picked: Vec::new(),
            handled: Vec::new(),
            is_irrevocable: false,
            has_yielded: false,
            has_read: false,
        })
    }

    pub fn bucket(&self, id: TaskId) -> BucketId {
        self.master.bucket(id)
    }

    fn read(&mut self, id: TaskId) -> Result<Option<Task>> {
        self.master.read(&self.table, id).inspect(|_| self.has_read = true)
    }

    fn counts_of(&self, queue: &str) -> (usize, usize) {
        self.counts.iter().find(|(of, ..)| of == queue).map_or((0, 0), |(_, enqueued, started)| (*enqueued, *started))
    }

    fn count(&mut self, queue: &str, enqueued: usize, started: usize) {
        match self.counts.iter_mut().find(|(of, ..)| of == queue) {
            Some(counts) => (counts.1, counts.2) = (counts.1 + enqueued, counts.2 + started),
            None => self.counts.push((queue.to_owned(), enqueued, started)),
        }
    }

    /// Whether the transaction should take no more work.
    pub fn is_full(&self) -> bool {
        let is_alone = self.is_irrevocable || self.has_yielded || !self.master.isolate_until.get().has_passed();
        self.bytes.0 >= SLICE_BYTES || is_alone && !self.handled.is_empty()
    }

    /// Errors: `QueueFull` when task rows would exceed their memory limit plus `excess`.
    fn check_memory(&self, more: usize, excess: usize) -> Result<()> {
        if self.master.index.borrow().bytes() + self.bytes.1 + more <= self.bytes_max + excess {
            return Ok(());
        }
        let message = format!("tasks have reached their limit of {} KiB on a replicaset", self.bytes_max >> 10);
        Err(Error::new(Code::QueueFull, message)
            .with_hint("let tasks end, cancel dead ones, remember keys for less long, or raise task_memory_percent"))
    }

    /// Makes the tasks in `picked[from..]` available to workers again after `after_us` microseconds.
    fn put_back(&mut self, from: usize, after_us: i64) {
        let mut index = self.master.index.borrow_mut();
        self.picked.drain(from..).for_each(|id| index.timers.set(self.now_us + after_us, id));
        self.master.notify_workers();
    }

    pub fn requeue_last(&mut self) {
        self.put_back(self.picked.len().saturating_sub(1), RETRY_US);
    }

    /// Offers the last picked task again when it is its turn at a row lock. It loses no attempt.
    pub fn requeue_last_after(&mut self, lock: Vec<u8>) {
        let Some(id) = self.picked.pop() else { return };
        // Starting a fiber would yield, and so roll the transaction back.
        inbox::post(move || {
            let offer = move || {
                let Ok(master) = master::get() else { return };
                master.index.borrow_mut().timers.set(clock::wall_us(), id);
                master.notify_workers();
            };
            let wait = move || {
                _ = router::coordinator::await_lock_turn(&lock, Deadline::after_ms(LOCK_WAIT_MS));
                offer();
            };
            if fiber::spawn("pico_task_lock", wait).is_err() {
                offer();
            }
        });
    }

    /// Records which task's handler yielded inside the transaction. If that is unknown, makes each handler run in its
    /// own transaction for a while.
    fn blame(&self) {
        match self.handled.last().filter(|_| self.has_yielded || self.handled.len() == 1) {
            Some(id) => _ = self.master.yielded_tasks.borrow_mut().insert(*id),
            None => self.master.isolate_until.set(Deadline::after_ms(ISOLATION_MS)),
        }
    }

    fn publish(&self) {
        let (mut index, awaited) = (self.master.index.borrow_mut(), self.master.awaited.borrow());
        self.due.iter().for_each(|task| index.mark_runnable(task));
        for (old, task) in self.changes.iter().filter_map(|(old, new)| Some((old, new.as_ref()?))) {
            journal::log_change(old.as_ref(), task);
            monitoring::count_change(old.as_ref(), task);
            if task.is_cancelling() {
                compute::request_stop(self.master.node, task);
            }
            if task.state != TaskState::Running {
                self.master.yielded_tasks.borrow_mut().remove(&task.id());
            }
            if task.state == TaskState::Waiting && task.at_us == 0 {
                index.mark_runnable(task);
            } else if task.state.is_finished() {
                awaited.get(&task.id()).inspect(|awaited| awaited.notify_all());
                self.master.timetable.borrow_mut().on_task_end(task.id());
            }
        }
        self.master.notify_workers();
    }
}

impl TaskStore for Subtransaction<'_, '_> {
    fn now_us(&self) -> i64 {
        self.effects.now_us
    }

    fn random(&mut self) -> i64 {
        random::number()
    }

    fn get(&mut self, id: TaskId) -> Result<Option<Task>> {
        self.effects.read(id)
    }

    fn write(&mut self, old: Option<&Task>, new: Option<&Task>) -> Result<()> {
        let Some(id) = old.or(new).map(Task::id) else { return Ok(()) };
        let (ledger, bytes) = (&mut *self.effects, new.map_or(0, Task::bytes));
        let growth = bytes.saturating_sub(old.map_or(0, Task::bytes));
        // Updates and outgoing follow-ups may exceed the memory limit by half. New tasks were already checked by
        // `admit`.
        let is_outgoing = new.is_some_and(|new| new.state == TaskState::Outgoing);
        if is_outgoing || old.is_some() && growth > GROWTH_BYTES_FREE {
            ledger.check_memory(growth, ledger.bytes_max / 2)?;
        }
        let (bucket, mut operation) = (ledger.bucket(id), Vec::with_capacity(bytes + 32));
        let mut new = new.map(|new| Task { bucket, ..new.clone() });
        if let Some(new) = new.as_mut().filter(|_| ledger.state.format < FORMAT_7) {
            new.details = None;
        }
        // When memory is short, drop the arguments of a finished follow-up. Its row must be kept for a while, but they
        // are not needed.
        if let Some(done) =
            new.as_mut().filter(|new| new.state == TaskState::Done && new.follow_up_sender_row_id().is_some())
        {
            done.args.take_if(|_| ledger.master.index.borrow().bytes() > ledger.bytes_max / 2);
        }
        let verb = if new.is_some() { OpKind::Replace } else { OpKind::Delete };
        write_op_head(&mut operation, verb, FLAG_NO_RETURN, &ledger.table.layout.table, 1);
        match &new {
            Some(new) => new.write_tuple(&mut operation)?,
            None => master::write_key(&mut operation, bucket, id),
        }
        (self.steps)(&operation, &mut Vec::new())?;
        ledger.bytes = (ledger.bytes.0 + bytes, ledger.bytes.1 + growth);
        if let Some(new) = new.as_ref().filter(|new| old.is_none_or(|old| old.state != new.state)) {
            ledger.count(
                new.queue(),
                (new.state == TaskState::Waiting).into(),
                (new.state == TaskState::Running).into(),
            );
        }
        ledger.changes.push((old.cloned(), new));
        Ok(())
    }

    fn admit(&mut self, task: &Task) -> Result<i64> {
        let ledger = &self.effects;
        if router::get()?.routes().tier_of_task(task).is_some_and(|tier| !tier.contains(ledger.bucket(task.id()))) {
            return Err(master::wrong_tier_error(task.id()));
        }
        // Exclude outbox rows from the memory limit for an incoming follow-up task. It may come from this same outbox,
        // which could then never drain.
        let excess =
            task.follow_up_sender_row_id().map_or(0, |_| ledger.master.index.borrow().undelivered_follow_up_bytes());
        ledger.check_memory(task.bytes(), excess)?;
        ledger.master.index.borrow_mut().admit(task, ledger.counts_of(task.queue()).0, ledger.now_us)
    }
}

/// The jobs of one `run_jobs`, and their results so far.
struct JobQueue<T, F> {
    master: &'static TaskMaster,
    job: F,
    left: RefCell<VecDeque<usize>>,
    results: RefCell<Vec<Option<Result<T>>>>,
    /// Whether a transaction is taking jobs.
    is_open: Cell<bool>,
    changed: Event,
}

/// Runs `job` for each index below `count`, and returns the results once all members in sync have the rows written or
/// read. A failed job keeps the writes of its successful subtransactions. Yields.
///
/// Errors: `Cancelled`, `Storage`.
pub fn run_jobs<T: 'static>(
    master: &'static TaskMaster,
    count: usize,
    job: impl Fn(&mut Batch<'_>, usize) -> Result<T> + 'static,
) -> Result<Vec<Result<T>>> {
    let (left, results) = (RefCell::new((0..count).collect()), RefCell::new((0..count).map(|_| None).collect()));
    let work = Rc::new(JobQueue { master, job, left, results, is_open: Cell::new(false), changed: Event::new()? });
    let mut is_first = true;
    while work.results.borrow().iter().any(Option::is_none) {
        if work.is_open.get() || work.left.borrow().is_empty() {
            work.changed.wait(Deadline::NEVER).or_error("a transaction of tasks")?;
            continue;
        }
        if !std::mem::take(&mut is_first) {
            fiber::sleep_zero();
        }
        let shared = Rc::clone(&work);
        work.is_open.set(true);
        // Use a separate fiber, because the fiber that runs a handler may have to be cancelled.
        fiber::spawn("pico_task_batch", move || shared.transact())?;
    }
    Ok(work.results.take().into_iter().flatten().collect())
}

/// Like `run_jobs`, for a single job that is kept or rolled back as a whole.
pub fn run_one<T: 'static>(
    master: &'static TaskMaster,
    job: impl Fn(&mut Subtransaction<'_, '_>) -> Result<T> + 'static,
) -> Result<T> {
    let results = run_jobs(master, 1, move |batch, _| batch.run_subtransaction(&job))?;
    results.into_iter().next().unwrap_or_else(|| Err(Error::internal("a batched task operation returned no result")))
}

impl<T, F: Fn(&mut Batch<'_>, usize) -> Result<T>> JobQueue<T, F> {
    fn transact(&self) {
        watchdog::throttle_program();
        let (storage, mut done) = (self.master.storage, Vec::new());
        storage.check_lease();
        let (tables, _begun) = (storage.served_tables(), storage.in_flight.begin_transaction());
        let kept = match BatchEffects::new(self.master) {
            Ok(ledger) => {
                let mut batch = Batch {
                    rows: crud::batch::Batch::new(BoxStore::default(), &tables, &storage.guard),
                    effects: ledger,
                };
                done = self.take_jobs(&mut batch);
                self.is_open.set(false);
                self.changed.notify_all();
                guard::catch_panic(|| commit(batch))
            }
            Err(error) => {
                done.extend(self.left.take().into_iter().map(|at| (at, Err(error.clone()))));
                self.is_open.set(false);
                Err(error)
            }
        };
        storage.operation_ended.notify_all();
        for (at, result) in done.into_iter().rev() {
            match &kept {
                Ok(true) => self.results.borrow_mut()[at] = Some(result),
                Ok(false) => self.left.borrow_mut().push_front(at),
                Err(error) => self.results.borrow_mut()[at] = Some(Err(error.clone())),
            }
        }
        self.changed.notify_all();
    }

    fn take_jobs(&self, batch: &mut Batch<'_>) -> Vec<(usize, Result<T>)> {
        let (mut done, until_ns) = (Vec::new(), clock::precise_ns() + SLICE_NS);
        let next = || self.left.borrow_mut().pop_front();
        while let Some(at) = next() {
            let picked = batch.effects.picked.len();
            let result = guard::catch_panic(|| (self.job)(batch, at));
            if result.is_err() && !batch.effects.has_yielded {
                batch.effects.put_back(picked, RETRY_US);
            }
            done.push((at, result));
            if batch.effects.is_full() || clock::precise_ns() >= until_ns {
                break;
            }
        }
        done
    }
}

/// Commits and publishes a transaction. Returns false when it was rolled back and its jobs must run again.
fn commit(Batch { rows, effects: mut ledger }: Batch<'_>) -> Result<bool> {
    let master = ledger.master;
    if ledger.has_yielded {
        rows.rollback();
        ledger.blame();
        ledger.put_back(0, 0);
        return Ok(false);
    }
    ledger.changes.iter().for_each(|(old, new)| master.index.borrow_mut().on_row_change(old.as_ref(), new.as_ref()));
    failpoint::trigger("task.committing");
    // Acknowledgement of the written rows also covers all rows that were read.
    let has_written = rows.has_written();
    let settle = || match ledger.changes.is_empty() && ledger.has_read {
        true => acks::await_visible_rows_replicated()
            .map_err(|error| if has_written { mark_not_retryable(error) } else { error }),
        false => Ok(()),
    };
    let Err(error) = rows.commit().and_then(|()| settle()) else {
        failpoint::trigger("task.committed");
        ledger.publish();
        return Ok(true);
    };
    master.reload_index();
    if txn::has_yielded(&error) && !ledger.handled.is_empty() && !ledger.is_irrevocable {
        ledger.blame();
        return Ok(false);
    }
    Err(if ledger.is_irrevocable { mark_not_retryable(error) } else { error })
}

//! A master's in-memory index of its tasks: which runs next, which timers are due, and how many there are.
//!
//! The rows are authoritative. Everything taken from the index is a hint that is checked against its row first. So a
//! stale hint does no harm, and when in doubt the index is dropped and rebuilt.
//!
//! ```text
//! load_next_row       existing rows are read bucket by bucket, concurrently with writes
//! on_row_change       a row is written: counts and timers are updated at once
//! mark_runnable       all in-sync members have the row: only now can the task be picked
//! take_next_runnable  the next task of the queue whose turn it is
//! ```

use crate::outbox::Outbox;
use crate::{CLOCK_CORRECTION_US, QUEUES_MAX, Queue, SECOND_US, Task, TaskId, TaskState, TaskToken, Worker};
use foldhash::fast::FixedState;
use model::{BucketId, Code, Error, Result};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};

/// Stride scheduling: picking a task advances its queue's `pass` by this, divided by the queue's weight.
const STRIDE: u64 = 1 << 20;

/// An entry for a task that was runnable when it was added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunnableTask {
    /// The priority in the highest byte, then the due time; the lowest goes first.
    rank: u64,
    pub id: TaskId,
}

impl RunnableTask {
    fn of(task: &Task) -> RunnableTask {
        let urgency = u64::from(i8::MAX.abs_diff(task.priority));
        RunnableTask { rank: urgency << 56 | task.at_us.max(task.created_us) as u64, id: task.id() }
    }

    fn due_us(self) -> i64 {
        (self.rank % (1 << 56)) as i64
    }

    /// Whether the entry still matches the task's row.
    pub fn matches(self, task: &Task) -> bool {
        task.state == TaskState::Waiting && self == RunnableTask::of(task)
    }
}

/// The runnable tasks of one handler in one queue. Separate handler queues keep a task whose handler is not deployed
/// from blocking others.
#[derive(Debug)]
pub struct HandlerQueue {
    pub handler: String,
    pub has_suspects: bool,
    offers: BinaryHeap<Reverse<RunnableTask>>,
}

/// A total with per-bucket shares, so that buckets can be removed from it.
#[derive(Debug, Default)]
struct BucketTally {
    total: usize,
    by_bucket: HashMap<BucketId, usize, FixedState>,
}

impl BucketTally {
    fn add(&mut self, bucket: BucketId, amount: isize) {
        let share = self.by_bucket.entry(bucket).or_default();
        *share = share.saturating_add_signed(amount);
        self.total = self.total.saturating_add_signed(amount);
    }

    fn retain(&mut self, stays: impl Fn(BucketId) -> bool) {
        self.by_bucket.retain(|bucket, _| stays(*bucket));
        self.total = self.by_bucket.values().sum();
    }
}

#[derive(Debug, Default)]
struct QueueState {
    settings: Queue,
    handler_queues: Vec<HandlerQueue>,
    waiting: BucketTally,
    running: BTreeMap<TaskId, Option<Worker>>,
    /// For an ordered queue: all unfinished tasks, by key hash, arrival time and number.
    order: BTreeSet<(i64, i64, i64)>,
    /// The virtual time for stride scheduling. The queue with the lowest goes next.
    pass: u64,
}

impl QueueState {
    fn first_of(&self, home: i64) -> Option<TaskId> {
        let (of, _, number) = *self.order.range((home, i64::MIN, i64::MIN)..).next()?;
        (of == home).then_some(TaskId { home, number })
    }
}

/// Task ids ordered by the time at which their rows must be checked.
#[derive(Debug, Default)]
pub struct Timers(BTreeSet<(i64, TaskId)>);

impl Timers {
    pub fn set(&mut self, at_us: i64, id: TaskId) {
        self.0.insert((at_us, id));
    }

    pub fn next_us(&self) -> Option<i64> {
        self.0.first().map(|(at_us, _)| *at_us)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Removes and returns up to `count_max` ids that are due.
    pub fn take(&mut self, now_us: i64, count_max: usize) -> Vec<TaskId> {
        self.0.extract_if(..=(now_us, TaskId::MAX), |_| true).take(count_max).map(|(_, id)| id).collect()
    }

    fn track(&mut self, at_us: Option<i64>, id: TaskId, edit: IndexEdit) {
        at_us.into_iter().for_each(|at_us| set_member(&mut self.0, (at_us, id), edit));
    }
}

/// Whether a version of a row enters the index or leaves it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IndexEdit {
    Add,
    Remove,
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, member: T, edit: IndexEdit) {
    _ = if edit == IndexEdit::Add { set.insert(member) } else { set.remove(&member) };
}

fn still_loading_error() -> Error {
    Error::new(Code::NotReady, "the master is still reading its tasks")
}

/// The reason why a due task cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    Paused,
    /// The queue's `running_max` is reached.
    Limit,
    /// An earlier task with the same key is unfinished. The blocked task becomes runnable again when it is the oldest
    /// of its key.
    Earlier(TaskId),
}

/// The unfinished tasks of a queue on one master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLoad {
    pub waiting: usize,
    pub running: usize,
    /// The earliest due time among the tasks that are next for their handlers.
    pub due_since_us: Option<i64>,
}

#[derive(Debug, Default)]
pub struct TaskIndex {
    bucket_count: u32,
    /// The buckets that are writable on this master, each with the id up to which its rows are loaded.
    read: BTreeMap<BucketId, TaskId>,
    unread: BTreeSet<BucketId>,
    settings: BTreeMap<String, Queue>,
    queues: BTreeMap<String, QueueState>,
    /// The virtual time (stride scheduling) of the last queue picked. An idle queue resumes from this time, so it
    /// accumulates no credit.
    pass: u64,
    bytes: BucketTally,
    undelivered_follow_up_bytes: BucketTally,
    outbox: Outbox,
    arrived_us: i64,
    /// The last task arrival time taken from the wall clock. It is used instead of `arrived_us` while that is far ahead
    /// because the clock was set back.
    corrected_us: i64,
    /// The latest creation time among the tasks loaded from storage, which a previous master may have written.
    inherited_us: i64,
    /// Tasks whose tokens were issued by another master.
    inherited_tokens: BTreeSet<TaskId>,
    /// The running tasks by their nonces.
    claims: BTreeSet<(i64, TaskId)>,
    /// Timers for tasks that become due, expire, time out or must be deleted.
    pub timers: Timers,
    /// Timers for follow-ups that need a request to another bucket: a delivery, or a check that the outgoing row is
    /// deleted.
    pub deliveries: Timers,
    /// Delivered follow-up tasks whose outbox rows in the source bucket are known to be deleted.
    pub confirmed: BTreeSet<TaskId>,
    /// Finished tasks without a required retention time, ordered by end time for deletion.
    pub history: Timers,
    pub cursors: BTreeSet<TaskId>,
}

impl TaskIndex {
    pub fn new(bucket_count: u32) -> Self {
        Self { bucket_count, ..Self::default() }
    }

    /// Applies the settings of queues. If the set of ordered queues changes, the index is rebuilt.
    pub fn configure(&mut self, settings: &BTreeMap<String, Queue>) {
        let ordered = |all: &BTreeMap<String, Queue>| -> Vec<String> {
            all.iter().filter(|(_, queue)| queue.ordered).map(|(name, _)| name.clone()).collect()
        };
        if ordered(settings) != ordered(&self.settings) {
            *self = Self::new(self.bucket_count);
        }
        self.settings.clone_from(settings);
        for (name, backlog) in &mut self.queues {
            backlog.settings = settings.get(name).copied().unwrap_or_default();
        }
    }

    /// Drops the buckets that this master no longer writes, and schedules new ones for loading. Returns whether the set
    /// changed.
    pub fn set_owned_buckets(&mut self, owns: impl Fn(BucketId) -> bool) -> bool {
        let owned = || (1..=self.bucket_count).filter(|bucket| owns(*bucket));
        if self.read.keys().copied().eq(owned()) {
            return false;
        }
        let new: Vec<BucketId> = owned().filter(|bucket| !self.read.contains_key(bucket)).collect();
        if self.read.keys().any(|bucket| !owns(*bucket)) {
            self.retain(&owns);
        }
        self.read.extend(new.iter().map(|bucket| (*bucket, TaskId::MIN)));
        self.unread.extend(new);
        true
    }

    fn retain(&mut self, owns: &impl Fn(BucketId) -> bool) {
        let bucket_count = self.bucket_count;
        let stays = |id: &TaskId| owns(id.bucket(bucket_count));
        self.read.retain(|bucket, _| owns(*bucket));
        self.unread.retain(|bucket| owns(*bucket));
        self.bytes.retain(owns);
        self.undelivered_follow_up_bytes.retain(owns);
        self.outbox.retain(stays);
        self.cursors.retain(stays);
        self.confirmed.retain(stays);
        self.claims.retain(|(_, id)| stays(id));
        self.inherited_tokens.retain(stays);
        for timers in [&mut self.timers, &mut self.deliveries, &mut self.history] {
            timers.0.retain(|(_, id)| stays(id));
        }
        for backlog in self.queues.values_mut() {
            backlog.waiting.retain(owns);
            backlog.running.retain(|id, _| stays(id));
            backlog.order.retain(|&(home, _, number)| stays(&TaskId { home, number }));
            backlog
                .handler_queues
                .iter_mut()
                .for_each(|handler_queue| handler_queue.offers.retain(|offer| stays(&offer.0.id)));
        }
    }

    pub fn owns(&self, id: TaskId) -> bool {
        self.read.contains_key(&id.bucket(self.bucket_count))
    }

    /// The position at which loading continues: a bucket, and the last id read from it.
    pub fn next_load_position(&self) -> Option<(BucketId, TaskId)> {
        self.unread.first().and_then(|bucket| Some((*bucket, *self.read.get(bucket)?)))
    }

    /// Adds the next row of the bucket that is being loaded; None marks its end.
    pub fn load_next_row(&mut self, bucket: BucketId, row: Option<&Task>) {
        self.read.insert(bucket, row.map_or(TaskId::MAX, Task::id));
        let Some(task) = row else {
            self.unread.remove(&bucket);
            return;
        };
        self.inherited_us = self.inherited_us.max(task.created_us);
        self.track(task, IndexEdit::Add);
        if task.nonce.is_some() && task.state != TaskState::Done {
            self.inherited_tokens.insert(task.id());
        }
    }

    /// Advances the loading position past a row that is not this master's.
    pub fn advance_load_position(&mut self, bucket: BucketId, id: TaskId) {
        self.read.insert(bucket, id);
    }

    /// Whether the task's row has been loaded into the task index. If not, `load_next_row` will read its latest
    /// version.
    fn is_loaded(&self, id: TaskId) -> bool {
        self.read.get(&id.bucket(self.bucket_count)).is_some_and(|read| id <= *read)
    }

    /// Records a write of a row; None means that the row is absent.
    pub fn on_row_change(&mut self, old: Option<&Task>, new: Option<&Task>) {
        let Some(task) = old.or(new).filter(|task| self.is_loaded(task.id())) else { return };
        old.inspect(|old| self.track(old, IndexEdit::Remove));
        new.inspect(|new| self.track(new, IndexEdit::Add));
        if new.is_none_or(|new| new.nonce != task.nonce || new.state == TaskState::Done) {
            self.inherited_tokens.remove(&task.id());
        }
        if task.state == TaskState::Outgoing && new.is_none() {
            self.deliveries.0.extend(self.outbox.stream(task).next().map(|next| (0, next)));
        }
        let ends = !task.state.is_finished() && new.is_some_and(|new| new.state.is_finished());
        if ends && let Some(backlog) = self.queues.get_mut(task.queue()) {
            self.timers.0.extend(backlog.first_of(task.home).map(|next| (0, next)));
            if backlog.waiting.total == 0 {
                backlog.handler_queues.clear();
            }
        }
    }

    /// Adds a version of a row to the counts and timers, or removes it.
    fn track(&mut self, task: &Task, edit: IndexEdit) {
        let (id, sign) = (task.id(), if edit == IndexEdit::Add { 1 } else { -1 });
        let bucket = id.bucket(self.bucket_count);
        self.bytes.add(bucket, sign * task.bytes() as isize);
        if task.state == TaskState::Outgoing {
            self.undelivered_follow_up_bytes.add(bucket, sign * task.bytes() as isize);
            if self.is_ordered(task.queue()) {
                self.outbox.track(task, edit);
            }
        }
        self.track_timers(task, edit);
        if !matches!(task.state, TaskState::Waiting | TaskState::Running) {
            return;
        }
        if let Some(nonce) = task.nonce.filter(|_| task.state == TaskState::Running) {
            set_member(&mut self.claims, (nonce, id), edit);
        }
        let Some(backlog) = self.backlog(task.queue()) else { return };
        match task.state {
            TaskState::Waiting => backlog.waiting.add(bucket, sign),
            _ if edit == IndexEdit::Add => _ = backlog.running.insert(id, task.token_holder()),
            _ => _ = backlog.running.remove(&id),
        }
        if backlog.settings.ordered {
            set_member(&mut backlog.order, (task.home, task.created_us, task.number), edit);
        }
    }

    fn track_timers(&mut self, task: &Task, edit: IndexEdit) {
        let id = task.id();
        match task.state {
            TaskState::Waiting => {
                self.timers.track((task.at_us > 0).then_some(task.at_us), id, edit);
                self.timers.track(task.expiry_us(), id, edit);
            }
            TaskState::Running => self.timers.track(Some(task.at_us), id, edit),
            TaskState::Outgoing => self.deliveries.track(Some(0), id, edit),
            TaskState::Cursor => set_member(&mut self.cursors, id, edit),
            _ if task.follow_up_sender_row_id().is_some() => {
                self.deliveries.track(Some(task.at_us + SECOND_US), id, edit)
            }
            _ if task.kept_until_us().is_some() => self.timers.track(task.kept_until_us(), id, edit),
            _ => self.history.track(Some(task.at_us), id, edit),
        }
    }

    /// Restores the timers of a task that was checked and left unchanged. A due task is about to be queued for running,
    /// so it keeps only its expiry timer.
    pub fn restore_timers(&mut self, task: &Task, is_due: bool) {
        if is_due {
            self.timers.track(task.expiry_us(), task.id(), IndexEdit::Add)
        } else {
            self.track_timers(task, IndexEdit::Add)
        }
    }

    fn is_ordered(&self, queue: &str) -> bool {
        self.settings.get(queue).is_some_and(|settings| settings.ordered)
    }

    /// The follow-ups to deliver after this row, in order. None if the row must wait for an earlier one; it becomes due
    /// again when it is first.
    ///
    /// Errors: `NotReady` while the order is not known.
    pub fn next_deliveries(&self, row: &Task, count_max: usize) -> Result<Option<Vec<TaskId>>> {
        if row.state != TaskState::Outgoing || !self.is_ordered(row.queue()) {
            return Ok(Some(Vec::new()));
        }
        if !self.is_loaded(TaskId { home: row.home, number: i64::MAX }) {
            return Err(still_loading_error());
        }
        let mut line = self.outbox.stream(row);
        Ok((line.next() == Some(row.id())).then(|| line.take(count_max).collect()))
    }

    fn backlog(&mut self, queue: &str) -> Option<&mut QueueState> {
        if !self.queues.contains_key(queue) {
            let settings = self.settings.get(queue).copied().unwrap_or_default();
            self.queues.insert(queue.to_owned(), QueueState { settings, ..QueueState::default() });
        }
        self.queues.get_mut(queue)
    }

    /// Checks the queue's limits for a new task and returns its arrival time. `more` counts the tasks that are admitted
    /// but not yet indexed.
    ///
    /// Errors: `QueueFull`; `NotReady` for an ordered queue while the earlier tasks of its key are still loading.
    pub fn admit(&mut self, task: &Task, more: usize, now_us: i64) -> Result<i64> {
        let queue = task.queue();
        let Queue { waiting_max, ordered, .. } = self.settings.get(queue).copied().unwrap_or_default();
        if ordered && !self.is_loaded(TaskId { home: task.home, number: i64::MAX }) {
            return Err(still_loading_error());
        }
        if self.queues.get(queue).map_or(0, |backlog| backlog.waiting.total) + more >= waiting_max {
            let message = format!("queue \"{queue}\" is full: {waiting_max} tasks are waiting on a replicaset");
            return Err(Error::new(Code::QueueFull, message).with_hint("submit later, or raise its waiting_max"));
        }
        if !self.queues.contains_key(queue) {
            self.queues.retain(|_, backlog| backlog.waiting.total + backlog.running.len() > 0);
            if self.queues.len() >= QUEUES_MAX && task.queue.is_some() && !self.settings.contains_key(queue) {
                let message = format!("a replicaset can have tasks in at most {QUEUES_MAX} queues");
                return Err(Error::new(Code::QueueFull, message).with_hint("use fewer queues"));
            }
        }
        self.arrived_us = now_us.max(self.arrived_us.max(self.inherited_us) + 1);
        if ordered || self.arrived_us - now_us <= CLOCK_CORRECTION_US {
            return Ok(self.arrived_us);
        }
        // The clock jumped far back. Only ordered queues need arrival times that keep increasing; the others follow the
        // clock.
        self.corrected_us = now_us.max(self.corrected_us + 1);
        Ok(self.corrected_us)
    }

    /// Makes a due, acknowledged task available to `take_next_runnable`.
    pub fn mark_runnable(&mut self, task: &Task) {
        if !self.is_loaded(task.id()) {
            return;
        }
        let Some(QueueState { handler_queues, .. }) = self.backlog(task.queue()) else { return };
        let (offer, has_suspects) = (Reverse(RunnableTask::of(task)), task.is_crash_suspect());
        match handler_queues
            .iter_mut()
            .find(|handler_queue| handler_queue.handler == task.name && handler_queue.has_suspects == has_suspects)
        {
            Some(handler_queue) => handler_queue.offers.push(offer),
            None => {
                handler_queues.push(HandlerQueue { handler: task.name.clone(), has_suspects, offers: [offer].into() })
            }
        }
    }

    /// The number of further tasks of a queue that may start. Limits and order are known only once all rows are loaded.
    fn free_slots(&self, backlog: &QueueState) -> usize {
        match backlog.settings {
            Queue { paused: true, .. } => 0,
            Queue { running_max: 0, ordered: false, .. } => usize::MAX,
            _ if !self.unread.is_empty() => 0,
            Queue { running_max: 0, .. } => usize::MAX,
            Queue { running_max, .. } => running_max.saturating_sub(backlog.running.len()),
        }
    }

    /// An upper limit on the tasks that could be picked from the handler queues that `takes` accepts.
    pub fn runnable_count(&self, takes: impl Fn(&str, &HandlerQueue) -> bool) -> usize {
        let of_queue = |(queue, backlog): (&String, &QueueState)| {
            let handler_queues = backlog
                .handler_queues
                .iter()
                .filter(|handler_queue| !handler_queue.offers.is_empty() && takes(queue, handler_queue));
            handler_queues.map(|handler_queue| handler_queue.offers.len()).sum::<usize>().min(self.free_slots(backlog))
        };
        self.queues.iter().map(of_queue).sum()
    }

    /// Removes and returns the next runnable task. `started` counts a queue's started tasks not yet passed to
    /// `on_row_change`.
    pub fn take_next_runnable(
        &mut self,
        takes: impl Fn(&str, &HandlerQueue) -> bool,
        started: impl Fn(&str) -> usize,
    ) -> Option<RunnableTask> {
        let best_of = |(at, (queue, backlog)): (usize, (&String, &QueueState))| {
            let handler_queues =
                backlog.handler_queues.iter().enumerate().filter(|(_, handler_queue)| takes(queue, handler_queue));
            let (_, handler_queue) =
                handler_queues.filter_map(|(at, handler_queue)| Some((handler_queue.offers.peek()?.0, at))).min()?;
            (self.free_slots(backlog) > started(queue)).then_some((backlog.pass.max(self.pass), at, handler_queue))
        };
        let (pass, queue, handler_queue) = self.queues.iter().enumerate().filter_map(best_of).min()?;
        let backlog = self.queues.values_mut().nth(queue)?;
        (self.pass, backlog.pass) = (pass, pass + STRIDE / u64::from(backlog.settings.weight.max(1)));
        backlog.handler_queues[handler_queue].offers.pop().map(|offer| offer.0)
    }

    pub fn wait_reason(&self, task: &Task) -> Option<WaitReason> {
        let backlog = self.queues.get(task.queue())?;
        match backlog.first_of(task.home) {
            Some(first) if first != task.id() => Some(WaitReason::Earlier(first)),
            _ if backlog.settings.paused => Some(WaitReason::Paused),
            _ => (self.free_slots(backlog) == 0).then_some(WaitReason::Limit),
        }
    }

    /// Returns the tokens of the tasks started by the claim with this nonce. Errors: `NotReady` until all rows are
    /// loaded.
    pub fn tokens_of_claim(&self, nonce: i64) -> Result<Vec<TaskToken>> {
        let claimed =
            self.claims.range((nonce, TaskId::MIN)..=(nonce, TaskId::MAX)).map(|&(nonce, id)| TaskToken { id, nonce });
        if self.unread.is_empty() && !self.read.is_empty() { Ok(claimed.collect()) } else { Err(still_loading_error()) }
    }

    /// Schedules an immediate check of the tasks whose workers have died.
    pub fn check_dead_workers(&mut self, is_gone: impl Fn(&Worker) -> bool) {
        let running = self.queues.values().flat_map(|backlog| &backlog.running);
        self.timers.0.extend(running.filter(|(_, of)| of.as_ref().is_some_and(&is_gone)).map(|(id, _)| (0, *id)));
    }

    /// Whether a task may have been waiting on another master, which may have run it without recording that.
    pub fn is_from_previous_master(&self, task: &Task) -> bool {
        task.created_us <= self.inherited_us
    }

    /// Whether the token of a task may have been issued by another master.
    pub fn may_have_old_master_token(&self, id: TaskId) -> bool {
        self.inherited_tokens.contains(&id) || !self.is_loaded(id)
    }

    pub fn queue_names(&self) -> impl Iterator<Item = &str> {
        self.queues.keys().map(String::as_str)
    }

    pub fn queue_load(&self, queue: &str) -> QueueLoad {
        let Some(backlog) = self.queues.get(queue) else { return QueueLoad::default() };
        let next = backlog.handler_queues.iter().filter_map(|handler_queue| handler_queue.offers.peek());
        let waiting = backlog.waiting.total;
        let due_since_us = next.map(|offer| offer.0.due_us()).min().filter(|_| waiting > 0);
        QueueLoad { waiting, running: backlog.running.len(), due_since_us }
    }

    /// The approximate memory used by all rows.
    pub fn bytes(&self) -> usize {
        self.bytes.total
    }

    /// The part of `bytes` used by undelivered follow-ups.
    pub fn undelivered_follow_up_bytes(&self) -> usize {
        self.undelivered_follow_up_bytes.total
    }
}

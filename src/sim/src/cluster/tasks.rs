//! Tasks, follow-ups and schedules, by the rules of the crate `tasks`.
//!
//! A transaction is one more write in the list of its key, and the simulator stores the key's task rows after that
//! write. Replication, changes of master and moves therefore treat tasks like any other writes.

use super::scenario::KEY_COUNT;
use super::store::{Key, WriteId};
use super::world::{World, error_text};
use crate::invariants::CheckResult;
use crate::invariants::once::HandlerEffect;
use crate::scenario::Defect;
use consensus::Rng;
use model::{Code, Error, ReplicasetName, Result};
use std::collections::BTreeMap;
use std::rc::Rc;
use tasks::rules::{self, TaskStore};
use tasks::schedule::{MissedPolicy, ScheduleRunner, Timing};
use tasks::{
    HashedShardingKey, MILLISECOND_US, SECOND_US, Schedule, Submission, Task, TaskId, TaskPolicy, TaskState, Worker,
};

/// The names of the simulated task handlers: one that submits a follow-up task in its transaction, that follow-up, one
/// that workers claim, and a scheduled one.
const CAUSE: &str = "cause";
const FOLLOW_UP: &str = "follow-up";
const CLAIMED: &str = "claimed";
const TICK: &str = "tick";
const LEASE_MS: u64 = 700;
const PERIOD_MS: u64 = 1_500;

/// The task rows and effects of one key.
#[derive(Clone, Default)]
struct KeyTasks {
    rows: BTreeMap<TaskId, Rc<Task>>,
    effects: Vec<HandlerEffect>,
    written_on: Option<ReplicasetName>,
}

/// An action to take once a transaction is acknowledged.
#[derive(Clone, PartialEq)]
enum TaskAction {
    Respond(TaskId),
    Finish(Rc<Task>),
    Deliver(Rc<Task>),
    Unlink(TaskId),
}

#[derive(Default)]
pub struct Tasks {
    versions: BTreeMap<WriteId, Rc<KeyTasks>>,
    unacknowledged: BTreeMap<WriteId, Vec<TaskAction>>,
    /// Task requests that have not yet reached the master of their key.
    requests: BTreeMap<Key, Vec<TaskAction>>,
    /// For each follow-up, the task that submitted it.
    causes: BTreeMap<TaskId, TaskId>,
}

struct Transaction {
    key: Key,
    key_tasks: KeyTasks,
    now_us: i64,
    rng: Rng,
    defect: Option<Defect>,
    has_written: bool,
    /// The first half of the changes, which an injected bug commits as a separate transaction.
    first_half: Option<KeyTasks>,
    next: Vec<TaskAction>,
}

impl TaskStore for Transaction {
    fn now_us(&self) -> i64 {
        self.now_us
    }

    fn random(&mut self) -> i64 {
        self.rng.next_u64() as i64
    }

    fn get(&mut self, id: TaskId) -> Result<Option<Task>> {
        let row = || self.key_tasks.rows.get(&id).map(|task| Task::clone(task));
        (id.home as Key == self.key).then(row).ok_or_else(|| Error::new(Code::WrongBucket, "another key"))
    }

    fn write(&mut self, old: Option<&Task>, new: Option<&Task>) -> Result<()> {
        if let (Some(Defect::CommitsDoneSeparately), Some(TaskState::Done))
        | (Some(Defect::CommitsCursorSeparately), Some(TaskState::Cursor)) = (self.defect, new.map(|new| new.state))
        {
            self.first_half = Some(self.key_tasks.clone());
        }
        old.and_then(|old| self.key_tasks.rows.remove(&old.id()));
        self.key_tasks.rows.extend(new.map(|new| (new.id(), Rc::new(new.clone()))));
        self.has_written = true;
        Ok(())
    }

    fn admit(&mut self, _: &Task) -> Result<i64> {
        Ok(self.now_us)
    }
}

fn home(key: Key) -> Option<HashedShardingKey> {
    Some(HashedShardingKey { table: 1, hash: key, scope: key })
}

impl Transaction {
    fn new_task(&mut self, name: &str, key: Key, idempotency_key: Option<u64>) -> Task {
        let policy =
            TaskPolicy { at_most_once: idempotency_key.map(|number| number % 3 == 1), ..TaskPolicy::default() };
        let idempotency_key = idempotency_key.map(|number| number.to_string());
        let submission = Submission { task: name.into(), idempotency_key, ..Submission::default() };
        submission.into_task(&policy, home(key), 1, self.now_us, [0, self.random()])
    }

    /// Submits a new task, or resubmits a recent one, as a client would.
    fn submit(&mut self, newest: u64) -> Result<()> {
        let number = newest.saturating_sub(self.rng.range(0, 6));
        let task = self.new_task(if number.is_multiple_of(3) { CAUSE } else { CLAIMED }, self.key, Some(number));
        rules::submit(self, &task).map(|task| self.next.push(TaskAction::Respond(task.id())))
    }

    fn fire(&mut self) -> Result<()> {
        let submission = Submission { task: TICK.into(), ..Submission::default() };
        let timing = Timing::Every { interval_ms: PERIOD_MS };
        let schedule = Schedule { submission, timing, missed: MissedPolicy::All, overlap: true, owner: 1, since_us: 0 };
        ScheduleRunner::new(TICK, schedule.into(), home(self.key))?.fire(self, &TaskPolicy::default()).map(drop)
    }

    /// Performs the master's next action for one task row.
    fn advance_task(&mut self, task: Rc<Task>, causes: &mut BTreeMap<TaskId, TaskId>) -> Result<()> {
        match (task.state, task.name.as_str()) {
            (TaskState::Outgoing, _) => self.next.push(TaskAction::Deliver(task)),
            (TaskState::Waiting, CLAIMED) => {
                let (worker, nonce) = (Worker { name: "w".into(), incarnation: None }, self.random());
                let started = rules::start_attempt(self, &task, &worker, nonce, Some(LEASE_MS))?;
                self.next.push(TaskAction::Finish(started.into()));
            }
            (TaskState::Waiting, name) => {
                self.key_tasks.effects.extend(causes.get(&task.id()).map(|cause| (*cause, true)));
                if name == CAUSE {
                    let target = self.rng.range(0, KEY_COUNT);
                    let follow_up = self.new_task(FOLLOW_UP, target, None);
                    causes.insert(follow_up.id(), task.id());
                    self.key_tasks.effects.push((task.id(), false));
                    rules::submit_follow_ups(self, task.id(), std::slice::from_ref(&follow_up))?;
                    let outgoing =
                        self.key_tasks.rows.values().find(|row| row.follow_up_sender_row_id() == Some(follow_up.id()));
                    self.next.extend(outgoing.cloned().map(TaskAction::Deliver));
                }
                rules::complete(self, &task, rules::as_attempt_without_claim(&task), vec![0xc0])?;
            }
            _ => _ = rules::apply_timers(self, Task::clone(&task))?,
        }
        Ok(())
    }
}

fn is_open(task: &&Rc<Task>) -> bool {
    !task.state.is_finished() && task.state != TaskState::Cursor
}

impl World {
    fn key_tasks(&self, number: u64, key: Key) -> Option<&Rc<KeyTasks>> {
        self.nodes
            .get(&number)?
            .process()?
            .store
            .writes_of_key(key)
            .iter()
            .rev()
            .find_map(|id| self.tasks.versions.get(id))
    }

    /// Runs one task transaction on the master of a random key.
    pub fn work_on_tasks(&mut self) -> CheckResult {
        let key = self.rng.range(0, KEY_COUNT);
        let Some(number) = self.pick_server(key) else { return Ok(()) };
        let writes = self
            .process(number)
            .filter(|process| process.may_read_and_write(key).1 && process.acks.rules.has_enough_in_sync(true));
        let Some(replicaset) = writes.and_then(|process| Some(process.catalog_entry()?.replicaset.clone())) else {
            return Ok(());
        };
        let (mut desk, defect) =
            (self.key_tasks(number, key).map(|desk| KeyTasks::clone(desk)).unwrap_or_default(), self.options.defect);
        if desk.written_on.replace(replicaset.clone()) != Some(replicaset) && defect == Some(Defect::ForgetsKeys) {
            desk.rows.retain(|_, task| task.digest.is_none() || !task.state.is_finished());
        }
        // Wall clocks differ between machines, and jump back and forth.
        let now_us = self.now_us as i64 + ((number + self.now_us / 4_000_000) % 4) as i64 * SECOND_US;
        let rng = Rng::new(self.rng.next_u64());
        let mut tx = Transaction {
            key,
            key_tasks: desk,
            now_us,
            rng,
            defect,
            has_written: false,
            first_half: None,
            next: vec![],
        };
        match self.rng.range(if self.is_healed() { 2 } else { 0 }, 8) {
            0 => tx.submit(self.now_us / 500_000).map_err(error_text)?,
            1 => tx.fire().map_err(error_text)?,
            2..=4 => self.take_request(&mut tx)?,
            _ => {
                let open: Vec<Rc<Task>> = tx.key_tasks.rows.values().filter(is_open).cloned().collect();
                self.rng
                    .pick(&open)
                    .map_or(Ok(()), |task| tx.advance_task(task.clone(), &mut self.tasks.causes))
                    .map_err(error_text)?;
            }
        }
        self.commit(number, tx)
    }

    /// Handles a random pending request, so that requests are reordered and sometimes duplicated.
    fn take_request(&mut self, tx: &mut Transaction) -> CheckResult {
        let Some(requests) = self.tasks.requests.get_mut(&tx.key).filter(|all| !all.is_empty()) else { return Ok(()) };
        let at = self.rng.range(0, requests.len() as u64) as usize;
        match if self.rng.chance(1, 8) { requests[at].clone() } else { requests.swap_remove(at) } {
            TaskAction::Deliver(row) => rules::insert_follow_up_task(tx, &row)
                .map(|()| tx.next.push(TaskAction::Unlink(row.id())))
                .map_err(error_text),
            TaskAction::Unlink(id) => rules::finish_delivery(tx, id).map_err(error_text),
            TaskAction::Finish(claimed) => {
                let row = match claimed.token() {
                    Some(token) if tx.defect != Some(Defect::IgnoresTokens) => rules::find_by_token(tx, token),
                    _ => rules::find(tx, claimed.id()),
                };
                let Some(row) = row.ok().filter(|row| row.state != TaskState::Done) else { return Ok(()) };
                self.invariants.once.check_attempt_is_current(&claimed, &row)?;
                tx.key_tasks.effects.push((row.id(), false));
                rules::complete(tx, &row, row.clone(), vec![0xc0]).map(drop).map_err(error_text)
            }
            TaskAction::Respond(_) => Ok(()),
        }
    }

    fn commit(&mut self, number: u64, mut tx: Transaction) -> CheckResult {
        if !tx.has_written && tx.next.is_empty() {
            return Ok(());
        }
        for desk in tx.first_half.into_iter().chain([tx.key_tasks]) {
            self.calls += 1;
            self.tasks.versions.insert(self.calls, Rc::new(desk));
            self.append_write_to_key(number, tx.key, self.calls);
        }
        let is_early = |next: &mut TaskAction| {
            matches!(
                (tx.defect, next),
                (Some(Defect::RunsEarly), TaskAction::Finish(_)) | (Some(Defect::SendsEarly), TaskAction::Deliver(_))
            )
        };
        tx.next.extract_if(.., is_early).try_for_each(|next| self.run_task_action(next))?;
        self.tasks.unacknowledged.insert(self.calls, tx.next);
        Ok(())
    }

    /// Runs the follow-up actions of a write that is now on all in-sync members.
    pub fn on_task_write_acknowledged(&mut self, id: WriteId) -> CheckResult {
        self.tasks.unacknowledged.remove(&id).into_iter().flatten().try_for_each(|next| self.run_task_action(next))
    }

    fn run_task_action(&mut self, next: TaskAction) -> CheckResult {
        let to = match &next {
            TaskAction::Respond(id) => {
                self.invariants.once.record_acknowledged(*id);
                return Ok(());
            }
            TaskAction::Finish(task) => self.invariants.once.check_task_start(task).map(|()| task.id())?,
            TaskAction::Deliver(outgoing) => {
                outgoing.follow_up_sender_row_id().ok_or("a follow-up has no destination")?
            }
            TaskAction::Unlink(id) => *id,
        };
        // Allow duplicate requests only while faults are injected: the outbox resends only after a lost response.
        let (may_repeat, requests) = (!self.is_healed(), self.tasks.requests.entry(to.home as Key).or_default());
        if may_repeat || !requests.contains(&next) {
            requests.push(next);
        }
        Ok(())
    }

    /// Returns the masters' task data for all keys; None while some key has no master.
    fn all_key_tasks(&self) -> Option<Vec<Rc<KeyTasks>>> {
        let master = |key| self.nodes.values().find(|node| self.serves_reads_of_key(node, key));
        (0..KEY_COUNT).map(|key| Some(self.key_tasks(master(key)?.number, key).cloned().unwrap_or_default())).collect()
    }

    /// Describes the unfinished task work, if there is any.
    pub fn describe_unfinished_tasks(&self) -> Option<String> {
        let Some(desks) = self.all_key_tasks() else { return Some("a key of tasks has no master".into()) };
        let open = desks.iter().flat_map(|desk| desk.rows.values()).filter(is_open).count();
        let requests: usize = self.tasks.requests.values().map(Vec::len).sum();
        (open + requests > 0).then(|| format!("{open} tasks are unfinished, and {requests} requests are in flight"))
    }

    /// Runs the final checks of tasks and schedules.
    pub fn check_tasks(&mut self) -> CheckResult {
        let desks = self.all_key_tasks().unwrap_or_default();
        for desk in &desks {
            let ticks = desk.rows.values().filter(|task| task.name == TICK);
            let periods: Vec<&str> = ticks.clone().filter_map(|task| task.idempotency_key.as_deref()).collect();
            let last_us = ticks.clone().find(|task| task.state == TaskState::Cursor).map_or(0, |cursor| cursor.at_us);
            self.invariants
                .once
                .check_one_task_per_period(&periods, (last_us / (PERIOD_MS as i64 * MILLISECOND_US)) as usize)?;
        }
        let rows: Vec<&Task> = desks.iter().flat_map(|desk| desk.rows.values()).map(Rc::as_ref).collect();
        let effects: Vec<HandlerEffect> = desks.iter().flat_map(|desk| desk.effects.clone()).collect();
        self.report.tasks = rows.iter().filter(|task| task.state == TaskState::Done).count() as u64;
        self.invariants.once.check_final(&rows, &effects, |task| task.name == CAUSE)
    }
}

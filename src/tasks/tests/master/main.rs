//! Tests of the state transitions, the task index and schedules on an in-memory master.

mod schedules;
mod task_index;

use model::{Code, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tasks::rules::{self, Interruption, TaskFailure, TaskStore};
use tasks::{HashedShardingKey, SECOND_US, Submission, Task, TaskId, TaskIndex, TaskPolicy, TaskState, Worker};

const BUCKETS: u32 = 4;

/// Every write is acknowledged at once.
struct Master {
    rows: BTreeMap<TaskId, Task>,
    index: TaskIndex,
    now_us: i64,
    random: i64,
}

impl TaskStore for Master {
    fn now_us(&self) -> i64 {
        self.now_us
    }

    fn random(&mut self) -> i64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.random
    }

    fn get(&mut self, id: TaskId) -> Result<Option<Task>> {
        Ok(self.rows.get(&id).cloned())
    }

    fn write(&mut self, old: Option<&Task>, new: Option<&Task>) -> Result<()> {
        assert_eq!(self.rows.remove(&old.or(new).unwrap().id()).as_ref(), old);
        self.index.on_row_change(old, new);
        if let Some(new) = new {
            let mut tuple = Vec::new();
            new.write_tuple(&mut tuple)?;
            self.rows.insert(new.id(), Task::from_tuple(&tuple)?);
            if new.state == TaskState::Waiting && new.at_us == 0 {
                self.index.mark_runnable(new);
            }
        }
        Ok(())
    }

    fn admit(&mut self, task: &Task) -> Result<i64> {
        self.index.admit(task, 0, self.now_us)
    }
}

impl Master {
    fn new() -> Master {
        let mut master = Master { rows: BTreeMap::new(), index: TaskIndex::new(BUCKETS), now_us: SECOND_US, random: 1 };
        master.read_all();
        master
    }

    /// Loads one more row into the index; false if none is left.
    fn read_one(&mut self) -> bool {
        let Some((bucket, behind)) = self.index.next_load_position() else { return false };
        let row = self.rows.values().find(|task| task.id() > behind && task.id().bucket(BUCKETS) == bucket);
        self.index.load_next_row(bucket, row);
        row.filter(|task| task.state == TaskState::Waiting && task.at_us == 0)
            .inspect(|task| self.index.mark_runnable(task));
        true
    }

    fn read_all(&mut self) {
        self.index.set_owned_buckets(|_| true);
        while self.read_one() {}
    }

    fn submit(&mut self, key: u64, mut options: Value) -> Result<Task, Code> {
        options["task"] = "t".into();
        let (submission, random) = (Submission::read(&packed(&options)).unwrap(), [0, self.random()]);
        let task = submission.into_task(
            &TaskPolicy::default(),
            Some(HashedShardingKey { table: 1, hash: key, scope: key }),
            1,
            self.now_us,
            random,
        );
        rules::submit(self, &task).map_err(|error| error.code)
    }

    fn start(&mut self, task: &Task) -> Task {
        let nonce = self.random();
        rules::start_attempt(self, task, &Worker { name: "i1".into(), incarnation: Some(1) }, nonce, None).unwrap()
    }

    fn complete(&mut self, task: &Task) -> Task {
        rules::complete(self, task, rules::as_attempt_without_claim(task), vec![0xc0]).unwrap()
    }

    fn next(&mut self) -> Option<Task> {
        let mut offers = std::iter::from_fn(|| self.index.take_next_runnable(|_, _| true, |_| 0));
        offers.find_map(|offer| self.rows.get(&offer.id).filter(|task| offer.matches(task)).cloned())
    }

    /// Whether a row still exists after this many more seconds.
    fn keeps(&mut self, task: &Task, seconds: i64) -> bool {
        self.now_us += seconds * SECOND_US;
        rules::apply_timers(self, self.rows[&task.id()].clone()).unwrap().is_some()
    }
}

fn packed(value: &Value) -> Vec<u8> {
    rmp_serde::to_vec(value).unwrap()
}

#[test]
fn the_task_table_has_a_column_for_each_task_field() {
    let mut tuple = Vec::new();
    Task::default().write_tuple(&mut tuple).unwrap();
    let columns = tasks::table::definition("default".into()).columns;
    assert_eq!(model::options::items(&tuple).unwrap().len(), 1 + columns.len());
}

#[test]
fn retries_back_off_from_a_second_to_an_hour_and_dead_tasks_are_kept_for_a_week() {
    let mut master = Master::new();
    let (mut task, mut pauses) = (master.submit(1, json!({})).unwrap(), Vec::new());
    while task.state == TaskState::Waiting {
        pauses.push((task.at_us - master.now_us) / SECOND_US);
        task =
            rules::fail(&mut master, &task, rules::as_attempt_without_claim(&task), &TaskFailure::default()).unwrap();
    }
    assert_eq!((task.state, task.attempt, pauses[1]), (TaskState::Dead, 10, 1));
    assert!(pauses.is_sorted() && (2_880..=3_600).contains(&pauses[9]), "{pauses:?}");
    assert!(master.keeps(&task, 7 * 86_400 - 1) && !master.keeps(&task, 1));
}

#[test]
fn a_finished_task_with_an_idempotency_key_is_kept_for_a_day_outside_the_history() {
    let mut master = Master::new();
    let task = master.submit(1, json!({"idempotency_key": "k", "args": [1]})).unwrap();
    assert!(master.keeps(&task, 100 * 86_400));
    let done = master.complete(&task);
    assert!(master.keeps(&task, 86_399) && master.index.history.count() == 0);
    assert_eq!(master.submit(1, json!({"idempotency_key": "k", "args": [1.0]})), Ok(done));
    assert_eq!(master.submit(1, json!({"idempotency_key": "k", "args": ["1"]})), Err(Code::IdempotencyMismatch));
    assert!(!master.keeps(&task, 1));
}

#[test]
fn arguments_may_contain_integers_beyond_the_range_of_sql() {
    let (mut master, order) = (Master::new(), |number: u64| json!({"idempotency_key": "k", "args": [number]}));
    let task = master.submit(1, order(u64::MAX)).unwrap();
    assert_eq!(master.submit(1, order(u64::MAX)), Ok(task));
    assert_eq!(master.submit(1, order(u64::MAX - 1)), Err(Code::IdempotencyMismatch));
}

#[test]
fn a_task_runs_alone_after_two_crashes_and_is_dead_after_the_third() {
    let mut master = Master::new();
    let mut task = master.submit(1, json!({"attempts": 1})).unwrap();
    for is_suspect in [false, false, true] {
        assert_eq!((task.state, task.is_crash_suspect()), (TaskState::Waiting, is_suspect));
        let started = master.start(&task);
        task = rules::interrupt(&mut master, &started, Interruption::WorkerDied).unwrap();
    }
    assert_eq!((task.state, task.token()), (TaskState::Dead, None));
}

#[test]
fn a_claim_that_reached_no_worker_is_fully_undone() {
    let mut master = Master::new();
    let task = master.submit(1, json!({"semantics": "at_most_once"})).unwrap();
    let token = master.start(&task).token().unwrap();
    assert_eq!(master.index.tokens_of_claim(token.nonce), Ok(vec![token]));
    rules::undo_start(&mut master, token).unwrap();
    assert_eq!(master.next(), Some(task));
}

#[test]
fn a_follow_up_is_not_deleted_while_it_may_be_delivered_again() {
    let mut master = Master::new();
    let outgoing =
        Task { state: TaskState::Outgoing, ..Task::default() }.with_linked_task(Some(TaskId { home: 1, number: 2 }));
    rules::insert_follow_up_task(&mut master, &outgoing).unwrap();
    let task = master.next().unwrap();
    master.complete(&task);
    assert!(master.keeps(&task, 100 * 86_400) && master.index.history.count() == 0);
    rules::insert_follow_up_task(&mut master, &outgoing).unwrap();
    assert_eq!(master.next(), None);
    rules::finish_delivery(&mut master, task.id()).unwrap();
    assert_eq!(master.index.history.count(), 1);
}

#[test]
fn a_postponed_attempt_is_not_counted_and_does_not_increase_the_backoff() {
    let mut master = Master::new();
    let mut task = master.submit(1, json!({"attempts": 2})).unwrap();
    let later = TaskFailure { retry_after_ms: Some(0), is_postponed: true, ..TaskFailure::default() };
    let failure = TaskFailure { message: "no".into(), ..TaskFailure::default() };
    for failure in std::iter::repeat_n(&later, 20).chain([&failure]) {
        task = rules::fail(&mut master, &task, rules::as_attempt_without_claim(&task), failure).unwrap();
    }
    assert_eq!((task.state, task.attempt, (task.at_us - master.now_us) / SECOND_US), (TaskState::Waiting, 21, 1));
    task = rules::fail(&mut master, &task, rules::as_attempt_without_claim(&task), &failure).unwrap();
    let failed: Vec<u32> = task.details.as_ref().unwrap().errors.iter().map(|failed| failed.attempt).collect();
    assert_eq!((task.state, failed), (TaskState::Dead, vec![21, 22]));
    assert_eq!(rules::retry(&mut master, &task).unwrap().attempts_max, 2);
}

#[test]
fn a_cancelling_task_becomes_cancelled_however_its_attempt_ends() {
    type End = fn(&mut Master, &Task) -> Result<()>;
    let ends: [End; 4] = [
        |master, task| rules::interrupt(master, task, Interruption::Released).map(drop),
        |master, task| rules::interrupt(master, task, Interruption::WorkerDied).map(drop),
        |master, task| rules::fail(master, task, task.clone(), &TaskFailure::default()).map(drop),
        |master, task| rules::undo_start(master, task.token().unwrap()),
    ];
    for end in ends {
        let mut master = Master::new();
        let task = master.submit(1, json!({})).unwrap();
        let started = master.start(&task);
        let marked = rules::begin_cancel(&mut master, &started).unwrap();
        assert_eq!(marked.state, TaskState::Running);
        end(&mut master, &marked).unwrap();
        assert_eq!((master.rows[&task.id()].state, master.rows[&task.id()].token()), (TaskState::Cancelled, None));
    }
}

#[test]
fn follow_ups_for_an_ordered_queue_are_delivered_in_order_even_after_a_failover() {
    let settings = [("line".to_owned(), tasks::Queue { ordered: true, waiting_max: 1, ..Default::default() })].into();
    let mut master = Master::new();
    master.index.configure(&settings);
    master.read_all();
    let task = |number| Task { home: 1, number, queue: Some("line".into()), ..Task::default() };
    rules::submit_follow_ups(&mut master, TaskId { home: 2, number: 0 }, &(0..30).map(task).collect::<Vec<_>>())
        .unwrap();
    master.index = TaskIndex::new(BUCKETS);
    master.index.configure(&settings);
    master.read_all();
    for number in 1..30 {
        let due = master.index.deliveries.take(master.now_us, usize::MAX);
        let may_leave = |id: &TaskId| master.index.next_deliveries(&master.rows[id], 0).unwrap().is_some();
        let [first] = due.into_iter().filter(may_leave).collect::<Vec<_>>()[..] else { panic!("not one is the first") };
        assert_eq!(master.rows[&first].link_number, Some(number));
        rules::finish_delivery(&mut master, first).unwrap();
    }
}

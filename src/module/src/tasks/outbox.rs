//! The outbox: delivers follow-up tasks exactly once, from the bucket of the task that submitted them to their own.
//!
//! ```text
//! 1. source master   once the outgoing row is replicated, delivers it repeatedly until it gets a response
//! 2. target master   writes the task under its id, linked to the outgoing row; a repeated delivery finds it
//! 3. source master   deletes the outgoing row
//! 4. target master   once the task has ended, sees that the outgoing row is deleted: no new delivery can begin
//! 5. target master   after a delay no delivery is in flight either; removes the link, and the task may be deleted
//! ```
//!
//! Follow-ups for the same key in an ordered queue are delivered in order: see `TaskIndex::followers`.

use super::batch;
use super::master::TaskMaster;
use super::timers;
use crate::host::concurrently;
use crate::host::{Deadline, clock, failpoint, logical_clock};
use crate::router;
use catalog::op::FORMAT_WITH_OPERATIONS;
use model::access::ADMIN;
use model::msgpack::Reader;
use model::{Code, Error, ReplicasetName, Result, Timestamp};
use tasks::request::Request;
use tasks::rules::{self, TaskStore};
use tasks::{MILLISECOND_US, SECOND_US, Task, TaskId, TaskState};
use wire::message::decode;

pub const DELIVERIES_MAX: usize = 128;
const SEND_MS: u64 = 2_000;
const IN_FLIGHT_US: i64 = 60 * SECOND_US;
/// The pause after a failure is a quarter of the follow-up's age, within these limits.
const PAUSE_MIN_US: i64 = 50 * MILLISECOND_US;
const PAUSE_MAX_US: i64 = 10 * SECOND_US;

pub fn run(master: &'static TaskMaster, ids: Vec<TaskId>) -> Result<()> {
    deliver(master, ids.clone()).inspect_err(|_| ids.iter().for_each(|id| postpone(master, *id, PAUSE_MIN_US)))
}

fn postpone(master: &TaskMaster, id: TaskId, pause_us: i64) {
    let mut index = master.index.borrow_mut();
    if index.owns(id) {
        index.deliveries.set(clock::wall_us() + pause_us, id);
    }
}

/// Reads the rows of undelivered follow-up tasks, and waits until all members in sync have them; None for deleted rows.
fn read(master: &'static TaskMaster, ids: Vec<TaskId>) -> Result<Vec<Option<Task>>> {
    batch::run_jobs(master, ids.len(), move |batch, at| batch.run_subtransaction(|part| part.get(ids[at])))?
        .into_iter()
        .collect()
}

/// Groups the outbox rows that can be delivered now into sequences. Each sequence is sent in order, concurrently with
/// the others.
fn lines(master: &'static TaskMaster, ids: Vec<TaskId>) -> Result<Vec<Vec<Task>>> {
    let mut heads = Vec::new();
    for row in read(master, ids)?.into_iter().flatten() {
        let followers = master.index.borrow().next_deliveries(&row, DELIVERIES_MAX);
        match followers {
            Ok(followers) => heads.extend(followers.map(|followers| (row, followers))),
            Err(_) => postpone(master, row.id(), PAUSE_MIN_US),
        }
    }
    let share = DELIVERIES_MAX / heads.len().max(1);
    heads.iter_mut().for_each(|(_, followers)| followers.truncate(share));
    let mut rows = read(master, heads.iter().flat_map(|(_, followers)| followers).copied().collect())?.into_iter();
    let line = |(head, followers): (Task, Vec<TaskId>)| -> Vec<Task> {
        std::iter::once(head).chain(rows.by_ref().take(followers.len()).flatten()).collect()
    };
    Ok(heads.into_iter().map(line).collect())
}

type DeliveryResults = Vec<(Task, Result<Vec<u8>>)>;

/// Delivers follow-up tasks in order, or checks whether a delivered task's outgoing row still exists. Stops at the
/// first failure.
fn send(line: Vec<Task>, from: &ReplicasetName, term: u64, deadline: Deadline) -> DeliveryResults {
    let mut answered: DeliveryResults = Vec::new();
    let has_clocks = crate::node::get().is_ok_and(|node| node.state().format >= FORMAT_WITH_OPERATIONS);
    for task in line {
        let clock = has_clocks.then(logical_clock::now);
        let request = match (task.state, task.follow_up_sender_row_id()) {
            (_, None) => continue,
            (TaskState::Outgoing, _) => {
                Request::Deliver { outgoing: task.clone().into(), from: from.clone(), term, clock }
            }
            (_, Some(outgoing)) => Request::Exists(outgoing),
        };
        answered.push((task, router::get().and_then(|router| router.task_request(ADMIN, &request, deadline))));
        if answered.last().is_some_and(|(_, answer)| answer.is_err()) {
            break;
        }
    }
    answered
}

fn deliver(master: &'static TaskMaster, mut ids: Vec<TaskId>) -> Result<()> {
    let deposed = || Error::new(Code::NoMaster, "this instance is not the master any more");
    let (me, term) = master.node.instance_record().zip(master.node.master_term()).ok_or_else(deposed)?;
    let mut finished: Vec<TaskId> = ids.extract_if(.., |id| master.index.borrow_mut().confirmed.remove(id)).collect();
    let (lines, deadline) = (lines(master, ids)?, Deadline::after_ms(SEND_MS));
    let work = |line: Vec<Task>| -> concurrently::Task<DeliveryResults> {
        let from = me.replicaset.clone();
        Box::new(move || send(line, &from, term, deadline))
    };
    let answered = concurrently::run("pico_follow_ups", DELIVERIES_MAX, lines.into_iter().map(work).collect())?;
    failpoint::trigger("task.delivered");
    for (task, answer) in answered.into_iter().flatten() {
        match answer {
            Ok(answer) if task.state == TaskState::Outgoing => {
                decode::<Option<Timestamp>>(&answer)?.into_iter().for_each(logical_clock::observe);
                finished.push(task.id());
            }
            Ok(exists) if Reader::new(&exists).bool() == Ok(false) => {
                master.index.borrow_mut().confirmed.insert(task.id());
                postpone(master, task.id(), IN_FLIGHT_US);
            }
            _ => postpone(
                master,
                task.id(),
                ((clock::wall_us() - task.created_us) / 4).clamp(PAUSE_MIN_US, PAUSE_MAX_US),
            ),
        }
    }
    timers::run_for_each_task(master, finished, |part, id| rules::finish_delivery(part, id))
}

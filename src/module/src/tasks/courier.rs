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
use super::master::Master;
use super::timers;
use crate::host::side_by_side;
use crate::host::{Deadline, clock, failpoint};
use crate::router;
use model::access::ADMIN;
use model::msgpack::Reader;
use model::{Code, Error, ReplicasetName, Result};
use tasks::request::Request;
use tasks::rules::{self, Store};
use tasks::{Id, MS, SECOND, State, Task};

pub const ERRANDS_MAX: usize = 128;
const SEND_MS: u64 = 2_000;
const UNDER_WAY_US: i64 = 60 * SECOND;
/// The pause after a failure is a quarter of the follow-up's age, within these limits.
const PAUSE_MIN_US: i64 = 50 * MS;
const PAUSE_MAX_US: i64 = 10 * SECOND;

pub fn run(master: &'static Master, ids: Vec<Id>) -> Result<()> {
    carry(master, ids.clone()).inspect_err(|_| ids.iter().for_each(|id| postpone(master, *id, PAUSE_MIN_US)))
}

fn postpone(master: &Master, id: Id, pause_us: i64) {
    let mut index = master.agenda.borrow_mut();
    if index.owns(id) {
        index.errands.set(clock::wall_us() + pause_us, id);
    }
}

/// Reads the rows and waits until all members in sync have them; None for deleted rows.
fn read(master: &'static Master, ids: Vec<Id>) -> Result<Vec<Option<Task>>> {
    batch::run(master, ids.len(), move |batch, at| batch.attempt(|part| part.get(ids[at])))?.into_iter().collect()
}

/// Groups the rows that can be sent now into sequences. Each sequence is sent in order, concurrently with the others.
fn lines(master: &'static Master, ids: Vec<Id>) -> Result<Vec<Vec<Task>>> {
    let mut heads = Vec::new();
    for row in read(master, ids)?.into_iter().flatten() {
        let followers = master.agenda.borrow().followers(&row, ERRANDS_MAX);
        match followers {
            Ok(followers) => heads.extend(followers.map(|followers| (row, followers))),
            Err(_) => postpone(master, row.id(), PAUSE_MIN_US),
        }
    }
    let share = ERRANDS_MAX / heads.len().max(1);
    heads.iter_mut().for_each(|(_, followers)| followers.truncate(share));
    let mut rows = read(master, heads.iter().flat_map(|(_, followers)| followers).copied().collect())?.into_iter();
    let line = |(head, followers): (Task, Vec<Id>)| -> Vec<Task> {
        std::iter::once(head).chain(rows.by_ref().take(followers.len()).flatten()).collect()
    };
    Ok(heads.into_iter().map(line).collect())
}

type Answered = Vec<(Task, Result<Vec<u8>>)>;

/// Sends the requests of a sequence until one fails.
fn send(line: Vec<Task>, from: &ReplicasetName, term: u64, deadline: Deadline) -> Answered {
    let mut answered: Answered = Vec::new();
    for task in line {
        let request = match (task.state, task.link()) {
            (_, None) => continue,
            (State::Outgoing, _) => Request::Deliver { outgoing: task.clone().into(), from: from.clone(), term },
            (_, Some(outgoing)) => Request::Exists(outgoing),
        };
        answered.push((task, router::get().and_then(|router| router.ask(ADMIN, &request, deadline))));
        if answered.last().is_some_and(|(_, answer)| answer.is_err()) {
            break;
        }
    }
    answered
}

fn carry(master: &'static Master, mut ids: Vec<Id>) -> Result<()> {
    let deposed = || Error::new(Code::NoMaster, "this instance is not the master any more");
    let (me, term) = master.node.record().zip(master.node.master_term()).ok_or_else(deposed)?;
    let mut finished: Vec<Id> = ids.extract_if(.., |id| master.agenda.borrow_mut().confirmed.remove(id)).collect();
    let (lines, deadline) = (lines(master, ids)?, Deadline::after_ms(SEND_MS));
    let work = |line: Vec<Task>| -> side_by_side::Task<Answered> {
        let from = me.replicaset.clone();
        Box::new(move || send(line, &from, term, deadline))
    };
    let answered = side_by_side::run("pico_follow_ups", ERRANDS_MAX, lines.into_iter().map(work).collect())?;
    failpoint::reach("task.delivered");
    for (task, answer) in answered.into_iter().flatten() {
        match answer {
            Ok(_) if task.state == State::Outgoing => finished.push(task.id()),
            Ok(exists) if Reader::new(&exists).bool() == Ok(false) => {
                master.agenda.borrow_mut().confirmed.insert(task.id());
                postpone(master, task.id(), UNDER_WAY_US);
            }
            _ => postpone(
                master,
                task.id(),
                ((clock::wall_us() - task.created_us) / 4).clamp(PAUSE_MIN_US, PAUSE_MAX_US),
            ),
        }
    }
    timers::for_each(master, finished, |part, id| rules::unlink(part, id))
}

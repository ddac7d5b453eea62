//! Takes follow-ups from the bucket of their cause to their own, exactly once:
//!
//! ```text
//! cause's master   the outgoing row is acknowledged; it is delivered, again and again until that is answered
//! task's master    writes the task under its id, linked to the outgoing row: a second delivery finds it
//! cause's master   deletes the outgoing row
//! task's master    the task is over, and the outgoing row is found to be gone: no new delivery can begin
//! task's master    a while later none is under way either; the link is cut, and the task may be forgotten
//! ```

use super::batch;
use super::master::Master;
use super::timers;
use crate::host::{Deadline, clock, failpoint};
use crate::router;
use model::msgpack::Reader;
use model::{Code, Error, Result};
use tasks::request::Request;
use tasks::rules::{self, Store};
use tasks::{Id, MS, SECOND, State, Task};

pub const ERRANDS_MAX: usize = 128;
const SEND_MS: u64 = 2_000;
const UNDER_WAY_US: i64 = 60 * SECOND;
/// The pause after a failure is a quarter of the follow-up's age, within these.
const PAUSE_MIN_US: i64 = 50 * MS;
const PAUSE_MAX_US: i64 = 10 * SECOND;

pub fn run(master: &'static Master, ids: Vec<Id>) -> Result<()> {
    carry(master, ids.clone()).inspect_err(|_| ids.iter().for_each(|id| postpone(master, *id, PAUSE_MIN_US)))
}

fn postpone(master: &Master, id: Id, pause_us: i64) {
    let mut agenda = master.agenda.borrow_mut();
    if agenda.owns(id) {
        agenda.errands.set(clock::wall_us() + pause_us, id);
    }
}

fn carry(master: &'static Master, mut ids: Vec<Id>) -> Result<()> {
    let deposed = || Error::new(Code::NoMaster, "this instance is not the master any more");
    let (me, term) = master.node.record().zip(master.node.master_term()).ok_or_else(deposed)?;
    let mut finished: Vec<Id> = ids.extract_if(.., |id| master.agenda.borrow_mut().confirmed.remove(id)).collect();
    let rows = batch::run(master, ids.len(), move |batch, at| batch.attempt(|part| part.get(ids[at])))?;
    let rows: Vec<Task> = rows.into_iter().filter_map(Result::transpose).collect::<Result<_>>()?;
    let errand = |task: Task| {
        let request = match (task.state, task.link()?) {
            (State::Outgoing, _) => {
                Request::Deliver { outgoing: task.clone().into(), from: me.replicaset.clone(), term }
            }
            (_, outgoing) => Request::Exists(outgoing),
        };
        Some((task, request))
    };
    let (rows, requests): (Vec<Task>, Vec<Request>) = rows.into_iter().filter_map(errand).unzip();
    let answers = router::get()?.ask_all(requests, Deadline::after_ms(SEND_MS))?;
    failpoint::reach("task.delivered");
    for (task, answer) in rows.iter().zip(answers) {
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

//! Requests about tasks on their way to the masters of their buckets. What one loop turn has for a master travels in
//! parcels, each of which is one call and one transaction there.

use super::execute::master_of;
use super::{Master, Router, TableRoute, Target, peer};
use crate::host::side_by_side::{self, Task};
use crate::host::{Deadline, Event, door, fiber};
use crate::node::{self, schema_change};
use crud::retry::Failure;
use model::msgpack::write_array_len;
use model::table::TASK_ROWS;
use model::{Code, Error, Result, RoleId};
use serde_bytes::ByteBuf;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tasks::request::Request;
use wire::message::decode;

/// Takes pairs of who asks and a `Request`; returns `Answers`.
pub const DOOR: &str = "picodata.peer.tasks";
pub type Answers = Vec<Result<ByteBuf>>;

/// Few enough that the log and the replicas work on one parcel while the master runs the next.
const PARCEL_REQUESTS_MAX: usize = 64;
const FIBERS_MAX: usize = 256;
const PARCEL_BYTES_MAX: usize = 1 << 20;

/// Requests that leave together.
struct Parcel {
    target: Rc<Target>,
    requests: RefCell<Vec<u8>>,
    count: Cell<usize>,
    deadline: Cell<Deadline>,
    answers: RefCell<Option<Result<Answers, Failure>>>,
    answered: Event,
}

thread_local! {
    /// Those that have not left yet.
    static OPEN: RefCell<Vec<Rc<Parcel>>> = const { RefCell::new(Vec::new()) };
}

impl Parcel {
    fn open(target: &Rc<Target>, deadline: Deadline) -> Result<Rc<Parcel>> {
        let has_room = |parcel: &&Rc<Parcel>| {
            Rc::ptr_eq(&parcel.target, target)
                && parcel.count.get() < PARCEL_REQUESTS_MAX
                && parcel.requests.borrow().len() < PARCEL_BYTES_MAX
        };
        if let Some(parcel) = OPEN.with_borrow(|open| open.iter().find(has_room).cloned()) {
            return Ok(parcel);
        }
        let parcel = Rc::new(Parcel {
            target: Rc::clone(target),
            requests: RefCell::default(),
            count: Cell::new(0),
            deadline: Cell::new(deadline),
            answers: RefCell::default(),
            answered: Event::new()?,
        });
        let leaving = Rc::clone(&parcel);
        let ahead = OPEN.with_borrow(|open| open.iter().filter(|other| Rc::ptr_eq(&other.target, target)).count());
        // It runs after the fibers that are ready now, and a turn after the parcel before it.
        fiber::spawn("pico_parcel", move || {
            (0..ahead).for_each(|_| fiber::sleep_zero());
            leaving.leave();
        })?;
        OPEN.with_borrow_mut(|open| open.push(Rc::clone(&parcel)));
        Ok(parcel)
    }

    fn leave(self: Rc<Self>) {
        OPEN.with_borrow_mut(|open| open.retain(|other| !Rc::ptr_eq(other, &self)));
        let mut args = Vec::new();
        write_array_len(&mut args, self.count.get());
        args.append(&mut self.requests.take());
        let reply = call_master(&self.target, DOOR, &args, self.deadline.get());
        self.answers.replace(Some(reply.and_then(|reply| decode(&reply).map_err(Failure::NoAnswer))));
        self.answered.notify_all();
    }

    fn take_answer(&self, at: usize) -> Option<Result<Vec<u8>, Failure>> {
        Some(match self.answers.borrow_mut().as_mut()?.as_mut().map(|answers| answers.get_mut(at)) {
            Ok(Some(Ok(answer))) => Ok(std::mem::take(answer).into_vec()),
            Ok(Some(Err(error))) if error.code == Code::Unknown => Err(Failure::NoAnswer(error.clone())),
            Ok(Some(Err(error))) => Err(Failure::Refused(error.clone(), 0)),
            Ok(None) => Err(Failure::NoAnswer(Error::internal("a request about a task was not answered"))),
            Err(failure) => Err(failure.clone()),
        })
    }
}

/// Calls an RPC of a replicaset's master, which may be this instance.
pub fn call_master(target: &Target, name: &str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, Failure> {
    match master_of(target)? {
        Master::Here => {
            let door = door::find(name).ok_or_else(|| Failure::NotSent(door::not_open(name)))?;
            door.run(args).map_err(|error| Failure::Refused(error, 0))
        }
        Master::At(peer) => peer::call(peer, name, args, deadline),
    }
}

/// Sends a request to one replicaset, once.
pub fn send_to(target: &Rc<Target>, by: RoleId, request: &Request, deadline: Deadline) -> Result<Vec<u8>, Failure> {
    let parcel = Parcel::open(target, deadline).map_err(Failure::NotSent)?;
    let written = rmp_serde::encode::write(&mut *parcel.requests.borrow_mut(), &(by, request));
    written.map_err(|error| Failure::NotSent(Error::internal(format!("a request about a task: {error}"))))?;
    let at = parcel.count.replace(parcel.count.get() + 1);
    if deadline > parcel.deadline.get() {
        parcel.deadline.set(deadline);
    }
    parcel.answered.wait_until(deadline, "the task's master", || parcel.take_answer(at)).map_err(Failure::NoAnswer)?
}

impl Router {
    /// The table of tasks; None until something has needed it.
    pub fn task_table(&self) -> Option<Rc<TableRoute>> {
        self.snapshot.borrow().tasks.clone()
    }

    /// Makes the table of tasks if it is not there. Errors: those of a schema change.
    pub fn make_task_table(&self, deadline: Deadline) -> Result<()> {
        if self.task_table().is_some() {
            return Ok(());
        }
        let node = node::get()?;
        let founding =
            node.state().topology.tiers.values().find(|tier| tier.is_founding()).map(|tier| tier.name.clone());
        let table = tasks::table::definition(founding.unwrap_or_else(|| node.config.tier.as_str().into()));
        match schema_change::create_own(table, deadline) {
            Err(error) if error.code != Code::AlreadyExists => Err(error),
            _ => self.changed.wait_until(deadline, TASK_ROWS, || self.task_table().map(drop)),
        }
    }

    /// Has a request carried out where its bucket lives.
    ///
    /// Errors: the request's; `Timeout` when nothing was done; `Unknown` when that is not known.
    pub fn ask(&self, by: RoleId, request: &Request, deadline: Deadline) -> Result<Vec<u8>> {
        let mut may_have_written = false;
        let result = self.patiently(deadline, !request.is_repeatable(), || {
            let answer = self.send_to_home(by, request, deadline);
            may_have_written |= matches!(answer, Err(Failure::NoAnswer(_)))
                && !matches!(request, Request::Get(_) | Request::ScheduleStatus(_));
            answer
        });
        result.map_err(|error| match request {
            _ if !may_have_written || !(error.code.is_retryable() || error.code == Code::Unknown) => error,
            _ if request.is_repeatable() => Error::new(Code::Unknown, error.message).with_hint("repeat the call"),
            Request::Submit(task) => {
                error.with_hint(format!("look for task {}; with an idempotency key, repeat the call", task.id()))
            }
            _ => error,
        })
    }

    /// The same for many requests at once, as the cluster's own.
    pub fn ask_all(&'static self, requests: Vec<Request>, deadline: Deadline) -> Result<Vec<Result<Vec<u8>>>> {
        let ask =
            |request: Request| -> Task<_> { Box::new(move || self.ask(model::access::ADMIN, &request, deadline)) };
        side_by_side::run("pico_requests", FIBERS_MAX, requests.into_iter().map(ask).collect())
    }
}

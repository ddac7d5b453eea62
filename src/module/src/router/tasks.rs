//! Sends task requests to the masters of their buckets. The requests for one master in one event loop turn are grouped
//! into batches; each batch is one RPC and one transaction.

use super::execute::{master_of, request_kind};
use super::{MasterRoute, ReplicasetRoute, Router, TableRoute, peer};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, Event, endpoint, fiber};
use crate::node::{self, schema_change};
use crud::retry::AttemptFailure;
use model::msgpack::write_array_len;
use model::table::TASK_TABLE_NAME;
use model::{Code, Error, Result, RoleId};
use serde_bytes::ByteBuf;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tasks::request::Request;
use wire::message::decode;

/// Takes pairs of a caller and a `Request`; returns `Responses`.
pub const TASKS_RPC: &str = "picodata.peer.tasks";
/// The encoded result of each request of a batch, in their order.
pub type Responses = Vec<Result<ByteBuf>>;

/// Small enough that the WAL and the replicas process one batch while the master runs the next.
const BATCH_REQUESTS_MAX: usize = 64;
const FIBERS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Requests that are sent in one RPC.
struct RequestBatch {
    target: Rc<ReplicasetRoute>,
    requests: RefCell<Vec<u8>>,
    count: Cell<usize>,
    deadline: Cell<Deadline>,
    responses: RefCell<Option<Result<Responses, AttemptFailure>>>,
    completed: Event,
}

tx_local! {
    /// Batches that have not been sent yet.
    static OPEN: RefCell<Vec<Rc<RequestBatch>>> = const { RefCell::new(Vec::new()) };
}

impl RequestBatch {
    fn open(target: &Rc<ReplicasetRoute>, deadline: Deadline) -> Result<Rc<RequestBatch>> {
        let has_capacity = |batch: &&Rc<RequestBatch>| {
            Rc::ptr_eq(&batch.target, target)
                && batch.count.get() < BATCH_REQUESTS_MAX
                && batch.requests.borrow().len() < BATCH_BYTES_MAX
        };
        if let Some(batch) = OPEN.with_borrow(|open| open.iter().find(has_capacity).cloned()) {
            return Ok(batch);
        }
        let batch = Rc::new(RequestBatch {
            target: Rc::clone(target),
            requests: RefCell::default(),
            count: Cell::new(0),
            deadline: Cell::new(deadline),
            responses: RefCell::default(),
            completed: Event::new()?,
        });
        let to_send = Rc::clone(&batch);
        let ahead = OPEN.with_borrow(|open| open.iter().filter(|other| Rc::ptr_eq(&other.target, target)).count());
        // Send after the fibers that are ready now have run, and one event loop iteration after the previous batch to
        // this replicaset.
        fiber::spawn("pico_parcel", move || {
            (0..ahead).for_each(|_| fiber::sleep_zero());
            to_send.send();
        })?;
        OPEN.with_borrow_mut(|open| open.push(Rc::clone(&batch)));
        Ok(batch)
    }

    fn send(self: Rc<Self>) {
        OPEN.with_borrow_mut(|open| open.retain(|other| !Rc::ptr_eq(other, &self)));
        let mut args = Vec::new();
        write_array_len(&mut args, self.count.get());
        args.append(&mut self.requests.take());
        let reply = call_master(&self.target, TASKS_RPC, &args, self.deadline.get());
        self.responses.replace(Some(reply.and_then(|reply| decode(&reply).map_err(AttemptFailure::NoAnswer))));
        self.completed.notify_all();
    }

    fn take_response(&self, at: usize) -> Option<Result<Vec<u8>, AttemptFailure>> {
        Some(match self.responses.borrow_mut().as_mut()?.as_mut().map(|answers| answers.get_mut(at)) {
            Ok(Some(Ok(answer))) => Ok(std::mem::take(answer).into_vec()),
            Ok(Some(Err(error))) if error.code == Code::Unknown => Err(AttemptFailure::NoAnswer(error.clone())),
            Ok(Some(Err(error))) => Err(AttemptFailure::Refused(error.clone(), 0)),
            Ok(None) => Err(AttemptFailure::NoAnswer(Error::internal("a task request got no response"))),
            Err(failure) => Err(failure.clone()),
        })
    }
}

/// Calls an RPC of a replicaset's master, which may be this instance.
pub fn call_master(
    target: &ReplicasetRoute,
    name: &str,
    args: &[u8],
    deadline: Deadline,
) -> Result<Vec<u8>, AttemptFailure> {
    match master_of(target)? {
        MasterRoute::Local => {
            let endpoint =
                endpoint::find(name).ok_or_else(|| AttemptFailure::NotSent(endpoint::not_registered_error(name)))?;
            endpoint.run(args).map_err(|error| AttemptFailure::Refused(error, 0))
        }
        MasterRoute::Remote(peer, _) => peer::call(peer, name, args, deadline),
    }
}

/// Sends a request to one replicaset, once.
pub fn send_to(
    target: &Rc<ReplicasetRoute>,
    caller: RoleId,
    request: &Request,
    deadline: Deadline,
) -> Result<Vec<u8>, AttemptFailure> {
    let batch = RequestBatch::open(target, deadline).map_err(AttemptFailure::NotSent)?;
    let written = rmp_serde::encode::write(&mut *batch.requests.borrow_mut(), &(caller, request));
    written
        .map_err(|error| AttemptFailure::NotSent(Error::internal(format!("cannot encode a task request: {error}"))))?;
    let at = batch.count.replace(batch.count.get() + 1);
    if deadline > batch.deadline.get() {
        batch.deadline.set(deadline);
    }
    batch
        .completed
        .wait_until(deadline, "the task's master", || batch.take_response(at))
        .map_err(AttemptFailure::NoAnswer)?
}

impl Router {
    /// The task table; None until its first use.
    pub fn task_table(&self) -> Option<Rc<TableRoute>> {
        self.snapshot.borrow().tables.tasks.clone()
    }

    /// Creates the task table if it does not exist. Errors: those of a schema change.
    pub fn ensure_task_table(&self, deadline: Deadline) -> Result<()> {
        if self.task_table().is_some() {
            return Ok(());
        }
        let node = node::get()?;
        let founding =
            node.state().topology.tiers.values().find(|tier| tier.is_initial()).map(|tier| tier.name.clone());
        let table = tasks::table::definition(founding.unwrap_or_else(|| node.config.tier.as_str().into()));
        match schema_change::create_system_table(table, deadline) {
            Err(error) if error.code != Code::AlreadyExists => Err(error),
            _ => self.changed.wait_until(deadline, TASK_TABLE_NAME, || self.task_table().map(drop)),
        }
    }

    /// Runs a task request on the master that owns its bucket.
    ///
    /// Errors: those of the request; `Timeout` when nothing was done; `Unknown` when the outcome is unknown.
    pub fn task_request(&self, caller: RoleId, request: &Request, deadline: Deadline) -> Result<Vec<u8>> {
        let mut may_have_written = false;
        let result = self.with_retries(deadline, request_kind(!request.is_repeatable()), || {
            let answer = self.send_to_task_owner(caller, request, deadline);
            may_have_written |= matches!(answer, Err(AttemptFailure::NoAnswer(_)))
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

    /// Runs many task requests concurrently, as `admin`.
    pub fn run_task_requests(
        &'static self,
        requests: Vec<Request>,
        deadline: Deadline,
    ) -> Result<Vec<Result<Vec<u8>>>> {
        let ask = |request: Request| -> Task<_> {
            Box::new(move || self.task_request(model::access::ADMIN, &request, deadline))
        };
        concurrently::run("pico_requests", FIBERS_MAX, requests.into_iter().map(ask).collect())
    }
}

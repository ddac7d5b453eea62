//! Requests and replies between coordinators and participants. Each carries its sender's logical clock.

use super::drafts::TableCall;
use super::fibers::Fiber;
use crate::cluster::message::{CallId, Message};
use crate::cluster::node::{Process, number_of};
use crate::cluster::store::{Key, WriteId};
use crate::cluster::world::World;
use crate::invariants::history::RowVersion;
use crate::scenario::Defect;
use model::{Code, Error, ReplicasetName, Result, Timestamp, Validity};
use std::collections::BTreeSet;
use transactions::commit::Holdings;
use transactions::protocol::{Context, Request, Response, unexpected_response};

/// How long a caller waits beyond a request's deadline.
const GRACE_US: u64 = 100_000;

#[derive(Clone, Debug)]
pub enum Call {
    /// A request of the real protocol, other than `Work`.
    Protocol(Request),
    /// Appends to a row's list, or without a write locks the row FOR SHARE. Answered with the row as it was.
    Lock { context: Context, key: Key, write: Option<WriteId> },
    /// Reads rows, once the receiver has applied a Raft entry.
    Read { context: Option<Context>, keys: Vec<Key>, applied: u64 },
    /// Waits until the receiver has applied a Raft entry.
    CatchUp(u64),
    /// A request about a table that drafts change.
    Table(Option<Context>, TableCall),
}

#[derive(Clone, Debug)]
pub enum Answer {
    Protocol(Response),
    Rows(Vec<(Key, RowVersion)>, Validity),
    Space(BTreeSet<WriteId>),
}

impl Answer {
    pub fn into_response(self) -> Result<Response> {
        if let Self::Protocol(response) = self { Ok(response) } else { Err(unexpected_response()) }
    }
}

pub const DONE: Answer = Answer::Protocol(Response::Done);

#[derive(Clone, Debug)]
pub struct Reply {
    pub holdings: Holdings,
    pub answer: Result<Answer>,
}

#[derive(Clone, Debug)]
enum Body {
    Call { call: Call, timeout_us: u64 },
    Reply(Reply),
}

#[derive(Clone, Debug)]
pub struct Envelope {
    id: CallId,
    clock: Timestamp,
    body: Body,
}

impl Process {
    /// The machine of a replicaset's master, by this instance's catalog.
    ///
    /// Errors: `NoMaster`.
    pub fn master_of(&self, replicaset: &ReplicasetName) -> Result<u64> {
        let master = self.state.topology.replicasets.get(replicaset).and_then(|it| it.master.as_ref());
        master.map(|name| number_of(name.as_str())).ok_or_else(|| Error::new(Code::NoMaster, "no master"))
    }

    pub fn masters(&self) -> Vec<u64> {
        self.state.topology.replicasets.keys().filter_map(|name| self.master_of(name).ok()).collect()
    }
}

impl World {
    fn send_envelope(&mut self, from: u64, to: u64, id: CallId, body: Body) {
        let Some(process) = self.process(from) else { return };
        let envelope = Envelope { id, clock: process.transactions.clock, body };
        self.send(from, to, Message::Transaction(Box::new(envelope)));
    }

    pub fn on_transaction_message(&mut self, number: u64, from: u64, Envelope { id, clock, body }: Envelope) {
        let (now_us, has_clock) = (self.now_us, self.options.defect != Some(Defect::SendsNoClocks));
        let Some(process) = self.process(number) else { return };
        if has_clock {
            process.transactions.observe(clock);
        }
        match body {
            Body::Reply(reply) => _ = process.transactions.replies.entry(id).and_modify(|slot| *slot = Some(reply)),
            Body::Call { call, timeout_us } => self.spawn(number, async move |fiber| {
                let reply = fiber.serve(&call, now_us + timeout_us).await;
                fiber.log(|| format!("answers {call:?} of i{from} with {:?}", reply.answer));
                fiber.world(|world| world.send_envelope(number, from, id, Body::Reply(reply)));
            }),
        }
    }
}

impl Fiber {
    /// Sends requests concurrently. Returns their replies in the same order, with None for those that did not come.
    pub async fn call_all(&self, calls: Vec<(u64, Call)>, timeout_us: u64) -> Vec<Option<Reply>> {
        let (mut ids, deadline_us) = (Vec::new(), self.now_us() + timeout_us + GRACE_US);
        for (to, call) in calls {
            let id = self.world(World::next_call);
            self.process(|process| process.transactions.replies.insert(id, None));
            self.world(|world| world.send_envelope(self.number, to, id, Body::Call { call, timeout_us }));
            ids.push(id);
        }
        let are_answered =
            |it: &mut Process| ids.iter().all(|id| matches!(it.transactions.replies.get(id), Some(Some(_))));
        _ = self.wait_until(deadline_us, are_answered).await;
        self.process(|process| ids.iter().map(|id| process.transactions.replies.remove(id).flatten()).collect())
    }

    /// Like `call_all`, for requests of the real protocol. A missing reply is the error `Unknown`.
    pub async fn ask_all(&self, requests: Vec<(u64, Request)>, timeout_us: u64) -> Vec<Result<Answer>> {
        let calls = requests.into_iter().map(|(to, request)| (to, Call::Protocol(request))).collect();
        self.call_all(calls, timeout_us).await.into_iter().map(answer_of).collect()
    }

    pub async fn ask(&self, to: u64, request: Request, timeout_us: u64) -> Result<Answer> {
        answer_of(self.call_all(vec![(to, Call::Protocol(request))], timeout_us).await.pop().flatten())
    }
}

pub fn answer_of(reply: Option<Reply>) -> Result<Answer> {
    reply.ok_or_else(|| Error::new(Code::Unknown, "no answer"))?.answer
}

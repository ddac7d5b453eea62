//! Takes the values of ordered sequences from the Raft leader, so that they rise through whichever instance.
//!
//! The leader serves them from a leased range. Another instance has one request for a sequence in flight, and callers
//! that arrive meanwhile share the next one. It keeps no values, because those would be older than a later caller.
//!
//! With CACHE 1 it leases only the values of a request, and so its own callers share requests too.
//!
//! A deposed leader must not use its range once its successor uses a later one. So a leader serves only for
//! `CONFIRMED_NS` after it asked a majority to confirm it, and a new leader waits that long. As with the leases of
//! masters, some voter confirmed the old leader before it voted for the new one.

use super::sequences::{self, NUMBERS_MAX};
use crate::host::{Call, Deadline, Event, WaitOutcome, clock, fiber, guard};
use crate::node::{self, Node, TIMEOUT_DEFAULT};
use foldhash::HashMap;
use model::{Code, Error, RaftId, Result, Sequence, SequenceId};
use sql::cluster::sequence_exhausted;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use wire::message::{decode, encode};

pub const SEQUENCE_VALUES_RPC: &str = "picodata.peer.sequence_values";

const CONFIRMED_NS: u64 = 200_000_000;
/// The wait of a new leader, with 5% for clock drift.
const TAKEOVER_NS: u64 = CONFIRMED_NS + CONFIRMED_NS / 20;
/// How long a caller waits for a leader that does not answer before it looks for another one.
const RETRY_MS: u64 = 100;

/// One request to the leader, for the values of several callers.
struct Batch {
    count: Cell<usize>,
    values: OnceCell<Result<Vec<i64>>>,
    answered: Event,
}

/// A sequence, and the leader that is asked for its values.
type Source = (SequenceId, RaftId);

tx_local! {
    /// The last Raft term in which this instance was confirmed as the leader, and the time until which that holds.
    static CONFIRMED: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    /// The batches that are not sent yet. Each entry has a fiber that sends them.
    static QUEUES: RefCell<HashMap<Source, VecDeque<Rc<Batch>>>> = RefCell::default();
}

/// Returns the next values of an ordered sequence. Waits for a leader as long as an election may take.
///
/// Errors: as `sequences::next_values`.
pub(super) fn next_values(sequence: &Sequence, count: usize, deadline: Deadline) -> Result<Vec<i64>> {
    let (node, mut leader_by) = (node::get()?, None);
    loop {
        let taken = match node.raft.leader() {
            Some(leader) if leader == node.me.raft_id && sequence.is_ordered => {
                take_here(node, sequence.id, count, deadline)
            }
            Some(leader) => take_from(node, (sequence.id, leader), count, deadline),
            None => Err(no_leader_error()),
        };
        match taken {
            Ok(values) if values.len() < count => return Err(sequence_exhausted(sequence)),
            // A repeated request at worst leaves a gap.
            Err(error) if is_transient(error.code) && !deadline.has_passed() => {
                let until = *leader_by.get_or_insert_with(|| node.raft.leader_wait_deadline());
                let pause = deadline.min(Deadline::after_ms(RETRY_MS));
                if until.has_passed() || node.raft.changed.wait(pause) == WaitOutcome::Cancelled {
                    return Err(Error { code: Code::NoLeader, ..error });
                }
            }
            result => return result,
        }
    }
}

fn is_transient(code: Code) -> bool {
    matches!(code, Code::NoLeader | Code::Unreachable | Code::NotReady | Code::Unknown | Code::Timeout)
}

fn no_leader_error() -> Error {
    Error::new(Code::NoLeader, "the values of a sequence need a Raft leader, and there is none just now")
        .with_hint("check that most voters run and reach one another: picodata.status()")
}

fn take_here(node: &Node, id: SequenceId, count: usize, deadline: Deadline) -> Result<Vec<i64>> {
    let (began_ns, committed) = (clock::since_boot_ns(), node.raft.committed());
    // The caller may already have applied an entry that ends the range in use here, such as the rollback of a RESTART.
    // If this instance stops leading meanwhile, `confirm_term` refuses the call.
    node.raft.changed.wait_until(deadline, "numbers of a sequence", || {
        (node.raft.applied() >= committed || !node.raft.is_leader()).then_some(())
    })?;
    sequences::take_as_leader(id, count, || confirm_term(node, began_ns, deadline), deadline)
}

/// Returns this leader's term, once it is certain that no later leader had served values when a call began, and that no
/// earlier one serves a call that begins from now on.
fn confirm_term(node: &Node, began_ns: u64, deadline: Deadline) -> Result<u64> {
    loop {
        let leadership = node.raft.leadership().ok_or_else(no_leader_error)?;
        let (term, until_ns) = CONFIRMED.get();
        if term == leadership.term && began_ns < until_ns {
            return Ok(term);
        }
        let now_ns = clock::since_boot_ns();
        match (leadership.since_ns + TAKEOVER_NS).saturating_sub(now_ns) {
            0 => {
                node.catch_up(deadline)?;
                CONFIRMED.set(CONFIRMED.get().max((leadership.term, now_ns + CONFIRMED_NS)));
            }
            _ if fiber::is_cancelled() => return Err(Error::new(Code::Cancelled, "the call was cancelled")),
            left_ns => fiber::sleep(left_ns as f64 / 1e9),
        }
    }
}

fn take_from(node: &'static Node, source: Source, count: usize, deadline: Deadline) -> Result<Vec<i64>> {
    let has_sender = QUEUES.with_borrow(|queues| queues.contains_key(&source));
    let batch = open_batch(source, count)?;
    let first = batch.count.replace(batch.count.get() + count);
    if !has_sender {
        fiber::spawn("pico_sequence", move || send_batches(node, source))
            .inspect_err(|_| _ = QUEUES.with_borrow_mut(|queues| queues.remove(&source)))?;
    }
    while node.raft.leader() == Some(source.1) || batch.values.get().is_some() {
        let until = deadline.min(Deadline::after_ms(RETRY_MS));
        match batch.answered.wait_until(until, "numbers of a sequence", || batch.values.get()) {
            Ok(Ok(values)) => return Ok(values.iter().skip(first).take(count).copied().collect()),
            Ok(Err(error)) => return Err(error.clone()),
            Err(error) if error.code == Code::Timeout && !deadline.has_passed() => {}
            Err(error) => return Err(error),
        }
    }
    Err(no_leader_error())
}

/// Returns a batch that is not sent yet, and has room for `count` values.
fn open_batch(source: Source, count: usize) -> Result<Rc<Batch>> {
    QUEUES.with_borrow_mut(|queues| {
        let last = queues.get(&source).and_then(VecDeque::back);
        if let Some(batch) = last.filter(|batch| batch.count.get() + count <= NUMBERS_MAX) {
            return Ok(Rc::clone(batch));
        }
        let batch = Rc::new(Batch { count: Cell::new(0), values: OnceCell::new(), answered: Event::new()? });
        queues.entry(source).or_default().push_back(Rc::clone(&batch));
        Ok(batch)
    })
}

fn send_batches(node: &Node, source: Source) {
    while let Some(batch) = QUEUES.with_borrow_mut(|queues| queues.get_mut(&source)?.pop_front()) {
        _ = batch.values.set(guard::catch_panic(|| request(node, source.0, source.1, batch.count.get())));
        batch.answered.notify_all();
    }
    QUEUES.with_borrow_mut(|queues| queues.remove(&source));
}

fn request(node: &Node, id: SequenceId, leader: RaftId, count: usize) -> Result<Vec<i64>> {
    if leader == node.me.raft_id {
        return take_here(node, id, count, Deadline::after(TIMEOUT_DEFAULT));
    }
    let name = node.state().topology.instance_by_raft_id(leader).ok_or_else(no_leader_error)?.name.clone();
    decode(&node.request(&name, SEQUENCE_VALUES_RPC, &encode(&(id, count))?, Deadline::after(TIMEOUT_DEFAULT))?)
}

/// `picodata.peer.sequence_values(id, count)`: returns the next values, or fewer at the end of the sequence.
pub fn serve_sequence_values(call: &mut Call<'_>) -> Result<()> {
    let (id, count): (SequenceId, usize) = decode(call.args())?;
    let values = take_here(node::get()?, id, count.min(NUMBERS_MAX), Deadline::after(TIMEOUT_DEFAULT))?;
    call.reply(&encode(&values)?)
}

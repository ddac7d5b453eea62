//! Proposals and the fibers that wait for their outcome.

use super::deferred::DeferredWrites;
use super::machine::AppliedEntry;
use crate::host::{Deadline, Event, WaitOutcome};
use catalog::Outcome;
use consensus::LogPosition;
use model::{Code, Error, Result};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A committed proposal and its outcome.
#[derive(Clone, Debug)]
pub struct CommittedProposal {
    pub index: u64,
    pub outcome: Outcome,
    /// The result of a write to a global table.
    pub rows: Option<Result<Vec<u8>>>,
}

/// A slot for one result that one fiber waits for.
pub struct ResultSlot<T> {
    value: RefCell<Option<Result<T>>>,
    ready: Event,
}

impl<T> ResultSlot<T> {
    pub fn new() -> Result<Rc<Self>> {
        Ok(Rc::new(Self { value: RefCell::new(None), ready: Event::new()? }))
    }

    pub fn set(&self, value: Result<T>) {
        *self.value.borrow_mut() = Some(value);
        self.ready.notify_all();
    }

    /// Waits for the result; None when the deadline passes first.
    pub fn wait(&self, deadline: Deadline) -> Option<Result<T>> {
        loop {
            if let Some(value) = self.value.borrow_mut().take() {
                return Some(value);
            }
            if self.ready.wait(deadline) != WaitOutcome::Woken {
                return self.value.borrow_mut().take();
            }
        }
    }
}

type Reply = Rc<ResultSlot<CommittedProposal>>;

/// The proposals of this instance that have no outcome yet, by their index in the log.
#[derive(Default)]
pub struct Proposals {
    /// Proposals that are not applied yet, with the term that they were made in.
    pending: BTreeMap<u64, (u64, Reply)>,
    /// Applied proposals whose writes are deferred until their table is ready.
    deferred: BTreeMap<u64, (Outcome, Reply)>,
}

impl Proposals {
    pub fn add(&mut self, at: LogPosition, reply: Reply) {
        self.pending.insert(at.index, (at.term, reply));
    }

    /// Reports the outcome of applied entries to their proposers. A proposal fails if another leader's entry has taken
    /// its index.
    pub fn on_applied(&mut self, applied: Vec<AppliedEntry>) {
        for AppliedEntry { position: LogPosition { index, term }, outcome, rows, is_deferred: is_held } in applied {
            let Some((proposed_in, reply)) = self.pending.remove(&index) else { continue };
            match outcome {
                Some(outcome) if proposed_in == term && is_held => _ = self.deferred.insert(index, (outcome, reply)),
                Some(outcome) if proposed_in == term => reply.set(Ok(CommittedProposal { index, outcome, rows })),
                _ => reply
                    .set(Err(Error::new(Code::NoLeader, "another Raft leader took over before the change was made"))),
            }
        }
    }

    /// Reports the result of a deferred write to its proposer.
    pub fn on_deferred_written(&mut self, index: u64, rows: Result<Vec<u8>>) {
        if let Some((outcome, reply)) = self.deferred.remove(&index) {
            reply.set(Ok(CommittedProposal { index, outcome, rows: Some(rows) }));
        }
    }

    /// Fails the proposers of deferred writes that were discarded, because their table was truncated, dropped or
    /// replaced by a snapshot.
    pub fn fail_discarded(&mut self, held: &DeferredWrites) {
        let (waiting, discarded) =
            std::mem::take(&mut self.deferred).into_iter().partition(|(index, _)| held.has_entry(*index));
        self.deferred = waiting;
        let discarded: BTreeMap<u64, (Outcome, Reply)> = discarded;
        for (_, reply) in discarded.into_values() {
            let message = "the table was changed while the write waited for it, so the outcome of the write is unknown";
            reply.set(Err(Error::new(Code::Unknown, message)));
        }
    }

    /// Fails all proposers with `Unknown`.
    pub fn fail_all(&mut self, cause: &Error) {
        let made = std::mem::take(&mut self.pending).into_values().map(|(_, reply)| reply);
        let held = std::mem::take(&mut self.deferred).into_values().map(|(_, reply)| reply);
        for reply in made.chain(held) {
            let message = format!("it is not known whether the change will be made: {}", cause.message);
            reply.set(Err(Error::new(Code::Unknown, message)));
        }
    }
}

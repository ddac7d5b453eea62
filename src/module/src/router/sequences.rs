//! Allocates sequence values on this instance, from ranges that it has leased through the catalog.
//!
//! A lease is a Raft entry, so a value belongs to this instance alone before it is handed out. Unused values are lost
//! when the process exits: sequences have gaps, but never duplicates.
//!
//! `setval` and ALTER SEQUENCE begin a new epoch of the sequence, which ends its leases. They reach instances as
//! changes of privileges do (`access::latest`): they return when all that trust their own catalog have applied them,
//! and any other instance catches up before it uses a lease.
//!
//! Only the Raft leader leases the values of an ordered sequence, or of one with CACHE 1: see `ordered_sequences`.

use super::coordinator::StatementScope;
use super::ordered_sequences;
use crate::access::latest;
use crate::host::{Deadline, Event};
use crate::node::schema_change::{self, ClusterWait};
use crate::node::{self, Node};
use catalog::op::FORMAT_17;
use catalog::{Op, SequencePosition};
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, Error, Result, RoleId, Sequence, SequenceId};
use postgres::session::ClientSession;
use sql::cluster::sequence_exhausted;
use std::cell::{OnceCell, RefCell};
use std::collections::{HashMap, HashSet};

/// The most values that one statement can take.
pub(super) const NUMBERS_MAX: usize = 1_000_000;

/// The unused part of a range of sequence values that this instance has reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lease {
    from: i64,
    count: u32,
    increment: i64,
    epoch: u64,
    /// For an ordered sequence, the Raft term in which this instance took the lease as the leader.
    term: Option<u64>,
    /// Whether the sequence has a name. Users can neither change nor see that of a hidden key.
    is_named: bool,
}

struct Leases {
    left: RefCell<HashMap<SequenceId, Lease>>,
    /// Sequences for which a lease request is in flight; other fibers wait for it.
    asked: RefCell<HashSet<SequenceId>>,
    answered: Event,
}

tx_local! {
    static LEASES: OnceCell<&'static Leases> = const { OnceCell::new() };
}

fn leases() -> Result<&'static Leases> {
    LEASES.with(|cell| match cell.get() {
        Some(leases) => Ok(*leases),
        None => {
            let leases = Leases { left: RefCell::default(), asked: RefCell::default(), answered: Event::new()? };
            Ok(*cell.get_or_init(|| Box::leak(Box::new(leases))))
        }
    })
}

/// The next `count` numbers of a sequence; the last becomes the `currval` of `client`. Called on a fiber of the tx
/// thread.
///
/// Errors: `ValueOutOfRange` at the end of the sequence, `SchemaChanged` when it was dropped, `LimitExceeded`,
/// `Timeout`, `NoLeader`; numbers that were taken before the error are lost.
pub fn next_values(
    sequence: &Sequence,
    count: usize,
    statement: Option<&StatementScope>,
    client: Option<&ClientSession>,
    deadline: Deadline,
) -> Result<Vec<i64>> {
    if count > NUMBERS_MAX {
        let message = format!("a statement takes at most {NUMBERS_MAX} numbers of a sequence");
        return Err(Error::new(Code::LimitExceeded, message));
    }
    let target = LockTarget::Sequence(sequence.id);
    match statement {
        Some(statement) => statement.take_weak_lock(target, TableLockMode::RowExclusive, deadline)?,
        None => node::get()?.wait_for(deadline, "the lock of a sequence", |it| {
            (!it.transactions.blocks_writer(None, target)).then_some(())
        })?,
    }
    let spare = statement.map(|it| it.take_spare_numbers(sequence.id, epoch_of(sequence), count));
    let Some(mut numbers) = spare.filter(|spare| !spare.is_empty()) else {
        return new_values(sequence, count, client, deadline);
    };
    if numbers.len() < count {
        numbers.extend(new_values(sequence, count - numbers.len(), client, deadline)?);
    }
    Ok(numbers)
}

/// Lets the statement take these numbers again, which it has not used.
pub fn give_back(sequence: &Sequence, numbers: Vec<i64>, statement: &StatementScope) {
    statement.keep_spare_numbers(sequence.id, epoch_of(sequence), numbers);
}

fn epoch_of(sequence: &Sequence) -> Option<u64> {
    node::get().ok()?.state().running_sequence(sequence.id).map(|running| running.epoch)
}

fn new_values(
    sequence: &Sequence,
    count: usize,
    client: Option<&ClientSession>,
    deadline: Deadline,
) -> Result<Vec<i64>> {
    let is_uncached = sequence.cache == 1 && node::get()?.state().format >= FORMAT_17;
    if (sequence.is_ordered || is_uncached) && count > 0 {
        let numbers = ordered_sequences::next_values(sequence, count, deadline)?;
        if let Some((client, last)) = client.zip(numbers.last()) {
            client.sequence_values.record_taken(sequence.id, *last);
        }
        return Ok(numbers);
    }
    let (node, leases, id) = (node::get()?, leases()?, sequence.id);
    let mut numbers = Vec::with_capacity(count);
    loop {
        let is_named = leases.is_named(id);
        if is_named && latest::local_privileges_version().is_none() && !latest::catch_up(node) {
            node.catch_up(deadline)?;
        }
        let epoch = node.state().running_sequence(id).map(|running| running.epoch);
        leases.take(id, epoch, None, count, &mut numbers);
        if numbers.len() == count {
            if let Some((client, last)) = client.zip(numbers.last()).filter(|_| is_named) {
                client.sequence_values.record_taken(id, *last);
            }
            return Ok(numbers);
        }
        leases.renew(id, None, count - numbers.len(), deadline)?;
    }
}

/// Takes the next numbers of an ordered sequence, or fewer at its end. `confirm_term` returns the Raft term in which
/// this instance certainly is the only one that takes any.
///
/// Errors: those of `confirm_term` and of `next_values`.
pub(super) fn take_as_leader(
    id: SequenceId,
    count: usize,
    confirm_term: impl Fn() -> Result<u64>,
    deadline: Deadline,
) -> Result<Vec<i64>> {
    let (node, leases, mut numbers) = (node::get()?, leases()?, Vec::with_capacity(count));
    loop {
        let term = Some(confirm_term()?);
        let epoch = node.state().running_sequence(id).map(|running| running.epoch);
        leases.take(id, epoch, term, count, &mut numbers);
        if numbers.len() == count {
            return Ok(numbers);
        }
        match leases.renew(id, term, count - numbers.len(), deadline) {
            Err(error) if error.code == Code::ValueOutOfRange => return Ok(numbers),
            renewed => renewed?,
        }
    }
}

/// Sets the position of a sequence on behalf of the role `by`. Returns when no older lease can be used any more.
///
/// Errors: the catalog's rejections; `Unknown` when the deadline passes after the position was set.
pub fn set_position(id: SequenceId, position: SequencePosition, by: RoleId, deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    node.propose(Op::SequenceSet { id, position, by }, deadline)?;
    await_end_of_leases(node, deadline)
}

/// Waits until no instance can use a lease whose epoch has ended in this instance's catalog.
///
/// Errors: `Unknown`.
pub fn await_end_of_leases(node: &'static Node, deadline: Deadline) -> Result<()> {
    let everywhere = ClusterWait {
        rpc: schema_change::CATCH_UP_RPC,
        what: "the change of the sequence",
        includes: latest::may_still_authorize_requests,
        local: schema_change::wait_applied,
    };
    schema_change::wait_everywhere(node, &everywhere, node.state().index, deadline)
}

impl Leases {
    fn is_named(&self, id: SequenceId) -> bool {
        self.left.borrow().get(&id).is_some_and(|lease| lease.is_named)
    }

    /// Takes numbers from the lease of a sequence, or drops the lease if it is not of this epoch and term.
    fn take(&self, id: SequenceId, epoch: Option<u64>, term: Option<u64>, count: usize, numbers: &mut Vec<i64>) {
        let mut left = self.left.borrow_mut();
        let Some(lease) = left.get_mut(&id) else { return };
        if epoch != Some(lease.epoch) || term != lease.term {
            lease.count = 0;
        }
        while numbers.len() < count && lease.count > 0 {
            numbers.push(lease.from);
            lease.count -= 1;
            // Saturate, because the sequence's last value may be at the limit of `i64`.
            lease.from = lease.from.saturating_add(lease.increment);
        }
        if lease.count == 0 {
            left.remove(&id);
        }
    }

    /// Leases numbers, or waits for the fiber that does.
    fn renew(&self, id: SequenceId, term: Option<u64>, missing: usize, deadline: Deadline) -> Result<()> {
        if !self.asked.borrow_mut().insert(id) {
            let is_answered = || (!self.asked.borrow().contains(&id)).then_some(());
            return self.answered.wait_until(deadline, "numbers of a sequence", is_answered);
        }
        let leased = crate::host::guard::catch_panic(|| lease(id, term, missing, deadline));
        self.asked.borrow_mut().remove(&id);
        self.answered.notify_all();
        self.left.borrow_mut().insert(id, leased?);
        Ok(())
    }
}

/// Leases values from the catalog, retrying when another instance gets there first.
fn lease(id: SequenceId, term: Option<u64>, missing: usize, deadline: Deadline) -> Result<Lease> {
    let node = node::get()?;
    loop {
        let state = node.state().view_with_sequence(id);
        let running = state
            .sequences
            .running
            .get(&id)
            .ok_or_else(|| Error::new(Code::SchemaChanged, "the sequence was dropped while a statement used it"))?;
        let from = running.next.ok_or_else(|| sequence_exhausted(&running.sequence))?;
        let wanted = u32::try_from(missing).unwrap_or(u32::MAX).max(running.sequence.cache);
        let (count, _) = running.sequence.available_values(from, wanted);
        match node.propose(Op::SequenceLease { id, from, count }, deadline) {
            // If the entry was applied in a later epoch, the lease is dropped unused.
            Ok(_) => {
                let (increment, is_named) = (running.sequence.increment, state.sequences.name_of(id).is_some());
                return Ok(Lease { from, count, increment, epoch: running.epoch, term, is_named });
            }
            Err(error) if error.code == Code::Conflict && !deadline.has_passed() => {
                // Another instance has leased this range: catch up to see its lease.
                node.raft.catch_up(deadline)?;
            }
            Err(error) => return Err(error),
        }
    }
}

//! The positions of sequences. Instances lease ranges of numbers through log entries that advance the position, so no
//! number is given out twice, whichever instance restarts or fails.

use crate::apply::{Change, Changes, conflict};
use crate::state::State;
use model::{Code, Error, Result, Sequence, SequenceId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const SEQUENCES_MAX: usize = 10_000;

/// All sequences: those of identity columns and named ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequences {
    pub running: BTreeMap<SequenceId, SequenceState>,
    /// Sequences created by CREATE SEQUENCE.
    pub named: BTreeMap<String, SequenceId>,
    id_last: SequenceId,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceState {
    pub sequence: Sequence,
    /// The first number that is not leased yet; None at the end.
    pub next: Option<i64>,
}

impl Sequences {
    /// Allocates the id of a new sequence.
    pub(crate) fn allocate_id(&mut self) -> SequenceId {
        self.id_last += 1;
        self.id_last
    }

    /// The id that `allocate_id` will return.
    pub(crate) fn peek_next_id(&self) -> SequenceId {
        self.id_last + 1
    }

    pub(crate) fn create(&mut self, sequence: &Sequence) {
        let running = SequenceState { sequence: sequence.clone(), next: Some(sequence.start) };
        self.running.insert(sequence.id, running);
    }

    /// Widens the limits of an existing sequence.
    pub(crate) fn widen_min_and_max(&mut self, sequence: &Sequence) {
        let Some(running) = self.running.get_mut(&sequence.id) else { return };
        if running.next.is_none() {
            // The sequence was exhausted: continue after its last number.
            let (count, _) = running.sequence.available_values(running.sequence.start, u32::MAX);
            let next = i128::from(sequence.start) + i128::from(count) * i128::from(sequence.increment);
            let next = i64::try_from(next).ok();
            running.next = next.filter(|next| (sequence.min..=sequence.max).contains(next));
        }
        running.sequence = sequence.clone();
    }

    pub(crate) fn remove(&mut self, id: SequenceId) {
        self.running.remove(&id);
        self.named.retain(|_, named| *named != id);
    }

    /// Looks up a sequence created by CREATE SEQUENCE.
    pub fn by_name(&self, name: &str) -> Option<&Sequence> {
        self.named.get(name).and_then(|id| self.running.get(id)).map(|running| &running.sequence)
    }

    /// A copy without positions, for the digest: leases do not change the catalog version.
    pub(crate) fn without_next_values(&self) -> Self {
        let mut copy = self.clone();
        copy.running.values_mut().for_each(|running| running.next = None);
        copy
    }

    pub(crate) fn check_capacity(&self) -> Result<()> {
        if self.running.len() < SEQUENCES_MAX {
            return Ok(());
        }
        Err(Error::new(Code::LimitExceeded, format!("a cluster has {SEQUENCES_MAX} sequences at most")))
    }
}

impl State {
    /// Leases `count` numbers starting at `from` to the proposer, if `from` is still the next one.
    pub(crate) fn sequence_lease(&mut self, id: SequenceId, from: i64, count: u32) -> Changes {
        let gone = || Error::new(Code::SchemaChanged, "the sequence was dropped while a statement used it");
        let running = self.sequences.running.get(&id).ok_or_else(gone)?;
        if running.next != Some(from) {
            return Err(conflict(format!("number {from} of sequence {id} is not the next one")));
        }
        let (_, next) = running.sequence.available_values(from, count);
        if let Some(running) = self.sequences.make_mut().running.get_mut(&id) {
            running.next = next;
        }
        Ok(vec![Change::Leased(id)])
    }
}

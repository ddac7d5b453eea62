//! The positions of sequences. Instances lease ranges of numbers through log entries that advance the position, so no
//! number is given out twice, whichever instance restarts or fails. Setting the position ends all leases.

use crate::apply::{Change, Changes, conflict};
use crate::op::{FORMAT_WITH_POSTGRES, is_default};
use crate::schema::owned_sequences::OwningColumn;
use crate::state::State;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, Sequence, SequenceId, Table};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const SEQUENCES_MAX: usize = 10_000;

/// All sequences: those of identity columns and named ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequences {
    pub running: BTreeMap<SequenceId, SequenceState>,
    /// Sequences created by CREATE SEQUENCE, and since format 11 those of visible columns.
    pub named: BTreeMap<String, SequenceId>,
    pub(crate) id_last: SequenceId,
    /// The named sequences that belong to columns. Since format 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<SequenceId, OwningColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceState {
    pub sequence: Sequence,
    /// The first number that is not leased yet; None at the end.
    pub next: Option<i64>,
    /// None until the first lease or change in format 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position: Option<SequencePosition>,
    /// A lease is valid only in the epoch in which it was taken. Since format 11.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: u64,
}

/// The position of a sequence, as `setval` sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequencePosition {
    pub last: i64,
    /// Whether `last` has been leased, though perhaps not used yet. If not, it is the next value.
    pub is_called: bool,
}

impl SequenceState {
    pub(crate) fn new(sequence: Sequence, next: Option<i64>) -> Self {
        Self { sequence, next, position: None, epoch: 0 }
    }

    pub fn position(&self) -> SequencePosition {
        let Sequence { start, increment, min, max, .. } = self.sequence;
        let (last, is_called) = match self.next {
            Some(next) if next == start => (start, false),
            Some(next) => (next.saturating_sub(increment), true),
            None => (if increment > 0 { max } else { min }, true),
        };
        self.position.unwrap_or(SequencePosition { last, is_called })
    }

    /// Sets the position, and ends all leases.
    pub(crate) fn set_position(&mut self, position: SequencePosition) {
        self.next = if position.is_called { self.sequence.value_after(position.last) } else { Some(position.last) };
        self.position = Some(position);
        self.epoch += 1;
    }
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
        self.running.insert(sequence.id, SequenceState::new(sequence.clone(), Some(sequence.start)));
    }

    /// Widens the limits of an existing sequence.
    pub(crate) fn widen_min_and_max(&mut self, sequence: &Sequence) {
        let Some(running) = self.running.get_mut(&sequence.id) else { return };
        if let Some(position) = running.position.filter(|position| position.is_called) {
            running.next = sequence.value_after(position.last);
        } else if running.next.is_none() {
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
        self.owners.remove(&id);
        self.named.retain(|_, named| *named != id);
    }

    /// Returns the name of a sequence, if it has one, by a linear search.
    pub fn name_of(&self, id: SequenceId) -> Option<&str> {
        self.named.iter().find(|(_, named)| **named == id).map(|(name, _)| name.as_str())
    }

    /// The named sequences that belong to a table, with the positions of their columns.
    pub fn owned_by(&self, table: &Table) -> Vec<(SequenceId, usize)> {
        let owned = self.owners.iter().filter(|(_, column)| column.table == table.stable_id());
        owned.map(|(id, column)| (*id, column.position)).collect()
    }

    pub fn by_name(&self, name: &str) -> Option<&Sequence> {
        self.named.get(name).and_then(|id| self.running.get(id)).map(|running| &running.sequence)
    }

    /// A copy without positions, for the digest: leases do not change the catalog version.
    pub(crate) fn without_next_values(&self) -> Self {
        let mut copy = self.clone();
        for running in copy.running.values_mut() {
            (running.next, running.position, running.epoch) = (None, None, 0);
        }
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
        let running = self.running_sequence(id).ok_or_else(dropped_error)?;
        if running.next != Some(from) {
            return Err(conflict(format!("number {from} of sequence {id} is not the next one")));
        }
        let (taken, next) = running.sequence.available_values(from, count);
        let last = i128::from(from) + (i128::from(taken) - 1) * i128::from(running.sequence.increment);
        let last = i64::try_from(last).ok().filter(|_| taken > 0 && self.format >= FORMAT_WITH_POSTGRES);
        if let Some(running) = self.running_sequence_mut(id) {
            running.next = next;
            running.position = last.map(|last| SequencePosition { last, is_called: true }).or(running.position);
        }
        Ok(vec![Change::Leased(id)])
    }

    /// Applies `setval`. Errors: `AccessDenied`; `ValueOutOfRange` beyond the limits of the sequence.
    pub(crate) fn sequence_set(&mut self, id: SequenceId, position: SequencePosition, by: RoleId) -> Changes {
        let view = self.view_with_sequence(id);
        let found = view.sequences.name_of(id).zip(view.sequences.running.get(&id));
        let (name, SequenceState { sequence, .. }) = found.ok_or_else(dropped_error)?;
        let needed = RequiredRights { on: PrivilegeTarget::Sequence(name.to_owned()), rights: Rights::UPDATE };
        view.check_privileges(&view.caller_identity(by)?, &[needed])?;
        if !sequence.contains(position.last) {
            let (value, min, max) = (position.last, sequence.min, sequence.max);
            let message = format!("{value} is outside the limits of sequence \"{name}\", {min} to {max}");
            return Err(Error::new(Code::ValueOutOfRange, message));
        }
        if let Some(running) = self.running_sequence_mut(id) {
            running.set_position(position);
        }
        Ok(vec![Change::Leased(id)])
    }
}

fn dropped_error() -> Error {
    Error::new(Code::SchemaChanged, "the sequence was dropped while a statement used it")
}

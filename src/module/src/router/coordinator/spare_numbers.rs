//! Keeps the sequence values of an execution that has had no effect, for the next execution of its statement.
//!
//! So a statement that one executor hands over to another numbers its rows without gaps.

use super::StatementScope;
use model::SequenceId;
use std::collections::VecDeque;

/// The numbers of one sequence. They are valid in one call, until `setval` or ALTER SEQUENCE begins a new epoch.
pub(super) struct SpareNumbers {
    call: u32,
    sequence: SequenceId,
    epoch: Option<u64>,
    numbers: VecDeque<i64>,
}

impl StatementScope {
    pub fn keep_spare_numbers(&self, sequence: SequenceId, epoch: Option<u64>, numbers: Vec<i64>) {
        let mut all = self.transaction.spare_numbers.borrow_mut();
        all.retain(|it| it.call == self.call && it.sequence != sequence);
        all.push(SpareNumbers { call: self.call, sequence, epoch, numbers: numbers.into() });
    }

    /// Takes up to `count` numbers, in their order.
    pub fn take_spare_numbers(&self, sequence: SequenceId, epoch: Option<u64>, count: usize) -> Vec<i64> {
        let mut all = self.transaction.spare_numbers.borrow_mut();
        let spare = all.iter_mut().find(|it| (it.call, it.sequence, it.epoch) == (self.call, sequence, epoch));
        spare.map(|it| it.numbers.drain(..count.min(it.numbers.len())).collect()).unwrap_or_default()
    }
}

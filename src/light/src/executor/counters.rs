//! Counts the rows of operators, for EXPLAIN ANALYZE. Storages send their counts after their rows.

use super::{Consumer, Execution, Step};
use crate::plan::Node;
use crate::value::take_length;
use model::Result;
use std::collections::BTreeMap;

/// The counts of an execution, by the ids of its plan's counters.
#[derive(Debug, Default)]
pub struct RowCounts(BTreeMap<u32, RowCount>);

/// The number of times that an operator ran, on all instances, and the rows of all those runs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RowCount {
    pub runs: usize,
    pub rows: usize,
}

impl RowCounts {
    pub(crate) fn of(&self, id: u32) -> RowCount {
        self.0.get(&id).copied().unwrap_or_default()
    }

    fn add(&mut self, id: u32, more: RowCount) {
        let count = self.0.entry(id).or_default();
        (count.runs, count.rows) = (count.runs + more.runs, count.rows + more.rows);
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        // The budget keeps counts far below 32 bits.
        for (id, count) in &self.0 {
            out.extend([*id, count.runs as u32, count.rows as u32].into_iter().flat_map(u32::to_le_bytes));
        }
    }

    /// Adds the counts at the start of `bytes`, and leaves what is too short to be one.
    pub(super) fn take_encoded(&mut self, bytes: &mut &[u8]) -> Result<()> {
        while bytes.len() >= size_of::<[u32; 3]>() {
            let id = take_length(bytes)? as u32;
            self.add(id, RowCount { runs: take_length(bytes)?, rows: take_length(bytes)? });
        }
        Ok(())
    }
}

impl<'a> Execution<'a> {
    pub(super) fn count_rows(&mut self, input: &Node, id: u32, consumer: Consumer<'_, 'a>) -> Step {
        let mut rows = 0;
        let flow = self.run(input, &mut |this| {
            rows += 1;
            consumer(this)
        })?;
        self.counts.add(id, RowCount { runs: 1, rows });
        Ok(flow)
    }
}

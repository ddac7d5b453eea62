//! The rows of a locking query that differ from its snapshot, and what their rechecks have returned.

use foldhash::{HashMap, HashSet};
use model::Value;

/// The index of a target, and the encoded primary key of one of its rows.
pub(super) type RowId = (usize, Vec<u8>);

/// For each target, rows with all stored columns.
pub type TargetRows = Vec<Vec<Vec<Value>>>;

/// The newest versions of locked rows, and the results of evaluating a locking query on them again.
#[derive(Default)]
pub(super) struct Rechecks {
    /// The newest version of each held row, and whether it differs from what the query read.
    held: HashMap<RowId, (Vec<Value>, bool)>,
    /// The new results of the candidates that were rechecked, by the keys of all their rows.
    outputs: HashMap<Vec<u8>, Vec<Vec<u8>>>,
    /// The candidates of the recheck in progress. A join of their rows may return other combinations too.
    pending: HashSet<Vec<u8>>,
}

impl Rechecks {
    pub fn on_lock(&mut self, id: RowId, newest: Vec<Value>, is_changed: bool) {
        self.held.insert(id, (newest, is_changed));
    }

    /// Begins a recheck of those candidates that need one, given their keys and rows. Returns None if none does.
    pub fn begin<'c>(
        &mut self,
        candidates: impl Iterator<Item = (&'c Vec<u8>, &'c [(RowId, Vec<Value>)])>,
        target_count: usize,
    ) -> Option<TargetRows> {
        let (mut newest, mut seen) = (vec![Vec::new(); target_count], HashSet::default());
        self.pending.clear();
        for (keys, rows) in candidates {
            let held = rows.iter().filter_map(|(id, _)| self.held.get_key_value(id));
            if held.clone().any(|(_, (_, is_changed))| *is_changed) && !self.outputs.contains_key(keys) {
                self.outputs.insert(keys.clone(), Vec::new());
                self.pending.insert(keys.clone());
                for ((target, _), (row, _)) in held.filter(|(id, _)| seen.insert(*id)) {
                    newest[*target].push(row.clone());
                }
            }
        }
        (!self.pending.is_empty()).then_some(newest)
    }

    pub fn newest(&self, id: &RowId) -> Option<&[Value]> {
        self.held.get(id).map(|(row, _)| &row[..])
    }

    pub fn on_row(&mut self, keys: Vec<u8>, output: &[u8]) {
        if self.pending.contains(&keys) {
            self.outputs.entry(keys).or_default().push(output.to_vec());
        }
    }

    /// The results for the rows with these keys; None unless they were rechecked.
    pub fn outputs(&self, keys: &[u8]) -> Option<&[Vec<u8>]> {
        self.outputs.get(keys).map(Vec::as_slice)
    }
}

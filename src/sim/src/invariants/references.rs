//! After every commit, each child has the code of the parent that it was last given.
//!
//! Some keys are parents, which have a unique code, and some are children, which refer to a code. A stored row has only
//! the list of its writes, so the codes that these assign are kept here. Any other write leaves the code as it is.

use super::CheckResult;
use super::history::{Lists, RowVersion, TransactionHistory};
use std::collections::BTreeMap;
use std::ops::Range;

pub const PARENTS: Range<u64> = 0..3;
pub const CHILDREN: Range<u64> = 3..6;

/// A code, and the parent that it stands for. Cascades see only the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    pub parent: u64,
    pub code: u64,
}

fn initial_value(key: u64) -> Reference {
    Reference { parent: key % PARENTS.end, code: key % PARENTS.end }
}

#[derive(Debug, Default)]
pub struct ReferentialIntegrity {
    /// By transaction, the values that it gives to keys if it commits.
    assigned: BTreeMap<u64, BTreeMap<u64, Reference>>,
}

impl ReferentialIntegrity {
    pub fn record_assignment(&mut self, number: u64, key: u64, value: Reference) {
        self.assigned.entry(number).or_default().insert(key, value);
    }

    pub fn value_of(&self, history: &TransactionHistory, key: u64, version: RowVersion) -> Reference {
        let previous = |write: &u64| Some(history.commits.get(write)?.writes.iter().find(|(of, _)| *of == key)?.1.last);
        let mut writes = std::iter::successors(Some(version.last), previous);
        writes.find_map(|write| self.assigned.get(&write)?.get(&key).copied()).unwrap_or(initial_value(key))
    }

    /// Replays the committed assignments in the order of their timestamps.
    pub fn check_final(&self, history: &TransactionHistory, lists: &Lists) -> CheckResult {
        let mut commits: Vec<_> = self.assigned.iter().collect();
        commits.retain(|(number, _)| lists.values().any(|list| list.contains(number)));
        commits.sort_by_key(|(number, _)| history.commits.get(number).map(|commit| commit.at));
        let mut rows: BTreeMap<_, _> = PARENTS.chain(CHILDREN).map(|key| (key, initial_value(key))).collect();
        for (number, values) in commits {
            rows.extend(values);
            if let Some((child, value)) = rows.iter().find(|(_, value)| rows[&value.parent] != **value) {
                let code = rows[&value.parent].code;
                return Err(format!("references: after {number}, key {child} has {value:?}, but its parent {code}"));
            }
        }
        Ok(())
    }
}

//! Data that a client has seen is never lost, and no later client sees less: reads and acknowledged writes of a key are
//! linearizable (Herlihy and Wing, 1990).
//!
//! The value of a key is the list of its writes (Kingsbury and Alvaro, "Elle", 2020), so a result reveals its whole
//! history. Every result must be a prefix of the longest one, and at least as long as any result returned before the
//! operation began.

use super::CheckResult;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct AcknowledgedWritesSurvive {
    /// By key, the longest list returned to any client.
    shown: BTreeMap<u64, Vec<u64>>,
}

impl AcknowledgedWritesSurvive {
    /// Returns the minimum number of writes that an operation starting now must see.
    pub fn min_visible_writes(&self, key: u64) -> usize {
        self.shown.get(&key).map_or(0, Vec::len)
    }

    /// Checks the list of writes that an operation on `key` returned. `floor` is the number of writes that were visible
    /// when it began. A write is the last element of its own result.
    pub fn check_result(&mut self, key: u64, floor: usize, list: &[u64]) -> CheckResult {
        if list.len() < floor {
            return Err(format!(
                "acknowledged: key {key} shows {} writes, {floor} were shown before the operation began",
                list.len()
            ));
        }
        let shown = self.shown.entry(key).or_default();
        if let Some(at) = shown.iter().zip(list).position(|(a, b)| a != b) {
            return Err(format!(
                "acknowledged: key {key} has write {} at {at}, where {} was shown",
                list[at], shown[at]
            ));
        }
        if list.len() > shown.len() {
            shown.extend_from_slice(&list[shown.len()..]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_and_stale_and_swapped_writes_are_detected() {
        let mut invariant = AcknowledgedWritesSurvive::default();
        let early = invariant.min_visible_writes(7);
        invariant.check_result(7, 0, &[1, 2, 3]).unwrap();
        invariant.check_result(7, early, &[1, 2]).unwrap();
        assert!(invariant.check_result(7, invariant.min_visible_writes(7), &[1, 2]).is_err(), "stale");
        assert!(invariant.check_result(7, 0, &[1, 4]).is_err(), "another history");
        invariant.check_result(7, 3, &[1, 2, 3, 9]).unwrap();
        assert_eq!(invariant.min_visible_writes(7), 4);
    }
}

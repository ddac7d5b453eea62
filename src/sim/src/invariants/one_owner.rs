//! No bucket is active twice: at any time at most one instance accepts writes for it (the invariant of vshard's model
//! of a bucket transfer).

use super::CheckResult;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct OneOwner;

impl OneOwner {
    /// Checks all instances that would accept writes now, each given as (key, machine).
    pub fn check(&self, writers: &[(u64, u64)]) -> CheckResult {
        let mut owners = BTreeMap::new();
        for (key, number) in writers {
            if let Some(other) = owners.insert(*key, *number).filter(|other| other != number) {
                return Err(format!("one_owner: i{other} and i{number} both accept writes for key {key}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_owner_is_detected() {
        let invariant = OneOwner;
        invariant.check(&[(1, 1), (1, 1), (2, 2)]).unwrap();
        assert!(invariant.check(&[(1, 1), (2, 2), (1, 2)]).is_err());
    }
}

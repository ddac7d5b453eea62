//! Each read and write appears to take effect at one instant between its call and its return (Herlihy and Wing, 1990).
//!
//! All states are prefixes of one list of commands (`agreement`), so an instant is a length of that list. An operation
//! called after another has returned must not see a shorter list. Comparing with the greatest length returned so far
//! therefore checks the whole history.

use super::CheckResult;

#[derive(Debug, Default)]
pub struct Linearizable {
    /// The greatest number of commands that any completed operation has seen.
    shown: u64,
}

impl Linearizable {
    /// Returns the minimum length that an operation starting now must see.
    pub fn min_visible_writes(&self) -> u64 {
        self.shown
    }

    /// Checks that a read is not stale: it saw `version` commands, and clients had seen `floor` commands before it
    /// began.
    pub fn check_read(&mut self, floor: u64, version: u64) -> CheckResult {
        if version < floor {
            return Err(format!("linearizable: a read shows {version} commands, {floor} were seen before it began"));
        }
        self.shown = self.shown.max(version);
        Ok(())
    }

    /// Checks a write that began at `floor` and was acknowledged as command number `ordinal`, from 0.
    pub fn check_write(&mut self, floor: u64, ordinal: u64) -> CheckResult {
        if ordinal < floor {
            return Err(format!("linearizable: a write comes as number {ordinal}, after {floor} were seen"));
        }
        self.shown = self.shown.max(ordinal + 1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_reads_and_reordered_writes_are_detected() {
        let mut invariant = Linearizable::default();
        let (early, floor) = (invariant.min_visible_writes(), invariant.min_visible_writes());
        invariant.check_write(floor, 3).unwrap();
        invariant.check_read(early, 0).unwrap();
        let late = invariant.min_visible_writes();
        assert!(invariant.check_read(late, 3).is_err(), "misses the acknowledged write");
        assert!(invariant.check_write(late, 3).is_err());
        invariant.check_read(late, 4).unwrap();
    }
}

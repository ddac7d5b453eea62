//! Chooses the member of a replicaset that serves a read, from the options `mode`, `prefer_replica` and `balance`.

/// The members that a request may read from. The default is the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ReadPreference {
    /// `mode = 'write'`, which overrides the other options.
    pub needs_master: bool,
    pub prefers_replica: bool,
    pub balances: bool,
    /// The longest wait for a replica, after which the master is asked.
    pub replica_timeout_ms: Option<u64>,
}

impl ReadPreference {
    pub fn allows_replicas(self) -> bool {
        !self.needs_master && (self.prefers_replica || self.balances)
    }

    /// Returns the position of the replica to read from; None for the master. `own` is this instance's position if it
    /// is one of the replicas, and `random` any number.
    pub fn choose(self, replica_count: usize, own: Option<usize>, random: usize) -> Option<usize> {
        if !self.allows_replicas() || replica_count == 0 {
            return None;
        }
        match (self.prefers_replica, self.balances) {
            (_, false) => Some(own.unwrap_or(0)),
            (true, true) => Some(random % replica_count),
            (false, true) => (random % (replica_count + 1)).checked_sub(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PREFER: ReadPreference =
        ReadPreference { needs_master: false, prefers_replica: true, balances: false, replica_timeout_ms: None };

    fn choices(reads: ReadPreference, replica_count: usize, own: Option<usize>) -> Vec<Option<usize>> {
        (0..3).map(|random| reads.choose(replica_count, own, random)).collect()
    }

    #[test]
    fn the_master_serves_unless_a_replica_is_wanted_and_exists() {
        assert_eq!(choices(ReadPreference::default(), 2, Some(1)), [None; 3]);
        assert_eq!(choices(ReadPreference { needs_master: true, balances: true, ..PREFER }, 2, None), [None; 3]);
        assert_eq!(choices(ReadPreference { balances: true, ..PREFER }, 0, None), [None; 3]);
    }

    #[test]
    fn without_balance_the_same_replica_serves_and_the_own_one_comes_first() {
        assert_eq!(choices(PREFER, 2, None), [Some(0); 3]);
        assert_eq!(choices(PREFER, 2, Some(1)), [Some(1); 3]);
    }

    #[test]
    fn balance_includes_the_master_unless_replicas_are_preferred() {
        let balanced = ReadPreference { balances: true, ..PREFER };
        assert_eq!(choices(balanced, 2, Some(1)), [Some(0), Some(1), Some(0)]);
        assert_eq!(choices(ReadPreference { prefers_replica: false, ..balanced }, 2, None), [None, Some(0), Some(1)]);
    }
}

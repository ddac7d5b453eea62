//! At most one master per replicaset holds a lease at a time, and a master of an earlier term never serves again (Gray
//! and Cheriton, "Leases: an efficient fault-tolerant mechanism for distributed file cache consistency", 1989;
//! `replication::lease`).

use super::CheckResult;
use model::ReplicasetName;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct OneMaster {
    /// For each replicaset, the latest term in which an instance served, and that instance.
    served: BTreeMap<ReplicasetName, (u64, u64)>,
}

impl OneMaster {
    /// Checks all instances that would serve now, each given as (replicaset, machine, master term).
    pub fn check(&mut self, serving: &[(ReplicasetName, u64, u64)]) -> CheckResult {
        for (at, (replicaset, number, term)) in serving.iter().enumerate() {
            if let Some((_, other, _)) = serving[..at].iter().find(|(name, ..)| name == replicaset) {
                return Err(format!("one_master: i{other} and i{number} both serve {replicaset}"));
            }
            let (served, by) = self.served.entry(replicaset.clone()).or_insert((*term, *number));
            if term < served {
                return Err(format!(
                    "one_master: i{number} serves {replicaset} in term {term}, after i{by} in {served}"
                ));
            }
            if term == served && number != by {
                return Err(format!("one_master: i{number} and i{by} are masters of term {term} of {replicaset}"));
            }
            (*served, *by) = (*term, *number);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_and_stale_masters_are_detected() {
        let serve = |number, term| (ReplicasetName("r".into()), number, term);
        let mut invariant = OneMaster::default();
        invariant.check(&[serve(1, 1)]).unwrap();
        invariant.check(&[serve(2, 3), (ReplicasetName("other".into()), 1, 1)]).unwrap();
        assert!(invariant.check(&[serve(2, 3), serve(1, 1)]).is_err());
        assert!(invariant.check(&[serve(1, 1)]).is_err(), "the old one again");
        assert!(invariant.check(&[serve(1, 3)]).is_err(), "another one of the same term");
    }
}

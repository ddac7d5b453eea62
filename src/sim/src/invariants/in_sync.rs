//! A replicaset with rows has a non-empty in-sync set that includes its master. Otherwise no member could take over
//! without losing writes (Lin et al., "PacificA: replication in log-based distributed storage systems", 2008).

use super::CheckResult;
use catalog::topology::Topology;
use model::ReplicasetName;

#[derive(Debug, Default)]
pub struct InSync;

impl InSync {
    /// Checks the topology after a catalog change.
    pub fn check(&self, topology: &Topology, is_spare: impl Fn(&ReplicasetName) -> bool) -> CheckResult {
        for replicaset in topology.replicasets.values().filter(|replicaset| replicaset.master_term > 0) {
            let name = &replicaset.name;
            if replicaset.in_sync.is_empty() && !is_spare(name) {
                return Err(format!("in_sync: no member of {name} is in sync in term {}", replicaset.master_term));
            }
            if let Some(master) = replicaset.master.as_ref().filter(|master| !replicaset.in_sync.contains(*master)) {
                return Err(format!("in_sync: {master}, the master of {name}, is not in sync"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::{Entry, JoiningInstance, Op, State, TierSpec};
    use std::collections::BTreeMap;

    #[test]
    fn a_replicaset_without_in_sync_members_is_detected() {
        let instance = JoiningInstance {
            name: "i1".into(),
            uuid: "00000000-0000-0000-0000-000000000001".into(),
            address: "i1:3301".into(),
            failure_domain: BTreeMap::new(),
            lost_power: false,
            labels: Default::default(),
            predecessor: None,
            max_format: model::Format::FIRST,
        };
        let tier = TierSpec { name: "default".into(), replication_factor: 2, bucket_count: 8, can_vote: true };
        let id = "3a1f0c52-9c3e-4c0f-8b8e-000000000001".into();
        let mut state = State::default();
        let op = Op::Bootstrap {
            cluster: "c".into(),
            format: model::Format::FIRST,
            id,
            instance,
            tier,
            settings: BTreeMap::new(),
        };
        state.apply(1, &Entry::new(op));
        let mut topology = Topology::clone(&state.topology);
        InSync.check(&topology, |_| false).unwrap();
        topology.replicasets.values_mut().for_each(|replicaset| replicaset.in_sync.clear());
        assert!(InSync.check(&topology, |_| false).is_err());
        topology.replicasets.values_mut().for_each(|replicaset| _ = replicaset.in_sync.insert("i2".into()));
        assert!(InSync.check(&topology, |_| false).is_err(), "the master is not in sync");
    }
}

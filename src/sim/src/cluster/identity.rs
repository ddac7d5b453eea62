//! The identities that instances present to each other, and a founder that loses its data folder.
//!
//! The founder's `peers` lists only itself, so it founds a second cluster under its old name, address and Raft id.
//! Unless that cluster has been used, the first call from a member stops it. Later an operator starts the instance with
//! `replaces`. The invariants apply only to the first cluster.

use super::node::{Node, Process, name_of};
use super::world::World;
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use boot::Member;
use boot::member::InstanceRecord;
use catalog::InstanceState;

const FOUNDER: u64 = 1;
/// The longest time before the operator notices that the founder, having lost its data folder, has founded a second
/// cluster.
const NOTICED_US_MAX: u64 = 8_000_000;

/// The state of the founder's data folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FolderState {
    #[default]
    Kept,
    /// The folder is lost, and the machine runs a second cluster until this time at the latest.
    SecondCluster { until_us: u64, is_used: bool },
    /// The folder is lost, and the instance rejoins as a replacement for its old identity.
    Replacing,
}

impl Node {
    pub fn is_in_second_cluster(&self) -> bool {
        matches!(self.folder, FolderState::SecondCluster { .. })
    }

    pub fn cluster_id(&self) -> String {
        format!("3a1f0c52-9c3e-4c0f-8b8e-00000000000{}", 1 + u8::from(self.is_in_second_cluster()))
    }

    /// The process, if it is a member of the first cluster.
    pub fn member(&self) -> Option<&Process> {
        self.process().filter(|_| !self.is_in_second_cluster())
    }
}

impl World {
    pub fn is_in_second_cluster(&self, number: u64) -> bool {
        self.nodes.get(&number).is_some_and(Node::is_in_second_cluster)
    }

    /// Returns the identity that a process presents on its connections; None in runs without a lost folder, to save
    /// time.
    pub fn presented_identity(&self, number: u64) -> Option<Box<Member>> {
        let node = self.nodes.get(&number).filter(|_| self.options.loses_folder)?;
        let Process { name, uuid, raft_id, .. } = node.process()?;
        Some(Box::new(Member {
            cluster_id: node.cluster_id(),
            name: name.to_string(),
            uuid: uuid.clone(),
            raft_id: *raft_id,
        }))
    }

    /// Whether the process on a machine accepts a caller.
    pub fn accepts(&mut self, number: u64, caller: &Member) -> Result<bool, String> {
        let (Some(own), Some(node)) = (self.presented_identity(number), self.nodes.get(&number)) else {
            return Ok(true);
        };
        let record =
            node.process().and_then(|process| process.state.topology.instances.get(&caller.name.as_str().into()));
        let record = record.map(|record| InstanceRecord {
            uuid: &record.uuid,
            raft_id: record.raft_id,
            is_expelled: record.state == InstanceState::Expelled,
        });
        if self.options.defect == Some(Defect::TrustsAddresses) || own.admit(caller, record).is_ok() {
            return Ok(true);
        }
        self.report.refused_callers += 1;
        if matches!(node.folder, FolderState::SecondCluster { is_used: false, .. }) {
            self.end_second_cluster()?;
        }
        Ok(false)
    }

    /// Deletes the founder's data folder, once per run, when the cluster can survive the loss.
    pub fn lose_folder(&mut self) -> CheckResult {
        if !self.can_lose_founder() {
            return Ok(());
        }
        let (until_us, is_used) = (self.now_us + self.rng.range(1, NOTICED_US_MAX), self.rng.chance(2, 3));
        let Some(node) = self.nodes.get_mut(&FOUNDER) else { return Ok(()) };
        node.discard_data(None);
        node.folder = FolderState::SecondCluster { until_us, is_used };
        node.prepare_founding()?;
        self.report.lost_folders += 1;
        self.trace.log(self.now_us, || format!("i{FOUNDER} loses its folder and founds a second cluster"));
        self.start(FOUNDER)
    }

    /// Whether the others have all rows and a majority of the voters, and no change of either is under way.
    fn can_lose_founder(&self) -> bool {
        let Some(founder) = self.nodes.get(&FOUNDER).filter(|node| node.identity.generation == 0) else { return false };
        let Some(founder) = founder.process() else { return false };
        let is_at_rest = |node: &Node| {
            node.process().is_some_and(|process| {
                let applied = founder.raft.applied();
                process.inbox.is_empty()
                    && process.raft.applied() == applied
                    && process.raft.status().last_index == applied
            })
        };
        let has_copy =
            founder.replicaset().is_some_and(|home| home.in_sync.iter().any(|name| *name != name_of(FOUNDER)));
        let voters = founder.raft.membership();
        has_copy && voters.voters.len() >= 3 && !voters.is_joint() && self.nodes.values().all(is_at_rest)
    }

    /// Stops the duplicate cluster that the founder created after losing its data, once the operator has had time to
    /// notice it.
    pub fn stop_second_cluster_if_noticed(&mut self) -> CheckResult {
        match self.nodes.get(&FOUNDER).map(|node| node.folder) {
            Some(FolderState::SecondCluster { until_us, .. }) if until_us <= self.now_us => self.end_second_cluster(),
            _ => Ok(()),
        }
    }

    fn end_second_cluster(&mut self) -> CheckResult {
        let Some(node) = self.nodes.get_mut(&FOUNDER) else { return Ok(()) };
        node.discard_data(None);
        node.folder = FolderState::Replacing;
        self.trace.log(self.now_us, || format!("i{FOUNDER} drops the second cluster and replaces its former self"));
        self.start(FOUNDER)
    }
}

//! The input of the governor's rules: the catalog, and this leader's observations since its election.
//!
//! Unknown facts are None or absent, and the rules do not act on them. The module polls instances, so a later plan has
//! them.

use crate::survey::SizeSurvey;
use catalog::{Instance, InstanceState, MoveId, SchemaChangeId, Setting, State};
use model::{Format, InstanceName, RaftId, ReplicasetName, TierName};
use replication::MemberPosition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Multiplies `replace_after_s` for a joining instance, which does not respond while it copies its initial data.
const JOINING_TIMEOUT_FACTOR: u64 = 6;

/// Everything that a plan depends on.
#[derive(Clone, Debug)]
pub struct View<'a> {
    pub state: &'a State,
    pub raft: RaftMembership,
    /// The observations of each instance; absent if there are none yet.
    pub instances: BTreeMap<InstanceName, InstanceReport>,
    /// Milliseconds since this leader first saw each pending schema change. For one without a timeout of its own, since
    /// it last saw all the masters that the change needs.
    pub pending_ms: BTreeMap<SchemaChangeId, u64>,
    /// Milliseconds for which this leader has seen each move run unthrottled.
    pub moves_ms: BTreeMap<MoveId, u64>,
    /// Keys of steps that are running, or are backing off after a failure.
    pub busy: BTreeSet<String>,
    pub survey: Arc<SizeSurvey>,
    /// Milliseconds for which this leader has seen no instance or replicaset of each tier change.
    pub topology_stable_ms: BTreeMap<TierName, u64>,
}

/// Raft's own membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMembership {
    pub leader: RaftId,
    pub voters: BTreeSet<RaftId>,
    pub learners: BTreeSet<RaftId>,
    /// Whether a membership change is in progress (joint consensus).
    pub is_joint: bool,
}

/// The last report of an instance, with the leader's timing of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceReport {
    /// The incarnation that sent the report; None until this leader has one. Reports from an incarnation other than the
    /// catalog's are ignored.
    pub incarnation: Option<u64>,
    /// Milliseconds since its last response, or since this leader's election. `u64::MAX` if its port is closed.
    pub silent_ms: u64,
    /// Milliseconds since the instance's last response, or since this leader's election. Unlike `silent_ms`, it is not
    /// `u64::MAX` when the port is closed.
    pub absent_ms: u64,
    /// Its `memtx_memory`; older builds do not report it.
    pub memory_bytes: Option<u64>,
    /// Milliseconds until the instance's master lease has certainly expired, unless it responds again.
    pub lease_left_ms: u64,
    /// The `Topology::assignment_version` that the instance had applied when it reported. A report for an older version
    /// says nothing about the present.
    pub assignment_version: u64,
    /// Whether the instance has all its data, has applied its own catalog record and, as a replica, follows its master.
    pub ready: bool,
    /// Whether the instance has diverged: it has rows that were discarded in a change of master.
    pub diverged: bool,
    /// Whether the instance's disk is full: its log has taken no write for a second or longer.
    pub disk_full: bool,
    /// Whether the instance is out of memory for writes as a master, or for its master's rows as a replica.
    pub lacks_memory: bool,
    /// As a master: the number of its buckets that are missing from its data after a restore from a backup.
    pub missing_buckets: u32,
    /// The newest format that the instance's build reads.
    pub max_format: Format,
    /// The instance's replication configuration.
    pub follows: Option<Upstream>,
    pub schema: SchemaReport,
    /// Set once the instance is fenced: it has stopped replicating from the previous term's master.
    pub fenced: Option<FenceReport>,
    /// As a master: members in sync that do not acknowledge writes, for longer than `offline_after_ms`.
    pub stuck: BTreeSet<InstanceName>,
    /// As a master: members that can be added to the in-sync set.
    pub caught_up: Option<CaughtUpReplicas>,
}

/// The master that an instance follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    /// The master's term. The instance checked that it has not diverged before it began to follow in this term.
    pub term: u64,
    /// Addresses of the instances that it follows.
    pub peers: BTreeSet<String>,
}

/// Replicas that have every write their master ever acknowledged, and that it now waits for on every write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaughtUpReplicas {
    /// The master's term.
    pub term: u64,
    /// The version of each member's record at the time of the report. If it has changed, the member may have been
    /// offline since.
    pub members: BTreeMap<InstanceName, u64>,
}

/// The schema changes of which an instance has done its part, each with the reason if it has failed there, such as a
/// duplicate key in a new unique index.
pub type SchemaReport = BTreeMap<SchemaChangeId, Option<String>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceReport {
    /// The master term for which the instance stopped replicating from the old master.
    pub term: u64,
    /// The instance's vector clock, with which it would start the term as master.
    pub kept: MemberPosition,
}

impl View<'_> {
    /// The report of the instance's current incarnation.
    pub fn current_incarnation_report(&self, instance: &Instance) -> Option<&InstanceReport> {
        self.instances.get(&instance.name).filter(|observed| observed.incarnation == Some(instance.incarnation))
    }

    /// Whether the instance's current incarnation responds; None if unknown, as just after an election.
    pub fn is_responding(&self, instance: &Instance) -> Option<bool> {
        let observed = self.instances.get(&instance.name)?;
        let offline_after_ms = self.state.settings.integer_as_usize(Setting::OfflineAfterMs) as u64;
        if observed.silent_ms >= offline_after_ms {
            return Some(false);
        }
        observed.incarnation.map(|incarnation| incarnation == instance.incarnation)
    }

    /// The report of the instance's current incarnation, if it reflects the latest records of the instance and its
    /// replicaset.
    pub fn current_report(&self, instance: &Instance) -> Option<&InstanceReport> {
        let part_version = self.state.topology.assignment_version(instance);
        self.current_incarnation_report(instance).filter(|observed| observed.assignment_version == part_version)
    }

    /// Whether the instance must discard its rows, because it is being transferred or has diverged.
    pub fn must_discard_data(&self, instance: &Instance) -> bool {
        instance.transfer.is_some()
            || self.current_incarnation_report(instance).is_some_and(|observed| observed.diverged)
    }

    /// Whether the instance's disk is known to be full, so that it can neither be master nor acknowledge writes.
    pub fn is_disk_full(&self, instance: &Instance) -> bool {
        self.current_incarnation_report(instance).is_some_and(|observed| observed.disk_full)
    }

    /// Whether a deposed master may still be serving: it has not confirmed the change, and its lease may be valid.
    pub fn may_still_serve_as_master(&self, instance: &Instance) -> bool {
        let knows = self.current_report(instance).is_some();
        !knows && self.instances.get(&instance.name).is_none_or(|observed| observed.lease_left_ms > 0)
    }

    /// Whether the instance responded within half of `offline_after_ms`, and so is not about to go offline.
    pub fn responded_recently(&self, instance: &Instance) -> bool {
        let offline_after_ms = self.state.settings.integer_as_usize(Setting::OfflineAfterMs) as u64;
        self.current_incarnation_report(instance)
            .is_some_and(|observed| observed.silent_ms.saturating_mul(2) < offline_after_ms)
    }

    /// Whether the instance has been absent long enough to be replaced.
    pub fn is_replaceable(&self, instance: &Instance) -> bool {
        let after_ms = self.state.settings.integer_as_usize(Setting::ReplaceAfterS) as u64 * 1000;
        let factor = if instance.state == InstanceState::Joining { JOINING_TIMEOUT_FACTOR } else { 1 };
        !instance.is_online() && after_ms > 0 && self.absent_ms(instance) >= after_ms * factor
    }

    pub fn absent_ms(&self, instance: &Instance) -> u64 {
        self.instances.get(&instance.name).map_or(0, |observed| observed.absent_ms)
    }

    pub fn topology_stable_ms(&self, tier: &TierName) -> u64 {
        self.topology_stable_ms.get(tier).copied().unwrap_or(0)
    }

    /// Whether the instance is known to respond, so that steps can be sent to it.
    pub fn is_reachable(&self, instance: &Instance) -> bool {
        self.is_responding(instance) == Some(true)
    }

    /// The number of buckets that a replicaset owns but whose rows its master lacks.
    pub fn missing_buckets(&self, replicaset: &ReplicasetName) -> u32 {
        self.live_master(replicaset)
            .and_then(|master| self.current_incarnation_report(master))
            .map_or(0, |its| its.missing_buckets)
    }

    pub fn lacks_memory(&self, instance: &Instance) -> bool {
        self.current_incarnation_report(instance).is_some_and(|observed| observed.lacks_memory)
    }

    /// The replicaset's master, if it has one that is online.
    pub fn live_master(&self, replicaset: &ReplicasetName) -> Option<&Instance> {
        let topology = &self.state.topology;
        let master = topology.replicasets.get(replicaset)?.master.as_ref()?;
        topology.instances.get(master).filter(|master| master.is_online())
    }
}

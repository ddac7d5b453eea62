//! What the governor plans on: the catalog, and what this leader has observed since it began to lead.
//!
//! What is not known is None or absent, and the rules do nothing about it: the module asks, and the next plan knows.

use crate::survey::Survey;
use catalog::{Instance, InstanceState, MoveId, SchemaId, Setting, State};
use model::{Format, InstanceName, RaftId, ReplicasetName, TierName};
use replication::Kept;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An instance that copies its first rows answers nobody: it has this many times `replace_after_s`.
const JOINING_PATIENCE: u64 = 6;

/// Everything that a plan depends on.
#[derive(Clone, Debug)]
pub struct View<'a> {
    pub state: &'a State,
    pub raft: Raft,
    /// What is known of each instance; absent while nothing is.
    pub instances: BTreeMap<InstanceName, Observed>,
    /// Milliseconds that this leader has seen the pending schema change pending.
    pub pending_ms: u64,
    /// Milliseconds that this leader has seen each move under way at full speed.
    pub moves_ms: BTreeMap<MoveId, u64>,
    /// Keys of steps that are being carried out, or failed so lately that they should rest.
    pub busy: BTreeSet<String>,
    pub survey: Arc<Survey>,
    /// Milliseconds for which this leader has seen no instance or replicaset of each tier change.
    pub calm_ms: BTreeMap<TierName, u64>,
}

/// Raft's own membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Raft {
    pub leader: RaftId,
    pub voters: BTreeSet<RaftId>,
    pub learners: BTreeSet<RaftId>,
    /// A change of the membership is under way.
    pub is_joint: bool,
}

/// What one instance has reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The incarnation that reported this; None until this leader has heard from it. Reports of another incarnation
    /// than the catalog's count as none.
    pub incarnation: Option<u64>,
    /// Milliseconds since it last answered, or since this leader began to lead.
    pub silent_ms: u64,
    /// The same, but that a closed port does not count as endless silence.
    pub absent_ms: u64,
    /// Its `memtx_memory`; older builds do not say it.
    pub memory_bytes: Option<u64>,
    /// Milliseconds until it is certain that the instance has no lease as a master, if it does not answer again.
    pub lease_left_ms: u64,
    /// The catalog version of the instance's part in the cluster (`Topology::part_version`) that it had applied when it
    /// said the rest. What it said about an older one says nothing about now.
    pub seen: u64,
    /// Whether the instance has all of its data, its own record in the catalog applied, and as a replica follows its
    /// master.
    pub ready: bool,
    /// Whether the instance has diverged: it has rows that a change of master did not keep.
    pub stray: bool,
    /// Whether the instance's disk is full: its log has taken no write for a second or longer.
    pub full: bool,
    /// Whether the instance has no memory for writes as a master, or for its master's rows.
    pub lacks_memory: bool,
    /// As a master: how many of its buckets are not in its data, which was restored from a backup.
    pub missing_buckets: u32,
    /// The newest format that the instance's build reads.
    pub reads: Format,
    /// The members that the instance's replication is set up with.
    pub follows: Option<Follows>,
    /// How far the instance is with the pending schema change.
    pub schema: Option<SchemaReport>,
    /// Set when the instance has stopped following the master before this term.
    pub fenced: Option<Fenced>,
    /// As a master: members in sync that do not acknowledge writes, for longer than `offline_after_ms`.
    pub stuck: BTreeSet<InstanceName>,
    /// As a master: members that can be added to the in-sync set.
    pub in_step: Option<InStep>,
}

/// The master that an instance follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Follows {
    /// The term whose master that is. Before it followed one for it, the instance made sure that it has not diverged.
    pub term: u64,
    /// Addresses of the instances that it follows.
    pub peers: BTreeSet<String>,
}

/// Replicas that have everything their master ever acknowledged, and without which it acknowledges nothing any more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InStep {
    /// The master's term.
    pub term: u64,
    /// The version of each one's record when the master said so. A member with another version now may have been away
    /// since.
    pub members: BTreeMap<InstanceName, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaReport {
    pub id: SchemaId,
    /// Why the change can not be done at this instance, such as a duplicate under a new unique index; None when it is
    /// done.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// The master term that begins with this fence.
    pub term: u64,
    /// The rows that the instance has, and goes on with if it becomes master.
    pub kept: Kept,
}

impl View<'_> {
    /// The reports of the instance's present incarnation.
    pub fn observed(&self, instance: &Instance) -> Option<&Observed> {
        self.instances.get(&instance.name).filter(|observed| observed.incarnation == Some(instance.incarnation))
    }

    /// Whether the instance answers, in its present incarnation; None while that is not known: a new leader has heard
    /// none yet.
    pub fn answers(&self, instance: &Instance) -> Option<bool> {
        let observed = self.instances.get(&instance.name)?;
        let offline_after_ms = self.state.settings.count(Setting::OfflineAfterMs) as u64;
        if observed.silent_ms >= offline_after_ms {
            return Some(false);
        }
        observed.incarnation.map(|incarnation| incarnation == instance.incarnation)
    }

    /// The reports of the instance's present incarnation, when they are about its present part in the cluster.
    pub fn current(&self, instance: &Instance) -> Option<&Observed> {
        let part_version = self.state.topology.part_version(instance);
        self.observed(instance).filter(|observed| observed.seen == part_version)
    }

    /// Whether the instance is to discard its rows: it was set free, or has some that a change of master did not keep.
    pub fn is_stray(&self, instance: &Instance) -> bool {
        instance.transfer.is_some() || self.observed(instance).is_some_and(|observed| observed.stray)
    }

    /// Whether the instance's disk is known to be full: it can be no master of use, and acknowledges nothing.
    pub fn is_full(&self, instance: &Instance) -> bool {
        self.observed(instance).is_some_and(|observed| observed.full)
    }

    /// Whether the instance may still serve as a master that does not know of a change of master: it has not said that it
    /// knows, and its lease may hold.
    pub fn may_serve(&self, instance: &Instance) -> bool {
        let knows = self.current(instance).is_some();
        !knows && self.instances.get(&instance.name).is_none_or(|observed| observed.lease_left_ms > 0)
    }

    /// Whether the instance was heard so lately that it does not seem to be on its way to be offline.
    pub fn is_heard(&self, instance: &Instance) -> bool {
        let offline_after_ms = self.state.settings.count(Setting::OfflineAfterMs) as u64;
        self.observed(instance).is_some_and(|observed| observed.silent_ms.saturating_mul(2) < offline_after_ms)
    }

    /// Whether the instance has been away for so long that others may take its place.
    pub fn has_lapsed(&self, instance: &Instance) -> bool {
        let after_ms = self.state.settings.count(Setting::ReplaceAfterS) as u64 * 1000;
        let patience = if instance.state == InstanceState::Joining { JOINING_PATIENCE } else { 1 };
        !instance.is_online() && after_ms > 0 && self.absent_ms(instance) >= after_ms * patience
    }

    pub fn absent_ms(&self, instance: &Instance) -> u64 {
        self.instances.get(&instance.name).map_or(0, |observed| observed.absent_ms)
    }

    pub fn calm_ms(&self, tier: &TierName) -> u64 {
        self.calm_ms.get(tier).copied().unwrap_or(0)
    }

    /// Whether the instance can be asked to do something now.
    pub fn can_ask(&self, instance: &Instance) -> bool {
        self.answers(instance) == Some(true)
    }

    /// How many buckets a replicaset owns whose rows its master lacks.
    pub fn missing_buckets(&self, replicaset: &ReplicasetName) -> u32 {
        self.live_master(replicaset).and_then(|master| self.observed(master)).map_or(0, |its| its.missing_buckets)
    }

    pub fn lacks_memory(&self, instance: &Instance) -> bool {
        self.observed(instance).is_some_and(|observed| observed.lacks_memory)
    }

    /// The replicaset's master, if it has one that is online.
    pub fn live_master(&self, replicaset: &ReplicasetName) -> Option<&Instance> {
        let topology = &self.state.topology;
        let master = topology.replicasets.get(replicaset)?.master.as_ref()?;
        topology.instances.get(master).filter(|master| master.is_online())
    }
}

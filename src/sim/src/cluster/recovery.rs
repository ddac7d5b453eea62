//! The conditions that a cluster must reach after the faults stop, and the final checks of its data.

use super::node::Node;
use super::scenario::KEY_COUNT;
use super::world::World;
use crate::invariants::CheckResult;
use crate::invariants::rest::CONVERGENCE_MAX_US;
use catalog::InstanceState;
use std::collections::BTreeMap;

/// The time limit for recovery. It covers a process that restarts after a failed announcement, a diverged replica that
/// is detected and gives up its data and its vote, a lost copy, and the elections and leases in between.
const RECOVERY_MAX_US: u64 = 60_000_000;

impl World {
    /// Returns the time limit for recovery, which is longer when tiers may need rebalancing.
    pub fn recovery_max_us(&self) -> u64 {
        RECOVERY_MAX_US + if self.options.has_tiers { CONVERGENCE_MAX_US } else { 0 }
    }

    /// Returns whether the cluster has recovered, and if so runs the final checks.
    pub fn check_recovered(&mut self) -> Result<bool, String> {
        let missing = self.unmet_condition();
        if let Some(healed) = &self.healed {
            healed.check(self.now_us, missing.as_deref())?;
        }
        let leader = self.leader().and_then(|leader| self.nodes.get(&leader)?.process());
        if let Some(leader) = leader.filter(|_| self.options.has_tiers) {
            let healed_us = self.now_us - self.scenario.faulty_us;
            self.invariants.quiescence.check_version(leader.state.version, healed_us)?;
            if missing.is_some() || !self.invariants.quiescence.is_reached(healed_us) {
                return Ok(false);
            }
            self.invariants.copies.check_when_governor_idle(&leader.state)?;
        }
        if missing.is_some() {
            return Ok(false);
        }
        self.report.recovery_us = self.now_us - self.scenario.faulty_us;
        self.check_lists()?;
        self.check_tasks()?;
        self.check_history_of_transactions()?;
        self.check_history_of_drafts()?;
        Ok(true)
    }

    /// Whether every key has been written since the faults stopped. Clients then pause, so that the replicas converge.
    pub fn are_clients_paused(&self) -> bool {
        self.written_since_heal.len() as u64 == KEY_COUNT
    }

    /// Describes the first recovery condition that does not hold yet.
    fn unmet_condition(&self) -> Option<String> {
        let Some(leader) = self.leader().and_then(|leader| self.nodes.get(&leader)?.process()) else {
            return Some("there is no leader".into());
        };
        let digest = super::raft::digest(&leader.state).ok();
        for node in self.nodes.values() {
            let number = node.number;
            let Some(process) = node.member() else { return Some(format!("i{number} is not a member")) };
            if super::raft::digest(&process.state).ok() != digest {
                return Some(format!("i{number} has a different catalog"));
            }
            match process.catalog_entry() {
                Some(record) if record.is_online() => {}
                record => {
                    let state = record.map(|record| record.state).unwrap_or(InstanceState::Joining);
                    return Some(format!("i{number} is {}: {}", state.name(), describe_process(process)));
                }
            }
        }
        let topology = &leader.state.topology;
        for replicaset in topology.replicasets.values() {
            let members = topology.members(&replicaset.name).count();
            if replicaset.in_sync.len() != members {
                return Some(format!("{} has {:?} in sync of {members}", replicaset.name, replicaset.in_sync));
            }
        }
        if !self.are_clients_paused() {
            return Some(format!("only the keys {:?} of {KEY_COUNT} could be written", self.written_since_heal));
        }
        if !leader.state.placement.moves.is_empty() {
            return Some("buckets are still moving".into());
        }
        if let Some(relocation) = &leader.state.placement.relocation {
            return Some(format!("rows are changing their tier: {relocation:?}"));
        }
        let has_taker = |tier| topology.replicasets_of(tier).any(|of| of.weight > 0 && !topology.is_draining(&of.name));
        if let Some(leaver) =
            topology.instances.values().find(|one| !one.is_staying_in_replicaset() && has_taker(&one.tier))
        {
            return Some(format!("{} has not left", leaver.name));
        }
        if !leader.state.schema.pending.is_empty() {
            return Some("a schema change is pending".into());
        }
        if self.options.has_programs
            && let Some(left) = self.describe_unfinished_tasks()
        {
            return Some(left);
        }
        if let Some(left) = self.describe_unfinished_transactions() {
            return Some(left);
        }
        if !self.is_role_stable(&leader.state) {
            return Some("the role is being deployed, or is not running".into());
        }
        self.replica_mismatch()
    }

    /// Describes two members of a replicaset whose rows differ, if there are any.
    fn replica_mismatch(&self) -> Option<String> {
        let mut first: BTreeMap<_, &Node> = BTreeMap::new();
        for node in self.nodes.values() {
            let Some(record) = node.process().and_then(|process| process.catalog_entry()) else { continue };
            let other = first.entry(record.replicaset.clone()).or_insert(node);
            let (mine, theirs) = (&node.disk.image.store, &other.disk.image.store);
            if mine.clock != theirs.clock || mine.lists != theirs.lists || mine.spaces != theirs.spaces {
                return Some(format!(
                    "i{} has {} and i{} {}, or other rows",
                    node.number, mine.clock, other.number, theirs.clock
                ));
            }
        }
        None
    }

    /// Checks that the masters have all data that any client has seen.
    fn check_lists(&mut self) -> CheckResult {
        for key in 0..KEY_COUNT {
            let owners: Vec<Vec<u64>> = self
                .nodes
                .values()
                .filter(|node| self.serves_reads_of_key(node, key))
                .map(|node| node.disk.image.store.writes_of_key(key).to_vec())
                .collect();
            for list in owners {
                self.invariants.acknowledged.check_result(
                    key,
                    self.invariants.acknowledged.min_visible_writes(key),
                    &list,
                )?;
            }
        }
        Ok(())
    }
}

fn describe_process(process: &super::node::Process) -> String {
    format!(
        "incarnation {}, record {:?}, diverged {}, follows {}@{}",
        process.incarnation,
        process.catalog_entry().map(|record| record.incarnation),
        process.is_diverged,
        process.follows.peers.first().map_or("nobody", String::as_str),
        process.follows.term,
    )
}

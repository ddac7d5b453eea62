//! Chooses the Raft voters: one, three or five instances, spread over failure domains. All others are learners.
//!
//! A silent voter is replaced as soon as another instance can replace it, and kept otherwise: fewer voters would make
//! nothing safer. An even number of voters tolerates no more failures than the odd number below it.
//!
//! A diverged instance does not vote, because it will discard its data, including its votes.

use crate::{Step, View};
use catalog::{Instance, InstanceState, Setting};
use model::RaftId;
use std::collections::BTreeSet;

pub(super) fn voter_change_steps(view: &View<'_>) -> Vec<Step> {
    let topology = &view.state.topology;
    let known = || topology.instances.values().filter(|instance| instance.state != InstanceState::Expelled);
    if view.raft.is_joint || view.raft.voters.is_empty() {
        return vec![];
    }
    let leaves = |i: &Instance| !i.is_staying_in_replicaset() || view.must_discard_data(i) || !may_vote(view, i);
    let leaving = known().find(|i| i.raft_id == view.raft.leader && leaves(i));
    if let Some(step) = leaving.and_then(|leader| hand_over(view, leader)) {
        return vec![step];
    }
    let mut voters = choose(view);
    if !voters.contains(&view.raft.leader) {
        // The leader should not vote but has no successor yet. Keep the voters and update the learners, one of which
        // may succeed it.
        voters.clone_from(&view.raft.voters);
    }
    let learners: BTreeSet<RaftId> = known().map(|i| i.raft_id).filter(|id| !voters.contains(id)).collect();
    if voters == view.raft.voters && learners == view.raft.learners {
        return vec![];
    }
    vec![Step::ChangeMembership { voters, learners }]
}

/// A leader that is leaving hands over to another voter, the one that joined first.
fn hand_over(view: &View<'_>, leader: &Instance) -> Option<Step> {
    let candidates =
        view.state.topology.instances.values().filter(|i| i.raft_id != leader.raft_id && may_vote(view, i));
    let can_lead = |i: &&Instance| {
        i.is_online() && i.is_staying_in_replicaset() && view.is_reachable(i) && !view.must_discard_data(i)
    };
    let (voting, others): (Vec<_>, Vec<_>) =
        candidates.filter(can_lead).map(|i| i.raft_id).partition(|id| view.raft.voters.contains(id));
    if let Some(to) = voting.into_iter().min() {
        return Some(Step::TransferLeadership { to });
    }
    // No candidate is a voter yet, so promote one first.
    let successor = others.into_iter().min()?;
    let mut voters = view.raft.voters.clone();
    voters.insert(successor);
    let learners = view.raft.learners.iter().copied().filter(|id| *id != successor).collect();
    Some(Step::ChangeMembership { voters, learners })
}

fn may_vote(view: &View<'_>, instance: &Instance) -> bool {
    view.state.topology.tiers.get(&instance.tier).is_some_and(|tier| tier.can_vote)
}

/// Picks the voters one by one, the leader first.
fn choose(view: &View<'_>) -> BTreeSet<RaftId> {
    let votes = |instance: &Instance| view.raft.voters.contains(&instance.raft_id);
    let fit = |instance: &&Instance| {
        let lasts =
            instance.is_staying_in_replicaset() && may_vote(view, instance) && !view.must_discard_data(instance);
        // An instance becomes a voter only if it is online and responds; an existing voter stays a candidate.
        lasts && (instance.is_online() && view.is_reachable(instance) || votes(instance))
    };
    let mut candidates: Vec<&Instance> = view.state.topology.instances.values().filter(fit).collect();
    let mut max = view.state.settings.integer_as_usize(Setting::VotersMax).min(candidates.len()).max(1);
    if max < view.raft.voters.len() {
        // When the voter set shrinks, keep the online voters a majority.
        max = max.min(2 * candidates.iter().filter(|candidate| candidate.is_online()).count().max(1));
    }
    let wanted = if max.is_multiple_of(2) { max - 1 } else { max };
    let mut chosen: Vec<&Instance> = vec![];
    while chosen.len() < wanted {
        let score = |i: &&&Instance| {
            let overlap: usize = chosen.iter().map(|other| shared_domains(i, other)).sum();
            (i.raft_id != view.raft.leader, !i.is_online(), overlap, !votes(i), i.raft_id)
        };
        let Some(next) = candidates.iter().min_by_key(score).copied() else { break };
        candidates.retain(|other| other.raft_id != next.raft_id);
        chosen.push(next);
    }
    chosen.into_iter().map(|instance| instance.raft_id).collect()
}

fn shared_domains(a: &Instance, b: &Instance) -> usize {
    a.failure_domain.iter().filter(|(key, value)| b.failure_domain.get(*key) == Some(*value)).count()
}

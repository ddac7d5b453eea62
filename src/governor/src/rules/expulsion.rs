//! Finishes an expulsion once the instance is no longer needed: it is neither a voter nor a master, and its replicaset
//! has other in-sync members or no buckets. Other rules bring that about; this one takes the last steps.

use super::{propose, propose_for};
use crate::arrangement::TierArrangement;
use crate::placement_plan::WorkStatus;
use crate::{Step, View};
use catalog::{Instance, InstanceState, Op, StatePart};

pub(super) fn instance_expulsion_steps(view: &View<'_>) -> Vec<Step> {
    let leaving = view.state.topology.instances.values().filter(|i| i.expelling && i.state != InstanceState::Expelled);
    leaving.filter_map(|instance| step(view, instance)).collect()
}

fn step(view: &View<'_>, instance: &Instance) -> Option<Step> {
    let replicaset = view.state.topology.replicasets.get(&instance.replicaset)?;
    let needed = view.state.needs_replicaset(&replicaset.name);
    let is_draining = view.state.topology.is_draining(&replicaset.name);
    // Keep the in-sync members of a draining replicaset until its rows have moved away.
    let is_copy = is_draining && instance.is_online() && replicaset.in_sync.contains(&instance.name);
    let alone = replicaset.in_sync.iter().all(|member| *member == instance.name);
    if view.raft.voters.contains(&instance.raft_id)
        || view.raft.is_joint
        || needed && (alone || is_copy || replacement_status(view, instance).is_some())
    {
        return None;
    }
    // The deposed master may serve until another is named, and the leader stops polling an instance once it is
    // expelled.
    if replicaset.master.is_none() && replicaset.deposed.as_ref() == Some(&instance.name) && !alone {
        return None;
    }
    if replicaset.master.as_ref() == Some(&instance.name) {
        // Only a sole member steps down here. Otherwise the `masters` rule waits for another member to take over.
        let (name, term) = (replicaset.name.clone(), replicaset.master_term + 1);
        let abdicate = Op::SetMaster { replicaset: name, term, master: None, kept: None };
        return (alone && (is_draining || !instance.is_online())).then(|| propose_for(view, replicaset, abdicate));
    }
    let (name, incarnation) = (instance.name.clone(), instance.incarnation);
    let op = Op::SetInstanceState { instance: name.clone(), incarnation, state: InstanceState::Expelled };
    Some(propose(view, op, StatePart::Instance(name)))
}

/// Explains why an in-sync member cannot leave yet: a spare must copy its rows first. Without a spare it may leave,
/// unless `min_in_sync` or the tier's `apart` requires it.
pub(crate) fn replacement_status(view: &View<'_>, leaver: &Instance) -> Option<WorkStatus> {
    let tier = view.state.topology.tiers.get(&leaver.tier)?;
    let arrangement = TierArrangement::of(view, tier);
    let group = arrangement.groups.iter().find(|group| group.is_in_sync(leaver))?;
    let is_coming = |member: &&Instance| {
        !group.is_in_sync(member)
            && !view.is_disk_full(member)
            && (member.state != InstanceState::Offline || member.transfer.is_some())
    };
    let is_short = group.members.len() < arrangement.factor;
    let spare = || arrangement.choose_spare(group).filter(|_| is_short).map(|transfer| transfer.instance);
    if let Some(successor) = group.members.iter().copied().find(is_coming).or_else(spare) {
        return Some(Ok(format!("{} copies its rows first", successor.name)));
    }
    let place = tier.policy.apart.iter().find_map(|domain| leaver.failure_domain.get_key_value(domain));
    match place.filter(|_| is_short) {
        Some((domain, value)) => Some(Err(format!(
            "tier \"{}\" has no other instance in {domain}={value}; start an instance there",
            tier.name
        ))),
        None => (group.members.len() < view.state.min_in_sync(group.replicaset))
            .then(|| Err(format!("{} would fall below min_in_sync; start another instance", leaver.replicaset))),
    }
}

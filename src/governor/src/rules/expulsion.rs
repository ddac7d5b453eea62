//! An instance that was asked to leave leaves when it is not needed any more: it does not vote, is no master, and its
//! replicaset has other members in sync or no buckets left. The other rules see to all of that; this one takes the last
//! steps.

use super::{propose, propose_for};
use crate::arrangement::Arrangement;
use crate::{Step, View};
use catalog::{Instance, InstanceState, Op, Part};

pub(super) fn steps(view: &View<'_>) -> Vec<Step> {
    let leaving = view.state.topology.instances.values().filter(|i| i.expelling && i.state != InstanceState::Expelled);
    leaving.filter_map(|instance| step(view, instance)).collect()
}

fn step(view: &View<'_>, instance: &Instance) -> Option<Step> {
    let replicaset = view.state.topology.replicasets.get(&instance.replicaset)?;
    let needed = view.state.placement.needs(&replicaset.name);
    let is_draining = view.state.topology.is_draining(&replicaset.name);
    // Rows keep all their copies until they have left.
    let is_copy = is_draining && instance.is_online() && replicaset.in_sync.contains(&instance.name);
    let alone = replicaset.in_sync.iter().all(|member| *member == instance.name);
    if view.raft.voters.contains(&instance.raft_id)
        || view.raft.is_joint
        || needed && (alone || is_copy || awaits_successor(view, instance))
    {
        return None;
    }
    // The deposed master may still serve until another is named; one that is gone from the catalog is not listened to
    // any more.
    if replicaset.master.is_none() && replicaset.deposed.as_ref() == Some(&instance.name) && !alone {
        return None;
    }
    if replicaset.master.as_ref() == Some(&instance.name) {
        // While it answers and others stay, the rule on masters waits for one of them to hand over to.
        let (name, term) = (replicaset.name.clone(), replicaset.master_term + 1);
        let abdicate = Op::SetMaster { replicaset: name, term, master: None, kept: None };
        return (alone && (is_draining || !instance.is_online())).then(|| propose_for(view, replicaset, abdicate));
    }
    let (name, incarnation) = (instance.name.clone(), instance.incarnation);
    let op = Op::SetInstanceState { instance: name.clone(), incarnation, state: InstanceState::Expelled };
    Some(propose(view, op, Part::Instance(name)))
}

/// A member in sync stays until a spare that can take its place has its rows.
fn awaits_successor(view: &View<'_>, leaver: &Instance) -> bool {
    let Some(tier) = view.state.topology.tiers.get(&leaver.tier) else { return false };
    let arrangement = Arrangement::of(view, tier);
    arrangement.groups.iter().filter(|group| group.is_in_sync(leaver)).any(|group| {
        let is_coming = |member: &&Instance| {
            !group.is_in_sync(member)
                && !view.is_full(member)
                && (member.state != InstanceState::Offline || member.transfer.is_some())
        };
        group.crew.iter().any(is_coming)
            || group.crew.len() < arrangement.factor && arrangement.recruit(group).is_some()
    })
}

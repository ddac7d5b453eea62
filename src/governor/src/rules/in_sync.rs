//! Maintains the in-sync set. Adds replicas that have caught up, and removes those that are offline or do not
//! acknowledge writes, so that writes can continue.
//!
//! The set changes only while the master responds. If the master and a replica fail together and the replica's failure
//! is noticed first, the replica still has every acknowledged write and may have to take over.
//!
//! The set never shrinks below `min_in_sync`: writes then wait for the missing members. Adding a member takes three
//! confirmations:
//!
//! 1. The master, knowing the current in-sync set, reports that it has waited for the member since the member's record
//!    last changed.
//! 2. The member reports that it has applied its latest records, has not diverged, and follows the master of this term.
//! 3. The catalog checks that the member's record is still unchanged.

use super::propose_for;
use crate::{Step, View};
use catalog::{Instance, Op, Replicaset};
use model::InstanceName;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn in_sync_change_steps(view: &View<'_>) -> Vec<Step> {
    view.state.topology.replicasets.values().filter_map(|replicaset| step(view, replicaset)).collect()
}

fn step(view: &View<'_>, replicaset: &Replicaset) -> Option<Step> {
    let master = view.live_master(&replicaset.name).filter(|master| view.responded_recently(master))?;
    let stuck = view.current_report(master).map(|observed| &observed.stuck);
    let counts = |member: &Instance| {
        let is_stuck = view.is_disk_full(member) || stuck.is_some_and(|stuck| stuck.contains(&member.name));
        let is_held = replicaset.in_sync.contains(&member.name);
        let keeps_up = || is_held || keeps_up(view, replicaset, master, member);
        member.name == master.name || member.is_online() && !is_stuck && keeps_up()
    };
    let members = view.state.topology.members(&replicaset.name);
    let mut in_sync: BTreeSet<InstanceName> = members.filter(|m| counts(m)).map(|m| m.name.clone()).collect();
    let min = view.state.min_in_sync(replicaset);
    for missing in &replicaset.in_sync {
        if in_sync.len() >= min {
            break;
        }
        in_sync.insert(missing.clone());
    }
    if in_sync == replicaset.in_sync {
        return None;
    }
    let version = |name: &InstanceName| view.state.topology.instances.get(name).map(|instance| instance.version);
    let new = in_sync.difference(&replicaset.in_sync);
    let promised: BTreeMap<InstanceName, u64> = new.filter_map(|name| Some((name.clone(), version(name)?))).collect();
    let (name, term) = (replicaset.name.clone(), replicaset.master_term);
    Some(propose_for(view, replicaset, Op::SetInSync { replicaset: name, term, in_sync, promised }))
}

/// Whether a member that is not in sync can be added to the in-sync set.
fn keeps_up(view: &View<'_>, replicaset: &Replicaset, master: &Instance, member: &Instance) -> bool {
    let term = replicaset.master_term;
    // Ignore a report from when the member was last in sync: the master may have continued without it since.
    let in_step = view.current_report(master).and_then(|observed| observed.caught_up.as_ref());
    let waits_for_it = in_step
        .is_some_and(|in_step| in_step.term == term && in_step.members.get(&member.name) == Some(&member.version));
    let is_following = view.current_report(member).is_some_and(|observed| {
        !view.must_discard_data(member) && observed.follows.as_ref().is_some_and(|follows| follows.term == term)
    });
    waits_for_it && is_following
}

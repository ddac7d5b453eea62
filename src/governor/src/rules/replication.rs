//! Configures replication as a star: replicas follow the master, and the master follows nobody.
//!
//! Every replica is reconfigured in every term, so that it first checks whether it has diverged. Nothing is configured
//! while a term has no master, because the members have just been fenced. The master configures itself before it
//! accepts writes.

use crate::{Step, Upstream, View};
use catalog::{Instance, Replicaset};

pub(super) fn configure_upstream_steps(view: &View<'_>) -> Vec<Step> {
    view.state.topology.replicasets.values().flat_map(|replicaset| set_up(view, replicaset)).collect()
}

fn set_up(view: &View<'_>, replicaset: &Replicaset) -> Vec<Step> {
    if replicaset.master.is_none() && !replicaset.in_sync.is_empty() {
        return vec![];
    }
    let members = || view.state.topology.members(&replicaset.name);
    // Without any data yet, all members wait for the first master.
    let Some(master) = members().find(|member| replicaset.master.as_ref() == Some(&member.name)) else { return vec![] };
    let wanted = Upstream { term: replicaset.master_term, peers: [master.address.clone()].into() };
    let is_wrong = |member: &&Instance| {
        view.current_incarnation_report(member)
            .and_then(|o| o.follows.as_ref())
            .is_some_and(|follows| *follows != wanted)
    };
    let replicas = members()
        .filter(|member| member.name != master.name && !view.must_discard_data(member) && !view.is_disk_full(member));
    let mut wrong: Vec<_> = replicas.filter(|member| view.is_reachable(member)).filter(is_wrong).collect();
    wrong.sort_by_key(|member| member.raft_id);
    let configure = |instance: &Instance| Step::ConfigureReplication {
        replicaset: replicaset.name.clone(),
        term: wanted.term,
        instance: instance.name.clone(),
        peers: wanted.peers.clone(),
    };
    wrong.into_iter().map(configure).collect()
}

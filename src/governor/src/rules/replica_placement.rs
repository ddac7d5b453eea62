//! Replica placement: proposes the transfers that `arrangement` plans. A master hands over before it is transferred.

use super::propose_for;
use crate::arrangement::{TierArrangement, Transfer};
use crate::{Step, View};
use catalog::{CasGuard, Entry, Instance, Op, PlacementOp, Tier};

/// How long a tier's topology must be unchanged before transfers that only improve placement. Instances that start
/// together are then placed together: each transfer costs a restart.
const CALM_MS: u64 = 2_000;

pub(super) fn replica_transfer_steps(view: &View<'_>) -> Vec<Step> {
    let next = |tier: &Tier| {
        let arrangement = TierArrangement::of(view, tier);
        let improvement =
            || (view.topology_stable_ms(&tier.name) >= CALM_MS).then(|| arrangement.next_optimizing_transfer())?;
        step(view, arrangement.next_repair_transfer().or_else(improvement)?)
    };
    view.state.topology.tiers.values().filter_map(next).collect()
}

fn step(view: &View<'_>, Transfer { instance, to }: Transfer<'_>) -> Option<Step> {
    let topology = &view.state.topology;
    let home = topology.replicasets.get(&instance.replicaset)?;
    let mut others = topology
        .members(&home.name)
        .filter(|other| other.is_staying_in_replicaset() && other.name != instance.name)
        .peekable();
    if home.master.as_ref() == Some(&instance.name) && others.peek().is_some() {
        let can_lead =
            |other: &&Instance| other.is_online() && home.in_sync.contains(&other.name) && !view.is_disk_full(other);
        let to = others.find(can_lead).filter(|_| home.successor.is_none())?.name.clone();
        return Some(propose_for(view, home, Op::HandOver { replicaset: home.name.clone(), to }));
    }
    let op = Op::Placement(PlacementOp::Transfer { instance: instance.name.clone(), to: to.cloned() });
    Some(Step::Propose(Box::new(Entry::guarded(op, CasGuard::Catalog(view.state.version)))))
}

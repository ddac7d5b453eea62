//! Master placement: moves masters to the instances that their tier selects, and spreads them evenly over machines.

use super::propose_for;
use crate::{Step, View};
use catalog::{Instance, Op, Replicaset};
use std::collections::{BTreeMap, BTreeSet};

/// A tier must be unchanged for this long first, so that masters do not move during a rolling restart.
const CALM_MS: u64 = 5_000;

/// A replicaset, its master, and a member that could take over.
pub(crate) type Switchover<'a> = (&'a Replicaset, &'a Instance, &'a Instance);

pub(super) fn switchover_steps(view: &View<'_>) -> Vec<Step> {
    let is_due = |(replicaset, ..): &Switchover<'_>| {
        replicaset.successor.is_none() && view.topology_stable_ms(&replicaset.tier) >= CALM_MS
    };
    let step = |(replicaset, _, successor): Switchover<'_>| {
        propose_for(view, replicaset, Op::HandOver { replicaset: replicaset.name.clone(), to: successor.name.clone() })
    };
    desired_switchovers(view).into_iter().filter(is_due).map(step).collect()
}

/// The failure domain `host`, or else the host of the address.
fn machine(instance: &Instance) -> &str {
    let host = instance.address.rsplit_once(':').map_or(instance.address.as_str(), |(host, _)| host);
    instance.failure_domain.get("host").map_or(host, String::as_str)
}

/// The next switchovers that would improve the placement.
pub(crate) fn desired_switchovers<'a>(view: &'a View<'_>) -> Vec<Switchover<'a>> {
    let state = view.state;
    let (mut misplaced, mut possible, mut masters) = (Vec::new(), Vec::new(), BTreeMap::new());
    for replicaset in
        state.topology.replicasets.values().filter(|of| state.has_tiers() && state.placement.owns_buckets(&of.name))
    {
        let Some((master, tier)) = view.live_master(&replicaset.name).zip(state.topology.tiers.get(&replicaset.tier))
        else {
            continue;
        };
        *masters.entry(machine(master)).or_insert(0) += 1;
        let is_placed = |instance: &Instance| state.matches_selector(&tier.policy.masters, instance);
        let can_lead = |successor: &&Instance| {
            successor.is_online()
                && successor.is_staying_in_replicaset()
                && !view.is_disk_full(successor)
                && is_placed(successor)
        };
        let successors =
            replicaset.in_sync.iter().filter_map(|name| state.topology.instances.get(name)).filter(can_lead);
        let mut handovers = successors.map(|successor| (replicaset, master, successor));
        match is_placed(master) {
            _ if replicaset.chosen_master == replicaset.master => {}
            true => possible.extend(handovers.filter(|(_, _, successor)| machine(successor) != machine(master))),
            false => misplaced.extend(handovers.next()),
        }
    }
    if misplaced.is_empty() { balancing_switchover(&possible, &masters).into_iter().collect() } else { misplaced }
}

/// Finds the shortest chain of switchovers from some machine to one with at least two masters fewer, and returns its
/// last switchover. After it, either the chain is shorter or the masters are spread more evenly.
fn balancing_switchover<'a>(possible: &[Switchover<'a>], masters: &BTreeMap<&str, usize>) -> Option<Switchover<'a>> {
    let counts: BTreeSet<usize> = masters.values().copied().filter(|count| *count > 1).collect();
    counts.into_iter().rev().find_map(|most| {
        let mut reached: BTreeSet<&str> =
            masters.iter().filter(|(_, count)| **count >= most).map(|(name, _)| *name).collect();
        loop {
            let leads_out =
                |(_, from, to): &&Switchover<'_>| reached.contains(machine(from)) && !reached.contains(machine(to));
            let next: Vec<&Switchover<'a>> = possible.iter().filter(leads_out).collect();
            let found = next.iter().find(|(.., to)| masters.get(machine(to)).unwrap_or(&0) + 2 <= most);
            if found.is_some() || next.is_empty() {
                return found.map(|handover| **handover);
            }
            reached.extend(next.iter().map(|(.., to)| machine(to)));
        }
    })
}

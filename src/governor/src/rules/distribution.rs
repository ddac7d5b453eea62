//! The first distribution of a tier's buckets. All go at once to the first replicaset with a master, so that a cluster
//! is usable as soon as it has one instance. Moves spread them when others join; without tables that takes one step.

use super::propose;
use crate::{Step, View};
use catalog::{Op, PlacementOp, ReplicasetState, StatePart, Tier};
use model::ReplicasetName;
use std::cmp::Reverse;

pub(super) fn bucket_distribution_steps(view: &View<'_>) -> Vec<Step> {
    let step = |tier: &Tier| match (view.state.placement.map(&tier.name), tier.is_dropped) {
        (None, false) if tier.bucket_count > 0 => distribute(view, tier),
        (Some(_), true) => abandon(view, tier),
        _ => None,
    };
    view.state.topology.tiers.values().filter_map(step).collect()
}

/// Deletes the bucket map of a dropped tier once the tier has no rows. It has no tables, but may still store follow-up
/// tasks that must be delivered.
fn abandon(view: &View<'_>, tier: &Tier) -> Option<Step> {
    let is_empty = |name: &ReplicasetName| {
        view.survey.masters.get(name).is_some_and(|report| report.version >= tier.version && report.row_bytes == 0)
            || view.state.topology.members(name).all(|member| view.is_replaceable(member))
    };
    let op = Op::Placement(PlacementOp::DropBuckets(tier.name.clone()));
    view.state
        .bucket_owners_in(&[tier.name.clone()].into())
        .into_iter()
        .all(is_empty)
        .then(|| propose(view, op, StatePart::Buckets(tier.name.clone())))
}

fn distribute(view: &View<'_>, tier: &Tier) -> Option<Step> {
    let topology = &view.state.topology;
    let able = topology
        .replicasets_of(&tier.name)
        .filter(|r| view.live_master(&r.name).is_some() && !topology.is_draining(&r.name));
    let first = able.min_by_key(|r| (r.state != ReplicasetState::Ready, Reverse(r.in_sync.len()), r.name.clone()))?;
    let owners = vec![(tier.bucket_range(), first.name.clone())];
    Some(propose(view, Op::AssignBuckets { tier: tier.name.clone(), owners }, StatePart::Buckets(tier.name.clone())))
}

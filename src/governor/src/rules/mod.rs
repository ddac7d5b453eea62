//! The governor's rules, one per file, most urgent first. A rule returns its steps in order of preference. Candidates
//! are ranked by a score that ends in an id, so that every leader makes the same choice.

mod balancing;
mod distribution;
pub(crate) mod expulsion;
mod format;
mod in_sync;
mod liveness;
pub(crate) mod master_placement;
mod masters;
mod memory;
mod replica_placement;
mod replication;
pub(crate) mod schema;
mod voters;

use crate::{Step, View};
use catalog::{CasGuard, Entry, Op, Replicaset, StatePart};

pub(crate) type Rule = fn(&View<'_>) -> Vec<Step>;

pub(crate) const URGENT_RULES: &[(&str, Rule)] = &[
    ("liveness", liveness::online_offline_steps),
    ("masters", masters::master_change_steps),
    ("voters", voters::voter_change_steps),
    ("in_sync", in_sync::in_sync_change_steps),
    ("replication", replication::configure_upstream_steps),
    ("format", format::format_upgrade_steps),
    ("schema", schema::pending_change_steps),
    ("expulsion", expulsion::instance_expulsion_steps),
    ("distribution", distribution::bucket_distribution_steps),
    ("memory", memory::memory_size_update_steps),
];

/// The governor's low-priority rules, which place replicas, masters and buckets. They evaluate whole tiers, and no
/// report from an instance makes them urgent.
pub(crate) const PLACEMENT_RULES: &[(&str, Rule)] = &[
    ("staffing", replica_placement::replica_transfer_steps),
    ("seating", master_placement::switchover_steps),
    ("balancing", balancing::bucket_move_steps),
];

/// Builds a step that proposes `op`, which applies only if this part of the catalog is unchanged since planning.
fn propose(view: &View<'_>, op: Op, part: StatePart) -> Step {
    let version = view.state.version_of(&part);
    Step::Propose(Box::new(Entry::guarded(op, CasGuard::Part { part, version })))
}

/// A proposal about a replicaset.
fn propose_for(view: &View<'_>, replicaset: &Replicaset, op: Op) -> Step {
    propose(view, op, StatePart::Replicaset(replicaset.name.clone()))
}

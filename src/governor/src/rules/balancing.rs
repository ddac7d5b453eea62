//! Moves buckets from fuller replicasets to emptier ones, a few at a time. Then swaps heavily loaded buckets for
//! lightly loaded ones.

use super::{memory, propose};
use crate::balance::TierBalance;
use crate::{Step, View};
use catalog::{Move, Op, PlacementOp, Setting, StatePart, Tier};
use model::ReplicasetName;
use sharding::MovePhase::{Copying, Finished};
use sharding::balance::{self, MoveLimits, RangeMove};

/// The time for which a move waits for a master of its destination.
const ORPHAN_MS: u64 = 5_000;
/// Maximum number of a replicaset's moves that may await cleanup before it starts another.
const LEFTOVERS_MAX: usize = 64;

pub(super) fn bucket_move_steps(view: &View<'_>) -> Vec<Step> {
    let state = view.state;
    let mut steps: Vec<Step> =
        state.placement.moves.values().filter_map(|record| abort_if_stuck(view, record)).collect();
    if state.settings.boolean(Setting::Balance)
        && !state.schema_change_blocks_moves()
        && memory::memory_size_update_steps(view).is_empty()
    {
        steps.extend(state.topology.tiers.values().flat_map(|tier| start(view, tier)));
    }
    steps
}

fn abort_if_stuck(view: &View<'_>, record: &Move) -> Option<Step> {
    let (state, id, to) = (view.state, record.id, &record.to);
    let age_ms = view.moves_ms.get(&id).copied().unwrap_or(0);
    let is_late = age_ms >= state.settings.integer_as_usize(Setting::MoveTimeoutS) as u64 * 1000;
    let is_orphan =
        || view.live_master(to).is_none() && state.topology.members(to).any(|one| view.absent_ms(one) >= ORPHAN_MS);
    let abort = |reason| Op::MoveAbort { id, reason };
    let op = match state.has_tiers() {
        _ if record.phase != Copying => return None,
        _ if state.topology.is_draining(to) => abort(format!("replicaset \"{to}\" is leaving")),
        false if is_late => abort(format!("it was not finished after {age_ms} ms")),
        // Backups and schema changes wait until there are no moves.
        true if !state.settings.boolean(Setting::Balance) => abort("moves are paused".into()),
        true if is_orphan() => abort(format!("replicaset \"{to}\" has no master")),
        true if is_late && record.buckets.count() > 1 => Op::Placement(PlacementOp::HalveMove(id)),
        _ => return None,
    };
    Some(propose(view, op, StatePart::Move(id)))
}

fn start(view: &View<'_>, tier: &Tier) -> Vec<Step> {
    let Some(balance) = TierBalance::of(view, tier).filter(|balance| !balance.may_be_transient_imbalance()) else {
        return vec![];
    };
    let propose = |op| propose(view, op, StatePart::Buckets(tier.name.clone()));
    let limits = limits(view, tier, &balance);
    let mut routes = balance.next_moves(limits.buckets_max);
    if routes.is_empty() {
        return step_when_balanced(view, tier, &balance).map(Op::Placement).map(propose).into_iter().collect();
    }
    let able = |name: &ReplicasetName| view.live_master(name).is_some();
    let running = match view.state.has_tiers() {
        true => balance.moves_in_phases(&[Copying]).into_iter().filter(|route| able(&route.from)).collect(),
        // Count finished moves as running too: older builds delete all the moved rows on the source at once.
        false => balance.moves_in_phases(&[Copying, Finished]),
    };
    routes.retain(|route| balance.moves.iter().filter(|record| record.from == route.from).count() < LEFTOVERS_MAX);
    let begin = |RangeMove { buckets, from, to }| propose(Op::MoveStart { tier: tier.name.clone(), buckets, from, to });
    balance::moves_to_start(balance.map, &routes, &running, limits, able).into_iter().map(begin).collect()
}

/// The step to take when sizes need no more moves: finish balancing, or swap buckets to even out the load.
fn step_when_balanced(view: &View<'_>, tier: &Tier, balance: &TierBalance<'_>) -> Option<PlacementOp> {
    if !balance.moves.is_empty() || !balance.participants().all(|at| balance.balancer.replicasets[at].is_available) {
        return None;
    }
    if view.state.placement.balancing.contains_key(&tier.name) {
        return Some(PlacementOp::Balanced(tier.name.clone()));
    }
    let pieces = balance.balancer.find_swap()?.map(|at| balance.balancer.groups[at]);
    Some(PlacementOp::Exchange {
        tier: tier.name.clone(),
        sides: pieces.map(|piece| (piece.buckets, balance.replicasets[piece.owner].name.clone())),
    })
}

/// While a tier has no tables there is nothing to copy, and everything moves at once.
fn limits(view: &View<'_>, tier: &Tier, balance: &TierBalance<'_>) -> MoveLimits {
    let settings = &view.state.settings;
    let halved = view.state.placement.balancing.get(&tier.name).copied().unwrap_or(u32::MAX);
    MoveLimits {
        buckets_max: if balance.has_no_tables() {
            halved
        } else {
            halved.min(settings.integer_as_usize(Setting::MoveBucketsMax) as u32)
        },
        out_max: settings.integer_as_usize(Setting::MovesOutMax),
        in_max: settings.integer_as_usize(Setting::MovesInMax),
    }
}

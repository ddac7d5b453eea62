//! The balancing model of one tier: the target share and the current size of each replicaset, and the buckets to move.

use crate::View;
use crate::arrangement::TierArrangement;
use catalog::{Move, Replicaset, ReplicasetState, Tier};
use model::ReplicasetName;
use sharding::balance::{self, RangeMove, ReplicasetShare};
use sharding::fullness::{
    Balancer, BucketGroup, EMPTY_CELL_BYTES, IMBALANCE_TO_START, IMBALANCE_TO_STOP, ReplicasetCapacity,
};
use sharding::sizes::{CellGrid, StorageSize};
use sharding::{BucketMap, BucketRange, MovePhase};
use std::collections::BTreeMap;

/// The share of `memtx_memory` up to which moves fill a replicaset.
const FILL_PERCENT: u64 = 85;
/// The size of the blocks that Tarantool allocates to either rows or indexes. About one block is therefore unavailable
/// for rows.
const BLOCK_BYTES: u64 = 16 << 20;
/// Tarantool rounds the size of a row up by at most 1/20.
const ROUNDING_DIVISOR: u64 = 20;
/// The divisor of the memory reserved for estimation error: the sum of the bucket sizes is underestimated by at most
/// 1/50.
const ESTIMATE_DIVISOR: u64 = 50;
/// A move stops growing once it reaches this size.
const MOVE_BYTES: u64 = 64 << 20;
/// The maximum number of balancing rounds that a forecast of moves simulates.
const ROUNDS_MAX: usize = 8;

/// Returns how many bytes bucket moves may fill on an instance with this `memtx_memory`. A small instance refuses
/// writes well below `FILL_PERCENT`, so an eighth of the memory plus one allocator block stays free.
pub fn fill_limit(memory_bytes: u64) -> u64 {
    (memory_bytes / 100 * FILL_PERCENT).min((memory_bytes / 8 * 7).saturating_sub(BLOCK_BYTES))
}

pub struct TierBalance<'a> {
    view: &'a View<'a>,
    tier: &'a Tier,
    pub map: &'a BucketMap,
    /// The replicasets in name order, at the same indexes as in the balancer.
    pub replicasets: Vec<&'a Replicaset>,
    /// The state after the running moves finish.
    pub balancer: Balancer,
    /// The tier's moves in the catalog, except aborted ones whose destination has no master.
    pub moves: Vec<&'a Move>,
}

impl<'a> TierBalance<'a> {
    /// Builds the balancing model of a tier; None while the tier has no buckets.
    pub fn of(view: &'a View<'a>, tier: &'a Tier) -> Option<Self> {
        let state = view.state;
        let map = state.placement.map(&tier.name)?;
        let replicasets = state.topology.replicasets_of(&tier.name).collect();
        // An aborted move ends only when its destination is back, and no buckets move there until then.
        let is_left_behind =
            |record: &Move| state.is_source_freed_by_abort(record) && view.live_master(&record.to).is_none();
        let moves = state.placement.moves.values().filter(|m| m.tier == tier.name && !is_left_behind(m)).collect();
        let mut balance = Self { view, tier, map, replicasets, moves, balancer: Balancer::new(vec![], vec![]) };
        let (pieces, is_measured) = balance.bucket_groups();
        let holder = |((replicaset, weight), is_measured): ((&&Replicaset, f64), bool)| {
            let name = &replicaset.name;
            let other_bytes =
                view.survey.masters.get(name).map_or(0, |report| report.used_bytes.saturating_sub(report.row_bytes));
            let capacity = state.topology.memory_of(name).map_or(u64::MAX, fill_limit);
            let is_served = view.live_master(name).is_some() && view.missing_buckets(name) == 0;
            let is_able = is_served && is_measured && !state.is_relocating(&tier.name, name);
            ReplicasetCapacity {
                weight,
                memory_limit: capacity
                    .saturating_sub(other_bytes.max(capacity / ROUNDING_DIVISOR) + capacity / ESTIMATE_DIVISOR),
                is_available: is_able,
            }
        };
        let holders = balance.replicasets.iter().zip(balance.weights(&pieces)).zip(is_measured).map(holder).collect();
        balance.balancer = Balancer::new(holders, pieces);
        Some(balance)
    }

    pub fn position(&self, name: &ReplicasetName) -> Option<usize> {
        self.replicasets.binary_search_by(|replicaset| replicaset.name.cmp(name)).ok()
    }

    /// The moves in these phases.
    pub fn moves_in_phases(&self, phases: &[MovePhase]) -> Vec<RangeMove> {
        let route =
            |record: &&Move| RangeMove { buckets: record.buckets, from: record.from.clone(), to: record.to.clone() };
        self.moves.iter().filter(|record| phases.contains(&record.phase)).map(route).collect()
    }

    /// Whether there is nothing to copy: no table, and no task.
    pub fn has_no_tables(&self) -> bool {
        !self.view.state.all_tables().any(|table| table.tiers().contains(&&self.tier.name))
    }

    /// Splits a bucket range into its measured subranges (cells), and returns each with its size and request rate, if
    /// known.
    fn cells(&self, range: BucketRange) -> impl Iterator<Item = (BucketRange, Option<(StorageSize, u32)>)> {
        let (grid, cells) = (CellGrid::new(self.map.buckets()), self.view.survey.tiers.get(&self.tier.name));
        grid.split(range).map(move |(cell, part)| {
            let known = cells.and_then(|cells| *cells.known.get(cell)?);
            (part, known.map(|(size, load)| (size.scaled(part.count(), grid.buckets_of(cell).count()), load)))
        })
    }

    pub fn bytes_of(&self, buckets: BucketRange) -> u64 {
        self.cells(buckets).filter_map(|(_, known)| Some(known?.0.total())).sum()
    }

    /// The bytes that a replicaset owns now.
    pub fn bytes_owned_by(&self, replicaset: &ReplicasetName) -> u64 {
        self.map.owned_by(replicaset).map(|range| self.bytes_of(range.buckets)).sum()
    }

    /// Returns all bucket groups, and for each replicaset whether the sizes of its groups are known.
    fn bucket_groups(&self) -> (Vec<BucketGroup>, Vec<bool>) {
        let needs_sizes = self.view.state.has_tiers() && !self.has_no_tables();
        let width = u64::from(CellGrid::new(self.map.buckets()).buckets_of(0).count());
        let (mut pieces, mut is_measured) = (Vec::new(), vec![true; self.replicasets.len()]);
        for range in balance::projected_map(self.map, &self.moves_in_phases(&[MovePhase::Copying])).ranges() {
            let Some(owner) = self.position(&range.replicaset) else { continue };
            let moving: Vec<BucketRange> =
                self.moves.iter().map(|m| m.buckets).filter(|m| m.overlaps(range.buckets)).collect();
            for (buckets, known) in self.cells(range.buckets) {
                is_measured[owner] &= known.is_some() || !needs_sizes;
                let (size, load) = known.unwrap_or_default();
                let bytes = size.total().max((EMPTY_CELL_BYTES * u64::from(buckets.count())).div_ceil(width));
                let is_pinned = moving.iter().any(|moving| moving.overlaps(buckets));
                pieces.push(BucketGroup { buckets, owner, bytes, memory: size.memory, load: load.into(), is_pinned });
            }
        }
        (pieces, is_measured)
    }

    /// Computes each replicaset's weight. A replicaset without buckets gets none while it is incomplete or its members
    /// may still be transferred, unless there is no other. Default weights are proportional to memory and average 1.
    /// Being offline changes no weight.
    fn weights(&self, pieces: &[BucketGroup]) -> Vec<f64> {
        let (state, topology) = (self.view.state, &self.view.state.topology);
        let mut owns = vec![false; self.replicasets.len()];
        pieces.iter().for_each(|piece| owns[piece.owner] = true);
        let is_arranged = std::cell::LazyCell::new(|| TierArrangement::of(self.view, self.tier).is_stable());
        let is_settled = |at: &usize| match self.replicasets[*at] {
            _ if owns[*at] => true,
            new if state.has_tiers() => topology.is_fully_replicated(new) && *is_arranged,
            new => new.state == ReplicasetState::Ready,
        };
        let stays = |of: &Replicaset| !topology.is_draining(&of.name) && of.weight > 0 && of.master_term > 0;
        let mut sharing: Vec<usize> = (0..owns.len()).filter(|at| stays(self.replicasets[*at])).collect();
        if sharing.iter().any(is_settled) {
            sharing.retain(is_settled);
        }
        let memory = |of: &Replicaset| topology.memory_of(&of.name).filter(|_| !of.has_explicit_weight());
        let memories: BTreeMap<usize, u64> =
            sharing.iter().filter_map(|at| Some((*at, memory(self.replicasets[*at])?))).collect();
        let mean = memories.values().sum::<u64>() as f64 / memories.len() as f64;
        let mut weights = vec![0.0; owns.len()];
        for at in sharing {
            weights[at] = memories.get(&at).map_or(self.replicasets[at].weight.into(), |bytes| *bytes as f64 / mean);
        }
        weights
    }

    /// The indexes of the replicasets that have buckets or should have some.
    pub fn participants(&self) -> impl Iterator<Item = usize> {
        (0..self.replicasets.len())
            .filter(|at| self.balancer.replicasets[*at].weight > 0.0 || self.balancer.bytes[*at] > 0)
    }

    /// Whether to balance by bucket count instead of size: all buckets are almost empty, or older builds report no
    /// sizes.
    fn is_by_count(&self) -> bool {
        let Balancer { replicasets: holders, groups: pieces, .. } = &self.balancer;
        let is_fit = |at: usize| holders[at].is_available && self.balancer.memory[at] < holders[at].memory_limit;
        !self.view.state.has_tiers()
            || pieces.iter().all(|piece| piece.bytes <= EMPTY_CELL_BYTES) && self.participants().all(is_fit)
    }

    /// Whether balancing has begun or must begin now, because a replicaset is empty or has weight 0.
    pub fn is_rebalancing(&self) -> bool {
        let is_due = |at: usize| self.balancer.replicasets[at].weight == 0.0 || self.balancer.bytes[at] == 0;
        self.view.state.placement.balancing.contains_key(&self.tier.name)
            || self.participants().any(|at| self.balancer.replicasets[at].is_available && is_due(at))
    }

    /// Whether an imbalance may be temporary, as when a bulk load reaches one master after another.
    pub fn may_be_transient_imbalance(&self) -> bool {
        let is_steady = self.view.survey.tiers.get(&self.tier.name).is_some_and(|cells| cells.is_steady);
        !is_steady && !self.is_by_count() && !self.is_rebalancing()
    }

    /// The moves that are due, in ranges of about `buckets_max` at most.
    pub fn next_moves(&self, buckets_max: u32) -> Vec<RangeMove> {
        self.look_ahead(1, buckets_max).0
    }

    /// All moves that are still to begin, and the tier after them.
    pub fn forecast_moves(&self) -> (Vec<RangeMove>, Balancer) {
        self.look_ahead(ROUNDS_MAX, u32::MAX)
    }

    fn look_ahead(&self, rounds: usize, buckets_max: u32) -> (Vec<RangeMove>, Balancer) {
        let mut after = self.balancer.clone();
        if self.is_by_count() {
            let routes = self.routes_by_count();
            for (route, to) in routes.iter().filter_map(|route| Some((route, self.position(&route.to)?))) {
                let behind = |bucket| self.balancer.groups.partition_point(|piece| piece.buckets.first <= bucket);
                (behind(route.buckets.first - 1)..behind(route.buckets.last))
                    .for_each(|piece| after.reassign(piece, to));
            }
            return (routes, after);
        }
        (0..rounds).find(|round| {
            !after.run_round(if *round > 0 || self.is_rebalancing() { IMBALANCE_TO_STOP } else { IMBALANCE_TO_START })
        });
        let (mut routes, mut bytes) = (Vec::<RangeMove>::new(), 0);
        for (piece, then) in self.balancer.groups.iter().zip(&after.groups).rev().filter(|(a, b)| a.owner != b.owner) {
            let (from, to) = (&self.replicasets[piece.owner].name, &self.replicasets[then.owner].name);
            let is_adjacent = |last: &&mut RangeMove| {
                (&last.from, &last.to, last.buckets.first) == (from, to, piece.buckets.last + 1)
                    && last.buckets.count() + piece.buckets.count() <= buckets_max
                    && bytes < MOVE_BYTES
            };
            if let Some(last) = routes.last_mut().filter(is_adjacent) {
                (last.buckets.first, bytes) = (piece.buckets.first, bytes + piece.bytes);
            } else {
                routes.push(RangeMove { buckets: piece.buckets, from: from.clone(), to: to.clone() });
                bytes = piece.bytes;
            }
        }
        (routes, after)
    }

    fn routes_by_count(&self) -> Vec<RangeMove> {
        let mut counts = vec![0; self.replicasets.len()];
        self.balancer.groups.iter().for_each(|piece| counts[piece.owner] += piece.buckets.count());
        let share = |(at, has): (usize, u32)| {
            (
                self.replicasets[at].name.clone(),
                ReplicasetShare {
                    weight: (self.balancer.replicasets[at].weight * 3_000.0).round() as u32,
                    bucket_count: has,
                },
            )
        };
        let wanted =
            balance::target_counts(self.map.bucket_count(), &counts.into_iter().enumerate().map(share).collect());
        let mut routes =
            balance::plan_moves(self.map, &self.moves_in_phases(&[MovePhase::Copying, MovePhase::Finished]), &wanted);
        // Buckets of an aborted move cannot move again before its copy is deleted.
        routes.retain(|route| !self.moves.iter().any(|other| other.buckets.overlaps(route.buckets)));
        routes
    }
}

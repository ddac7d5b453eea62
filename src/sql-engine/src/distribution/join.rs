//! Places joins with at least one side on the storages: as a colocated join, after a broadcast or a shuffle, or on the
//! router.
//!
//! The choice follows the bytes that must be sent. A broadcast sends one side to every replicaset. A shuffle sends each
//! row once, and only of the sides that do not lie by the join columns, but takes a further stage.

use crate::distribution::estimates::{estimate, row_bytes};
use crate::distribution::keys::{self, ShardingKeyColumns};
use crate::distribution::shuffle::{JoinShuffles, ShardedPlan};
use crate::distribution::{DistributionPlanner, PlacedPlan, PlanLocation, RowDistribution, rebuild};
use crate::plan::physical::partitions::to_one_partition;
use crate::run::broadcast::BroadcastExec;
use datafusion::common::{JoinSide, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use model::{Error, ShuffleChoice};
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

/// The limits on the estimated rows and bytes of a broadcast input.
pub(super) const BROADCAST_ROWS_MAX: usize = 200_000;
const BROADCAST_BYTES_MAX: usize = 16 << 20;
/// An input of at most this many rows is broadcast, whatever the estimate for the other side.
const FEW_ROWS: usize = 1000;
/// The cost of setting up a shuffle on one replicaset, as the bytes that could be sent instead.
const STAGE_BYTES: usize = 512 << 10;
/// The cost of adding a row to a hash table, in the same unit.
const HASHED_ROW_BYTES: usize = 16;

pub(super) fn is_join(plan: &dyn ExecutionPlan) -> bool {
    plan.is::<HashJoinExec>() || plan.is::<NestedLoopJoinExec>() || plan.is::<CrossJoinExec>()
}

/// The properties of a join that determine where it can run.
struct JoinShape {
    kind: JoinType,
    /// DataFusion's flag for the NULL semantics of NOT IN.
    null_aware: bool,
    projection: Option<Vec<usize>>,
}

impl JoinShape {
    fn of(plan: &dyn ExecutionPlan) -> Self {
        if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
            let projection = join.projection.as_deref().map(<[usize]>::to_vec);
            return Self { kind: *join.join_type(), null_aware: join.null_aware, projection };
        }
        if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            let projection = join.projection().as_deref().map(<[usize]>::to_vec);
            return Self { kind: *join.join_type(), null_aware: false, projection };
        }
        Self { kind: JoinType::Inner, null_aware: false, projection: None }
    }

    /// Whether this side may stay sharded while every storage has all rows of the other side. It may not if the join
    /// returns rows of the other side on their own: each storage would repeat them.
    fn may_stay_sharded(&self, side: JoinSide) -> bool {
        use JoinType::*;
        match side {
            JoinSide::Left => matches!(self.kind, Inner | Left | LeftSemi | LeftAnti | LeftMark),
            JoinSide::Right => matches!(self.kind, Inner | Right | RightSemi | RightAnti | RightMark),
            JoinSide::None => false,
        }
    }

    /// Returns the sharding keys of one side in the join's output. A side that is padded with NULLs has none.
    fn keys_of(&self, side: JoinSide, keys: &[ShardingKeyColumns], left_columns: usize) -> Vec<ShardingKeyColumns> {
        use JoinType::*;
        let offset = match (side, self.kind) {
            (JoinSide::Left, Inner | Left | LeftSemi | LeftAnti | LeftMark) => 0,
            (JoinSide::Right, Inner | Right) => left_columns,
            (JoinSide::Right, RightSemi | RightAnti | RightMark) => 0,
            _ => return Vec::new(),
        };
        let joined: Vec<ShardingKeyColumns> = keys.iter().filter_map(|key| key.remap(|at| Some(at + offset))).collect();
        keys::keys_after_column_selection(&joined, self.projection.as_deref())
    }
}

impl DistributionPlanner<'_> {
    pub(super) fn join(&mut self, plan: Arc<dyn ExecutionPlan>, children: Vec<PlacedPlan>) -> DfResult<PlacedPlan> {
        let join = JoinShape::of(&*plan);
        let mut children =
            children.into_iter().map(|child| self.gather_if_limited(child)).collect::<DfResult<Vec<_>>>()?;
        let (Some(right), Some(left)) = (children.pop(), children.pop()) else {
            return Err(to_datafusion_error(Error::internal("a join node must have two inputs")));
        };
        let left_columns = left.plan.schema().fields().len();
        match (left, right) {
            (
                PlacedPlan { plan: l, location: PlanLocation::Storages(a) },
                PlacedPlan { plan: r, location: PlanLocation::Storages(b) },
            ) if !join.null_aware && is_colocated(&*plan, &a, &b, [&*l, &*r]) => {
                colocated(plan, &join, [ShardedPlan { plan: l, spread: a }, ShardedPlan { plan: r, spread: b }])
            }
            (
                PlacedPlan { plan: l, location: PlanLocation::Storages(spread) },
                PlacedPlan { plan: r, location: PlanLocation::Anywhere },
            ) if join.may_stay_sharded(JoinSide::Left) => {
                let keys = join.keys_of(JoinSide::Left, &spread.keys, left_columns);
                at_storages(rebuild(plan, vec![l, r])?, RowDistribution { keys, ..spread })
            }
            (
                PlacedPlan { plan: l, location: PlanLocation::Anywhere },
                PlacedPlan { plan: r, location: PlanLocation::Storages(spread) },
            ) if join.may_stay_sharded(JoinSide::Right) => {
                let keys = join.keys_of(JoinSide::Right, &spread.keys, left_columns);
                at_storages(rebuild(plan, vec![l, r])?, RowDistribution { keys, ..spread })
            }
            (left, right) => self.exchange(plan, &join, left, right),
        }
    }

    /// Gathers a side that has a per-storage limit, which must be applied globally before the join.
    fn gather_if_limited(&mut self, child: PlacedPlan) -> DfResult<PlacedPlan> {
        match child.location {
            PlanLocation::Storages(RowDistribution { limit: Some(_), .. }) => {
                Ok(PlacedPlan::router(self.at_router(child)?))
            }
            _ => Ok(child),
        }
    }

    /// Places a join that is not colocated: broadcasts the small side, shuffles, or gathers both sides on the router.
    fn exchange(
        &mut self,
        plan: Arc<dyn ExecutionPlan>,
        join: &JoinShape,
        left: PlacedPlan,
        right: PlacedPlan,
    ) -> DfResult<PlacedPlan> {
        let left_columns = left.plan.schema().fields().len();
        let (left_size, right_size) = (self.estimate_size(&*left.plan), self.estimate_size(&*right.plan));
        let can_stay = |side: JoinSide, placed: &PlacedPlan| {
            self.options.allow_broadcast
                && join.may_stay_sharded(side)
                && matches!(placed.location, PlanLocation::Storages(_))
        };
        let ship_right = can_stay(JoinSide::Left, &left) && is_worth_broadcasting(right_size, left_size);
        let ship_left = can_stay(JoinSide::Right, &right) && is_worth_broadcasting(left_size, right_size);
        let prefer_right = ship_right && (!ship_left || bytes_of(right_size) <= bytes_of(left_size));
        let broadcast_size = if prefer_right { right_size } else { left_size.filter(|_| ship_left) };
        if let Some(sides) = self.shuffled_sides(&*plan, [(&left, left_size), (&right, right_size)], broadcast_size)? {
            return colocated(plan, join, sides);
        }
        let (stays, broadcast, side) = match (prefer_right, ship_left) {
            (true, _) => (left, right, JoinSide::Left),
            (false, true) => (right, left, JoinSide::Right),
            (false, false) => {
                let inputs = vec![self.at_router(left)?, self.at_router(right)?];
                return Ok(PlacedPlan::router(rebuild(plan, inputs)?));
            }
        };
        let PlacedPlan { plan: stays, location: PlanLocation::Storages(mut spread) } = stays else {
            return Err(to_datafusion_error(Error::internal(
                "the sharded side of a broadcast join is not on the storages",
            )));
        };
        let broadcast = to_one_partition(self.at_router(broadcast)?);
        let id = self.broadcasts.len() as u32;
        self.broadcasts.push(broadcast.clone());
        let broadcast_leaf: Arc<dyn ExecutionPlan> = Arc::new(BroadcastExec::new(id, broadcast.schema()));
        spread.broadcasts.push((id, broadcast));
        spread.keys = join.keys_of(side, &spread.keys, left_columns);
        let inputs = if side == JoinSide::Left { vec![stays, broadcast_leaf] } else { vec![broadcast_leaf, stays] };
        at_storages(rebuild(plan, inputs)?, spread)
    }

    /// Shuffles the sides of a join, unless the router or a broadcast of `broadcast_size` would be cheaper.
    fn shuffled_sides(
        &mut self,
        plan: &dyn ExecutionPlan,
        inputs: [(&PlacedPlan, SizeEstimate); 2],
        broadcast_size: SizeEstimate,
    ) -> DfResult<Option<[ShardedPlan; 2]>> {
        let sides = inputs.map(|(input, _)| match &input.location {
            PlanLocation::Storages(spread) => Some(ShardedPlan { plan: input.plan.clone(), spread: spread.clone() }),
            PlanLocation::Anywhere | PlanLocation::Router => None,
        });
        // For NOT IN, one NULL on any storage decides about all rows.
        let join = plan.downcast_ref::<HashJoinExec>().filter(|join| !join.null_aware);
        let (Some(join), [Some(left), Some(right)]) = (join, sides) else { return Ok(None) };
        if !self.is_worth_shuffling(|| Some(inputs[0].1?.0 as f64 + inputs[1].1?.0 as f64)) {
            return Ok(None);
        }
        let bytes = inputs.map(|(_, size)| bytes_of(size).unwrap_or_default());
        let Some(JoinShuffles { tier, keys }) =
            self.join_shuffles([&left, &right], join.on(), usize::from(bytes[1] > bytes[0]))?
        else {
            return Ok(None);
        };
        let replicasets = tier.destinations.replicasets.len();
        let moved = (0..2).filter(|side| keys[*side].is_some());
        let cost =
            moved.fold(0_usize, |sum, side| sum.saturating_add(bytes[side]).saturating_add(replicasets * STAGE_BYTES));
        let is_forced = self.schema.shuffle_choice() == ShuffleChoice::Always;
        if !is_forced && broadcast_size.is_some_and(|(rows, bytes)| broadcast_cost(rows, bytes, replicasets) <= cost) {
            return Ok(None);
        }
        let mut place = |side, key| match key {
            Some(key) => self.shuffle(side, key, &tier),
            None => Ok(side),
        };
        let [left_key, right_key] = keys;
        Ok(Some([place(left, left_key)?, place(right, right_key)?]))
    }

    fn estimate_size(&self, plan: &dyn ExecutionPlan) -> SizeEstimate {
        let rows = estimate(plan, &self.broadcasts)?.planned_rows();
        Some((rows as usize, (rows * row_bytes(plan)) as usize))
    }
}

/// Places a join that finds all matches of a row on the row's own storage.
fn colocated(plan: Arc<dyn ExecutionPlan>, join: &JoinShape, [left, right]: [ShardedPlan; 2]) -> DfResult<PlacedPlan> {
    let left_columns = left.plan.schema().fields().len();
    let mut keys = join.keys_of(JoinSide::Left, &left.spread.keys, left_columns);
    keys.extend(join.keys_of(JoinSide::Right, &right.spread.keys, left_columns));
    let broadcasts = [left.spread.broadcasts, right.spread.broadcasts].concat();
    let spread = RowDistribution { tiered_like: left.spread.tiered_like, keys, limit: None, broadcasts };
    at_storages(rebuild(plan, vec![left.plan, right.plan])?, spread)
}

fn at_storages(plan: Arc<dyn ExecutionPlan>, mut spread: RowDistribution) -> DfResult<PlacedPlan> {
    spread.limit = plan.fetch();
    Ok(PlacedPlan { plan, location: PlanLocation::Storages(spread) })
}

/// Whether both sides are sharded by the join columns.
fn is_colocated(
    plan: &dyn ExecutionPlan,
    left: &RowDistribution,
    right: &RowDistribution,
    inputs: [&dyn ExecutionPlan; 2],
) -> bool {
    plan.downcast_ref::<HashJoinExec>().is_some_and(|join| keys::are_colocated(left, right, join.on(), inputs))
}

/// Estimated rows and bytes, over all storages.
type SizeEstimate = Option<(usize, usize)>;

fn bytes_of(size: SizeEstimate) -> Option<usize> {
    size.map(|(_, bytes)| bytes)
}

/// The rows pass through the router, and every replicaset builds a hash table of them all.
fn broadcast_cost(rows: usize, bytes: usize, replicasets: usize) -> usize {
    (bytes + rows * HASHED_ROW_BYTES) * (replicasets + 1)
}

fn is_worth_broadcasting(broadcast: SizeEstimate, stays: SizeEstimate) -> bool {
    let Some((rows, bytes)) = broadcast else { return false };
    let fits = rows <= BROADCAST_ROWS_MAX && bytes <= BROADCAST_BYTES_MAX;
    fits && (rows <= FEW_ROWS || bytes_of(stays).is_none_or(|staying| bytes <= staying))
}

//! Places joins with at least one side on the storages: as a colocated join, as a broadcast join, or on the router.

use crate::engine::distribution::estimates::{estimate, row_bytes};
use crate::engine::distribution::keys::{self, ShardingKeyColumns};
use crate::engine::distribution::{DistributionPlanner, PlacedPlan, PlanLocation, RowDistribution, rebuild};
use crate::engine::errors::to_datafusion_error;
use crate::engine::plan::physical::partitions::to_one_partition;
use crate::engine::run::gather::BroadcastExec;
use datafusion::common::{JoinSide, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use model::Error;
use std::sync::Arc;

/// The limits on the estimated rows and bytes of a broadcast input.
pub(super) const BROADCAST_ROWS_MAX: usize = 200_000;
const BROADCAST_BYTES_MAX: usize = 16 << 20;
/// An input of at most this many rows is broadcast, whatever the estimate for the other side.
const FEW_ROWS: usize = 1000;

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
                let mut keys = join.keys_of(JoinSide::Left, &a.keys, left_columns);
                keys.extend(join.keys_of(JoinSide::Right, &b.keys, left_columns));
                let plan = rebuild(plan, vec![l, r])?;
                let limit = plan.fetch();
                let spread = RowDistribution {
                    tiered_like: a.tiered_like,
                    keys,
                    limit,
                    broadcasts: [a.broadcasts, b.broadcasts].concat(),
                };
                Ok(PlacedPlan { plan, location: PlanLocation::Storages(spread) })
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
            (left, right) => self.broadcast_or_gather(plan, &join, left, right),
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

    /// Places a join that is not colocated: broadcasts the small side, or gathers both sides on the router.
    fn broadcast_or_gather(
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

    fn estimate_size(&self, plan: &dyn ExecutionPlan) -> SizeEstimate {
        let rows = estimate(plan, &self.broadcasts)?.planned_rows();
        Some((rows as usize, (rows * row_bytes(plan)) as usize))
    }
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

fn is_worth_broadcasting(broadcast: SizeEstimate, stays: SizeEstimate) -> bool {
    let Some((rows, bytes)) = broadcast else { return false };
    let fits = rows <= BROADCAST_ROWS_MAX && bytes <= BROADCAST_BYTES_MAX;
    fits && (rows <= FEW_ROWS || bytes_of(stays).is_none_or(|staying| bytes <= staying))
}

//! Places joins with at least one side on the storages: as a colocated join, as a broadcast join, or on the router.

use crate::engine::errors::wrap;
use crate::engine::place::keys::{self, Key};
use crate::engine::place::{Place, Placed, Placer, Spread, rebuild};
use crate::engine::plan::partitions::coalesced;
use crate::engine::run::gather::ShippedExec;
use datafusion::common::{JoinSide, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use model::Error;
use std::sync::Arc;

/// The limits on the estimated rows and bytes of a broadcast input.
const SHIPPED_ROWS_MAX: usize = 200_000;
const SHIPPED_BYTES_MAX: usize = 16 << 20;
/// An input of at most this many rows is broadcast, whatever the estimate for the other side.
const FEW_ROWS: usize = 1000;

pub(super) fn is_join(plan: &dyn ExecutionPlan) -> bool {
    plan.is::<HashJoinExec>() || plan.is::<NestedLoopJoinExec>() || plan.is::<CrossJoinExec>()
}

/// The properties of a join that determine where it can run.
struct Join {
    kind: JoinType,
    /// DataFusion's flag for the NULL semantics of NOT IN.
    null_aware: bool,
    projection: Option<Vec<usize>>,
}

impl Join {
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
    fn may_spread(&self, side: JoinSide) -> bool {
        use JoinType::*;
        match side {
            JoinSide::Left => matches!(self.kind, Inner | Left | LeftSemi | LeftAnti | LeftMark),
            JoinSide::Right => matches!(self.kind, Inner | Right | RightSemi | RightAnti | RightMark),
            JoinSide::None => false,
        }
    }

    /// Returns the sharding keys of one side in the join's output. A side that is padded with NULLs has none.
    fn keys_of(&self, side: JoinSide, keys: &[Key], left_columns: usize) -> Vec<Key> {
        use JoinType::*;
        let offset = match (side, self.kind) {
            (JoinSide::Left, Inner | Left | LeftSemi | LeftAnti | LeftMark) => 0,
            (JoinSide::Right, Inner | Right) => left_columns,
            (JoinSide::Right, RightSemi | RightAnti | RightMark) => 0,
            _ => return Vec::new(),
        };
        let joined: Vec<Key> = keys.iter().filter_map(|key| key.moved(|at| Some(at + offset))).collect();
        keys::through_columns(&joined, self.projection.as_deref())
    }
}

impl Placer<'_> {
    pub(super) fn join(&mut self, plan: Arc<dyn ExecutionPlan>, children: Vec<Placed>) -> DfResult<Placed> {
        let join = Join::of(&*plan);
        let mut children = children.into_iter().map(|child| self.settle(child)).collect::<DfResult<Vec<_>>>()?;
        let (Some(right), Some(left)) = (children.pop(), children.pop()) else {
            return Err(wrap(Error::internal("a join without two sides")));
        };
        let left_columns = left.plan.schema().fields().len();
        match (left, right) {
            (Placed { plan: l, place: Place::Storages(a) }, Placed { plan: r, place: Place::Storages(b) })
                if !join.null_aware && meets(&*plan, (&l, &a), (&r, &b)) =>
            {
                let mut keys = join.keys_of(JoinSide::Left, &a.keys, left_columns);
                keys.extend(join.keys_of(JoinSide::Right, &b.keys, left_columns));
                let plan = rebuild(plan, vec![l, r])?;
                let limit = plan.fetch();
                let spread = Spread { like: a.like, keys, limit, shipped: [a.shipped, b.shipped].concat() };
                Ok(Placed { plan, place: Place::Storages(spread) })
            }
            (Placed { plan: l, place: Place::Storages(spread) }, Placed { plan: r, place: Place::Anywhere })
                if join.may_spread(JoinSide::Left) =>
            {
                let keys = join.keys_of(JoinSide::Left, &spread.keys, left_columns);
                at_storages(rebuild(plan, vec![l, r])?, Spread { keys, ..spread })
            }
            (Placed { plan: l, place: Place::Anywhere }, Placed { plan: r, place: Place::Storages(spread) })
                if join.may_spread(JoinSide::Right) =>
            {
                let keys = join.keys_of(JoinSide::Right, &spread.keys, left_columns);
                at_storages(rebuild(plan, vec![l, r])?, Spread { keys, ..spread })
            }
            (left, right) => self.ship_or_meet(plan, &join, left, right),
        }
    }

    /// Gathers a side that has a per-storage limit, which must be applied globally before the join.
    fn settle(&mut self, child: Placed) -> DfResult<Placed> {
        match child.place {
            Place::Storages(Spread { limit: Some(_), .. }) => Ok(Placed::router(self.at_router(child)?)),
            _ => Ok(child),
        }
    }

    /// Places a join that is not colocated: broadcasts the small side, or gathers both sides on the router.
    fn ship_or_meet(
        &mut self,
        plan: Arc<dyn ExecutionPlan>,
        join: &Join,
        left: Placed,
        right: Placed,
    ) -> DfResult<Placed> {
        let left_columns = left.plan.schema().fields().len();
        let (left_size, right_size) = (size(&left.plan), size(&right.plan));
        let can_stay = |side: JoinSide, placed: &Placed| {
            self.options.ship && join.may_spread(side) && matches!(placed.place, Place::Storages(_))
        };
        let ship_right = can_stay(JoinSide::Left, &left) && is_small(right_size, left_size);
        let ship_left = can_stay(JoinSide::Right, &right) && is_small(left_size, right_size);
        let prefer_right = ship_right && (!ship_left || right_size <= left_size);
        let (stays, broadcast, side) = match (prefer_right, ship_left) {
            (true, _) => (left, right, JoinSide::Left),
            (false, true) => (right, left, JoinSide::Right),
            (false, false) => {
                let inputs = vec![self.at_router(left)?, self.at_router(right)?];
                return Ok(Placed::router(rebuild(plan, inputs)?));
            }
        };
        let Placed { plan: stays, place: Place::Storages(mut spread) } = stays else {
            return Err(wrap(Error::internal("the sharded side of a broadcast join is not on the storages")));
        };
        let broadcast = coalesced(self.at_router(broadcast)?);
        let id = self.shipped;
        self.shipped += 1;
        let rows = size(&broadcast).map(|(rows, _)| rows);
        let broadcast_leaf: Arc<dyn ExecutionPlan> = Arc::new(ShippedExec::new(id, broadcast.schema(), rows));
        spread.shipped.push((id, broadcast));
        spread.keys = join.keys_of(side, &spread.keys, left_columns);
        let inputs = if side == JoinSide::Left { vec![stays, broadcast_leaf] } else { vec![broadcast_leaf, stays] };
        at_storages(rebuild(plan, inputs)?, spread)
    }
}

fn at_storages(plan: Arc<dyn ExecutionPlan>, mut spread: Spread) -> DfResult<Placed> {
    spread.limit = plan.fetch();
    Ok(Placed { plan, place: Place::Storages(spread) })
}

/// Whether both sides are sharded by the join columns.
fn meets(
    plan: &dyn ExecutionPlan,
    left: (&Arc<dyn ExecutionPlan>, &Spread),
    right: (&Arc<dyn ExecutionPlan>, &Spread),
) -> bool {
    plan.downcast_ref::<HashJoinExec>()
        .is_some_and(|join| keys::meet(left.1, right.1, join.on(), [&**left.0, &**right.0]))
}

/// Estimated rows and bytes, over all storages.
type Size = Option<(usize, usize)>;

fn size(plan: &Arc<dyn ExecutionPlan>) -> Size {
    let statistics = StatisticsContext::new().compute(&**plan, &StatisticsArgs::new()).ok()?;
    let rows = *statistics.num_rows.get_value()?;
    let bytes = statistics.total_byte_size.get_value().copied();
    Some((rows, bytes.unwrap_or(rows.saturating_mul(16 * plan.schema().fields().len().max(1)))))
}

fn is_small(broadcast: Size, stays: Size) -> bool {
    let Some((rows, bytes)) = broadcast else { return false };
    let fits = rows <= SHIPPED_ROWS_MAX && bytes <= SHIPPED_BYTES_MAX;
    fits && (rows <= FEW_ROWS || stays.is_none_or(|(stay, _)| rows <= stay))
}

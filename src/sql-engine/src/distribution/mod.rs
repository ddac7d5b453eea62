//! The distribution planner: decides where each part of a physical plan runs.
//!
//! DataFusion plans as if all rows were local. The plan is walked from the leaves up, and each subplan gets a location:
//!
//! - *anywhere*: it reads only global tables, and returns the same rows on every instance;
//! - *storages*: each storage runs it on its own buckets, and together they return each row exactly once. The sharding
//!   keys that are still in its output tell which rows are on the same storage;
//! - *router*: everything else.
//!
//! If a node cannot run on the storages but its input can, a `GatherExec` brings the rows to the router, as high in the
//! plan as correctness allows. Filters, projections, sorts, top-k, limits and aggregates (in two phases, or in one if
//! they group by a sharding key) stay below it. So do joins on sharding keys and joins with global tables. For other
//! joins, a small side is collected on the router and broadcast with the fragment. Large joins, groupings and windows
//! stay on the storages after a *shuffle* of their rows by key. The rest is gathered.
//!
//! For `SELECT city, count(*) FROM users WHERE age > 30 GROUP BY city`, with `users` sharded by `id`:
//!
//! 1. The scan and the filter run on the storages.
//! 2. `city` is not a sharding key, so each storage computes partial counts.
//! 3. A gather brings them to the router, which computes the final counts.
//!
//! Sharding is never declared to DataFusion as `Partitioning::Hash`: it would assume its own hash function.

mod aggregate;
mod build_side;
mod column_sources;
mod conditions;
mod estimates;
mod join;
mod join_order;
mod keys;
mod order;
mod samples;
mod shuffle;

pub use build_side::ChooseBuildSides;
pub use join_order::ReorderJoins;

use crate::plan::partitions::ROUTER_WINDOW_SUFFIX;
use crate::plan::physical::partitions::to_one_partition;
use crate::plan::physical::sorts::window_functions;
use crate::plan::workarounds::projection_pushdown;
use crate::run::gather::{GatherExec, GatherTarget};
use crate::run::scan::ScanExec;
use crate::run::shuffle::ShuffleExec;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ExecutionPlan, ReplaceChildrenOptions, WindowExpr};
use estimates::Estimate;
use generics::Tree;
use keys::ShardingKeyColumns;
use model::{Distribution, Table};
use shuffle::ShardedPlan;
use sql_cluster::{BucketRange, Schema};
use sql_functions::functions::catalog::reads_catalog;
use sql_functions::functions::interpreted::callee_of;
use sql_functions::limits::ROW_LIMIT_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most sharded branches of a UNION ALL that get a request each, so that they keep their order.
const ORDERED_BRANCHES_MAX: usize = 16;

/// Options of the distribution planner.
#[derive(Clone, Copy, Debug)]
pub struct DistributionOptions {
    /// Whether the small side of a join may be broadcast with a fragment.
    pub allow_broadcast: bool,
}

/// Distributes a plan. The returned plan runs on the router, and the fragments below its gathers on the storages.
pub fn distribute(
    plan: Arc<dyn ExecutionPlan>,
    schema: &dyn Schema,
    options: DistributionOptions,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let mut placer = DistributionPlanner { schema, options, broadcasts: Vec::new(), shuffle_count: 0 };
    let placed = placer.place(add_join_yields(plan)?, true)?;
    order::finalize_sorts(placer.at_router(placed)?)
}

/// Makes joins yield periodically. DataFusion does this only for leaves, but a join can produce many rows from few
/// input rows, and a cancelled query would keep running meanwhile.
fn add_join_yields(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    let wrapped = plan.transform_up(&mut |node| match join::is_join(&*node) {
        true => Ok(Transformed::yes(Arc::new(CooperativeExec::new(node)) as Arc<dyn ExecutionPlan>)),
        false => Ok(Transformed::no(node)),
    })?;
    Ok(wrapped.data)
}

struct DistributionPlanner<'a> {
    schema: &'a dyn Schema,
    options: DistributionOptions,
    /// The broadcast inputs so far. The id of an input is its position here.
    broadcasts: Vec<Arc<dyn ExecutionPlan>>,
    shuffle_count: u32,
}

/// A subplan and the location where it can run.
struct PlacedPlan {
    plan: Arc<dyn ExecutionPlan>,
    location: PlanLocation,
}

enum PlanLocation {
    Anywhere,
    Storages(RowDistribution),
    Router,
}

/// The distribution of a subplan's rows over the storages.
#[derive(Clone, Default)]
struct RowDistribution {
    /// A table whose tier placement applies to these rows; None if they come from tables with different tiers or rules.
    tiered_like: Option<Arc<Table>>,
    /// Rows that are equal in all columns of one of these keys are on the same storage.
    keys: Vec<ShardingKeyColumns>,
    /// The limit that each storage has applied to its own rows. It must be applied again to all rows together before
    /// any other node reads them.
    limit: Option<usize>,
    /// The plans whose rows are broadcast with the fragment, by id.
    broadcasts: Vec<(u32, Arc<dyn ExecutionPlan>)>,
}

impl RowDistribution {
    fn is_tiered_like(&self, other: &RowDistribution) -> bool {
        self.tiered_like.as_ref().zip(other.tiered_like.as_ref()).is_some_and(|(own, its)| own.has_same_tiering(its))
    }
}

impl PlacedPlan {
    fn router(plan: Arc<dyn ExecutionPlan>) -> Self {
        Self { plan, location: PlanLocation::Router }
    }
}

impl DistributionPlanner<'_> {
    /// With `is_order_seen`, the order of the node's rows is that of the result, or decides which rows a LIMIT takes.
    fn place(&mut self, plan: Arc<dyn ExecutionPlan>, is_order_seen: bool) -> DfResult<PlacedPlan> {
        if plan.children().is_empty() {
            return Ok(place_leaf(plan));
        }
        let children: Vec<Arc<dyn ExecutionPlan>> = plan.children().into_iter().cloned().collect();
        let shows_order = limit_of(&*plan).is_some() || is_order_seen && passes_rows_in_order(&*plan);
        let children =
            children.into_iter().map(|child| self.place(child, shows_order)).collect::<DfResult<Vec<_>>>()?;
        if calls_function_of_router(&plan)? {
            let inputs = children.into_iter().map(|child| self.at_router(child)).collect::<DfResult<_>>()?;
            return Ok(PlacedPlan::router(rebuild(plan, inputs)?));
        }
        if !children.iter().any(|child| matches!(child.location, PlanLocation::Storages(_))) {
            return place_unsharded(plan, children);
        }
        if plan.is::<UnionExec>() {
            return self.union(children, is_order_seen);
        }
        if join::is_join(&*plan) {
            return self.join(plan, children);
        }
        let mut children = children;
        match (children.pop(), children.is_empty()) {
            (Some(PlacedPlan { plan: input, location: PlanLocation::Storages(spread) }), true) => {
                self.unary(plan, input, spread)
            }
            (last, _) => {
                // An unknown node with several inputs runs on the router.
                children.extend(last);
                let inputs = children.into_iter().map(|child| self.at_router(child)).collect::<DfResult<_>>()?;
                Ok(PlacedPlan::router(rebuild(plan, inputs)?))
            }
        }
    }

    /// Places a node whose only input runs on the storages.
    fn unary(
        &mut self,
        plan: Arc<dyn ExecutionPlan>,
        input: Arc<dyn ExecutionPlan>,
        spread: RowDistribution,
    ) -> DfResult<PlacedPlan> {
        if plan.is::<CooperativeExec>() && join::is_join(&*input) {
            // Keep the `CooperativeExec`, which yields to other tasks, directly above its join, even if the join has a
            // limit.
            return Ok(PlacedPlan { plan: rebuild(plan, vec![input])?, location: PlanLocation::Storages(spread) });
        }
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            let keys = keys::keys_after_projection(&spread.keys, projection);
            let projected = rebuild(plan.clone(), vec![input.clone()])?;
            // Do not compute expressions before the router's limit: they could fail on rows that the limit discards.
            let is_too_early = spread.limit.is_some() && projection_pushdown::computes_expressions(&*plan);
            // The columns by which the gather will merge the rows must be kept.
            let keeps_order = order::required_order(&*projected).is_some() || order::required_order(&*input).is_none();
            if keeps_order && !is_too_early {
                // A projection works row by row, so it is the only node allowed above a per-storage limit.
                return Ok(PlacedPlan {
                    plan: projected,
                    location: PlanLocation::Storages(RowDistribution { keys, ..spread }),
                });
            }
            let gathered = self.gather(input, spread)?;
            return Ok(PlacedPlan::router(rebuild(plan, vec![gathered])?));
        }
        // A filter may drop sort columns too. It is rarely above a sort, so simply gather first.
        if spread.limit.is_some() || (plan.is::<FilterExec>() && order::required_order(&*input).is_some()) {
            let gathered = self.gather(input, spread)?;
            return Ok(PlacedPlan::router(rebuild(plan, vec![gathered])?));
        }
        if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
            return self.aggregate(aggregate, input, spread);
        }
        if let Some((skip, fetch)) = limit_of(&*plan) {
            return self.limit(plan, input, spread, skip, fetch);
        }
        let ShardedPlan { plan: input, spread } =
            self.shuffle_for_window(&*plan, ShardedPlan { plan: input, spread })?;
        let keys = match keys_if_pushable(&*plan, &spread.keys) {
            Some(keys) => keys,
            None => {
                let gathered = self.gather(input, spread)?;
                return Ok(PlacedPlan::router(rebuild(plan, vec![gathered])?));
            }
        };
        let plan = rebuild(plan, vec![input])?;
        let limit = plan.fetch();
        Ok(PlacedPlan { plan, location: PlanLocation::Storages(RowDistribution { keys, limit, ..spread }) })
    }

    /// If the node is a window over many rows whose partitions span storages, shuffles its input below the sort.
    fn shuffle_for_window(&mut self, node: &dyn ExecutionPlan, input: ShardedPlan) -> DfResult<ShardedPlan> {
        let (Some(functions @ [first, ..]), Some(sort)) =
            (window_functions(node), input.plan.downcast_ref::<SortExec>())
        else {
            return Ok(input);
        };
        if keys::covers_key(&input.spread.keys, first.partition_by())
            || !functions.iter().all(|function| is_serializable(&**function))
            || !self.is_worth_shuffling(|| self.estimated_rows(sort))
        {
            return Ok(input);
        }
        let unsorted = ShardedPlan { plan: sort.input().clone(), spread: input.spread.clone() };
        let columns: Vec<_> = first.partition_by().iter().filter(|key| key.is::<Column>()).cloned().collect();
        match self.shuffle_by(unsorted, &columns)? {
            Some(ShardedPlan { plan, spread }) => Ok(ShardedPlan { plan: rebuild(input.plan, vec![plan])?, spread }),
            None => Ok(input),
        }
    }

    fn estimated_rows(&self, plan: &dyn ExecutionPlan) -> Option<f64> {
        estimates::estimate(plan, &self.broadcasts).map(Estimate::planned_rows)
    }

    /// Places a LIMIT: each storage sends at most limit + offset rows, and the router applies the limit.
    fn limit(
        &mut self,
        plan: Arc<dyn ExecutionPlan>,
        input: Arc<dyn ExecutionPlan>,
        mut spread: RowDistribution,
        skip: usize,
        fetch: Option<usize>,
    ) -> DfResult<PlacedPlan> {
        let mut input = input;
        if let Some(rows) = fetch.and_then(|fetch| fetch.checked_add(skip)).filter(|rows| *rows <= ROW_LIMIT_MAX) {
            input = Arc::new(LocalLimitExec::new(input, rows));
            spread.limit = Some(rows);
        }
        let gathered = self.gather(input, spread)?;
        Ok(PlacedPlan::router(rebuild(plan, vec![gathered])?))
    }

    /// Places a UNION ALL. Sharded inputs are united on the storages. The others are read on the router, or each
    /// storage would repeat their rows. A storage would also mix its branches with those of the others, so each is
    /// gathered by itself where the order is seen.
    fn union(&mut self, children: Vec<PlacedPlan>, is_order_seen: bool) -> DfResult<PlacedPlan> {
        let sharded_count = children.iter().filter(|it| matches!(it.location, PlanLocation::Storages(_))).count();
        let keeps_order = is_order_seen && sharded_count <= ORDERED_BRANCHES_MAX;
        let (mut spread, mut rest) = (Vec::new(), Vec::new());
        for child in children {
            match child.location {
                PlanLocation::Storages(place) if place.limit.is_none() && !keeps_order => {
                    spread.push((child.plan, place))
                }
                place => rest.push(PlacedPlan { plan: child.plan, location: place }),
            }
        }
        let (plans, places): (Vec<_>, Vec<_>) = spread.into_iter().unzip();
        let Some(place) = places.into_iter().reduce(keys::union_distribution) else {
            let inputs = rest.into_iter().map(|child| self.at_router(child)).collect::<DfResult<Vec<_>>>()?;
            return Ok(PlacedPlan::router(unite(inputs)?));
        };
        let united = unite(plans)?;
        if rest.is_empty() {
            return Ok(PlacedPlan { plan: united, location: PlanLocation::Storages(place) });
        }
        let mut inputs = vec![self.gather(united, place)?];
        for child in rest {
            inputs.push(self.at_router(child)?);
        }
        Ok(PlacedPlan::router(unite(inputs)?))
    }

    fn at_router(&mut self, placed: PlacedPlan) -> DfResult<Arc<dyn ExecutionPlan>> {
        match placed.location {
            PlanLocation::Storages(spread) => self.gather(placed.plan, spread),
            PlanLocation::Anywhere | PlanLocation::Router => Ok(placed.plan),
        }
    }

    /// Puts a gather above a subplan that runs on the storages.
    fn gather(&self, plan: Arc<dyn ExecutionPlan>, spread: RowDistribution) -> DfResult<Arc<dyn ExecutionPlan>> {
        let plan = to_one_partition(plan);
        let order = order::required_order(&*plan);
        let targets = self.targets(&plan)?;
        Ok(Arc::new(GatherExec::new(plan, targets, order, spread.limit, spread.broadcasts)))
    }

    /// Returns the replicasets that own buckets which some scan of the fragment needs, or get rows from its shuffles.
    fn targets(&self, fragment: &Arc<dyn ExecutionPlan>) -> DfResult<Vec<GatherTarget>> {
        let mut targets: BTreeMap<_, GatherTarget> = BTreeMap::new();
        fragment.apply(&mut |node| {
            if let Some(shuffle) = node.downcast_ref::<ShuffleExec>() {
                for name in &shuffle.destinations.replicasets {
                    targets.entry(name.clone()).or_insert_with(|| GatherTarget::new(name.clone()));
                }
                return Ok(TreeNodeRecursion::Jump);
            }
            let Some(scan) = node.downcast_ref::<ScanExec>() else { return Ok(TreeNodeRecursion::Continue) };
            if scan.access.ranges.is_empty() {
                return Ok(TreeNodeRecursion::Continue);
            }
            for owned in self.schema.owners(&scan.table) {
                let buckets = match &scan.access.buckets {
                    None => vec![owned.buckets],
                    Some(wanted) => wanted.iter().filter_map(|range| intersect(*range, owned.buckets)).collect(),
                };
                if buckets.is_empty() {
                    continue;
                }
                let target =
                    targets.entry(owned.replicaset.clone()).or_insert_with(|| GatherTarget::new(owned.replicaset));
                target.buckets.entry(scan.id).or_default().extend(buckets);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(targets.into_values().collect())
    }
}

fn intersect(a: BucketRange, b: BucketRange) -> Option<BucketRange> {
    let range = BucketRange::new(a.first.max(b.first), a.last.min(b.last));
    (range.first <= range.last).then_some(range)
}

fn place_leaf(plan: Arc<dyn ExecutionPlan>) -> PlacedPlan {
    let place = match plan.downcast_ref::<ScanExec>() {
        Some(scan) => match &scan.table.distribution {
            Distribution::Global if scan.fetch.is_some() => PlanLocation::Router,
            Distribution::Global => PlanLocation::Anywhere,
            Distribution::Sharded { key, .. } => PlanLocation::Storages(RowDistribution {
                tiered_like: Some(Arc::clone(&scan.table)),
                keys: ShardingKeyColumns::of_scan(scan, key).into_iter().collect(),
                limit: scan.fetch,
                broadcasts: Vec::new(),
            }),
        },
        None if plan.is::<EmptyExec>() || plan.is::<PlaceholderRowExec>() => PlanLocation::Anywhere,
        None => PlanLocation::Router,
    };
    PlacedPlan { plan, location: place }
}

/// Places a node none of whose inputs runs on the storages.
fn place_unsharded(plan: Arc<dyn ExecutionPlan>, children: Vec<PlacedPlan>) -> DfResult<PlacedPlan> {
    let anywhere =
        children.iter().all(|child| matches!(child.location, PlanLocation::Anywhere)) && is_deterministic(&plan)?;
    let inputs = children.into_iter().map(|child| child.plan).collect();
    let plan = rebuild(plan, inputs)?;
    Ok(PlacedPlan { plan, location: if anywhere { PlanLocation::Anywhere } else { PlanLocation::Router } })
}

/// Whether a node returns the same rows on every instance, given the same input. It does not if it limits or numbers
/// rows in an unspecified order, or calls volatile functions.
fn is_deterministic(plan: &Arc<dyn ExecutionPlan>) -> DfResult<bool> {
    let is_known = plan.is::<FilterExec>()
        || plan.is::<ProjectionExec>()
        || plan.is::<AggregateExec>()
        || plan.is::<UnionExec>()
        || is_pass_through(&**plan)
        || plan.is::<SortExec>()
        || join::is_join(&**plan);
    if !is_known || limit_of(&**plan).is_some() || plan.fetch().is_some() {
        return Ok(false);
    }
    let mut volatile = false;
    plan.apply_expressions(&mut |expr| {
        volatile |= is_volatile(expr);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(!volatile)
}

/// Whether a node needs the catalog as the query's user sees it, which only the router has. The plans that EXPLAIN
/// shows also have the calls of interpreted functions, which the router makes.
fn calls_function_of_router(plan: &Arc<dyn ExecutionPlan>) -> DfResult<bool> {
    let is_local = |call: &ScalarFunctionExpr| reads_catalog(call.fun()) || callee_of(call.fun()).is_some();
    let mut is_found = false;
    plan.apply_expressions(&mut |expr| {
        is_found |= expr.exists(&mut |part| Ok(part.downcast_ref::<ScalarFunctionExpr>().is_some_and(is_local)))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(is_found)
}

/// Returns the sharding keys in the output of a single-input node, if it can run on the storages unchanged.
fn keys_if_pushable(plan: &dyn ExecutionPlan, keys: &[ShardingKeyColumns]) -> Option<Vec<ShardingKeyColumns>> {
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        return Some(keys::keys_after_column_selection(keys, filter.projection().as_deref()));
    }
    if is_pass_through(plan) || plan.is::<SortExec>() {
        return Some(keys.to_vec());
    }
    if let Some(functions) = window_functions(plan) {
        let whole = functions.iter().all(|function| keys::covers_key(keys, function.partition_by()));
        return (whole && functions.iter().all(|function| is_serializable(&**function))).then(|| keys.to_vec());
    }
    plan.is::<UnnestExec>().then(Vec::new)
}

/// DataFusion's encoding of plans loses the FILTER and the IGNORE NULLS of a window function. Only its name shows them.
fn is_serializable(function: &dyn WindowExpr) -> bool {
    ![" FILTER (", "IGNORE NULLS", ROUTER_WINDOW_SUFFIX].iter().any(|clause| function.name().contains(clause))
}

/// Whether a node passes rows through unchanged.
fn is_pass_through(plan: &dyn ExecutionPlan) -> bool {
    plan.is::<CooperativeExec>() || plan.is::<CoalescePartitionsExec>()
}

fn passes_rows_in_order(plan: &dyn ExecutionPlan) -> bool {
    is_pass_through(plan)
        || plan.is::<ProjectionExec>()
        || plan.is::<FilterExec>()
        || plan.is::<UnnestExec>()
        || plan.is::<UnionExec>()
}

/// Returns the offset and the row count of a LIMIT node.
fn limit_of(plan: &dyn ExecutionPlan) -> Option<(usize, Option<usize>)> {
    if let Some(limit) = plan.downcast_ref::<GlobalLimitExec>() {
        return Some((limit.skip(), limit.fetch()));
    }
    plan.downcast_ref::<LocalLimitExec>().map(|limit| (0, Some(limit.fetch())))
}

fn unite(mut plans: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
    match (plans.pop(), plans.is_empty()) {
        (Some(only), true) => Ok(only),
        (last, _) => {
            plans.extend(last);
            UnionExec::try_new(plans)
        }
    }
}

fn rebuild(plan: Arc<dyn ExecutionPlan>, children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
    plan.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}

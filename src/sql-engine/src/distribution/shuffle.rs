//! Decides which inputs to shuffle, by which keys, and to which tier.
//!
//! Shuffled rows lie as if they were stored in a table that is sharded by the shuffle's key. So later joins and groups
//! on that key need no further exchange, and a side of a join that already lies by its join columns does not move.

use super::keys::{ShardingKeyColumns, exact_column_of};
use super::{DistributionPlanner, RowDistribution};
use crate::plan::physical::partitions::to_one_partition;
use crate::run::scan::ScanExec;
use crate::run::shuffle::{Destinations, ShuffleExec, ShuffleKey, hashed_type};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::ExecutionPlan;
use generics::Tree;
use model::{ColumnType, ShuffleChoice, Table, TierName};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The router handles fewer rows than these sooner than a further stage could be set up.
const SHUFFLED_ROWS_MIN: f64 = 100_000.0;

/// A subplan that runs on the storages.
#[derive(Clone)]
pub(super) struct ShardedPlan {
    pub plan: Arc<dyn ExecutionPlan>,
    pub spread: RowDistribution,
}

/// The tier whose replicasets get the rows of a shuffle.
#[derive(Clone)]
pub(super) struct TargetTier {
    pub destinations: Arc<Destinations>,
    /// A table with all its rows in this tier, if the query has one.
    table: Option<Arc<Table>>,
}

/// An expression to shuffle by, and the type of column that it is hashed like.
pub(super) type KeyPart = (PhysicalExprRef, ColumnType);

/// The keys by which to shuffle the two sides of a join. A side without them stays where it is.
pub(super) struct JoinShuffles {
    pub tier: TargetTier,
    pub keys: [Option<Vec<KeyPart>>; 2],
}

impl DistributionPlanner<'_> {
    /// Whether the work on this estimated number of rows should be divided among replicasets.
    pub(super) fn is_worth_shuffling(&self, rows: impl FnOnce() -> Option<f64>) -> bool {
        match self.schema.shuffle_choice() {
            ShuffleChoice::Never => false,
            ShuffleChoice::Auto => rows().is_some_and(|rows| rows >= SHUFFLED_ROWS_MIN),
            ShuffleChoice::Always => true,
        }
    }

    /// Shuffles an input so that rows with equal values of `exprs` meet. None if it cannot be divided by them.
    pub(super) fn shuffle_by(
        &mut self,
        input: ShardedPlan,
        exprs: &[PhysicalExprRef],
    ) -> DfResult<Option<ShardedPlan>> {
        let key: Vec<KeyPart> = exprs.iter().filter_map(|expr| key_part(expr, &*input.plan)).collect();
        match self.choose_tier(&[&input])? {
            Some(tier) if !key.is_empty() => self.shuffle(input, key, &tier).map(Some),
            _ => Ok(None),
        }
    }

    /// Finds the shuffles that bring the matches of an equi-join together. `larger` is the side that should rather stay.
    pub(super) fn join_shuffles(
        &self,
        sides: [&ShardedPlan; 2],
        on: &[(PhysicalExprRef, PhysicalExprRef)],
        larger: usize,
    ) -> DfResult<Option<JoinShuffles>> {
        let both = |(left, right): &(_, _)| Some([key_part(left, &*sides[0].plan)?, key_part(right, &*sides[1].plan)?]);
        let pairs: Vec<[KeyPart; 2]> =
            on.iter().filter_map(both).filter(|[a, b]| a.1.is_hash_compatible(b.1)).collect();
        for stays in [larger, 1 - larger] {
            if let Some((tier, key)) = self.key_to_meet(sides[stays], stays, &pairs)? {
                let keys = if stays == 0 { [None, Some(key)] } else { [Some(key), None] };
                return Ok(Some(JoinShuffles { tier, keys }));
            }
        }
        let keys = [0, 1].map(|side| Some(pairs.iter().map(|pair| pair[side].clone()).collect()));
        let tier = self.choose_tier(&[sides[larger], sides[1 - larger]])?;
        Ok(tier.filter(|_| !pairs.is_empty()).map(|tier| JoinShuffles { tier, keys }))
    }

    /// If one side of a join lies by its join columns, returns its tier and the key for the other side.
    fn key_to_meet(
        &self,
        placed: &ShardedPlan,
        side: usize,
        pairs: &[[KeyPart; 2]],
    ) -> DfResult<Option<(TargetTier, Vec<KeyPart>)>> {
        let other_part = |(column, stored): (&usize, &ColumnType)| {
            let pair = pairs.iter().find(|pair| exact_column_of(&pair[side].0, &*placed.plan) == Some(*column))?;
            let (expr, hashed) = &pair[1 - side];
            let is_alike =
                stored.is_hash_compatible(*hashed) || (*stored, *hashed) == (ColumnType::Uuid, ColumnType::Text);
            is_alike.then(|| (expr.clone(), *stored))
        };
        let other_key = |key: &ShardingKeyColumns| key.columns.iter().zip(&key.types).map(other_part).collect();
        let key: Option<Vec<KeyPart>> = placed.spread.keys.iter().find_map(other_key);
        let (Some(key), Some(table)) = (key, &placed.spread.tiered_like) else { return Ok(None) };
        let [tier] = table.tiers()[..] else { return Ok(None) };
        let tier = TargetTier { destinations: self.destinations(tier), table: Some(table.clone()) };
        Ok(self.is_spread(self.count_readers(&[placed], &tier)?).then_some((tier, key)))
    }

    /// Chooses the tier in which the inputs already run on the most replicasets, so that a query does not come to depend
    /// on a tier that it would not read.
    fn choose_tier(&self, inputs: &[&ShardedPlan]) -> DfResult<Option<TargetTier>> {
        let mut tables: Vec<Arc<Table>> = Vec::new();
        for input in inputs {
            input.plan.apply(&mut |node| {
                tables.extend(node.downcast_ref::<ScanExec>().map(|scan| scan.table.clone()));
                Ok(TreeNodeRecursion::Continue)
            })?;
        }
        let (mut best, mut seen) = (None, BTreeSet::new());
        for name in tables.iter().flat_map(|table| table.tiers()).filter(|name| seen.insert(*name)) {
            let table = tables.iter().find(|table| table.tiers() == [name]).cloned();
            let tier = TargetTier { destinations: self.destinations(name), table };
            let readers = self.count_readers(inputs, &tier)?;
            if self.is_spread(readers) && best.as_ref().is_none_or(|(most, _)| readers > *most) {
                best = Some((readers, tier));
            }
        }
        Ok(best.map(|(_, tier)| tier))
    }

    fn destinations(&self, tier: &TierName) -> Arc<Destinations> {
        Arc::new(Destinations::of(&self.schema.placement(tier)))
    }

    /// Counts the replicasets of a tier on which some of the inputs run.
    fn count_readers(&self, inputs: &[&ShardedPlan], tier: &TargetTier) -> DfResult<usize> {
        let mut readers = BTreeSet::new();
        for input in inputs {
            readers.extend(self.targets(&input.plan)?.into_iter().map(|target| target.replicaset));
        }
        Ok(tier.destinations.replicasets.iter().filter(|name| readers.contains(name)).count())
    }

    fn is_spread(&self, replicasets: usize) -> bool {
        replicasets > usize::from(self.schema.shuffle_choice() != ShuffleChoice::Always)
    }

    /// Puts a shuffle above an input.
    pub(super) fn shuffle(
        &mut self,
        input: ShardedPlan,
        key: Vec<KeyPart>,
        tier: &TargetTier,
    ) -> DfResult<ShardedPlan> {
        let plan = to_one_partition(input.plan);
        let column = |(expr, _): &KeyPart| expr.downcast_ref::<Column>().map(Column::index);
        let (columns, types) = (key.iter().map(column).collect::<Option<_>>(), key.iter().map(|part| part.1).collect());
        let keys = columns.map(|columns| ShardingKeyColumns { columns, types }).into_iter().collect();
        let parts = key.into_iter().map(|(expr, ty)| ShuffleKey { expr, is_uuid: ty == ColumnType::Uuid }).collect();
        self.shuffle_count += 1;
        let sources = self.targets(&plan)?;
        Ok(ShardedPlan {
            plan: Arc::new(ShuffleExec::new(self.shuffle_count, plan, parts, sources, tier.destinations.clone())),
            spread: RowDistribution { tiered_like: tier.table.clone(), keys, ..input.spread },
        })
    }
}

/// Returns None for an expression that cannot be hashed, or that would have another value after the shuffle.
fn key_part(expr: &PhysicalExprRef, input: &dyn ExecutionPlan) -> Option<KeyPart> {
    let ty = hashed_type(&expr.data_type(&input.schema()).ok()?)?;
    (!is_volatile(expr)).then(|| (expr.clone(), ty))
}

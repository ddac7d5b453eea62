//! Places aggregates over sharded rows. An aggregate runs entirely on the storages if each group is on one storage;
//! otherwise it is split into a partial and a final phase. The final phase of many groups runs on the storages too, after
//! a shuffle.

use crate::distribution::keys::{self, ShardingKeyColumns};
use crate::distribution::shuffle::ShardedPlan;
use crate::distribution::{DistributionPlanner, PlacedPlan, PlanLocation, RowDistribution};
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use std::sync::Arc;

impl DistributionPlanner<'_> {
    pub(super) fn aggregate(
        &mut self,
        node: &AggregateExec,
        input: Arc<dyn ExecutionPlan>,
        spread: RowDistribution,
    ) -> DfResult<PlacedPlan> {
        // Aggregate on the router when the scan needs no replicaset: only the partial phase produces the row of an
        // empty grouping set, so it must still run.
        if node.group_expr().has_grouping_set() && self.targets(&input)?.is_empty() {
            let gathered = self.gather(input, spread)?;
            return Ok(PlacedPlan::router(with_mode(node, *node.mode(), gathered)?));
        }
        let is_whole = matches!(node.mode(), AggregateMode::Single | AggregateMode::SinglePartitioned);
        if node.mode() == &AggregateMode::Partial {
            // DataFusion has already split the aggregate into partial and final phases. The gather is added when the
            // final phase is placed.
            let plan = with_mode(node, AggregateMode::Partial, input)?;
            return Ok(PlacedPlan {
                plan,
                location: PlanLocation::Storages(RowDistribution { keys: Vec::new(), ..spread }),
            });
        }
        if !is_whole {
            return self.final_phase(node, ShardedPlan { plan: input, spread });
        }
        if let Some(keys) = grouped_keys(node, &spread.keys) {
            let plan = with_mode(node, AggregateMode::Single, input)?;
            return Ok(PlacedPlan { plan, location: PlanLocation::Storages(RowDistribution { keys, ..spread }) });
        }
        let partial = with_mode(node, AggregateMode::Partial, input)?;
        let last = AggregateExec::try_new(
            AggregateMode::Final,
            node.group_expr().as_final(),
            node.aggr_expr().to_vec(),
            // The partial phase has already applied the filters.
            vec![None; node.aggr_expr().len()],
            partial.clone(),
            node.input_schema(),
        )?;
        self.final_phase(&last, ShardedPlan { plan: partial, spread })
    }

    /// Places the phase that combines the partial groups of all storages.
    fn final_phase(&mut self, node: &AggregateExec, partial: ShardedPlan) -> DfResult<PlacedPlan> {
        if self.is_worth_shuffling(|| self.estimated_rows(&*partial.plan))
            && let Some(shuffled) = self.shuffle_by(partial.clone(), &node.group_expr().input_exprs())?
            && let Some(keys) = grouped_keys(node, &shuffled.spread.keys)
        {
            let location = PlanLocation::Storages(RowDistribution { keys, ..shuffled.spread });
            return Ok(PlacedPlan { plan: with_mode(node, *node.mode(), shuffled.plan)?, location });
        }
        let gathered = self.gather(partial.plan, partial.spread)?;
        Ok(PlacedPlan::router(with_mode(node, *node.mode(), gathered)?))
    }
}

/// Rebuilds an aggregate in another mode.
fn with_mode(
    node: &AggregateExec,
    mode: AggregateMode,
    input: Arc<dyn ExecutionPlan>,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    Ok(Arc::new(AggregateExec::try_new(
        mode,
        node.group_expr().clone(),
        node.aggr_expr().to_vec(),
        node.filter_expr().to_vec(),
        input,
        node.input_schema(),
    )?))
}

/// Returns the sharding keys in the output if the aggregate groups by one; None if a group can span storages.
fn grouped_keys(node: &AggregateExec, keys: &[ShardingKeyColumns]) -> Option<Vec<ShardingKeyColumns>> {
    let groups = node.group_expr();
    let exprs: Vec<_> = groups.expr().iter().map(|(expr, _)| expr.clone()).collect();
    if groups.has_grouping_set() || !groups.is_single() || !keys::covers_key(keys, &exprs) {
        return None;
    }
    let position = |at: usize| {
        exprs.iter().position(|expr| expr.downcast_ref::<Column>().is_some_and(|column| column.index() == at))
    };
    Some(keys.iter().filter_map(|key| key.remap(position)).collect())
}

//! Lets the light executor find the rows of a query's short subplan, before DataFusion plans the rest.

use super::short_subplans::Search;
use super::{Engine, RunningQuery};
use crate::lowering;
use datafusion::logical_expr::LogicalPlan;
use light::planner::PlanningContext;
use model::{Result, Table};
use sql_cluster::LightQuery;
use sql_functions::errors::from_datafusion_error;
use sql_syntax::parameter::Parameters;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Engine {
    /// Brings the statistics of the query's tables up to date, and returns its plan with the rows of a short subplan in
    /// their place. The plan stays as it is if it has none, or if the light executor declines.
    pub(super) async fn with_light_rows(&self, running: &mut RunningQuery, plan: LogicalPlan) -> Result<LogicalPlan> {
        let (site, tables) = (Arc::clone(&running.site), running.tables.clone());
        site.cluster.refresh_statistics(&tables, site.deadline).await?;
        let statistics = |table: &Table| site.schema.statistics(table);
        if !running.may_use_light || !tables.iter().any(|table| statistics(table).is_some_and(|it| it.is_large())) {
            return Ok(plan);
        }
        let lower = |subplan: &LogicalPlan| {
            let typed = self.session.coerce_types(subplan.clone()).ok()?;
            let (before, after) = (subplan.schema().fields(), typed.schema().fields());
            let has_same_types = before.iter().zip(after).all(|(a, b)| a.data_type() == b.data_type());
            has_same_types.then(|| lowering::lower_query(&typed, &Parameters::default()).ok())?
        };
        let found =
            Search::new(&lower, PlanningContext { arguments: &[], statistics: &statistics, counts_rows: site.analyze })
                .find(&plan)
                .map_err(from_datafusion_error)?;
        let Some(short) = found else { return Ok(plan) };
        // A shared snapshot is pinned on all owners of the tables, so the query must need them all anyway.
        let is_needed_anyway = |table: &Arc<Table>| {
            let owners = site.schema.owners(table);
            owners.iter().all(|it| it.replicaset == owners[0].replicaset) || short.plan.visits_all_owners_of(table)
        };
        if short.has_other_scans && !tables.iter().all(is_needed_anyway) {
            return Ok(plan);
        }
        let shares_snapshot_with = short.has_other_scans.then(|| running.table_ids());
        let query = LightQuery { plan: Arc::clone(&short.plan), arguments: Vec::new(), shares_snapshot_with };
        let Ok(result) = site.cluster.run_light(query, site.deadline).await? else { return Ok(plan) };
        let Ok(Some(replaced)) = short.replace(&plan, &result.rows) else {
            return Ok(plan);
        };
        if short.has_other_scans {
            running.share_read_views();
            running.has_snapshot_for_all_parts.store(true, Ordering::Relaxed);
        }
        running.light_rows = Some((short.plan, result.counts));
        Ok(replaced)
    }
}

impl RunningQuery {
    /// The lines of EXPLAIN for the rows that the light executor has found.
    pub(super) fn describe_light_rows(&self) -> Vec<String> {
        let Some((plan, counts)) = &self.light_rows else { return Vec::new() };
        let lines = match self.site.analyze {
            true => plan.explain_analyzed(counts, self.site.schema.may_read_all(&plan.tables)),
            false => plan.explain(),
        };
        let title = "The light executor first finds these rows:".to_owned();
        std::iter::once(title).chain(lines.into_iter().map(|line| format!("  {line}"))).collect()
    }
}

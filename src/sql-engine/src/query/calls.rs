//! Makes the calls that `plan::server_calls` takes out of a plan, from its leaves up.
//!
//! A node that reads columns of an outer query keeps its calls at first. They are made when the outer node is reached,
//! which turns the subquery into a join.

use super::interpreted_calls::call_functions;
use super::{CollectedRows, Engine, RunningQuery};
use crate::plan::scalar_subqueries::replace_with_values;
use crate::plan::semantics::materialize::is_self_contained;
use crate::plan::server_calls::constants::{constants_as_subqueries, without_calls_in_cells};
use crate::plan::server_calls::placement::place_calls;
use crate::plan::server_calls::portions::Pipeline;
use crate::plan::server_calls::rounds::{
    AddedColumn, Call, Round, STORED_PREFIX, Site, next_round, passes_input_on, stored_rows,
};
use crate::plan::server_calls::sited::is_sequence_call;
use crate::plan::server_calls::subqueries::{
    NumberedRows, is_tested_for_rows, is_unconditional_filter, replace_subqueries, subqueries_with_calls,
};
use crate::plan::server_calls::{
    LimitAbove, check_not_recursive, first_rows, is_counted, is_interpreted, is_server_call, node_has_calls,
    plan_calls, visible_columns, with_columns, with_inputs,
};
use crate::plan::unnest::lateral_subquery_of;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{Join, LogicalPlan};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Error, Result};
use sql_cluster::{CallSeries, FunctionCaller};
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::server::{misplaced_call_error, result_field};
use sql_syntax::server_functions::Effect;
use std::collections::HashSet;
use std::sync::atomic::Ordering;

/// The calls that a query has made so far.
#[derive(Default)]
pub(super) struct MadeCalls {
    /// The number of times that rows have been stored.
    stored_count: usize,
    /// The subplans with volatile calls, and their replacements. The copies that planning has made of a subplan must
    /// not repeat its calls.
    pub subplans: Vec<(LogicalPlan, LogicalPlan)>,
    /// The sites of the volatile calls in these subplans.
    pub sites: HashSet<Site>,
    /// Whether the query runs for EXPLAIN, which takes no values from sequences.
    pub is_explained: bool,
}

impl Engine {
    /// Makes all calls with effects, and returns the plan that reads their results.
    pub(super) async fn make_server_calls(
        &self,
        running: &mut RunningQuery,
        plan: LogicalPlan,
        caller: Option<&dyn FunctionCaller>,
        rows_needed: Option<usize>,
    ) -> Result<LogicalPlan> {
        if !plan_calls(&plan, is_server_call) {
            return Ok(plan);
        }
        let mut maker = CallMaker { engine: self, running, caller, series: None };
        maker.make_for_rows(plan, rows_needed).await
    }

    /// Like `run_first_parts`, for EXPLAIN of a plan with interpreted functions or `pg_notify`. Their calls stay in the plan.
    pub(super) async fn keep_calls(&self, running: &RunningQuery, plan: LogicalPlan) -> Result<LogicalPlan> {
        let plan = running.prepare_server_calls(plan).await?;
        let plan = self.inline_scalar_subqueries(running, plan).await?;
        without_calls_in_cells(plan).and_then(place_calls).map_err(from_datafusion_error)
    }
}

pub(super) struct CallMaker<'a> {
    pub engine: &'a Engine,
    pub running: &'a mut RunningQuery,
    caller: Option<&'a dyn FunctionCaller>,
    /// The calls since the last plan or built-in function with an effect.
    series: Option<Box<dyn CallSeries + 'a>>,
}

impl CallMaker<'_> {
    /// Makes the calls of a query or a subquery, except those for which it needs an outer row.
    fn make_all(&mut self, plan: LogicalPlan) -> BoxFuture<'_, Result<LogicalPlan>> {
        self.make_for_rows(plan, None)
    }

    /// Like `make_all`, if only the first rows of the plan are read.
    fn make_for_rows(&mut self, mut plan: LogicalPlan, needed: Option<usize>) -> BoxFuture<'_, Result<LogicalPlan>> {
        async move {
            if plan_calls(&plan, |call| is_interpreted(call) || is_sequence_call(call)) {
                plan = self.inline_constants(plan).await?;
            }
            let plan = place_calls(plan).map_err(from_datafusion_error)?;
            self.make_below(plan, LimitAbove::of_reader(needed)).await
        }
        .boxed()
    }

    async fn inline_constants(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let (plan, constants) = constants_as_subqueries(plan).map_err(from_datafusion_error)?;
        if constants.is_empty() {
            return Ok(plan);
        }
        self.running.has_subquery_values.store(true, Ordering::Relaxed);
        let mut values = Vec::with_capacity(constants.len());
        for constant in constants {
            let inner = self.make_all(constant.subquery.as_ref().clone()).await?;
            self.running.share_read_views();
            values.push((constant, Ok(self.engine.run_scalar_subquery(self.running, &inner).await?)));
        }
        replace_with_values(plan, &values).map_err(from_datafusion_error)
    }

    /// Makes the calls of a node's inputs, and then its own.
    fn make_below(&mut self, plan: LogicalPlan, limit: LimitAbove) -> BoxFuture<'_, Result<LogicalPlan>> {
        async move {
            if !plan_calls(&plan, is_server_call) {
                return Ok(plan);
            }
            if let Some((_, replacement)) = self.running.calls.subplans.iter().find(|(known, _)| *known == plan) {
                return Ok(replacement.clone());
            }
            let (needed, limit) = (limit.rows_needed, limit.within(&plan).map_err(from_datafusion_error)?);
            if let Some(pipeline) = Pipeline::ending_with(&plan, needed.is_some()).map_err(from_datafusion_error)? {
                let input = self.make_below(pipeline.input.clone(), limit).await?;
                let replacement = self.make_in_portions(&pipeline, input, needed, limit).await?;
                self.running.calls.subplans.push((plan, replacement.clone()));
                return Ok(replacement);
            }
            let inputs = self.make_in_inputs(&plan, limit).await?;
            let node = with_inputs(plan.clone(), inputs).map_err(from_datafusion_error)?;
            check_not_recursive(&node).map_err(from_datafusion_error)?;
            if !is_self_contained(&node).map_err(from_datafusion_error)? {
                limit.check_correlated(&node).map_err(from_datafusion_error)?;
                return self.make_in_subqueries(node).await;
            }
            let is_volatile = plan_calls(&node, is_counted);
            let has_calls = plan_calls(&node, is_server_call);
            let replacement = match node {
                LogicalPlan::Join(join) if has_calls && lateral_subquery_of(&join).is_some() => {
                    self.make_in_lateral(join, limit).await?
                }
                node => self.make_in_node(node, limit.for_own_calls()).await?,
            };
            if is_volatile {
                self.running.calls.subplans.push((plan, replacement.clone()));
            }
            Ok(replacement)
        }
        .boxed()
    }

    /// Returns the inputs of a node after their calls, without the rows for which PostgreSQL would make none.
    async fn make_in_inputs(&mut self, node: &LogicalPlan, mut limit: LimitAbove) -> Result<Vec<LogicalPlan>> {
        let (written, mut inputs) = (node.inputs(), Vec::new());
        for (at, input) in written.iter().copied().enumerate() {
            let Some(needed) = limit.rows_needed else {
                inputs.push(self.make_below(input.clone(), limit).await?);
                continue;
            };
            let is_skipped = needed == 0 && at > 0;
            let made = match is_skipped && plan_calls(input, is_counted) {
                true => self.stored(input, &[])?,
                false => self.make_below(input.clone(), limit).await?,
            };
            // The next branch of a UNION ALL runs only if this one has too few rows.
            inputs.push(if needed > 0 && written[at + 1..].iter().any(|later| plan_calls(later, is_counted)) {
                let first = first_rows(made, needed).map_err(from_datafusion_error)?;
                let CollectedRows { batches, reservation } = self.collect(&first).await?;
                self.running.reservations.push(reservation);
                limit.rows_needed = Some(needed.saturating_sub(batches.iter().map(RecordBatch::num_rows).sum()));
                self.stored(&first, &batches)?
            } else if is_skipped || matches!(node, LogicalPlan::Projection(_)) && node_has_calls(node) {
                first_rows(made, needed).map_err(from_datafusion_error)?
            } else {
                made
            });
        }
        Ok(inputs)
    }

    /// Makes the calls in the subqueries of a node that need no outer row.
    async fn make_in_subqueries(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let subqueries = subqueries_with_calls(&node).map_err(from_datafusion_error)?;
        if subqueries.is_empty() {
            return Ok(node);
        }
        let mut plans = Vec::with_capacity(subqueries.len());
        for subquery in subqueries {
            let needed = is_tested_for_rows(&node, &subquery).then_some(1);
            let plan = self.make_for_rows(subquery.subquery.as_ref().clone(), needed).await?;
            plans.push((subquery, plan));
        }
        let node = replace_subqueries(node, &plans).map_err(from_datafusion_error)?;
        self.engine.inline_scalar_subqueries(self.running, node).await
    }

    /// Makes the calls in the expressions of a node, round by round.
    pub async fn make_in_node(&mut self, mut node: LogicalPlan, limit: LimitAbove) -> Result<LogicalPlan> {
        if is_unconditional_filter(&node) {
            node = self.make_in_subqueries(node).await?;
        }
        if !node_has_calls(&node) {
            return Ok(node);
        }
        let (columns, mut sites) = (visible_columns(&node), Vec::new());
        while let Some(round) = self.next_round(&node, &mut sites)? {
            let input = self.make_round(&round, limit).await?;
            node = round.finish(input).map_err(from_datafusion_error)?;
        }
        self.running.calls.sites.extend(sites);
        if passes_input_on(&node) { with_columns(node, columns).map_err(from_datafusion_error) } else { Ok(node) }
    }

    /// Returns the next round of a node, and adds the sites of its calls to `sites`.
    pub fn next_round(&mut self, node: &LogicalPlan, sites: &mut Vec<Site>) -> Result<Option<Round>> {
        let round = next_round(node, self.new_name()).map_err(from_datafusion_error)?;
        for call in round.iter().flat_map(|round| &round.calls) {
            if call.site().is_some_and(|site| self.running.calls.sites.contains(&site)) {
                let error = misplaced_call_error(&call.function_name(), "where the plan would repeat its calls");
                return Err(from_datafusion_error(error));
            }
            sites.extend(call.site());
        }
        Ok(round)
    }

    /// Returns a plan that reads these rows of another from memory.
    pub fn stored(&mut self, plan: &LogicalPlan, batches: &[RecordBatch]) -> Result<LogicalPlan> {
        let schema = plan.schema();
        stored_rows(&self.new_name(), schema, schema.fields().len(), batches, &[]).map_err(from_datafusion_error)
    }

    /// Returns the input that has the results of a round.
    async fn make_round(&mut self, round: &Round, limit: LimitAbove) -> Result<LogicalPlan> {
        let CollectedRows { batches, reservation } = self.collect(&round.rows).await?;
        for call in &round.calls {
            limit.check_call(&call.expr, call.reached_count(&batches)).map_err(from_datafusion_error)?;
        }
        let first = round.calls.first().ok_or_else(|| Error::internal("a round has no call"))?;
        let input = if first.effect().is_some() || first.callee().is_some() {
            let results = self.results_of(round, &batches, &reservation).await?;
            round.input_with(&batches, &results).map_err(from_datafusion_error)?
        } else {
            self.run_subquery(round, first, &batches, limit).await?
        };
        self.running.reservations.push(reservation);
        Ok(input)
    }

    /// Makes the calls of a round, unless an earlier run of the query has made them.
    pub async fn results_of(
        &mut self,
        round: &Round,
        batches: &[RecordBatch],
        memory: &MemoryReservation,
    ) -> Result<Vec<AddedColumn>> {
        if let Some(results) = self.running.rerun.as_ref().and_then(|rerun| rerun.results.get(&round.name)) {
            return Ok(results.clone());
        }
        let results = match round.calls.first().and_then(|call| Some((call, call.effect()?))) {
            Some((call, effect)) => self.call_built_in(call, effect, batches).await.map(|results| vec![results]),
            None => {
                let caller = self.caller.ok_or_else(|| Error::internal("this query cannot call functions"))?;
                caller.pause_query().await;
                let series = self.series.get_or_insert_with(|| caller.begin_calls());
                match call_functions(&mut **series, &round.calls, batches, memory).await {
                    Ok(results) => caller.resume_query().await.map(|()| results),
                    failed => failed,
                }
            }
        };
        match (&mut self.running.rerun, &results) {
            (Some(rerun), Ok(results)) => rerun.record_calls(round.name.clone(), results.clone()),
            // Some of the calls have had their effects.
            (Some(_), Err(_)) => self.running.products.make_final(),
            (None, _) => {}
        }
        results
    }

    async fn call_built_in(&mut self, call: &Call, effect: Effect, batches: &[RecordBatch]) -> Result<AddedColumn> {
        self.series = None;
        if effect == Effect::Notify && call.reached_count(batches) > 0 {
            self.caller.inspect(|caller| caller.before_notification());
        }
        let paused = self.caller.filter(|_| matches!(effect, Effect::Lock { waits: true, .. }));
        if let Some(caller) = paused {
            caller.pause_query().await;
        }
        let mut arrays = Vec::with_capacity(batches.len());
        for batch in batches {
            arrays.push(
                self.running.call_for_rows(effect, call.arguments(batch), call.reached(batch), self.caller).await?,
            );
        }
        if let Some(caller) = paused {
            caller.resume_query().await?;
        }
        Ok(AddedColumn { field: result_field(effect).with_name(&call.result), arrays })
    }

    /// Returns the rows of a round with the result of its subquery.
    async fn run_subquery(
        &mut self,
        round: &Round,
        subquery: &Call,
        batches: &[RecordBatch],
        limit: LimitAbove,
    ) -> Result<LogicalPlan> {
        let count = subquery.reached_count(batches);
        let rows = NumberedRows::new(&round.name, round.rows.schema(), batches).map_err(from_datafusion_error)?;
        let plan = rows.with_result(subquery, count).map_err(from_datafusion_error)?;
        let mut plan = self.make_in_subqueries(plan).await?;
        if node_has_calls(&plan) {
            limit.check_subqueries(&plan, count).map_err(from_datafusion_error)?;
            let correlated = rows.for_each_row(plan).map_err(from_datafusion_error)?;
            plan = self.make_in_joins(correlated).await?;
        }
        Ok(rows.in_order(plan))
    }

    async fn make_in_lateral(&mut self, join: Join, limit: LimitAbove) -> Result<LogicalPlan> {
        let CollectedRows { batches, reservation } = self.collect(&join.left).await?;
        self.running.reservations.push(reservation);
        let count = batches.iter().map(RecordBatch::num_rows).sum();
        let rows = NumberedRows::new(&self.new_name(), join.left.schema(), &batches).map_err(from_datafusion_error)?;
        let plan = rows.joined(join).map_err(from_datafusion_error)?;
        limit.check_subqueries(&plan, count).map_err(from_datafusion_error)?;
        self.make_in_joins(plan).await
    }

    /// Turns the correlated subqueries of a plan into joins, and makes the calls in them.
    async fn make_in_joins(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let (plan, domains) = self.engine.decorrelate(self.running, &plan).await?;
        self.running.reservations.extend(domains);
        self.make_all(plan).await
    }

    pub async fn collect(&mut self, plan: &LogicalPlan) -> Result<CollectedRows> {
        self.series = None;
        self.running.share_read_views();
        self.engine.execute_part(self.running, plan, usize::MAX).await
    }

    fn new_name(&mut self) -> String {
        self.running.calls.stored_count += 1;
        format!("{STORED_PREFIX}{}", self.running.calls.stored_count)
    }
}

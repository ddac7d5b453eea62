//! Takes the rows of a [`Pipeline`] through its nodes a few at a time.
//!
//! A plan for each portion would cost far more than most calls. So the expressions of a node are compiled once, by a
//! pass over no rows, unless it has subqueries.

use super::CollectedRows;
use super::calls::CallMaker;
use crate::plan::server_calls::portions::Pipeline;
use crate::plan::server_calls::rounds::{Round, batch_of, next_round, reads_stored_rows, stored_position};
use crate::plan::server_calls::{LimitAbove, visible_columns, with_columns, with_inputs};
use crate::plan::unnest::has_subquery;
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::error::Result as DfResult;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{LogicalPlan, Projection};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use model::{Error, Result};
use sql_functions::errors::from_datafusion_error;
use sql_functions::limits::function_memory::FunctionMemory;
use std::collections::HashSet;
use std::sync::Arc;

/// A select list over stored rows.
struct CompiledList(Arc<dyn ExecutionPlan>);

impl CompiledList {
    /// None unless the plan has only projections above its scan.
    fn new(plan: Arc<dyn ExecutionPlan>) -> Option<Self> {
        let mut node = &plan;
        while let Some(list) = node.downcast_ref::<ProjectionExec>() {
            node = list.input();
        }
        let is_scan =
            node.children().is_empty() && node.schema().fields().iter().all(|it| stored_position(it).is_some());
        is_scan.then_some(Self(plan))
    }

    fn no_rows(&self) -> RecordBatch {
        RecordBatch::new_empty(self.0.schema())
    }

    fn evaluate(&self, stored: &[ArrayRef], rows: usize, memory: &Arc<FunctionMemory>) -> Result<RecordBatch> {
        memory.evaluate(|| Self::evaluate_node(&self.0, stored, rows)).map_err(from_datafusion_error)
    }

    fn evaluate_node(node: &Arc<dyn ExecutionPlan>, stored: &[ArrayRef], rows: usize) -> DfResult<RecordBatch> {
        let schema = node.schema();
        let columns = match node.downcast_ref::<ProjectionExec>() {
            Some(list) => {
                let input = Self::evaluate_node(list.input(), stored, rows)?;
                list.expr().iter().map(|item| item.expr.evaluate(&input)?.into_array(rows)).collect::<DfResult<_>>()?
            }
            None => schema.fields().iter().filter_map(|field| stored.get(stored_position(field)?)).cloned().collect(),
        };
        batch_of(schema, columns, rows)
    }
}

struct CompiledNode {
    rounds: Vec<(Round, CompiledList)>,
    /// The node's columns; for a filter, only its condition.
    rest: CompiledList,
    is_filter: bool,
}

impl CallMaker<'_> {
    /// Returns a plan with the rows of a pipeline, or with its first `needed` ones. `input` has no calls left.
    pub async fn make_in_portions(
        &mut self,
        pipeline: &Pipeline<'_>,
        input: LogicalPlan,
        needed: Option<usize>,
        limit: LimitAbove,
    ) -> Result<LogicalPlan> {
        let CollectedRows { batches, reservation } = self.collect(&visible(&input)?).await?;
        if needed.is_none() {
            check_limit(pipeline, limit, batches.iter().map(RecordBatch::num_rows).sum())?;
        }
        let memory = Arc::new(FunctionMemory::new(self.engine.pool.clone(), self.running.site.budget()));
        let (mut results, mut missing) = (Vec::new(), needed.unwrap_or(usize::MAX));
        let (mut compiled, mut counted) = (Vec::new(), RecordBatchMemoryCounter::new());
        let (earlier_sites, mut sites) = (self.running.calls.sites.clone(), HashSet::new());
        for batch in &batches {
            let mut start = 0;
            while start < batch.num_rows() && missing > 0 {
                let length = if pipeline.is_row_by_row { 1 } else { missing.min(batch.num_rows() - start) };
                let mut rows = batch.slice(start, length);
                start += length;
                for (at, node) in pipeline.nodes.iter().enumerate() {
                    if rows.num_rows() == 0 {
                        break;
                    }
                    if compiled.len() == at {
                        compiled.push(self.compile(node, &rows, &reservation).await?);
                    }
                    rows = match &compiled[at] {
                        Some(node) => self.evaluate(node, rows, &memory, reservation.new_empty()).await?,
                        None => self.plan_and_run(node, rows).await?,
                    };
                }
                // The next portion has the same calls, which are no copies.
                sites.extend(std::mem::replace(&mut self.running.calls.sites, earlier_sites.clone()));
                if rows.num_rows() > 0 {
                    reservation.try_grow(counted.count_batch(&rows)).map_err(from_datafusion_error)?;
                    missing = missing.saturating_sub(rows.num_rows());
                    results.push(rows);
                }
                // Lets the query be cancelled if no call waits.
                tokio::task::coop::consume_budget().await;
            }
        }
        self.running.calls.sites.extend(sites);
        self.running.reservations.push(reservation);
        self.stored(&visible(pipeline.nodes.last().copied().unwrap_or(&input))?, &results)
    }

    /// Returns a node that reads these rows in place of its input.
    fn on_rows(&mut self, node: &LogicalPlan, rows: RecordBatch) -> Result<LogicalPlan> {
        let input = node.inputs().first().copied().ok_or_else(|| Error::internal("a call has no rows"))?;
        let stored = self.stored(&visible(input)?, &[rows])?;
        with_inputs(node.clone(), vec![stored]).map_err(from_datafusion_error)
    }

    async fn plan_and_run(&mut self, node: &LogicalPlan, rows: RecordBatch) -> Result<RecordBatch> {
        let (reserved, known) = (self.running.reservations.len(), self.running.calls.subplans.len());
        let (node, no_rows) = (self.on_rows(node, rows)?, RecordBatch::new_empty(Arc::clone(node.schema().inner())));
        let rest = self.make_in_node(node, LimitAbove::default()).await?;
        let batches = self.collect(&rest).await?.batches;
        // Only the uncorrelated subqueries will be met again.
        let added = self.running.calls.subplans.split_off(known);
        self.running.calls.subplans.extend(added.into_iter().filter(|(plan, _)| !reads_stored_rows(plan)));
        if self.running.calls.subplans.len() == known {
            self.running.reservations.truncate(reserved);
        }
        let Some(first) = batches.first() else { return Ok(no_rows) };
        concat_batches(&first.schema(), &batches).map_err(|error| from_datafusion_error(error.into()))
    }

    /// Returns None for a node that needs a plan for each portion. `rows` shows the types of its input.
    async fn compile(
        &mut self,
        node: &LogicalPlan,
        rows: &RecordBatch,
        memory: &MemoryReservation,
    ) -> Result<Option<CompiledNode>> {
        // A query that may run again must record the rows of each step.
        if self.running.rerun.is_some() || node.expressions().iter().any(has_subquery) {
            return Ok(None);
        }
        let (mut node, mut rounds, mut sites) = (self.on_rows(node, rows.slice(0, 0))?, Vec::new(), Vec::new());
        while let Some(round) = self.next_round(&node, &mut sites)? {
            let Some(list) = self.compile_list(&round.rows).await? else { return Ok(None) };
            let batches = [list.no_rows()];
            let results = self.results_of(&round, &batches, memory).await?;
            let input = round.input_with(&batches, &results);
            node = input.and_then(|input| round.finish(input)).map_err(from_datafusion_error)?;
            rounds.push((round, list));
        }
        let is_filter = matches!(node, LogicalPlan::Filter(_));
        if let LogicalPlan::Filter(filter) = node {
            let condition = Projection::try_new(vec![filter.predicate], filter.input);
            node = LogicalPlan::Projection(condition.map_err(from_datafusion_error)?);
        }
        let Some(rest) = self.compile_list(&node).await? else { return Ok(None) };
        self.running.calls.sites.extend(sites);
        Ok(Some(CompiledNode { rounds, rest, is_filter }))
    }

    async fn compile_list(&self, list: &LogicalPlan) -> Result<Option<CompiledList>> {
        self.engine.session.physical_plan(list, &*self.running.site.schema).await.map(CompiledList::new)
    }

    async fn evaluate(
        &mut self,
        node: &CompiledNode,
        rows: RecordBatch,
        memory: &Arc<FunctionMemory>,
        results_memory: MemoryReservation,
    ) -> Result<RecordBatch> {
        let mut columns = rows.columns().to_vec();
        for (round, list) in &node.rounds {
            let batches = [list.evaluate(&columns, rows.num_rows(), memory)?];
            columns = round.columns_with(&batches[0], &self.results_of(round, &batches, &results_memory).await?);
        }
        let computed = node.rest.evaluate(&columns, rows.num_rows(), memory)?;
        match computed.columns() {
            _ if !node.is_filter => Ok(computed),
            [condition] if let Some(passes) = condition.as_boolean_opt() => {
                filter_record_batch(&rows, passes).map_err(|error| from_datafusion_error(error.into()))
            }
            _ => Err(Error::internal("a condition is not boolean")),
        }
    }
}

fn visible(plan: &LogicalPlan) -> Result<LogicalPlan> {
    with_columns(plan.clone(), visible_columns(plan)).map_err(from_datafusion_error)
}

/// Checks the calls of a pipeline that takes all `count` rows of its input.
fn check_limit(pipeline: &Pipeline<'_>, limit: LimitAbove, count: usize) -> Result<()> {
    for node in &pipeline.nodes {
        for call in next_round(node, String::new()).map_err(from_datafusion_error)?.iter().flat_map(|it| &it.calls) {
            limit.check_call(&call.expr, count).map_err(from_datafusion_error)?;
        }
    }
    Ok(())
}

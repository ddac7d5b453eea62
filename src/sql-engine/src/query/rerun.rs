//! Lets a query with effects go on with another scale of its products, without repeating what it has done.
//!
//! The plans of all scales have the same parts and calls, in the same order. So a later run takes the results of each
//! call from the earlier one, with the rows of the parts before it, and computes only the rest.

use super::{CollectedRows, Engine, RunningQuery};
use crate::plan::semantics::materialize::SharedSubplan;
use crate::plan::server_calls::rounds::AddedColumn;
use crate::resolve::Output;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator};
use model::{Code, Error, Result};
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::rounded_product::{ProductScale, rescale};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type Planned = (LogicalPlan, Vec<Output>, Vec<SharedSubplan>);

pub(super) struct Rerun {
    /// One for each untried scale. They are made before any call, which could change the settings that planning reads.
    plans: VecDeque<Result<Planned>>,
    parts: Mutex<Parts>,
    /// The results of calls, by the name of their round.
    pub results: HashMap<String, Vec<AddedColumn>>,
}

#[derive(Default)]
struct Parts {
    finished: Vec<(LogicalPlan, CollectedRows)>,
    /// The number of them that precede the last call.
    before_calls: usize,
    /// The position of the current run.
    next: usize,
}

impl Rerun {
    pub fn new(mut products: ProductScale, plan: impl Fn(&ProductScale) -> Result<Planned>) -> Self {
        let plans = std::iter::from_fn(|| products.advance().then(|| plan(&products))).collect();
        Self { plans, parts: Mutex::default(), results: HashMap::new() }
    }

    /// Begins the run with the next scale.
    pub fn next_plan(&mut self) -> Result<Planned> {
        let parts = self.parts.get_mut().unwrap_or_else(PoisonError::into_inner);
        parts.finished.truncate(parts.before_calls);
        parts.next = 0;
        self.plans.pop_front().ok_or_else(|| Error::internal("no scale of products is left"))?
    }

    pub fn record_calls(&mut self, round: String, results: Vec<AddedColumn>) {
        self.results.insert(round, results);
        let parts = &mut *self.parts();
        parts.before_calls = parts.finished.len();
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the rows of the next part; None if no run has finished it.
    fn next_part(&self, wanted: &LogicalPlan) -> Result<Option<CollectedRows>> {
        let parts = &mut *self.parts();
        parts.next += 1;
        let Some((planned, rows)) = parts.finished.get(parts.next - 1) else { return Ok(None) };
        // A quotient that was rounded to one scale would not equal the same quotient at another.
        if quotient_types(planned) != quotient_types(wanted) {
            let error = Error::new(Code::ValueOutOfRange, "the products of the query need different scales");
            return Err(error.with_hint("cast their factors to types with at most 38 digits together"));
        }
        let (planned, wanted) = (planned.schema().as_arrow(), wanted.schema().as_arrow());
        if planned.fields().len() != wanted.fields().len() {
            return Err(Error::internal("the parts of a query depend on the scale of its products"));
        }
        let batches = rows.batches.iter().map(|batch| with_scales(batch, planned, wanted)).collect::<DfResult<_>>();
        Ok(Some(CollectedRows {
            batches: batches.map_err(from_datafusion_error)?,
            reservation: rows.reservation.new_empty(),
        }))
    }
}

fn quotient_types(plan: &LogicalPlan) -> Vec<DataType> {
    let is_quotient = |expr: &Expr| match expr {
        Expr::BinaryExpr(binary) => binary.op == Operator::Divide,
        Expr::ScalarFunction(call) => call.name().ends_with("divide"),
        Expr::AggregateFunction(call) => call.func.name().ends_with("avg"),
        Expr::WindowFunction(call) => call.fun.name().ends_with("avg"),
        _ => false,
    };
    let mut types = Vec::new();
    _ = plan.apply_with_subqueries(|node| {
        let columns = merge_schema(&node.inputs());
        node.apply_expressions(|expr| {
            expr.apply(|part| {
                types.extend(is_quotient(part).then(|| part.get_type(&columns).ok()).flatten());
                Ok(TreeNodeRecursion::Continue)
            })
        })
    });
    types
}

fn with_scales(batch: &RecordBatch, planned: &Schema, wanted: &Schema) -> DfResult<RecordBatch> {
    let (mut fields, mut columns) = (batch.schema().fields().to_vec(), batch.columns().to_vec());
    if columns.is_empty() {
        return Ok(batch.clone());
    }
    for (at, (old, new)) in planned.fields().iter().zip(wanted.fields()).enumerate() {
        if old.data_type() != new.data_type() {
            columns[at] = rescale(&columns[at], new.data_type())?;
            Arc::make_mut(&mut fields[at]).set_data_type(new.data_type().clone());
        }
    }
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

impl Engine {
    /// Runs a part whose rows go into the query's plan, unless an earlier run has done so.
    pub(super) async fn execute_part(
        &self,
        running: &RunningQuery,
        part: &LogicalPlan,
        rows_max: usize,
    ) -> Result<CollectedRows> {
        if let Some(rerun) = &running.rerun
            && let Some(rows) = rerun.next_part(part)?
        {
            return Ok(rows);
        }
        let (rows, _) = self.execute(running, part, rows_max).await?;
        let Some(rerun) = &running.rerun else { return Ok(rows) };
        let copy = CollectedRows { batches: rows.batches.clone(), reservation: rows.reservation.new_empty() };
        rerun.parts().finished.push((part.clone(), rows));
        Ok(copy)
    }
}

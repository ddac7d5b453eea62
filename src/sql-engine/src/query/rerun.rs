//! Lets a query with effects go on with another scale of its products, without repeating what it has done.
//!
//! The plans of all scales have the same parts and calls, in the same order. So a later run takes the rows of each
//! finished part and the results of each call from the earlier one, and computes only the rest.

use super::{CollectedRows, Engine, RunningQuery};
use crate::plan::semantics::materialize::SharedSubplan;
use crate::plan::server_calls::rounds::AddedColumn;
use crate::resolve::Output;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::LogicalPlan;
use model::{Error, Result};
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
    /// With the columns that their plans had.
    finished: Vec<(SchemaRef, CollectedRows)>,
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
        self.parts().next = 0;
        self.plans.pop_front().ok_or_else(|| Error::internal("no scale of products is left"))?
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the rows of the next part; None if no run has finished it.
    fn next_part(&self, wanted: &Schema) -> Result<Option<CollectedRows>> {
        let parts = &mut *self.parts();
        parts.next += 1;
        let Some((planned, rows)) = parts.finished.get(parts.next - 1) else { return Ok(None) };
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
        let columns = part.schema().inner();
        if let Some(rerun) = &running.rerun
            && let Some(rows) = rerun.next_part(columns)?
        {
            return Ok(rows);
        }
        let (rows, _) = self.execute(running, part, rows_max).await?;
        let Some(rerun) = &running.rerun else { return Ok(rows) };
        let copy = CollectedRows { batches: rows.batches.clone(), reservation: rows.reservation.new_empty() };
        rerun.parts().finished.push((Arc::clone(columns), rows));
        Ok(copy)
    }
}

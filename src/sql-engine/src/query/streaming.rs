//! Runs a query whose rows are encoded and passed on as they are computed, so that its result needs no memory.

use super::{Engine, QueryInput, RunningQuery, result_columns, too_many_result_rows, with_budget};
use crate::distribution::DistributionOptions;
use crate::encode;
use datafusion::arrow::datatypes::Schema;
use datafusion::physical_plan::ExecutionPlan;
use futures::StreamExt;
use model::Result;
use sql_cluster::DataReader;
use sql_cluster::result::{ResultColumns, RowSet, RowSink};
use sql_functions::errors::from_datafusion_error;
use sql_functions::limits::function_memory;
use sql_functions::limits::value_size::rows_within_copy_limit;
use sql_functions::types;
use std::sync::Arc;

/// The size from which encoded rows are sent to the sink.
const SENT_BYTES_MIN: usize = 256 << 10;

impl Engine {
    /// Runs a query, sends its rows to `sink`, and returns the last ones. `rows_max` limits the result, and the limit in
    /// `input` only subqueries. Dropping the future cancels the query everywhere.
    pub async fn stream(
        &self,
        cluster: Arc<dyn DataReader>,
        input: QueryInput<'_>,
        rows_max: usize,
        sink: &dyn RowSink,
    ) -> Result<RowSet> {
        let query = async {
            let mut running = self.start(cluster, &input, false);
            loop {
                match self.stream_once(&mut running, &input, rows_max, sink).await {
                    Ok(rows) => return Ok(rows),
                    Err(error) => running.products.fall_back(error)?,
                }
                self.restart(&mut running, &input);
            }
        };
        with_budget(&input, query).await
    }

    async fn stream_once(
        &self,
        running: &mut RunningQuery,
        input: &QueryInput<'_>,
        rows_max: usize,
        sink: &dyn RowSink,
    ) -> Result<RowSet> {
        let (logical, outputs) = self.logical_plan(running, input).await?;
        if running.products.has_next() {
            // The scale that a trial finds must fit the rows that are sent.
            running.share_read_views();
        }
        let declared = Arc::clone(logical.schema().inner());
        let logical = self.run_first_parts(running, logical, input.caller, input.rows_needed).await?;
        let (logical, _domains) = self.decorrelate(running, &logical).await?;
        let mut options = DistributionOptions { allow_broadcast: true };
        loop {
            let plan = self.executable_plan(running, &logical, options).await?;
            let schema = types::with_type_marks_of(&declared, &plan.schema());
            let columns =
                result_columns(outputs.clone(), [&declared, &schema], &*running.site.schema).into_iter().collect();
            match self.send_rows(running, plan, &schema, columns, rows_max, sink).await {
                Err(error) if !sink.has_rows() => options = running.fall_back(error, &logical, options)?,
                Err(error) => return Err(error),
                Ok(None) => running.products.make_final(),
                Ok(Some(rows)) => return Ok(rows),
            }
        }
    }

    /// Executes the plan and sends its rows to `sink`. Returns the last rows, which are too few to be sent on their own.
    ///
    /// Rows cannot be taken back. So while a later one may need another scale of products, they are dropped, and
    /// None says that the scale fits them all.
    async fn send_rows(
        &self,
        running: &RunningQuery,
        plan: Arc<dyn ExecutionPlan>,
        schema: &Schema,
        columns: ResultColumns,
        rows_max: usize,
        sink: &dyn RowSink,
    ) -> Result<Option<RowSet>> {
        let is_trial = running.products.has_next();
        let context = self.session.task_context(running.site_for(&plan).await?, &self.pool);
        let mut stream = function_memory::execute_tracked(plan, context).map_err(from_datafusion_error)?;
        let no_rows = || RowSet { columns: columns.clone(), rows: Vec::new(), count: 0 };
        let (mut pending, mut total) = (no_rows(), 0);
        while let Some(batch) = stream.next().await {
            let mut batch = batch.map_err(from_datafusion_error)?;
            total += batch.num_rows();
            if total > rows_max {
                return Err(too_many_result_rows(rows_max));
            }
            while batch.num_rows() > 0 {
                let fit = rows_within_copy_limit(&batch).map_err(from_datafusion_error)?;
                encode::write_batch(&batch.slice(0, fit), schema, &mut pending.rows)?;
                pending.count += fit;
                batch = batch.slice(fit, batch.num_rows() - fit);
                if pending.rows.len() >= SENT_BYTES_MIN {
                    let rows = std::mem::replace(&mut pending, no_rows());
                    if !is_trial {
                        sink.send(rows).await?;
                    }
                }
            }
        }
        Ok((!is_trial || pending.count == total).then_some(pending))
    }
}

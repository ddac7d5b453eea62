//! Runs the uncorrelated subqueries whose values or errors become part of a plan.

use super::{CollectedRows, Engine, RunningQuery};
use crate::plan::unnest::subquery_of;
use crate::plan::{guarded_subqueries, scalar_subqueries};
use datafusion::logical_expr::LogicalPlan;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Code, Error, Result};
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions;
use sql_functions::limits::value_size::size_of_scalar;
use std::sync::atomic::Ordering;

/// The limit on the total size of a query's scalar subquery results, which become literals of the plan.
const SUBQUERY_BYTES_MAX: usize = 64 << 20;

impl Engine {
    pub(super) fn inline_scalar_subqueries<'a>(
        &'a self,
        running: &'a RunningQuery,
        plan: LogicalPlan,
    ) -> BoxFuture<'a, Result<LogicalPlan>> {
        async move {
            let subqueries = scalar_subqueries::find_uncorrelated(&plan).map_err(from_datafusion_error)?;
            if subqueries.is_empty() {
                return Ok(plan);
            }
            running.share_read_views();
            running.has_subquery_values.store(true, Ordering::Relaxed);
            let mut values = Vec::with_capacity(subqueries.len());
            let (mut bytes, can_defer) = (0_usize, running.site.schema.supports_format_24());
            for subquery in subqueries {
                let inner = self.inline_scalar_subqueries(running, subquery.subquery.as_ref().clone()).await?;
                let inner = self.defer_errors_of_guarded_subqueries(running, inner).await?;
                let value = match self.run_scalar_subquery(running, &inner).await {
                    Err(error) if can_defer && scalar_subqueries::can_be_deferred(&error) => {
                        values.push((subquery, Err(error)));
                        continue;
                    }
                    value => value?,
                };
                bytes = bytes.saturating_add(size_of_scalar(&value).map_err(from_datafusion_error)?.total());
                if bytes > SUBQUERY_BYTES_MAX {
                    let max_mib = SUBQUERY_BYTES_MAX >> 20;
                    let message = format!("the results of scalar subqueries take more than {max_mib} MiB together");
                    return Err(
                        Error::new(Code::LimitExceeded, message).with_hint("use joins instead of scalar subqueries")
                    );
                }
                values.push((subquery, Ok(value)));
            }
            scalar_subqueries::replace_with_values(plan, &values).map_err(from_datafusion_error)
        }
        .boxed()
    }

    /// Runs a scalar subquery and returns its value, or NULL if it has no row.
    pub(super) async fn run_scalar_subquery(&self, running: &RunningQuery, plan: &LogicalPlan) -> Result<ScalarValue> {
        let CollectedRows { batches, .. } = self.execute_part(running, plan, running.limits.rows_max).await?;
        let mut rows = batches.iter().filter(|batch| batch.num_rows() > 0);
        let (first, second) = (rows.next(), rows.next());
        if second.is_some() || first.is_some_and(|batch| batch.num_rows() > 1) {
            return Err(functions::too_many_rows());
        }
        match first {
            Some(batch) => ScalarValue::try_from_array(batch.column(0), 0).map_err(from_datafusion_error),
            None => ScalarValue::try_new_null(plan.schema().field(0).data_type()).map_err(from_datafusion_error),
        }
    }

    /// See `guarded_subqueries`.
    pub(super) async fn defer_errors_of_guarded_subqueries(
        &self,
        running: &RunningQuery,
        mut plan: LogicalPlan,
    ) -> Result<LogicalPlan> {
        // An overflow may only mean that the products need another scale.
        if !running.site.schema.supports_format_24() || running.products.has_next() {
            return Ok(plan);
        }
        let mut tried = Vec::new();
        // A replacement changes the expressions around it, so they are found again.
        while let Some(expr) =
            guarded_subqueries::find(&plan).map_err(from_datafusion_error)?.into_iter().find(|it| !tried.contains(it))
        {
            let subquery = subquery_of(&expr).ok_or_else(|| Error::internal("a guarded expression has no subquery"))?;
            let trial = guarded_subqueries::trial(&expr, &subquery.subquery).map_err(from_datafusion_error)?;
            running.share_read_views();
            match self.execute_part(running, &trial, usize::MAX).await {
                Ok(_) => {}
                Err(error) if scalar_subqueries::can_be_deferred(&error) => {
                    running.has_subquery_values.store(true, Ordering::Relaxed);
                    plan =
                        guarded_subqueries::replace_with_error(plan, &expr, &error).map_err(from_datafusion_error)?;
                }
                Err(error) => return Err(error),
            }
            tried.push(expr);
        }
        Ok(plan)
    }
}

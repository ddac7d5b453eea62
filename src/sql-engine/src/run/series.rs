//! `generate_series(first, last [, step])` in FROM. Its numbers or timestamps are generated on the router as they are
//! read.

use datafusion::arrow::array::Int64Array;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, SessionState, TaskContext};
use datafusion::logical_expr::{ColumnarValue, EmptyRelation, Expr, LogicalPlan, Projection};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::stream::iter;
pub use sql_functions::functions::series::NAME;
use sql_functions::functions::series::{
    SeriesRange, invalid_series_arguments, series_range, series_type, to_series_type,
};
use sql_functions::limits::value_size::with_folding_budget;
use std::sync::Arc;

/// A series with constant bounds and step.
#[derive(Clone, Debug)]
pub struct Series {
    schema: SchemaRef,
    /// The values of the series; None if it is empty.
    range: Option<SeriesRange>,
}

impl Series {
    /// Creates the series from the constant arguments of a call. `apply_rules` gives a plan our semantics.
    ///
    /// Errors: `WrongType`, `Argument` for a step of 0.
    pub fn from_args(
        state: &SessionState,
        args: Vec<Expr>,
        apply_rules: &dyn Fn(LogicalPlan) -> DfResult<LogicalPlan>,
    ) -> DfResult<Self> {
        let evaluate = |arg| evaluate_constant(state, arg, apply_rules);
        let values = args.into_iter().map(evaluate).collect::<DfResult<Vec<_>>>()?;
        let types: Vec<DataType> = values.iter().map(ScalarValue::data_type).collect();
        let ty = series_type(&types.iter().collect::<Vec<_>>()).ok_or_else(invalid_series_arguments)?;
        Ok(Self {
            schema: Arc::new(Schema::new(vec![Field::new(NAME, ty, false)])),
            range: series_range(&values, zones::TimeZone::UTC)?,
        })
    }
}

/// Evaluates a constant argument as `SELECT arg` would.
fn evaluate_constant(
    state: &SessionState,
    arg: Expr,
    apply_rules: &dyn Fn(LogicalPlan) -> DfResult<LogicalPlan>,
) -> DfResult<ScalarValue> {
    if arg.any_column_refs() || arg.contains_outer() {
        return Err(invalid_series_arguments());
    }
    let one_row = EmptyRelation { produce_one_row: true, schema: Arc::new(DFSchema::empty()) };
    let select = Projection::try_new(vec![arg.alias(NAME)], Arc::new(LogicalPlan::EmptyRelation(one_row)))?;
    let select = apply_rules(LogicalPlan::Projection(select))?;
    // Some functions, such as `coalesce`, run only in the form that the optimizer gives them.
    let select = match select.expressions().pop().map(Expr::unalias) {
        Some(Expr::Literal(value, _)) => return Ok(value),
        _ => with_folding_budget(|| state.optimize(&select))?,
    };
    let arg = select.expressions().pop().ok_or_else(invalid_series_arguments)?;
    let row = RecordBatch::try_new_with_options(
        Arc::new(Schema::empty()),
        Vec::new(),
        &RecordBatchOptions::new().with_row_count(Some(1)),
    )?;
    match state.create_physical_expr(arg.unalias_nested().data, &DFSchema::empty())?.evaluate(&row)? {
        ColumnarValue::Scalar(value) => Ok(value),
        ColumnarValue::Array(array) => ScalarValue::try_from_array(&array, 0),
    }
}

impl PartitionStream for Series {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let (schema, rows) = (self.schema.clone(), context.session_config().batch_size());
        let mut numbers = self.range.into_iter().flat_map(SeriesRange::numbers);
        let batches = std::iter::from_fn(move || {
            let batch = Int64Array::from_iter_values(numbers.by_ref().take(rows));
            let is_over = batch.is_empty();
            let column = to_series_type(batch, schema.field(0).data_type());
            (!is_over).then(|| Ok(RecordBatch::try_new(schema.clone(), vec![column])?))
        });
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), iter(batches)))
    }
}

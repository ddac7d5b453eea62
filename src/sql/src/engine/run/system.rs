//! System tables in FROM. Their rows are generated when the query runs, on the instance that received it.

use crate::cluster::{Schema, SystemColumns};
use crate::engine::errors::to_datafusion_error;
use crate::engine::types::{arrow_type, scalar_of};
use datafusion::arrow::datatypes::{DataType, Field, Schema as ArrowSchema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::TryFutureExt;
use futures::stream::iter;
use model::Value;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct SystemRows {
    arrow: SchemaRef,
    schema: Arc<dyn Schema>,
    /// The schema name and the table name.
    name: (String, String),
}

impl SystemRows {
    pub fn new(schema: Arc<dyn Schema>, columns: SystemColumns, name: (&str, &str)) -> Self {
        let fields: Vec<Field> = columns.iter().map(|(name, ty)| Field::new(*name, arrow_type(*ty), true)).collect();
        Self { arrow: Arc::new(ArrowSchema::new(fields)), schema, name: (name.0.to_owned(), name.1.to_owned()) }
    }

    async fn batch(self) -> DfResult<RecordBatch> {
        let rows = self.schema.system_rows(&self.name.0, &self.name.1).await.map_err(to_datafusion_error)?;
        if rows.is_empty() {
            return Ok(RecordBatch::new_empty(self.arrow.clone()));
        }
        let value = |value: Option<&Value>, ty: &DataType| match value {
            None | Some(Value::Null) => ScalarValue::try_new_null(ty),
            Some(value) => scalar_of(value).map_err(to_datafusion_error),
        };
        let column = |(at, field): (usize, &Arc<Field>)| {
            let values = rows.iter().map(|row| value(row.get(at), field.data_type()));
            generics::array(values.collect::<DfResult<Vec<_>>>()?)
        };
        let columns = self.arrow.fields().iter().enumerate().map(column).collect::<DfResult<_>>()?;
        Ok(RecordBatch::try_new(self.arrow.clone(), columns)?)
    }
}

impl PartitionStream for SystemRows {
    fn schema(&self) -> &SchemaRef {
        &self.arrow
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows_max = context.session_config().batch_size();
        let slices = self.clone().batch().map_ok(move |whole| {
            let starts = (0..whole.num_rows()).step_by(rows_max.max(1));
            iter(starts.map(move |at| Ok(whole.slice(at, rows_max.min(whole.num_rows() - at)))))
        });
        Box::pin(RecordBatchStreamAdapter::new(self.arrow.clone(), slices.try_flatten_stream()))
    }
}

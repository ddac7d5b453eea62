//! System tables in FROM. Their rows are generated when the query runs, on the instance that received it.

use datafusion::arrow::datatypes::{DataType, Field, Schema as ArrowSchema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::TryFutureExt;
use futures::stream::iter;
use model::{ColumnType, Value};
use pgcatalog::relations::Relation;
use sql_cluster::SystemColumns;
use sql_functions::errors::{from_datafusion_error, to_datafusion_error};
use sql_functions::functions::catalog::QueryCatalog;
use sql_functions::functions::catalog_values::{array_from_values, arrow_type_of};
use sql_functions::types::{arrow_type, scalar_of};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct SystemTableStream {
    arrow: SchemaRef,
    catalog: Arc<QueryCatalog>,
    columns: SystemColumns,
    /// The schema name and the table name.
    name: (String, String),
}

impl SystemTableStream {
    pub fn new(catalog: &Arc<QueryCatalog>, columns: SystemColumns, schema: &str, table: &str) -> Self {
        let own_field = |(name, ty): &(&str, ColumnType)| Field::new(*name, arrow_type(*ty), true);
        let fields: Vec<Field> = match columns {
            SystemColumns::Own(own) => own.iter().map(own_field).collect(),
            SystemColumns::Sequence => pgcatalog::sequences::COLUMNS.iter().map(own_field).collect(),
            SystemColumns::Catalog(relation) => {
                catalog.mark_used();
                relation.all_columns().map(|(name, ty)| Field::new(name, arrow_type_of(ty), true)).collect()
            }
        };
        let (arrow, name) = (Arc::new(ArrowSchema::new(fields)), (schema.to_owned(), table.to_owned()));
        Self { arrow, catalog: Arc::clone(catalog), columns, name }
    }

    async fn rows(&self) -> DfResult<Vec<Vec<Value>>> {
        self.catalog.schema.system_rows(&self.name.0, &self.name.1).await.map_err(to_datafusion_error)
    }

    /// The batches of most relations are cached until the schema changes.
    async fn catalog_batch(&self, relation: &'static Relation) -> DfResult<RecordBatch> {
        let convert = |mut rows: Vec<Vec<Value>>| -> DfResult<RecordBatch> {
            let column = |(at, field): (usize, &Arc<Field>)| {
                let take = |row: &mut Vec<Value>| {
                    row.get_mut(at).map_or(Value::Null, |cell| std::mem::replace(cell, Value::Null))
                };
                array_from_values(rows.iter_mut().map(take).collect(), field.data_type())
            };
            let columns = self.arrow.fields().iter().enumerate().map(column).collect::<DfResult<_>>()?;
            Ok(RecordBatch::try_new(self.arrow.clone(), columns)?)
        };
        if relation.describes_sessions() {
            return convert(self.rows().await?);
        }
        let batch = self.catalog.open()?.converted_rows(relation, |rows| convert(rows).map_err(from_datafusion_error));
        batch.map_err(to_datafusion_error)
    }

    async fn batch(self) -> DfResult<RecordBatch> {
        if let SystemColumns::Catalog(relation) = self.columns {
            return self.catalog_batch(relation).await;
        }
        let rows = self.rows().await?;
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

impl PartitionStream for SystemTableStream {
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

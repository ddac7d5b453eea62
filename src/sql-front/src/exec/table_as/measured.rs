//! Finds the scales for the NUMERIC columns of a new table. A column has one scale, and the binder gives each value of
//! a quotient or a wide product its own. So the rows are read before the table is created.

use crate::decimal_scale::NeededDigits;
use crate::queries::RowStream;
use async_trait::async_trait;
use model::{ColumnType, Result, Value};
use sql_cluster::result::ResultColumn;

/// All rows of a query, with types that hold their values.
pub(super) struct MeasuredRows {
    columns: Vec<ResultColumn>,
    types: Vec<Option<ColumnType>>,
    /// None once they have been returned.
    rows: Option<Vec<Vec<Value>>>,
}

impl MeasuredRows {
    /// The request of the query must limit the number of its rows.
    pub async fn read(mut stream: Box<dyn RowStream>) -> Result<Self> {
        let mut rows = Vec::new();
        while let Some(batch) = stream.next_values().await? {
            rows.extend(batch);
        }
        let measured = |(at, ty): (usize, Option<ColumnType>)| {
            let ty = ty?;
            let values = rows.iter().filter_map(|row| row.get(at));
            Some(match ty.scalar() {
                ColumnType::Decimal { .. } => {
                    values.fold(NeededDigits::default(), NeededDigits::with_numeric).adjust(ty)
                }
                _ => ty,
            })
        };
        let types = stream.stored_types().into_iter().enumerate().map(measured).collect();
        Ok(Self { columns: stream.columns().to_vec(), types, rows: Some(rows) })
    }
}

#[async_trait]
impl RowStream for MeasuredRows {
    fn columns(&self) -> &[ResultColumn] {
        &self.columns
    }

    fn stored_types(&self) -> Vec<Option<ColumnType>> {
        self.types.clone()
    }

    async fn next_encoded(&mut self, out: &mut Vec<u8>) -> Result<Option<usize>> {
        let Some(rows) = self.rows.take() else { return Ok(None) };
        let count = rows.len();
        rows.into_iter().for_each(|row| Value::Array(row).write_result(out));
        Ok(Some(count))
    }

    async fn next_values(&mut self) -> Result<Option<Vec<Vec<Value>>>> {
        Ok(self.rows.take())
    }
}

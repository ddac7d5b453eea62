//! Calls interpreted functions for the rows of a round, and turns their results into columns.

use crate::plan::server_calls::rounds::{AddedColumn, Call};
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::Expr;
use datafusion::scalar::ScalarValue;
use model::{Code, Error, Result, Value};
use sql_cluster::CallSeries;
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::interpreted::{InterpretedFunction, ReturnedRows, subject};
use sql_functions::functions::values::value_of;

/// One call of a round, with its results so far.
struct CallResults<'r> {
    call: &'r Call,
    function: &'r InterpretedFunction,
    /// The result of a constant call, once a row has reached it.
    constant: Option<ReturnedRows>,
    /// The results for the current batch.
    pending: Vec<ReturnedRows>,
    arrays: Vec<ArrayRef>,
}

/// Makes the calls for each row that reaches them, and returns a column for each call. The results count in `memory`.
///
/// Errors: those of the functions, unchanged; `LimitExceeded`.
pub(super) async fn call_functions(
    series: &mut dyn CallSeries,
    calls: &[Call],
    batches: &[RecordBatch],
    memory: &MemoryReservation,
) -> Result<Vec<AddedColumn>> {
    let mut all = calls.iter().map(CallResults::new).collect::<Result<Vec<_>>>()?;
    for batch in batches {
        for row in 0..batch.num_rows() {
            for results in &mut all {
                let rows = results.call_for_row(series, batch, row).await?;
                memory.try_grow(rows.iter().flatten().map(bytes_of).sum()).map_err(from_datafusion_error)?;
                results.pending.push(rows);
            }
        }
        for results in &mut all {
            results.arrays.push(results.function.results_array(&results.pending).map_err(from_datafusion_error)?);
            results.pending.clear();
        }
    }
    Ok(all.into_iter().map(CallResults::into_column).collect())
}

impl<'r> CallResults<'r> {
    fn new(call: &'r Call) -> Result<Self> {
        let function = if let Expr::ScalarFunction(it) = &call.expr { InterpretedFunction::of(&it.func) } else { None };
        let function = function.ok_or_else(|| Error::internal("a round has calls of several kinds"))?;
        Ok(Self { call, function, constant: None, pending: Vec::new(), arrays: Vec::new() })
    }

    async fn call_for_row(
        &mut self,
        series: &mut dyn CallSeries,
        batch: &RecordBatch,
        row: usize,
    ) -> Result<ReturnedRows> {
        if !self.call.reached(batch).value(row) {
            return Ok(Vec::new());
        }
        if let Some(rows) = &self.constant {
            return Ok(rows.clone());
        }
        let (callee, arguments) = (&self.function.callee, self.arguments(batch, row)?);
        let rows = series.call(&callee.function, arguments, &callee.columns).await?;
        if self.call.is_constant {
            self.constant = Some(rows.clone());
        }
        Ok(rows)
    }

    fn arguments(&self, batch: &RecordBatch, row: usize) -> Result<Vec<Value>> {
        if let Some(forms) = &self.function.forms {
            let columns = self.call.arguments(batch).iter().enumerate();
            return columns.map(|(position, column)| forms.argument(position, &column.slice(row, 1))).collect();
        }
        let callee = &self.function.callee;
        let argument = |column: &ArrayRef| -> Result<Value> {
            argument_of(ScalarValue::try_from_array(column, row).map_err(from_datafusion_error)?).ok_or_else(|| {
                Error::new(Code::WrongType, format!("{} does not take values of these types", subject(callee)))
            })
        };
        self.call.arguments(batch).iter().map(argument).collect()
    }

    fn into_column(self) -> AddedColumn {
        AddedColumn { field: self.function.result_field().with_name(&self.call.result), arrays: self.arrays }
    }
}

/// Like `value_of`. The rows that an aggregate has collected become arrays of their fields.
fn argument_of(scalar: ScalarValue) -> Option<Value> {
    let items = match &scalar {
        ScalarValue::List(list) if !scalar.is_null() => list.value(0),
        _ => return value_of(scalar),
    };
    let Some(rows) = items.as_struct_opt() else { return value_of(scalar) };
    let row = |at: usize| {
        let fields = rows.columns().iter().map(|column| value_of(ScalarValue::try_from_array(column, at).ok()?));
        fields.collect::<Option<_>>().map(Value::Array)
    };
    (0..rows.len()).map(row).collect::<Option<_>>().map(Value::Array)
}

/// An upper bound on the memory of a value, also when it has become part of a column.
fn bytes_of(value: &Value) -> usize {
    let contents = match value {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(bytes_of).sum(),
        _ => 0,
    };
    size_of::<Value>() + contents
}

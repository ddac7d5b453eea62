//! Keeps the results of a query's calls with effects, so that it can run again with another scale of its products
//! without repeating them.
//!
//! The next run has the same rounds, but their rows may come in another order. So each row gets the result of an earlier
//! row with equal arguments.

use crate::plan::server_calls::rounds::{AddedColumn, Call};
use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::compute::interleave;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use datafusion::scalar::ScalarValue;
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, Decimal, Error};
use sql_functions::errors::to_datafusion_error;
use std::collections::{HashMap, VecDeque};

#[derive(Default)]
pub(super) struct CallLog {
    /// By the names of their results.
    calls: HashMap<String, LoggedCall>,
}

struct LoggedCall {
    call: Call,
    rows: Vec<RecordBatch>,
    results: AddedColumn,
}

impl CallLog {
    pub fn record(&mut self, calls: &[Call], rows: &[RecordBatch], results: &[AddedColumn]) {
        for (call, results) in calls.iter().cloned().zip(results.iter().cloned()) {
            self.calls.insert(call.result.clone(), LoggedCall { call, rows: rows.to_vec(), results });
        }
    }

    /// Returns the results of a round; None if no earlier run has reached it.
    ///
    /// Errors: `ValueOutOfRange` if the calls have other arguments now, as when these are random.
    pub fn replay(&self, calls: &[Call], rows: &[RecordBatch]) -> DfResult<Option<Vec<AddedColumn>>> {
        if !calls.iter().any(|call| self.calls.contains_key(&call.result)) {
            return Ok(None);
        }
        let replay = |call: &Call| self.calls.get(&call.result).ok_or_else(mismatch)?.replay(call, rows);
        calls.iter().map(replay).collect::<DfResult<_>>().map(Some)
    }
}

impl LoggedCall {
    fn replay(&self, call: &Call, rows: &[RecordBatch]) -> DfResult<AddedColumn> {
        if call.reached_count(rows) != self.call.reached_count(&self.rows) {
            return Err(mismatch());
        }
        let mut unused: HashMap<_, VecDeque<_>> = HashMap::new();
        for (at, batch) in self.rows.iter().enumerate() {
            for row in 0..batch.num_rows() {
                unused.entry(arguments_of(&self.call, batch, row)?).or_default().push_back((at, row));
            }
        }
        let results: Vec<&dyn Array> = self.results.arrays.iter().map(AsRef::as_ref).collect();
        let mut arrays = Vec::with_capacity(rows.len());
        for batch in rows {
            let take = |row| {
                unused.get_mut(&arguments_of(call, batch, row)?).and_then(VecDeque::pop_front).ok_or_else(mismatch)
            };
            arrays.push(interleave(&results, &(0..batch.num_rows()).map(take).collect::<DfResult<Vec<_>>>()?)?);
        }
        Ok(AddedColumn { field: self.results.field.clone(), arrays })
    }
}

/// Returns a row's arguments in a form that does not depend on scales; None if it does not reach the call.
fn arguments_of(call: &Call, batch: &RecordBatch, row: usize) -> DfResult<Option<Vec<ScalarValue>>> {
    model::budget::checkpoint();
    let argument = |column: &ArrayRef| -> DfResult<ScalarValue> {
        Ok(match ScalarValue::try_from_array(column, row)? {
            ScalarValue::Decimal128(Some(unscaled), _, scale @ 0..) => {
                let Decimal { unscaled, scale } = Decimal::new(unscaled, scale as u8).normalized();
                ScalarValue::Decimal128(Some(unscaled), DECIMAL_PRECISION_MAX, scale as i8)
            }
            other if other.is_null() => ScalarValue::Null,
            other => other,
        })
    };
    call.reached(batch).value(row).then(|| call.arguments(batch).iter().map(argument).collect()).transpose()
}

fn mismatch() -> datafusion::error::DataFusionError {
    let message = "a value is out of range, and rounding the query's products would repeat its calls of functions";
    let hint = "cast the factors to types with at most 38 digits together, such as numeric(19,6)";
    to_datafusion_error(Error::new(Code::ValueOutOfRange, message).with_hint(hint))
}

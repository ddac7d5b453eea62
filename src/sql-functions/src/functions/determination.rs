//! Corrects `regr_r2`. A horizontal line fits a constant `y` perfectly, but DataFusion then returns NULL.

use datafusion::arrow::array::ArrayRef;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::Accumulator;
use datafusion::scalar::ScalarValue;

/// The position in DataFusion's state of the sum of the squared deviations of `x`.
const SPREAD_OF_X: usize = 3;

/// Leaves the accumulators of other aggregates as they are.
pub fn corrected(aggregate: &str, inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
    if aggregate == "regr_r2" { Box::new(Determination(inner)) } else { inner }
}

#[derive(Debug)]
struct Determination(Box<dyn Accumulator>);

impl Accumulator for Determination {
    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let result = self.0.evaluate()?;
        let has_line = matches!(self.0.state()?.get(SPREAD_OF_X), Some(ScalarValue::Float64(Some(it))) if *it > 0.0);
        Ok(if result.is_null() && has_line { ScalarValue::Float64(Some(1.0)) } else { result })
    }

    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.0.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.0.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }

    fn size(&self) -> usize {
        self.0.size()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.0.merge_batch(states)
    }
}

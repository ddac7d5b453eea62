//! AVG of intervals, which DataFusion lacks: their sum, divided as in `interval / number`.

use crate::functions::{out_of_range, temporal};
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::utils::format_state_name;
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

pub const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

pub fn state_fields(name: &str) -> Vec<FieldRef> {
    let field = |part, ty| Arc::new(Field::new(format_state_name(name, part), ty, true));
    vec![field("sum", INTERVAL), field("count", DataType::Int64)]
}

#[derive(Debug, Default)]
pub struct IntervalAverage {
    sum: IntervalMonthDayNano,
    count: i64,
}

fn intervals(array: &ArrayRef) -> impl Iterator<Item = IntervalMonthDayNano> {
    array.as_primitive::<IntervalMonthDayNanoType>().iter().flatten()
}

impl Accumulator for IntervalAverage {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        for value in intervals(&values[0]) {
            self.sum = self.sum.checked_add(value).ok_or_else(out_of_range)?;
            self.count += 1;
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        for value in intervals(&values[0]) {
            self.sum = self.sum.checked_sub(value).ok_or_else(out_of_range)?;
            self.count -= 1;
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        for sum in intervals(&states[0]) {
            self.sum = self.sum.checked_add(sum).ok_or_else(out_of_range)?;
        }
        self.count += states[1].as_primitive::<Int64Type>().iter().flatten().sum::<i64>();
        Ok(())
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::IntervalMonthDayNano(Some(self.sum)), ScalarValue::Int64(Some(self.count))])
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let average = || temporal::scale_interval(self.sum, |part| part / self.count as f64).ok_or_else(out_of_range);
        Ok(ScalarValue::IntervalMonthDayNano((self.count > 0).then(average).transpose()?))
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }
}

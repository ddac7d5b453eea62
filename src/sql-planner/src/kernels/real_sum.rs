//! The sum of REAL values, which is rounded to REAL after each addition. It takes and returns doubles. Since format 25.

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature, Volatility};
use sql_functions::functions::float_aggregates::{self, FloatAggregate};
use std::sync::Arc;

pub const NAME: &str = "real_sum";

pub fn function() -> Arc<AggregateUDF> {
    Arc::new(RealSum(Signature::exact(vec![DataType::Float64], Volatility::Immutable)).into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct RealSum(Signature);

impl AggregateUDFImpl for RealSum {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(DataType::Float64)
    }

    fn state_fields(&self, call: StateFieldsArgs<'_>) -> DfResult<Vec<FieldRef>> {
        Ok(float_aggregates::state_fields(call.name))
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        Ok(float_aggregates::accumulator(FloatAggregate::RealSum))
    }

    fn create_sliding_accumulator(&self, _: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        Ok(float_aggregates::sliding_accumulator(FloatAggregate::RealSum))
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs<'_>) -> DfResult<Box<dyn GroupsAccumulator>> {
        Ok(float_aggregates::groups_accumulator(FloatAggregate::RealSum))
    }
}

//! The sum of numerics in their general form. Its partial state is the sum so far.

use crate::forms::{self, PACKED};
use datafusion::arrow::array::ArrayRef;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};
use datafusion::scalar::ScalarValue;
use model::{Result, Value};
use scalar::call::{IntoValue, from_value};
use scalar::{Numeric, Type};
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

pub const NAME: &str = "numeric_sum";

pub fn function() -> Arc<AggregateUDF> {
    let (result, state) = (Arc::new(PACKED), Arc::new(vec![PACKED]));
    Arc::new(create_udaf(
        NAME,
        vec![PACKED],
        result,
        Volatility::Immutable,
        Arc::new(|_| Ok(Box::new(Sum(Value::Null)))),
        state,
    ))
}

#[derive(Debug)]
struct Sum(Value);

fn add(sum: Value, next: Value) -> Result<Value> {
    if let (Value::Decimal(a), Value::Decimal(b)) = (&sum, &next)
        && let Some(sum) = scalar::numeric::narrow::add(*a, *b)
    {
        return Ok(Value::Decimal(sum));
    }
    match (sum, next) {
        (Value::Null, only) | (only, Value::Null) => Ok(only),
        (sum, next) => Ok(from_value::<Numeric>(&sum)?.add(&from_value(&next)?)?.into_value()),
    }
}

impl Accumulator for Sum {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> DfResult<()> {
        for column in columns {
            let values = forms::read(column, &Type::NUMERIC);
            self.0 = values.and_then(|it| it.into_iter().try_fold(self.0.clone(), add)).map_err(to_datafusion_error)?;
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.update_batch(states)
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let array = forms::write(std::slice::from_ref(&self.0), &Type::NUMERIC, &PACKED);
        ScalarValue::try_from_array(&array.map_err(to_datafusion_error)?, 0)
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn size(&self) -> usize {
        size_of::<Self>() + if let Value::Text(digits) = &self.0 { digits.len() } else { 0 }
    }
}

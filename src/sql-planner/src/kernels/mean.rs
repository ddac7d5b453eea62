//! The average of decimals with PostgreSQL's scale, which differs from group to group.
//!
//! The engine's `avg` keeps an exact sum and a count in one pass. Only its last step, the division, is replaced.

use crate::expected;
use crate::forms::{self, PACKED};
use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use datafusion::scalar::ScalarValue;
use model::{Result, Value};
use scalar::call::{IntoValue, from_value};
use scalar::{Numeric, Type};
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

/// Its argument must be a decimal of 128 bits whose sum cannot overflow.
pub const NAME: &str = "numeric_mean";

pub fn function() -> Option<Arc<AggregateUDF>> {
    let average = sql_functions::functions::aggregate_functions().into_iter().find(|it| it.name() == "avg")?;
    Some(Arc::new(Mean { average, signature: Signature::any(1, Volatility::Immutable) }.into()))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Mean {
    average: Arc<AggregateUDF>,
    signature: Signature,
}

impl AggregateUDFImpl for Mean {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(PACKED)
    }

    fn state_fields(&self, arguments: StateFieldsArgs) -> DfResult<Vec<FieldRef>> {
        self.average.state_fields(arguments)
    }

    fn accumulator(&self, arguments: AccumulatorArgs) -> DfResult<Box<dyn Accumulator>> {
        Ok(Box::new(OneGroup(self.average.accumulator(arguments)?)))
    }

    fn groups_accumulator_supported(&self, arguments: AccumulatorArgs) -> bool {
        self.average.groups_accumulator_supported(arguments)
    }

    fn create_groups_accumulator(&self, arguments: AccumulatorArgs) -> DfResult<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(Groups(self.average.create_groups_accumulator(arguments)?)))
    }
}

fn quotient(sum: &Value, count: i64) -> Result<Value> {
    match sum {
        _ if count == 0 => Ok(Value::Null),
        Value::Decimal(sum) if let Some(mean) = scalar::numeric::narrow::divide(*sum, count.into()) => {
            Ok(Value::Decimal(mean))
        }
        _ => Ok(from_value::<Numeric>(sum)?.divide(&count.into())?.into_value()),
    }
}

/// `state` has the columns of the sums and of the counts.
fn quotients(state: &[ArrayRef]) -> DfResult<ArrayRef> {
    let [sums, counts] = expected(state.as_array(), "the state of an average")?;
    let divide = || {
        let pairs = forms::read(sums, &Type::NUMERIC)?.into_iter().zip(forms::read(counts, &Type::INT8)?);
        let means = pairs.map(|(sum, count)| quotient(&sum, from_value(&count)?));
        forms::write(&means.collect::<Result<Vec<_>>>()?, &Type::NUMERIC, &PACKED)
    };
    divide().map_err(to_datafusion_error)
}

#[derive(Debug)]
struct OneGroup(Box<dyn Accumulator>);

impl Accumulator for OneGroup {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.0.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.0.merge_batch(states)
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.0.state()
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let state = self.0.state()?.iter().map(ScalarValue::to_array).collect::<DfResult<Vec<_>>>()?;
        ScalarValue::try_from_array(&quotients(&state)?, 0)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

struct Groups(Box<dyn GroupsAccumulator>);

impl GroupsAccumulator for Groups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> DfResult<()> {
        self.0.update_batch(values, groups, filter, total)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> DfResult<()> {
        self.0.merge_batch(states, groups, total)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> DfResult<Vec<ArrayRef>> {
        self.0.convert_to_state(values, filter)
    }

    fn state(&mut self, emit_to: EmitTo) -> DfResult<Vec<ArrayRef>> {
        self.0.state(emit_to)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> DfResult<ArrayRef> {
        quotients(&self.0.state(emit_to)?)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

//! `array_agg` and `string_agg` over windows. A running list is rebuilt for each row, so the column grows with the
//! square of the row count. Its memory is reserved before it is built.

use crate::limits::function_memory;
use crate::limits::value_size::size_of_scalar;
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_aggregate::string_agg::string_agg_udaf;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature};
use datafusion::physical_expr::expressions::Literal;
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

const NAMES: [(&str, &str); 2] = [("array_agg", "array_agg_over"), ("string_agg", "string_agg_over")];

pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let make = |name, inner| Arc::new(AggregateUDF::from(WindowedListAggregate { name, inner }));
    vec![make(NAMES[0].1, array_agg_udaf()), make(NAMES[1].1, string_agg_udaf())]
}

/// Returns the name of our variant of an aggregate for use with OVER, if there is one.
pub fn window_variant_name(function: &str) -> Option<&'static str> {
    NAMES.iter().find(|(name, _)| *name == function).map(|(_, over)| *over)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct WindowedListAggregate {
    name: &'static str,
    inner: Arc<AggregateUDF>,
}

impl AggregateUDFImpl for WindowedListAggregate {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.inner.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        self.inner.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> DfResult<FieldRef> {
        self.inner.return_field(fields)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> DfResult<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.inner.accumulator(args).map(with_tracked_results)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        let list: Box<dyn Accumulator> = match self.name == NAMES[1].1 {
            true => Box::new(SlidingStringAgg::new(args)?),
            false => self.inner.create_sliding_accumulator(args)?,
        };
        Ok(with_tracked_results(list))
    }
}

/// `string_agg` over a sliding frame. DataFusion's own cannot remove values, so this keeps a list and joins it.
#[derive(Debug)]
struct SlidingStringAgg {
    list: Box<dyn Accumulator>,
    separator: String,
}

impl SlidingStringAgg {
    fn new(args: AccumulatorArgs<'_>) -> DfResult<Self> {
        let literal = args.exprs.get(1).and_then(|expr| expr.downcast_ref::<Literal>());
        let separator = literal.and_then(|literal| literal.value().try_as_str()?).unwrap_or_default().to_owned();
        let item = args.expr_fields[0].data_type().clone();
        let list = array_agg_udaf().create_sliding_accumulator(AccumulatorArgs {
            return_field: Arc::new(Field::new("list", DataType::new_list(item, true), true)),
            exprs: &args.exprs[..1],
            expr_fields: &args.expr_fields[..1],
            ..args
        })?;
        Ok(Self { list, separator })
    }
}

impl Accumulator for SlidingStringAgg {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.list.update_batch(&values[..1])
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.list.retract_batch(&values[..1])
    }

    fn supports_retract_batch(&self) -> bool {
        self.list.supports_retract_batch()
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let ScalarValue::List(list) = self.list.evaluate()? else { return Ok(ScalarValue::LargeUtf8(None)) };
        let texts = cast(list.values(), &DataType::Utf8View)?;
        let texts: Vec<&str> = texts.as_string_view().iter().flatten().collect();
        Ok(ScalarValue::LargeUtf8((!texts.is_empty()).then(|| texts.join(&self.separator))))
    }

    fn size(&self) -> usize {
        self.list.size() + self.separator.capacity()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.list.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.list.merge_batch(states)
    }
}

/// Reserves the memory of each result until the query ends.
pub fn with_tracked_results(list: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
    Box::new(MemoryTrackingAccumulator { list, rows: 0 })
}

#[derive(Debug)]
struct MemoryTrackingAccumulator {
    list: Box<dyn Accumulator>,
    /// The number of rows added since the last result. Each gets its own copy of the next result list.
    rows: usize,
}

impl Accumulator for MemoryTrackingAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.rows += values.first().map_or(0, |column| column.len());
        self.list.update_batch(values)
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let list = self.list.evaluate()?;
        if let Some(account) = function_memory::current_function_memory() {
            let bytes = size_of_scalar(&list)?.total();
            account.reserve_until_end(bytes.saturating_mul(self.rows.max(1)))?;
        }
        self.rows = 0;
        Ok(list)
    }

    fn size(&self) -> usize {
        self.list.size()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.list.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.list.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.list.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.list.supports_retract_batch()
    }
}

//! Makes a grouped `array_agg` count the strings that it collects.
//!
//! DataFusion counts only their 16-byte views. The aggregate would spill too late, and then copy all the strings at
//! once, whatever their size.

use crate::run::spill::batches::string_view_bytes;
use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use sql_functions::limits::value_size::check_allocation;
use std::sync::Arc;

/// Replaces the calls of `array_agg` in an aggregate node. Returns other nodes unchanged.
pub fn with_array_agg_memory_accounting(node: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    // DISTINCT needs no replacement: DataFusion then copies the values and counts them.
    let keeps_views = |call: &Arc<AggregateFunctionExpr>| {
        call.fun().name() == "array_agg" && !call.is_distinct() && call.order_bys().is_empty()
    };
    let aggregate = node.downcast_ref::<AggregateExec>();
    let Some(aggregate) = aggregate.filter(|aggregate| aggregate.aggr_expr().iter().any(keeps_views)) else {
        return Ok(node);
    };
    let calls = aggregate.aggr_expr().iter().map(|call| {
        if !keeps_views(call) {
            return Ok(call.clone());
        }
        let function = Arc::new(AggregateUDF::from(CountingArrayAgg(call.fun().clone())));
        let builder = AggregateExprBuilder::new(function, call.expressions()).schema(aggregate.input_schema());
        builder.alias(call.name()).with_ignore_nulls(call.ignore_nulls()).build().map(Arc::new)
    });
    Ok(Arc::new(aggregate.with_new_aggr_exprs(calls.collect::<DfResult<Vec<_>>>()?)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct CountingArrayAgg(AggregateUDF);

impl AggregateUDFImpl for CountingArrayAgg {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        self.0.return_type(types)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> DfResult<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.0.accumulator(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(CountingAccumulator { lists: self.0.create_groups_accumulator(args)?, string_bytes: 0 }))
    }
}

struct CountingAccumulator {
    lists: Box<dyn GroupsAccumulator>,
    string_bytes: usize,
}

impl CountingAccumulator {
    fn add(&mut self, values: &ArrayRef) -> DfResult<()> {
        let bytes = string_view_bytes(values);
        self.string_bytes += bytes;
        // Check the size now: memory is reserved only after the batch, and a refusal makes the aggregate copy the
        // strings.
        check_allocation(bytes)
    }

    fn remove(&mut self, emitted: &ArrayRef, emit_to: EmitTo) {
        self.string_bytes = match emit_to {
            EmitTo::All => 0,
            EmitTo::First(_) => self.string_bytes.saturating_sub(string_view_bytes(emitted)),
        };
    }
}

impl GroupsAccumulator for CountingAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> DfResult<()> {
        self.add(&values[0])?;
        self.lists.update_batch(values, groups, filter, total)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> DfResult<()> {
        self.add(&states[0])?;
        self.lists.merge_batch(states, groups, total)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> DfResult<ArrayRef> {
        self.lists.evaluate(emit_to).inspect(|lists| self.remove(lists, emit_to))
    }

    fn state(&mut self, emit_to: EmitTo) -> DfResult<Vec<ArrayRef>> {
        self.lists.state(emit_to).inspect(|states| self.remove(&states[0], emit_to))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> DfResult<Vec<ArrayRef>> {
        self.lists.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.lists.size() + self.string_bytes
    }
}

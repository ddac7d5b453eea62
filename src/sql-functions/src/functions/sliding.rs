//! Sliding window frames for aggregates that cannot remove a value from their state.
//!
//! DataFusion rejects such frames for some aggregates. For the others it subtracts the rows that leave, so that
//! `bit_xor` of a frame of NULLs is 0, and statistics keep the rounding errors of earlier rows. Here a frame is a queue
//! of two stacks, and its result is merged from two partial states. Each row is aggregated at most twice, and nothing
//! is subtracted.

use super::determination::corrected;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef, Schema};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::all_default_aggregate_functions;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

/// The name prefixes of the aggregates that get our sliding window frames. All have a fixed-size state and do not
/// depend on row order.
const FAMILIES: [&str; 5] = ["bit_", "bool_", "corr", "covar_", "regr_"];

pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let all = all_default_aggregate_functions().into_iter();
    let chosen = all.filter(|inner| FAMILIES.iter().any(|family| inner.name().starts_with(family)));
    chosen.map(|inner| Arc::new(AggregateUDF::from(SlidingAggregate { inner }))).collect()
}

/// A DataFusion aggregate with our accumulator for sliding frames.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SlidingAggregate {
    inner: Arc<AggregateUDF>,
}

impl AggregateUDFImpl for SlidingAggregate {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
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

    fn is_nullable(&self) -> bool {
        self.inner.is_nullable()
    }

    fn default_value(&self, ty: &DataType) -> DfResult<ScalarValue> {
        self.inner.default_value(ty)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> DfResult<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.inner.accumulator(args).map(|it| corrected(self.name(), it))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        // The groups accumulator of `bit_xor` ignores DISTINCT.
        !args.is_distinct && self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn GroupsAccumulator>> {
        self.inner.create_groups_accumulator(args)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        // Leave DISTINCT to DataFusion: our accumulator merges two partial states, and would count twice a value that
        // is in both.
        if args.is_distinct {
            return self.inner.create_sliding_accumulator(args);
        }
        let call = Call {
            function: self.inner.clone(),
            return_field: args.return_field,
            schema: args.schema.clone(),
            exprs: args.exprs.to_vec(),
            expr_fields: args.expr_fields.to_vec(),
        };
        let frame = FrameAccumulator { newer: call.accumulator()?, call, older: Vec::new(), newer_rows: Vec::new() };
        Ok(corrected(self.name(), Box::new(frame)))
    }
}

/// An aggregate with its arguments.
#[derive(Debug)]
struct Call {
    function: Arc<AggregateUDF>,
    return_field: FieldRef,
    schema: Schema,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    expr_fields: Vec<FieldRef>,
}

impl Call {
    fn accumulator(&self) -> DfResult<Box<dyn Accumulator>> {
        self.function.accumulator(AccumulatorArgs {
            return_field: self.return_field.clone(),
            schema: &self.schema,
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: self.function.name(),
            is_distinct: false,
            exprs: &self.exprs,
            expr_fields: &self.expr_fields,
        })
    }
}

#[derive(Debug)]
struct FrameAccumulator {
    call: Call,
    /// For each older row, the state of that row and all later rows in this stack. The oldest row's state is last.
    older: Vec<Vec<ScalarValue>>,
    /// The rows added since `older` was filled, in batches, and their aggregate.
    newer_rows: Vec<Vec<ArrayRef>>,
    newer: Box<dyn Accumulator>,
}

impl FrameAccumulator {
    /// Moves the window frame's newer rows to the `older` stack, which must be empty, as the aggregate state of each
    /// suffix of the rows.
    fn refill(&mut self) -> DfResult<()> {
        let mut suffix = self.call.accumulator()?;
        for batch in self.newer_rows.drain(..).rev() {
            for row in (0..rows_of(&batch)).rev() {
                suffix.update_batch(&batch.iter().map(|column| column.slice(row, 1)).collect::<Vec<_>>())?;
                self.older.push(suffix.state()?);
            }
        }
        self.newer = self.call.accumulator()?;
        Ok(())
    }

    /// Returns the aggregate of all rows of the frame.
    fn merged(&mut self) -> DfResult<Box<dyn Accumulator>> {
        let (mut all, newer) = (self.call.accumulator()?, self.newer.state()?);
        for state in self.older.last().into_iter().chain([&newer]) {
            all.merge_batch(&state.iter().map(ScalarValue::to_array).collect::<DfResult<Vec<_>>>()?)?;
        }
        Ok(all)
    }
}

fn rows_of(batch: &[ArrayRef]) -> usize {
    batch.first().map_or(0, |column| column.len())
}

impl Accumulator for FrameAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.newer_rows.push(values.to_vec());
        self.newer.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        for _ in 0..rows_of(values) {
            if self.older.is_empty() {
                self.refill()?;
            }
            self.older.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        self.merged()?.evaluate()
    }

    fn size(&self) -> usize {
        let older = self.older.last().map_or(0, |state| self.older.len() * ScalarValue::size_of_vec(state));
        size_of_val(self) + older + size_of_val(&self.newer_rows[..]) + self.newer.size()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.merged()?.state()
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> DfResult<()> {
        datafusion::common::internal_err!("a window frame takes rows, not partial states")
    }
}

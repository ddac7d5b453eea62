//! Makes aggregates obey the statement's budget, while they are planned and while they run.
//!
//! A window computes an aggregate for each row of a batch or a partition within one poll. For `string_agg`, `median` or
//! DISTINCT, each result takes time in proportion to the frame. So the aggregate checks the budget before each.

use crate::limits::value_size::{CollectedResults, check_allocation, check_room, size_of};
use crate::limits::{Checkpoint, check_budget};
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef, Schema};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{AggregateFunction, AggregateFunctionParams, WindowFunctionParams};
use datafusion::logical_expr::function::{AccumulatorArgs, AggregateFunctionSimplification, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, Expr, GroupsAccumulator, Operator, ReversedUDAF,
    SetMonotonicity, Signature,
};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

const CENTROID_BYTES: usize = 16;

/// Wraps an aggregate. The wrapper has the name of the original, and so is encoded as the original.
pub fn with_budget_checks(function: &AggregateUDF) -> Arc<AggregateUDF> {
    Arc::new(CheckedAggregate(Checkpoint(function.clone())).into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedAggregate(Checkpoint<AggregateUDF>);

impl CheckedAggregate {
    fn wrap(&self, inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
        let copies_input = matches!(self.name(), "min" | "max");
        Box::new(CheckedAccumulator { inner, copies_input, results: CollectedResults::default() })
    }

    /// A t-digest allocates all the centroids that a call asks for, and a failed allocation ends the process.
    fn check_centroids(&self, args: &AccumulatorArgs<'_>) -> DfResult<()> {
        let Some(last) = args.exprs.last().filter(|_| self.name().starts_with("approx_percentile_cont")) else {
            return Ok(());
        };
        // DataFusion reports a count that is negative or not constant.
        if let Ok(ColumnarValue::Scalar(count)) = last.evaluate(&RecordBatch::new_empty(Arc::new(Schema::empty())))
            && let Ok(ScalarValue::UInt64(Some(count))) = count.cast_to(&DataType::UInt64)
        {
            check_allocation((count as usize).saturating_mul(CENTROID_BYTES))?;
        }
        Ok(())
    }
}

/// Passes methods on to the wrapped aggregate.
macro_rules! delegate {
    ($($method:ident($($name:ident: $ty:ty),*) -> $result:ty;)*) => {$(
        fn $method(&self, $($name: $ty),*) -> $result {
            self.0.inner().$method($($name),*)
        }
    )*};
}

impl AggregateUDFImpl for CheckedAggregate {
    delegate! {
        name() -> &str;
        aliases() -> &[String];
        schema_name(params: &AggregateFunctionParams) -> DfResult<String>;
        human_display(params: &AggregateFunctionParams) -> DfResult<String>;
        display_name(params: &AggregateFunctionParams) -> DfResult<String>;
        window_function_schema_name(params: &WindowFunctionParams) -> DfResult<String>;
        window_function_display_name(params: &WindowFunctionParams) -> DfResult<String>;
        signature() -> &Signature;
        coerce_types(types: &[DataType]) -> DfResult<Vec<DataType>>;
        return_type(types: &[DataType]) -> DfResult<DataType>;
        is_nullable() -> bool;
        state_fields(args: StateFieldsArgs<'_>) -> DfResult<Vec<FieldRef>>;
        groups_accumulator_supported(args: AccumulatorArgs<'_>) -> bool;
        create_groups_accumulator(args: AccumulatorArgs<'_>) -> DfResult<Box<dyn GroupsAccumulator>>;
        order_sensitivity() -> AggregateOrderSensitivity;
        simplify() -> Option<AggregateFunctionSimplification>;
        simplify_expr_op_literal(call: &AggregateFunction, arg: &Expr, op: Operator, literal: &Expr, is_left: bool)
            -> DfResult<Option<Expr>>;
        is_descending() -> Option<bool>;
        default_value(ty: &DataType) -> DfResult<ScalarValue>;
        supports_null_handling_clause() -> bool;
        supports_within_group_clause() -> bool;
        set_monotonicity(ty: &DataType) -> SetMonotonicity;
    }

    fn return_field(&self, fields: &[FieldRef]) -> DfResult<FieldRef> {
        model::budget::checkpoint();
        self.0.return_field(fields)
    }

    fn with_beneficial_ordering(self: Arc<Self>, is_ordered: bool) -> DfResult<Option<Arc<dyn AggregateUDFImpl>>> {
        let function = AggregateUDF::clone(&self.0).with_beneficial_ordering(is_ordered)?;
        Ok(function.map(|function| Arc::clone(with_budget_checks(&function).inner())))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.0.reverse_udf() {
            ReversedUDAF::Reversed(other) => ReversedUDAF::Reversed(with_budget_checks(&other)),
            same_or_none => same_or_none,
        }
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.check_centroids(&args)?;
        self.0.accumulator(args).map(|inner| self.wrap(inner))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.check_centroids(&args)?;
        self.0.create_sliding_accumulator(args).map(|inner| self.wrap(inner))
    }
}

#[derive(Debug)]
struct CheckedAccumulator {
    inner: Box<dyn Accumulator>,
    /// Whether it copies one value of each batch twice.
    copies_input: bool,
    results: CollectedResults,
}

impl Accumulator for CheckedAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        if self.copies_input {
            check_room(2 * size_of(&values[0]).longest)?;
        }
        self.inner.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.inner.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        check_budget()?;
        self.results.add(self.inner.evaluate()?)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.inner.state()?.into_iter().map(|value| self.results.add(value)).collect()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.inner.merge_batch(states)
    }
}

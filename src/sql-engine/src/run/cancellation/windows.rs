//! Makes windows cancellable.
//!
//! A window computes an aggregate for each row of a batch or a partition within one poll. For `string_agg`, `median` or
//! DISTINCT, each result takes time in proportion to the frame. So the aggregate checks for cancellation before each.
//!
//! A physical window does not expose its FILTER, so it cannot be rebuilt with another aggregate in general. The router
//! replaces the aggregates in the logical plan. A fragment has no FILTER, and its aggregates are replaced after decoding.

use crate::run::gather::transform_local_nodes;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef, SchemaRef};
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Expr, LogicalPlan, ReversedUDAF, SetMonotonicity, Signature,
    WindowFunctionDefinition,
};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr, WindowExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::scalar::ScalarValue;
use generics::Tree;
use sql_functions::limits::check_budget;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Adds cancellation checks to the windows of an optimised plan.
pub fn make_windows_cancellable(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let rewritten = plan.transform_up(&mut |node| {
        let LogicalPlan::Window(mut window) = node else { return Ok(Transformed::no(node)) };
        for mut expr in &mut window.window_expr {
            while let Expr::Alias(alias) = expr {
                expr = &mut alias.expr;
            }
            if let Expr::WindowFunction(call) = expr
                && let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun
            {
                *function = cancellable_aggregate(function);
            }
        }
        Ok(Transformed::yes(LogicalPlan::Window(window)))
    })?;
    Ok(rewritten.data)
}

/// Adds cancellation checks to the windows of a fragment.
pub fn make_decoded_windows_cancellable(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    transform_local_nodes(plan, &mut |node| {
        let rebuild = |calls: &[Arc<dyn WindowExpr>]| -> DfResult<Vec<_>> {
            calls.iter().map(|call| cancellable_call(call, node.children()[0].schema())).collect()
        };
        if let Some(window) = node.downcast_ref::<BoundedWindowAggExec>() {
            let (calls, input) = (rebuild(window.window_expr())?, window.input().clone());
            let (order, has_keys) = (window.input_order_mode.clone(), !window.partition_keys().is_empty());
            return Ok(Arc::new(BoundedWindowAggExec::try_new(calls, input, order, has_keys)?));
        }
        if let Some(window) = node.downcast_ref::<WindowAggExec>() {
            let (calls, input) = (rebuild(window.window_expr())?, window.input().clone());
            return Ok(Arc::new(WindowAggExec::try_new(calls, input, !window.partition_keys().is_empty())?));
        }
        Ok(node)
    })
}

fn cancellable_call(call: &Arc<dyn WindowExpr>, input: SchemaRef) -> DfResult<Arc<dyn WindowExpr>> {
    let rebuild = |aggregate: &AggregateFunctionExpr| {
        let function = cancellable_aggregate(aggregate.fun());
        let builder = AggregateExprBuilder::new(function, aggregate.expressions()).schema(input);
        builder.alias(aggregate.name()).with_distinct(aggregate.is_distinct()).build().map(Arc::new)
    };
    let (keys, order, frame) = (call.partition_by(), call.order_by(), call.get_window_frame().clone());
    if let Some(plain) = call.as_any().downcast_ref::<PlainAggregateWindowExpr>() {
        let aggregate = rebuild(plain.get_aggregate_expr())?;
        return Ok(Arc::new(PlainAggregateWindowExpr::new(aggregate, keys, order, frame, None)));
    }
    if let Some(sliding) = call.as_any().downcast_ref::<SlidingAggregateWindowExpr>() {
        let aggregate = rebuild(sliding.get_aggregate_expr())?;
        return Ok(Arc::new(SlidingAggregateWindowExpr::new(aggregate, keys, order, frame, None)));
    }
    Ok(call.clone())
}

fn cancellable_aggregate(function: &AggregateUDF) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::from(CancellableAggregate { function: function.clone() }))
}

/// An aggregate for use with OVER. It has the name of the original, and so is encoded as the original.
#[derive(Debug)]
struct CancellableAggregate {
    function: AggregateUDF,
}

impl CancellableAggregate {
    fn wrap(&self, inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
        Box::new(CancellableAccumulator { inner })
    }
}

impl PartialEq for CancellableAggregate {
    fn eq(&self, other: &Self) -> bool {
        self.function == other.function
    }
}

impl Eq for CancellableAggregate {}

impl Hash for CancellableAggregate {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function.hash(state);
    }
}

impl AggregateUDFImpl for CancellableAggregate {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn signature(&self) -> &Signature {
        self.function.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.function.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        self.function.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> DfResult<FieldRef> {
        self.function.return_field(fields)
    }

    fn is_nullable(&self) -> bool {
        self.function.is_nullable()
    }

    fn default_value(&self, ty: &DataType) -> DfResult<ScalarValue> {
        self.function.default_value(ty)
    }

    fn set_monotonicity(&self, ty: &DataType) -> SetMonotonicity {
        self.function.inner().set_monotonicity(ty)
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.function.reverse_udf() {
            ReversedUDAF::Reversed(other) => ReversedUDAF::Reversed(cancellable_aggregate(&other)),
            same_or_none => same_or_none,
        }
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.function.accumulator(args).map(|inner| self.wrap(inner))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.function.create_sliding_accumulator(args).map(|inner| self.wrap(inner))
    }
}

#[derive(Debug)]
struct CancellableAccumulator {
    inner: Box<dyn Accumulator>,
}

impl Accumulator for CancellableAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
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
        self.inner.evaluate()
    }

    fn size(&self) -> usize {
        self.inner.size()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        self.inner.merge_batch(states)
    }
}

//! Computes a RANGE that ends before it starts in some months only, such as `'1 month' PRECEDING AND '30 days' PRECEDING`.
//!
//! DataFusion would count the rows of such a frame as negative, or panic. The call is wrapped in a function that sees a
//! whole partition, and takes the frame for empty. No fragment can name that function, so it runs on the router.

use crate::plan::partitions::{FrameAggregate, ROUTER_WINDOW_SUFFIX};
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::internal_err;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction};
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::window_state::WindowFrameContext;
use datafusion::logical_expr::{
    Expr, LogicalPlan, PartitionEvaluator, Projection, Signature, Volatility, Window, WindowFrame, WindowFrameBound,
    WindowFunctionDefinition, WindowUDF, WindowUDFImpl, lit,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use generics::Tree;
use sql_functions::limits::check_budget;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

const DAY_NS: i128 = 86_400_000_000_000;
/// The arguments that follow those of the call: its FILTER and its sort key.
const ADDED_ARGUMENTS: usize = 2;

/// Rewrites a plan whose types are coerced.
pub fn clamp_frames(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let is_affected = |expr: &Expr| call_of(expr).is_some_and(|call| may_be_reversed(&call.params.window_frame));
    let rewritten = plan.transform_up(&mut |node| match node {
        LogicalPlan::Window(Window { input, window_expr, schema }) if window_expr.iter().any(is_affected) => {
            let fields = schema.iter().skip(input.schema().fields().len());
            let calls = window_expr.into_iter().zip(fields).map(|(expr, (_, field))| {
                let wrapped = call_of(&expr).filter(|_| is_affected(&expr)).map(|it| wrapped(it, field.data_type()));
                wrapped.unwrap_or(expr).unalias().alias(format!("{}{ROUTER_WINDOW_SUFFIX}", field.name()))
            });
            let window = Window::try_new(calls.collect(), input)?;
            let outputs = window.schema.columns().into_iter().zip(schema.columns());
            let outputs = outputs.map(|(new, old)| Expr::Column(new).alias_qualified(old.relation, old.name)).collect();
            let renamed = Projection::try_new(outputs, Arc::new(LogicalPlan::Window(window)))?;
            Ok(Transformed::yes(LogicalPlan::Projection(renamed)))
        }
        node => Ok(Transformed::no(node)),
    })?;
    Ok(rewritten.data)
}

fn call_of(expr: &Expr) -> Option<&WindowFunction> {
    match expr {
        Expr::WindowFunction(call) => Some(call),
        Expr::Alias(alias) => call_of(&alias.expr),
        _ => None,
    }
}

fn may_be_reversed(frame: &WindowFrame) -> bool {
    let distance = |bound: &WindowFrameBound| {
        let (sign, offset) = match bound {
            WindowFrameBound::Preceding(ScalarValue::IntervalMonthDayNano(offset)) => (-1, (*offset)?),
            WindowFrameBound::Following(ScalarValue::IntervalMonthDayNano(offset)) => (1, (*offset)?),
            other => return (*other == WindowFrameBound::CurrentRow).then_some((0, 0)),
        };
        let rest_ns = i128::from(offset.days) * DAY_NS + i128::from(offset.nanoseconds);
        Some((sign * i128::from(offset.months), sign * rest_ns))
    };
    let Some((start, end)) = distance(&frame.start_bound).zip(distance(&frame.end_bound)) else { return false };
    let months = end.0 - start.0;
    // A month has 487/16 days on average, and any number of months differs from that by less than three days.
    let days_min = if months > 0 { months * 487 / 16 - 2 } else { (months * 487 / 16 - 2).max(months * 31) };
    months != 0 && days_min * DAY_NS + end.1 - start.1 < 0
}

fn wrapped(written: &WindowFunction, result: &DataType) -> Expr {
    let mut call = written.clone();
    let frame = std::mem::replace(&mut call.params.window_frame, WindowFrame::new(None));
    let reads_frame =
        matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_)) || call.fun.name().ends_with("_value");
    if let (Some(key), true) = (written.params.order_by.first(), reads_frame) {
        let function = ClampedCall {
            function: written.fun.clone(),
            frame: Arc::new(frame),
            order: SortOptions::new(!key.asc, key.nulls_first),
            is_distinct: std::mem::take(&mut call.params.distinct),
            ignores_nulls: call.params.null_treatment.take() == Some(NullTreatment::IgnoreNulls),
            result: result.clone(),
        };
        let filter = call.params.filter.take().map_or_else(|| lit(true), |filter| *filter);
        call.params.args.extend([filter, key.expr.clone()]);
        call.fun = Arc::new(WindowUDF::from(function)).into();
    }
    call.into()
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ClampedCall {
    function: WindowFunctionDefinition,
    frame: Arc<WindowFrame>,
    order: SortOptions,
    is_distinct: bool,
    ignores_nulls: bool,
    result: DataType,
}

impl WindowUDFImpl for ClampedCall {
    fn name(&self) -> &str {
        "clamp_frames"
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> = LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));
        &ANY
    }

    fn field(&self, call: WindowUDFFieldArgs<'_>) -> DfResult<FieldRef> {
        Ok(Arc::new(Field::new(call.name(), self.result.clone(), true)))
    }

    fn partition_evaluator(&self, call: PartitionEvaluatorArgs<'_>) -> DfResult<Box<dyn PartitionEvaluator>> {
        let count = call.input_exprs().len().saturating_sub(ADDED_ARGUMENTS);
        let (exprs, fields) = (call.input_exprs()[..count].into(), call.input_fields()[..count].into());
        Ok(Box::new(Evaluator { call: self.clone(), exprs, fields }))
    }
}

#[derive(Debug)]
struct Evaluator {
    call: ClampedCall,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    fields: Vec<FieldRef>,
}

impl Evaluator {
    fn frames(&self, key: &ArrayRef) -> DfResult<Vec<Range<usize>>> {
        let (mut search, mut last) = (WindowFrameContext::new(self.call.frame.clone(), vec![self.call.order]), 0..0);
        let frame = |row| {
            check_budget()?;
            last = search.calculate_range(std::slice::from_ref(key), &last, key.len(), row)?;
            Ok(last.start..last.end.max(last.start))
        };
        (0..key.len()).map(frame).collect()
    }
}

impl PartitionEvaluator for Evaluator {
    fn evaluate_all(&mut self, arguments: &[ArrayRef], _: usize) -> DfResult<ArrayRef> {
        let [arguments @ .., filter, key] = arguments else { return internal_err!("a call lacks its sort key") };
        let (frames, Self { call, exprs, fields }) = (self.frames(key)?, &*self);
        match &call.function {
            WindowFunctionDefinition::AggregateUDF(function) => {
                let aggregate = FrameAggregate { function, is_distinct: call.is_distinct, exprs, fields };
                aggregate.evaluate(arguments, filter.as_boolean_opt(), &frames)
            }
            WindowFunctionDefinition::WindowUDF(function) => {
                let inputs = PartitionEvaluatorArgs::new(exprs, fields, false, call.ignores_nulls);
                let mut inner = function.partition_evaluator_factory(inputs)?;
                let values = frames.iter().map(|frame| check_budget().and_then(|()| inner.evaluate(arguments, frame)));
                ScalarValue::iter_to_array(values.collect::<DfResult<Vec<_>>>()?)
            }
        }
    }
}

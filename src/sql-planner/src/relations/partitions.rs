//! Plans the window calls that DataFusion cannot compute, for `kernels::partitions`:
//!
//! - a count of `lag`, `lead`, `nth_value` or `ntile` that varies by row;
//! - a frame with EXCLUDE, or one that may end before it starts;
//! - RANGE with an offset over times and intervals, and with days or months outside UTC.

use super::aggregates::Part;
use crate::exprs::{Lowered, call};
use crate::kernels::{Bound, Computation, FrameBounds, KeyOrder, PartitionCall, PartitionFunction};
use crate::{Planner, expected, unsupported};
use binder::relation::{Computed, Frame, FrameBound, SortKey, Window};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{self as df, LogicalPlan, WindowUDF};
use model::Value;
use model::interval::Interval;
use scalar::{Base, Expr, Field, Operation, Type};
use sql_syntax::frame_exclusion::Exclusion;
use sqlparser::ast::WindowFrameUnits as Units;
use std::sync::Arc;

pub(super) fn has_varying_count(part: &Part) -> bool {
    let count = match part.name {
        "ntile" => part.arguments.first(),
        "lag" | "lead" | "nth_value" => part.arguments.get(1),
        _ => None,
    };
    count.is_some_and(|count| count.as_literal().is_none())
}

/// Whether it matters to a frame which rows have equal keys.
pub(super) fn has_peers(frame: &Frame) -> bool {
    frame.units != Units::Rows || matches!(frame.exclusion, Some(Exclusion::Group | Exclusion::Ties))
}

fn converted(value: Expr, to: Base) -> DfResult<Expr> {
    let (from, to) = (value.ty.without_modifier(), Type::from(to));
    if from == to { Ok(value) } else { call(&format!("::{to:#}({from:#})"), [value], to) }
}

/// Converts the key of a RANGE to a type in which adding an offset neither overflows nor wraps around.
fn widened(key: Expr) -> DfResult<Expr> {
    let wide = match key.ty.base() {
        Base::INT2 | Base::INT4 | Base::INT8 => Base::NUMERIC,
        Base::FLOAT4 => Base::FLOAT8,
        Base::DATE => Base::TIMESTAMP,
        Base::TIME => Base::INTERVAL,
        other => other,
    };
    converted(key, wide)
}

/// The value of a key at one end of a RANGE.
fn moved(key: &SortKey, offset: &Lowered, is_following: bool) -> DfResult<Expr> {
    let offset = match (expected(offset.as_constant(), "an offset")?, key.value.ty.base()) {
        (Value::Double(float), _) if float.is_infinite() => {
            return Err(unsupported("an infinite offset in this frame"));
        }
        // A time ignores days and months.
        (Value::Text(span), Base::TIME) => {
            let micros = expected(span.parse::<Interval>().ok(), "an interval")?.micros;
            Expr::constant(Value::Text(Interval { months: 0, days: 0, micros }.to_string()), offset.ty.clone())
        }
        (value, _) => widened(Expr::constant(value.clone(), offset.ty.clone()))?,
    };
    let (operator, key) = (if is_following == key.is_descending { "-" } else { "+" }, widened(key.value.clone())?);
    let ty = key.ty.without_modifier();
    call(&format!("{operator}({ty:#},{:#})", offset.ty.without_modifier()), [key, offset], ty)
}

/// A window's frame, in the form that its calls share.
pub(super) struct PartitionFrame {
    bounds: FrameBounds,
    record: Lowered,
}

impl Planner<'_> {
    /// The sort and the frames must see the same keys, even if those are volatile.
    pub(super) fn with_key_columns(&mut self, plan: LogicalPlan, window: &mut Window) -> DfResult<LogicalPlan> {
        let mut computed = Vec::new();
        for key in &mut window.order {
            let (column, ty) = (self.new_id(), key.value.ty.clone());
            computed.push(Computed { column, value: std::mem::replace(&mut key.value, Expr::column(column, ty)) });
        }
        self.compute(plan, &computed)
    }

    pub(super) fn partition_frame(
        &mut self,
        frame: &Frame,
        order: &[SortKey],
        offsets: &[Lowered],
        input: &DFSchema,
    ) -> DfResult<PartitionFrame> {
        let has_key_values = frame.units == Units::Range && !offsets.is_empty();
        let key_value = |key: &SortKey| if has_key_values { widened(key.value.clone()) } else { Ok(key.value.clone()) };
        let order = if has_peers(frame) { order } else { &[] };
        let mut values = order.iter().map(key_value).collect::<DfResult<Vec<_>>>()?;
        let keys = order.iter().zip(&values).map(|(key, value)| KeyOrder {
            ty: value.ty.clone(),
            is_descending: key.is_descending,
            are_nulls_first: key.are_nulls_first,
        });
        let (keys, counts_rows) = (keys.collect(), frame.units == Units::Rows);
        let mut offsets = offsets.iter();
        let mut bound = |bound: &FrameBound| -> DfResult<Bound> {
            let is_following = match bound {
                FrameBound::Unbounded => return Ok(Bound::Unbounded),
                FrameBound::CurrentRow => return Ok(Bound::Distance(0)),
                bound => matches!(bound, FrameBound::Following(_)),
            };
            let offset = expected(offsets.next(), "an offset")?;
            if let (false, Some(Value::Integer(count))) = (has_key_values, offset.as_constant()) {
                return Ok(Bound::Distance(if is_following { *count } else { -count }));
            }
            values.push(moved(expected(order.first(), "a key")?, offset, is_following)?);
            Ok(Bound::KeyValue(values.len() - 1))
        };
        let (start, end) = (bound(&frame.start)?, bound(&frame.end)?);
        let bounds = FrameBounds { start, end, counts_rows, keys, exclusion: frame.exclusion };
        let ty = Type::Record(values.iter().map(|it| Field { name: String::new(), ty: it.ty.clone() }).collect());
        Ok(PartitionFrame { bounds, record: self.lower(&Expr::new(Operation::Record, values, ty), input)? })
    }

    pub(super) fn partition_call(&self, part: &Part, frame: &PartitionFrame) -> DfResult<WindowFunction> {
        let computation = match part.name {
            "first_value" => Computation::FirstValue,
            "last_value" => Computation::LastValue,
            "nth_value" => Computation::NthValue,
            "lag" => Computation::Lag,
            "lead" => Computation::Lead,
            "ntile" => Computation::Ntile,
            name => match self.window_aggregate(name) {
                Some(function) => Computation::Aggregate { function, is_distinct: part.is_distinct },
                None => return Err(unsupported("IGNORE NULLS over this frame")),
            },
        };
        let call = PartitionCall { computation, bounds: frame.bounds.clone(), record: frame.record.ty.clone() };
        let arguments: Vec<df::Expr> = part.arguments.iter().chain([&frame.record.expr]).cloned().collect();
        Ok(WindowFunction::new(Arc::new(WindowUDF::from(PartitionFunction(Arc::new(call)))), arguments))
    }
}

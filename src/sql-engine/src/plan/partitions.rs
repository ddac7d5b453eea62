//! The common parts of our own window functions that see a whole partition, and find its frames themselves.

use datafusion::arrow::array::{Array, ArrayRef, BooleanArray};
use datafusion::arrow::compute::filter;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use sql_functions::limits::check_budget;
use std::ops::Range;
use std::sync::Arc;

/// Ends the name of a call of a window function that other instances do not have.
pub const ROUTER_WINDOW_SUFFIX: &str = " ON ROUTER";

/// The call of an aggregate over frames, with its arguments.
pub struct FrameAggregate<'a> {
    pub function: &'a AggregateUDF,
    pub is_distinct: bool,
    pub exprs: &'a [Arc<dyn PhysicalExpr>],
    pub fields: &'a [FieldRef],
}

impl FrameAggregate<'_> {
    /// Returns the result for each frame, from the rows that are `counted`. Neither end of a frame may come before that
    /// of the previous one.
    pub fn evaluate(
        &self,
        arguments: &[ArrayRef],
        counted: Option<&BooleanArray>,
        frames: &[Range<usize>],
    ) -> DfResult<ArrayRef> {
        let part = |from: usize, to: usize| {
            let rows = |column: &ArrayRef| match (column.slice(from, to - from), counted) {
                (rows, Some(counted)) => filter(&rows, &counted.slice(from, to - from)),
                (rows, None) => Ok(rows),
            };
            arguments.iter().map(rows).collect::<Result<Vec<_>, _>>()
        };
        let (mut accumulator, mut held) = (self.start()?, 0..0);
        let mut results = Vec::with_capacity(frames.len());
        for frame in frames {
            check_budget()?;
            if frame.start >= held.end {
                (accumulator, held) = (self.start()?, frame.start..frame.start);
            }
            if frame.end > held.end {
                accumulator.update_batch(&part(held.end, frame.end)?)?;
            }
            if frame.start > held.start {
                accumulator.retract_batch(&part(held.start, frame.start)?)?;
            }
            held = frame.clone();
            results.push(accumulator.evaluate()?);
        }
        ScalarValue::iter_to_array(results)
    }

    /// Like `evaluate`, for frames with gaps. An accumulator can drop only its first rows, so each frame starts again.
    pub fn evaluate_parts(&self, arguments: &[ArrayRef], frames: &[[Range<usize>; 3]]) -> DfResult<ArrayRef> {
        let mut results = Vec::with_capacity(frames.len());
        for parts in frames {
            check_budget()?;
            let mut accumulator = self.start()?;
            for part in parts.iter().filter(|part| !part.is_empty()) {
                let rows: Vec<_> = arguments.iter().map(|column| column.slice(part.start, part.len())).collect();
                accumulator.update_batch(&rows)?;
            }
            results.push(accumulator.evaluate()?);
        }
        ScalarValue::iter_to_array(results)
    }

    fn start(&self) -> DfResult<Box<dyn Accumulator>> {
        let Self { function, is_distinct, exprs, fields } = *self;
        function.create_sliding_accumulator(AccumulatorArgs {
            return_field: function.return_field(fields)?,
            schema: &Schema::new(fields.to_vec()),
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: function.name(),
            is_distinct,
            exprs,
            expr_fields: fields,
        })
    }
}

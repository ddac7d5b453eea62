//! Limits the rows that a window keeps, for which DataFusion reserves no memory.
//!
//! These are the rows that it has read and not yet returned, and those that its functions look back at. They are not
//! reserved in the pool, where the sort below the window may still count them.

use crate::run::spill::batches::data_bytes;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::error::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::{WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{
    BoundedWindowAggExec, StandardWindowExpr, WindowAggExec, WindowExpr, WindowUDFExpr,
};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use datafusion::scalar::ScalarValue;
use futures::{StreamExt, TryStreamExt};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of a string in a column, apart from its text.
const VIEW_BYTES: usize = 16;
/// A window with a moving frame copies its rows for each batch, and the allocator cannot reuse the smaller old blocks.
const MOVING_COPIES: usize = 4;

/// Shared by the input and the output of a window.
#[derive(Debug)]
pub struct WindowRows {
    /// The size of a row in the batches that the window builds of all its rows.
    row_bytes: usize,
    look_back: usize,
    /// For each partition of the plan.
    returned: Vec<AtomicUsize>,
}

impl WindowRows {
    /// Returns None for another node than a window.
    pub fn of(node: &Arc<dyn ExecutionPlan>) -> Option<Arc<Self>> {
        let look_back = match node.downcast_ref::<BoundedWindowAggExec>() {
            Some(window) => window.window_expr().iter().filter_map(|it| look_back(&**it)).max().unwrap_or(0),
            None => node.is::<WindowAggExec>().then_some(0)?,
        };
        let width = |field: &FieldRef| field.data_type().primitive_width().unwrap_or(VIEW_BYTES);
        let returned = (0..node.output_partitioning().partition_count()).map(|_| AtomicUsize::new(0)).collect();
        let copies = if node.is::<WindowAggExec>() { 1 } else { MOVING_COPIES };
        let row_bytes = copies * node.schema().fields().iter().map(width).sum::<usize>();
        Some(Arc::new(Self { row_bytes, look_back, returned }))
    }

    pub fn count_output(
        self: Arc<Self>,
        partition: usize,
        output: SendableRecordBatchStream,
    ) -> SendableRecordBatchStream {
        // A recursive query runs its plan many times.
        self.returned[partition].store(0, Ordering::Relaxed);
        let schema = output.schema();
        let counted = output.inspect_ok(move |batch| {
            self.returned[partition].fetch_add(batch.num_rows(), Ordering::Relaxed);
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, counted))
    }

    pub fn limit_input(
        self: Arc<Self>,
        partition: usize,
        input: SendableRecordBatchStream,
        bytes_max: usize,
    ) -> SendableRecordBatchStream {
        let (schema, mut buffers) = (input.schema(), RecordBatchMemoryCounter::new());
        // The totals of the input after each batch that is still kept, and before the first of them.
        let (mut total, mut kept, mut dropped) = (Totals::default(), VecDeque::new(), Totals::default());
        let counted = input.map(move |batch| {
            let batch = batch?;
            let unneeded = self.returned[partition].load(Ordering::Relaxed).saturating_sub(self.look_back);
            while let Some(totals) = kept.pop_front_if(|it: &mut Totals| it.rows <= unneeded) {
                // The counter knows buffers by their addresses, which may now be used again.
                (dropped, buffers) = (totals, RecordBatchMemoryCounter::new());
            }
            total.rows += batch.num_rows();
            total.buffer_bytes += buffers.count_batch(&batch);
            total.value_bytes += data_bytes(&batch);
            kept.push_back(total);
            // Buffers may have other rows too, and values may be shared, so each sum is an upper bound.
            let bytes = usize::min(total.buffer_bytes - dropped.buffer_bytes, total.value_bytes - dropped.value_bytes);
            if bytes + (total.rows - dropped.rows) * self.row_bytes > bytes_max {
                return Err(DataFusionError::ResourcesExhausted("a window function keeps too many rows".into()));
            }
            Ok(batch)
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, counted))
    }
}

#[derive(Clone, Copy, Default)]
struct Totals {
    rows: usize,
    buffer_bytes: usize,
    value_bytes: usize,
}

/// Returns the number of earlier rows that a function reads, where its text tells it.
fn look_back(expr: &dyn WindowExpr) -> Option<usize> {
    let standard = expr.as_any().downcast_ref::<StandardWindowExpr>();
    let function = standard.and_then(|it| it.get_standard_func_expr().as_any().downcast_ref::<WindowUDFExpr>());
    let frame = expr.get_window_frame();
    let offset = match (function, &frame.start_bound) {
        (Some(call), _) if call.fun().name() == "lag" => call.args().get(1)?.downcast_ref::<Literal>()?.value(),
        (_, WindowFrameBound::Preceding(offset)) if frame.units != WindowFrameUnits::Range => offset,
        _ => return None,
    };
    match offset.cast_to(&DataType::UInt64).ok()? {
        ScalarValue::UInt64(rows) => usize::try_from(rows?).ok(),
        _ => None,
    }
}

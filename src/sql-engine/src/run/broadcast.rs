//! The small side of a join, which the router collects and sends along with a fragment.

use crate::run::frames::{decode_broadcast, encode_broadcast, has_too_many_dataless_rows};
use crate::run::site::ExecutionSite;
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::memory::MemoryStream;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
};
use futures::TryStreamExt;
use model::msgpack::{Reader, write_array_len, write_bin, write_uint};
use model::{Code, Error, Result};
use sql_functions::errors::to_datafusion_error;
use sql_functions::limits::value_size::text_bytes;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The limit on the actual size of a broadcast input.
const BROADCAST_BYTES_MAX: usize = 32 << 20;

/// The collected rows of a broadcast input.
pub struct BroadcastRows {
    pub schema: SchemaRef,
    pub batches: Arc<Vec<RecordBatch>>,
}

/// Collects a broadcast input. If it is too large, flags the query to be planned again without broadcasting.
pub async fn collect_broadcast(plan: Arc<dyn ExecutionPlan>, context: &Arc<TaskContext>) -> DfResult<BroadcastRows> {
    let schema = plan.schema();
    let mut stream = execute_stream(plan, context.clone())?;
    // The columns of a frame share one buffer, which must count once.
    let mut buffers = RecordBatchMemoryCounter::new();
    let (mut batches, mut bytes, mut rows) = (Vec::new(), 0, 0);
    while let Some(batch) = stream.try_next().await? {
        bytes += buffers.count_batch(&batch).max(text_bytes(&batch));
        rows += batch.num_rows();
        if bytes > BROADCAST_BYTES_MAX || has_too_many_dataless_rows(&schema, rows) {
            ExecutionSite::of(context)?.broadcast_failed.store(true, Ordering::Relaxed);
            return Err(to_datafusion_error(Error::new(
                Code::LimitExceeded,
                "too many rows to broadcast with a fragment",
            )));
        }
        batches.push(batch);
    }
    Ok(BroadcastRows { schema, batches: Arc::new(batches) })
}

/// Reads the rows that were broadcast with the fragment.
#[derive(Clone, Debug)]
pub struct BroadcastExec {
    pub id: u32,
    properties: Arc<PlanProperties>,
}

impl BroadcastExec {
    pub fn new(id: u32, schema: SchemaRef) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { id, properties: Arc::new(properties) }
    }

    /// Declares the order of the rows. Only instances of earlier builds send one, and their windows rely on it.
    fn with_order(self, order: Option<LexOrdering>) -> Self {
        let Some(order) = order else { return self };
        let mut known = EquivalenceProperties::new(self.schema());
        known.add_ordering(order);
        Self { properties: Arc::new(PlanProperties::clone(&self.properties).with_eq_properties(known)), ..self }
    }

    pub fn encode(&self, out: &mut Vec<u8>) -> DfResult<()> {
        write_uint(out, self.id.into());
        write_bin(out, &encode_broadcast(&self.schema(), &[]).map_err(to_datafusion_error)?);
        // The encoding has a list of sort keys, which is now always empty.
        write_array_len(out, 0);
        Ok(())
    }

    pub fn decode(reader: &mut Reader<'_>) -> DfResult<Self> {
        let decode = |reader: &mut Reader<'_>| -> Result<_> {
            let id = u32::try_from(reader.uint()?)
                .map_err(|_| Error::new(Code::Argument, "the id of a broadcast input is out of range"))?;
            let schema = decode_broadcast(reader.bin()?)?.0;
            let mut order = Vec::new();
            for _ in 0..reader.array_len()? {
                let at = usize::try_from(reader.uint()?).ok().filter(|at| *at < schema.fields().len());
                let at = at.ok_or_else(|| {
                    Error::new(Code::Argument, "broadcast rows are sorted by a column that does not exist")
                })?;
                let options = SortOptions { descending: reader.bool()?, nulls_first: reader.bool()? };
                order.push(PhysicalSortExpr::new(Arc::new(Column::new(schema.field(at).name(), at)), options));
            }
            Ok((id, schema, LexOrdering::new(order)))
        };
        let (id, schema, order) = decode(reader).map_err(to_datafusion_error)?;
        Ok(Self::new(id, schema).with_order(order))
    }
}

impl DisplayAs for BroadcastExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rows sent along, number {}", self.id)
    }
}

impl ExecutionPlan for BroadcastExec {
    fn name(&self) -> &str {
        "ShippedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let site = ExecutionSite::of(&context)?;
        let batches = site.broadcasts.get(&self.id).cloned();
        let batches = batches.ok_or_else(|| {
            to_datafusion_error(Error::new(Code::Argument, "a fragment request lacks its broadcast rows"))
        })?;
        Ok(Box::pin(MemoryStream::try_new(batches.to_vec(), self.schema(), None)?))
    }
}

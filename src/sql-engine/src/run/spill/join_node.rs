//! DataFusion's three kinds of join, as a join that spills needs them: to be run many times, on either side.

use datafusion::arrow::array::new_null_array;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::JoinType;
use datafusion::common::utils::memory::estimate_memory_size;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use model::Error;
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

/// A hash join, a nested loop join or a cross join. Its inputs are nodes that return streams given from outside.
#[derive(Clone)]
pub struct JoinNode {
    plan: Arc<dyn ExecutionPlan>,
    /// The schema of the whole join.
    schema: SchemaRef,
    /// For each column of `schema`, the column of `plan` that has its values, or None for NULLs.
    columns: Vec<Option<usize>>,
}

impl JoinNode {
    /// Returns None for a node that is no join.
    pub fn of(plan: &Arc<dyn ExecutionPlan>) -> Option<Self> {
        let is_join = plan.is::<HashJoinExec>() || plan.is::<NestedLoopJoinExec>() || plan.is::<CrossJoinExec>();
        let columns = || (0..plan.schema().fields().len()).map(Some).collect();
        is_join.then(|| Self { plan: plan.clone(), schema: plan.schema(), columns: columns() })
    }

    fn hash_join(&self) -> Option<&HashJoinExec> {
        self.plan.downcast_ref()
    }

    fn nested_loop(&self) -> Option<&NestedLoopJoinExec> {
        self.plan.downcast_ref()
    }

    pub fn kind(&self) -> JoinType {
        let kind = self.hash_join().map(HashJoinExec::join_type).or(self.nested_loop().map(|join| join.join_type()));
        kind.copied().unwrap_or(JoinType::Inner)
    }

    pub fn input_schema(&self, side: usize) -> SchemaRef {
        self.plan.children()[side].schema()
    }

    /// For NOT IN, DataFusion keeps only the left side in memory, and each left row must see all NULLs on the right.
    pub fn may_swap(&self) -> bool {
        self.hash_join().is_none_or(|join| !join.null_aware)
    }

    /// Returns the expressions of one side that are equal for all matching rows.
    pub fn partition_keys(&self, side: usize) -> Vec<PhysicalExprRef> {
        let pairs = self.hash_join().filter(|join| !join.null_aware).map_or(&[][..], HashJoinExec::on);
        let pairs = pairs.iter().filter(|(left, right)| !is_volatile(left) && !is_volatile(right));
        pairs.map(|(left, right)| [left, right][side].clone()).collect()
    }

    /// Returns the memory that the join reserves for a side of this size.
    pub fn memory_for(&self, rows: usize, bytes: usize) -> usize {
        let table = self.hash_join().map_or(Ok(0), |_| estimate_memory_size::<(u32, u64)>(rows, rows / 8));
        bytes.saturating_add(table.unwrap_or(usize::MAX))
    }

    /// Returns a plan that has not run yet, and keeps this side in memory.
    pub fn plan_keeping(&self, side: usize) -> DfResult<Arc<dyn ExecutionPlan>> {
        let plan = self.plan.clone().reset_state()?;
        if side == 0 {
            Ok(plan)
        } else if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
            join.swap_inputs(*join.partition_mode())
        } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            join.swap_inputs()
        } else {
            plan.downcast_ref::<CrossJoinExec>().ok_or_else(unknown_join)?.swap_inputs()
        }
    }

    /// Splits a FULL join into a LEFT join and the unmatched rows of the right side.
    pub fn halves_of_full_join(&self) -> DfResult<[Self; 2]> {
        let projection = match (self.hash_join(), self.nested_loop()) {
            (Some(join), _) => join.projection.as_deref(),
            (_, join) => join.ok_or_else(unknown_join)?.projection().as_deref(),
        };
        let joined: Vec<usize> = projection.map_or_else(|| (0..self.columns.len()).collect(), <[usize]>::to_vec);
        let half = |kind: JoinType, missing: usize| -> DfResult<Self> {
            let columns = joined.iter().map(|at| at.checked_sub(missing)).collect();
            Ok(Self { plan: self.without_projection(kind)?, schema: self.schema.clone(), columns })
        };
        Ok([half(JoinType::Left, 0)?, half(JoinType::RightAnti, self.input_schema(0).fields().len())?])
    }

    fn without_projection(&self, kind: JoinType) -> DfResult<Arc<dyn ExecutionPlan>> {
        if let Some(join) = self.hash_join() {
            return join.builder().with_type(kind).with_projection(None).build_exec();
        }
        let join = self.nested_loop().ok_or_else(unknown_join)?;
        let (left, right, filter) = (join.left().clone(), join.right().clone(), join.filter().cloned());
        Ok(Arc::new(NestedLoopJoinExec::try_new(left, right, filter, &kind, None)?))
    }

    /// Converts a batch of `plan_keeping` to the schema of the whole join.
    pub fn output(&self, batch: &RecordBatch) -> DfResult<RecordBatch> {
        let columns = self.columns.iter().zip(self.schema.fields()).map(|(source, field)| match source {
            Some(at) => batch.column(*at).clone(),
            None => new_null_array(field.data_type(), batch.num_rows()),
        });
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(self.schema.clone(), columns.collect(), &options)?)
    }
}

fn unknown_join() -> DataFusionError {
    to_datafusion_error(Error::internal("a join of an unknown kind cannot spill"))
}

//! Makes joins cancellable.
//!
//! A join searches for matching rows within one poll until it has a full batch. If its condition is rarely or never
//! true, or it returns each row at most once (a semi join), that poll can take unbounded time and block the thread. So
//! the join condition is wrapped in a check for cancellation and timeout. A join without a condition gets TRUE.

use crate::run::gather::transform_local_nodes;
use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::JoinType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder};
use sql_functions::limits::check_budget;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Adds cancellation checks to the joins that run in this process. Skips the fragments below gather nodes.
pub fn make_joins_cancellable(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    transform_local_nodes(plan, &mut |node| {
        if let Some(join) = node.downcast_ref::<HashJoinExec>() {
            // Such a join returns every matching pair, so it soon fills a batch.
            if join.filter().is_none() && returns_pairs(*join.join_type()) {
                return Ok(node);
            }
            let anything = || JoinFilter::new(lit(true), Vec::new(), Arc::new(Schema::empty()));
            let filter = join.filter().cloned().unwrap_or_else(anything);
            return join.builder().with_filter(Some(cancellable_filter(&filter))).build_exec();
        }
        if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>()
            && let Some(filter) = join.filter()
        {
            let builder = NestedLoopJoinExecBuilder::new(join.left().clone(), join.right().clone(), *join.join_type());
            let builder = builder.with_projection_ref(join.projection().clone());
            return Ok(Arc::new(builder.with_filter(Some(cancellable_filter(filter))).build()?));
        }
        Ok(node)
    })
}

fn returns_pairs(kind: JoinType) -> bool {
    matches!(kind, JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full)
}

fn cancellable_filter(filter: &JoinFilter) -> JoinFilter {
    let condition = filter.expression().clone();
    let watched = CancellableCondition { condition };
    JoinFilter::new(Arc::new(watched), filter.column_indices().to_vec(), filter.schema().clone())
}

/// A join condition that fails once the query is cancelled or has timed out.
#[derive(Debug)]
struct CancellableCondition {
    condition: Arc<dyn PhysicalExpr>,
}

impl fmt::Display for CancellableCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.condition.fmt(f)
    }
}

impl PartialEq for CancellableCondition {
    fn eq(&self, other: &Self) -> bool {
        self.condition.eq(&other.condition)
    }
}

impl Eq for CancellableCondition {}

impl Hash for CancellableCondition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.condition.hash(state);
    }
}

impl PhysicalExpr for CancellableCondition {
    fn return_field(&self, schema: &Schema) -> DfResult<FieldRef> {
        self.condition.return_field(schema)
    }

    fn evaluate(&self, batch: &RecordBatch) -> DfResult<ColumnarValue> {
        check_budget()?;
        self.condition.evaluate(batch)
    }

    fn evaluate_selection(&self, batch: &RecordBatch, selection: &BooleanArray) -> DfResult<ColumnarValue> {
        check_budget()?;
        self.condition.evaluate_selection(batch, selection)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.condition]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Arc<dyn PhysicalExpr>>) -> DfResult<Arc<dyn PhysicalExpr>> {
        let condition = children.pop().unwrap_or_else(|| self.condition.clone());
        Ok(Arc::new(Self { condition }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.condition.fmt_sql(f)
    }
}

//! Lets a recursive term read its work table several times, as it does once its subqueries are decorrelated.
//!
//! DataFusion hands the rows of a round to one scan only. So the term gets a node above it, which has that scan as its
//! first input. It reads the rows, and puts them in the place of all other scans.

use async_trait::async_trait;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, internal_err};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::error::Result as DfResult;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, Extension, LogicalPlan, LogicalPlanBuilder, TableScan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::work_table::WorkTableExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use futures::{StreamExt, TryStreamExt, stream};
use generics::Tree;
use std::fmt;
use std::sync::Arc;

const NAME: &str = "SharedWorkTable";

/// Adds the node to each recursive term that needs it. The plan must be optimised already.
pub fn share_work_tables(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let mut count = 0;
    let shared = plan.transform_up(&mut |node| {
        let LogicalPlan::RecursiveQuery(mut query) = node else { return Ok(Transformed::no(node)) };
        count += 1;
        let (name, mut scans) = (format!("{} ({count})", query.name), Vec::new());
        let term = query.recursive_term.as_ref().clone().transform_down(&mut |node| match node {
            LogicalPlan::RecursiveQuery(ref inner) if inner.name == query.name => {
                Ok(Transformed::new(node, false, TreeNodeRecursion::Jump))
            }
            LogicalPlan::TableScan(scan) if is_scan_of(&scan, &query.name) => {
                let source = provider_as_source(Arc::new(CteWorkTable::new(&name, scan.source.schema())));
                scans.push(scan.clone());
                Ok(Transformed::yes(LogicalPlan::TableScan(TableScan { source, ..scan })))
            }
            other => Ok(Transformed::no(other)),
        })?;
        let [scan, _, ..] = &scans[..] else { return Ok(Transformed::no(LogicalPlan::RecursiveQuery(query))) };
        let rows = LogicalPlanBuilder::scan(scan.table_name.clone(), Arc::clone(&scan.source), None)?.build()?;
        let node = Arc::new(SharedWorkTable { name, inputs: [rows, term.data] });
        query.recursive_term = Arc::new(LogicalPlan::Extension(Extension { node }));
        Ok(Transformed::yes(LogicalPlan::RecursiveQuery(query)))
    })?;
    Ok(shared.data)
}

fn is_scan_of(scan: &TableScan, name: &str) -> bool {
    source_as_provider(&scan.source)
        .is_ok_and(|it| it.downcast_ref::<CteWorkTable>().is_some_and(|it| it.name() == name))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Hash)]
struct SharedWorkTable {
    /// That of the work table in the scans of the term.
    name: String,
    /// The scan that DataFusion knows, and the term.
    inputs: [LogicalPlan; 2],
}

impl UserDefinedLogicalNodeCore for SharedWorkTable {
    fn name(&self) -> &str {
        NAME
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        self.inputs.iter().collect()
    }

    fn schema(&self) -> &DFSchemaRef {
        self.inputs[1].schema()
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAME)
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, inputs: Vec<LogicalPlan>) -> DfResult<Self> {
        Ok(Self { name: self.name.clone(), inputs: both(inputs)? })
    }
}

fn both<T>(inputs: Vec<T>) -> DfResult<[T; 2]> {
    inputs.try_into().or_else(|_| internal_err!("{NAME} needs two inputs"))
}

pub struct SharedWorkTablePlanner;

#[async_trait]
impl ExtensionPlanner for SharedWorkTablePlanner {
    async fn plan_extension(
        &self,
        _: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        _: &dyn Session,
        _: &PhysicalPlanningContext,
    ) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
        let Some(SharedWorkTable { name, .. }) = node.as_any().downcast_ref() else { return Ok(None) };
        Ok(Some(Arc::new(SharedWorkTableExec { name: name.clone(), inputs: both(inputs.to_vec())? })))
    }
}

#[derive(Clone, Debug)]
struct SharedWorkTableExec {
    name: String,
    inputs: [Arc<dyn ExecutionPlan>; 2],
}

impl SharedWorkTableExec {
    fn term_over(&self, batches: Vec<RecordBatch>) -> DfResult<Arc<dyn ExecutionPlan>> {
        let (schema, rows) = (self.inputs[0].schema(), [batches]);
        let term = Arc::clone(&self.inputs[1]).transform_up(&mut |node| {
            if node.downcast_ref::<WorkTableExec>().is_none_or(|scan| scan.name() != self.name) {
                return Ok(Transformed::no(node));
            }
            let columns =
                node.schema().fields().iter().map(|it| schema.index_of(it.name())).collect::<Result<_, _>>()?;
            Ok(Transformed::yes(MemorySourceConfig::try_new_exec(&rows, Arc::clone(&schema), Some(columns))? as _))
        })?;
        Ok(term.data)
    }

    async fn run_round(self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let batches: Vec<RecordBatch> = self.inputs[0].execute(0, Arc::clone(&context))?.try_collect().await?;
        // The scan has released its reservation by now.
        let reservation = MemoryConsumer::new(NAME).register(context.memory_pool());
        reservation.try_grow(batches.iter().map(RecordBatch::get_array_memory_size).sum())?;
        let rows = self.term_over(batches)?.execute(partition, context)?;
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.inspect(move |_| _ = reservation.size()))))
    }
}

impl DisplayAs for SharedWorkTableExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{NAME}Exec: name={}", self.name)
    }
}

impl ExecutionPlan for SharedWorkTableExec {
    fn name(&self) -> &str {
        "SharedWorkTableExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.inputs[1].properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.inputs.iter().collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self { name: self.name.clone(), inputs: both(children)? }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let rows = stream::once(self.clone().run_round(partition, context)).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

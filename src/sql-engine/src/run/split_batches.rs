//! Splits batches whose rows share a long string before they reach nodes that copy values: aggregates and sorts.
//!
//! These nodes account for their memory only after each batch, and a small batch may take terabytes once each row has
//! its own copy: `SELECT array_agg(repeat('x', 100000000)) FROM t`. The input of `unnest` is split too: see
//! `long_arrays`. The same node counts the input and the output of a window: see `window_rows`.

use crate::plan::physical::inputs::with_children;
use crate::plan::workarounds::hide_properties::HidePropertiesExec;
use crate::run::gather::{GatherExec, transform_local_nodes};
use crate::run::long_arrays;
use crate::run::lookups::CollectKeysExec;
use crate::run::scan::ScanExec;
use crate::run::shuffle::ShuffleReadExec;
use crate::run::site::query_pool;
use crate::run::window_rows::WindowRows;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use futures::stream::iter;
use generics::Tree;
use model::budget::POLL_BYTES_MIN;
use sql_functions::limits::check_budget;
use sql_functions::limits::value_size::{may_be_large, size_of as size_of_array, size_of_scalar, sub_batch_row_counts};
use std::fmt;
use std::sync::Arc;

/// Constants up to this size are ignored, even if each row of a batch gets its own copy.
const SHORT_BYTES: usize = 1 << 10;

/// Inserts a `SplitBatchesExec` below each local node that needs one.
pub fn insert_split_nodes(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    transform_local_nodes(plan, &mut |node| {
        if let Some(unnest) = node.downcast_ref::<UnnestExec>()
            && let Some(expanded) = lists_beside_arrays(unnest)
        {
            let input = unnest.input().clone();
            return with_children(
                &node,
                vec![Arc::new(SplitBatchesExec { input, reader: Reader::Unnest { expanded } })],
            );
        }
        if let (Some(rows), [input]) = (WindowRows::of(&node), &node.children()[..]) {
            let below = SplitBatchesExec { input: Arc::clone(input), reader: Reader::Window(rows.clone()) };
            let input = with_children(&node, vec![Arc::new(below)])?;
            return Ok(Arc::new(SplitBatchesExec { input, reader: Reader::AfterWindow(rows) }));
        }
        if !copies_values(&*node) {
            return Ok(node);
        }
        let Some(input) = node.children().first().copied().cloned() else { return Ok(node) };
        let constants = constants_of(&*node, &input.schema())?;
        if constants <= SHORT_BYTES && !may_share(&*input)? {
            return Ok(node);
        }
        with_children(&node, vec![Arc::new(SplitBatchesExec { input, reader: Reader::Copying { constants } })])
    })
}

/// Returns the columns that `unnest` expands, if it repeats other arrays for their elements.
fn lists_beside_arrays(unnest: &UnnestExec) -> Option<Arc<[usize]>> {
    let (schema, lists) = (unnest.input().schema(), unnest.list_column_indices());
    let expanded: Arc<[usize]> = lists.iter().map(|list| list.index_in_input_schema).collect();
    let are_plain = lists.iter().all(|list| list.depth == 1)
        && expanded.iter().all(|at| matches!(schema.field(*at).data_type(), DataType::List(_)));
    (are_plain && long_arrays::has_arrays(&schema, &expanded)).then_some(expanded)
}

/// Whether a node copies the strings of many rows of a batch before its memory is accounted for.
fn copies_values(node: &dyn ExecutionPlan) -> bool {
    let Some(aggregate) = node.downcast_ref::<AggregateExec>() else { return node.is::<SortExec>() };
    let keeps_one =
        |name: &str| ["min", "max", "count", "sum", "real_sum", "avg", "bool_and", "bool_or"].contains(&name);
    let mut functions = aggregate.aggr_expr().iter();
    !aggregate.group_expr().is_empty()
        || functions.any(|function| function.is_distinct() || !keeps_one(function.fun().name()))
}

/// Returns the bytes per row of the constants that a node's expressions may return.
fn constants_of(node: &dyn ExecutionPlan, input: &Schema) -> DfResult<usize> {
    let mut bytes = 0_usize;
    node.apply_expressions(&mut |root| {
        root.apply(&mut |part| {
            // Skip expressions that return no long values, such as comparisons. The columns that a final aggregate
            // names have no type in its input, and do not matter.
            if !part.data_type(input).is_ok_and(|ty| may_be_large(&ty)) {
                return Ok(TreeNodeRecursion::Jump);
            }
            let Some(bytes_here) = constant_bytes(part)? else { return Ok(TreeNodeRecursion::Continue) };
            bytes = bytes.saturating_add(bytes_here);
            Ok(TreeNodeRecursion::Jump)
        })?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(bytes)
}

/// Returns the size of a constant expression: a literal, or a call whose result was too long to fold.
fn constant_bytes(expr: &Arc<dyn PhysicalExpr>) -> DfResult<Option<usize>> {
    if let Some(literal) = expr.downcast_ref::<Literal>() {
        return size_of_scalar(literal.value()).map(|size| Some(size.total()));
    }
    if !expr.is::<ScalarFunctionExpr>() || expr.exists(&mut |part| Ok(part.is::<Column>()))? {
        return Ok(None);
    }
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row)?;
    match expr.evaluate(&row) {
        Ok(value) => Ok(Some(size_of_array(&value.into_array(1)?).total())),
        // Ignore the error here: it recurs at run time if a row needs the value.
        Err(_) => Ok(None),
    }
}

/// Whether the output rows of a node may share a long string.
fn may_share(node: &dyn ExecutionPlan) -> DfResult<bool> {
    let schema = node.schema();
    if !schema.fields().iter().any(|field| may_be_large(field.data_type())) {
        return Ok(false);
    }
    // Scans and aggregates output a separate copy of the string for each row.
    if node.is::<ScanExec>() || node.is::<AggregateExec>() {
        return Ok(false);
    }
    let passes = node.is::<FilterExec>()
        || node.is::<CooperativeExec>()
        || node.is::<CoalescePartitionsExec>()
        || node.is::<RepartitionExec>()
        || node.is::<SortExec>()
        || node.is::<UnionExec>()
        || node.is::<GatherExec>()
        || node.is::<ShuffleReadExec>()
        || node.is::<HidePropertiesExec>()
        || node.is::<CollectKeysExec>();
    let is_projection = node.is::<ProjectionExec>();
    if let Some(input) = node.children().first().filter(|_| is_projection)
        && constants_of(node, &input.schema())? > SHORT_BYTES
    {
        return Ok(true);
    }
    if !passes && !is_projection {
        return Ok(true);
    }
    node.children().into_iter().try_fold(false, |shares, child| Ok(shares || may_share(&**child)?))
}

/// Passes rows through in batches that take at most a few megabytes once their strings are copied.
#[derive(Debug)]
pub struct SplitBatchesExec {
    input: Arc<dyn ExecutionPlan>,
    reader: Reader,
}

/// The node above a `SplitBatchesExec`.
#[derive(Clone, Debug)]
enum Reader {
    /// It copies each row, and adds this many bytes of constants.
    Copying {
        constants: usize,
    },
    /// It expands these columns.
    Unnest {
        expanded: Arc<[usize]>,
    },
    Window(Arc<WindowRows>),
    AfterWindow(Arc<WindowRows>),
}

impl SplitBatchesExec {
    pub const NAME: &str = "PortionsExec";
}

impl DisplayAs for SplitBatchesExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAME)
    }
}

impl ExecutionPlan for SplitBatchesExec {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let input = children.pop().unwrap_or_else(|| self.input.clone());
        Ok(Arc::new(Self { input, reader: self.reader.clone() }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let reader = match self.reader.clone() {
            Reader::Window(rows) => {
                let bytes_max = query_pool(&context)?.bytes_max().max(POLL_BYTES_MIN);
                return Ok(rows.limit_input(partition, self.input.execute(partition, context)?, bytes_max));
            }
            Reader::AfterWindow(rows) => {
                return Ok(rows.count_output(partition, self.input.execute(partition, context)?));
            }
            other => other,
        };
        let parts = self.input.execute(partition, context)?.flat_map(move |batch| match (batch, reader.clone()) {
            (Ok(batch), Reader::Unnest { expanded }) => iter(long_arrays::split_for_unnest(batch, expanded)).boxed(),
            (Ok(batch), Reader::Copying { constants }) => iter(split_batch(batch, constants).map(Ok)).boxed(),
            (error, _) => iter([error]).boxed(),
        });
        let parts = parts.map(|part| check_budget().and(part));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), parts)))
    }
}

/// Splits a batch into slices that are small enough to copy.
fn split_batch(batch: RecordBatch, constants: usize) -> impl Iterator<Item = RecordBatch> {
    let mut first = 0;
    sub_batch_row_counts(&batch, constants).into_iter().map(move |rows| {
        let part = batch.slice(first, rows);
        first += rows;
        part
    })
}

//! Computes outer rows only once, if a second reading could give others.
//!
//! The general method reads the outer rows twice, and joins the two readings by their values. But rows arrive from the
//! storages in any order. So the two could differ in the elements of an `array_agg`, the last digit of a sum of floats,
//! or the rows that a LIMIT keeps among ties. An outer row would then find no result of its subquery.

use crate::plan::semantics::materialize::is_self_contained;
use crate::plan::unnest::short_circuit::smallest_subplan_for_columns;
use crate::plan::unnest::simple::as_uncorrelated_in;
use crate::plan::unnest::{Unnester, column_exprs};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, LogicalPlanBuilder, WindowFrameUnits};
use generics::Plan;
use model::{Code, Error};
use sql_functions::errors::to_datafusion_error;
use std::collections::HashSet;

/// Aggregates whose result does not depend on the order of their rows.
const STABLE_AGGREGATES: [&str; 10] =
    ["count", "min", "max", "bool_and", "bool_or", "bit_and", "bit_or", "bit_xor", "grouping", "regr_count"];
/// Parts of the names of those for which that holds unless they add floats.
const SUMS: [&str; 4] = ["sum", "real_sum", "avg", "mean"];
/// Window functions that give all peers the same result.
const RANKS: [&str; 4] = ["rank", "dense_rank", "percent_rank", "cume_dist"];

/// The parts of a plan's result that may differ between two executions.
#[derive(Default)]
struct Instability {
    /// Whether the set of rows may differ.
    rows: bool,
    columns: HashSet<Column>,
}

/// Whether an aggregate or a window function depends on the order of its rows. `ty` is that of its result.
fn depends_on_order(call: &Expr, ty: &DataType) -> bool {
    let is_stable =
        |name: &str| STABLE_AGGREGATES.contains(&name) || !ty.is_floating() && SUMS.iter().any(|it| name.contains(it));
    match call {
        Expr::Alias(alias) => depends_on_order(&alias.expr, ty),
        Expr::AggregateFunction(call) => !is_stable(call.func.name()),
        Expr::WindowFunction(call) if RANKS.contains(&call.fun.name()) => false,
        Expr::WindowFunction(call) => {
            let frame = &call.params.window_frame;
            let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
            !is_stable(call.fun.name()) || frame.units == WindowFrameUnits::Rows && !is_whole
        }
        _ => false,
    }
}

/// The last columns of a node, each with the expression that computes it.
fn computed_columns(node: &LogicalPlan) -> impl Iterator<Item = (Column, &Expr, &DataType)> {
    let exprs: &[Expr] = match node {
        LogicalPlan::Projection(it) => &it.expr,
        LogicalPlan::Aggregate(it) => &it.aggr_expr,
        LogicalPlan::Window(it) => &it.window_expr,
        _ => &[],
    };
    let fields = node.schema().iter().skip(node.schema().fields().len() - exprs.len());
    fields.zip(exprs).map(|(field, expr)| (field.into(), expr, field.1.data_type()))
}

fn chooses_rows(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::Limit(_) | LogicalPlan::Distinct(Distinct::On(_)))
}

fn instability(node: &LogicalPlan) -> Instability {
    let (mut found, columns) =
        (Instability { rows: chooses_rows(node), ..Instability::default() }, node.schema().columns());
    let renames =
        matches!(node, LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_));
    for input in node.inputs() {
        let below = instability(input);
        found.rows |= below.rows;
        if renames {
            let pairs = input.schema().columns().into_iter().zip(&columns);
            found.columns.extend(pairs.filter(|(old, _)| below.columns.contains(old)).map(|(_, new)| new.clone()));
        } else {
            found.columns.extend(below.columns);
        }
    }
    let is_unstable = |expr: &Expr| expr.column_refs().into_iter().any(|column| found.columns.contains(column));
    found.rows |= has_unstable_subquery(node);
    found.rows |= match node {
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) | LogicalPlan::Unnest(_) => {
            !found.columns.is_empty() && node.expressions().iter().any(is_unstable)
        }
        LogicalPlan::Aggregate(it) => it.group_expr.iter().any(is_unstable),
        LogicalPlan::Distinct(_) | LogicalPlan::RecursiveQuery(_) => !found.columns.is_empty(),
        _ => false,
    };
    let computed = computed_columns(node).filter(|(_, expr, ty)| is_unstable(expr) || depends_on_order(expr, ty));
    let computed: Vec<Column> = computed.map(|(column, ..)| column).collect();
    found.columns.extend(computed);
    found.columns.retain(|column| node.schema().has_column(column));
    found
}

/// Whether a node is a filter that still has a subquery, whose rows may differ.
fn has_unstable_subquery(node: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = node else { return false };
    split_conjunction(&filter.predicate).into_iter().filter_map(as_uncorrelated_in).any(|membership| {
        let found = instability(&membership.subquery.subquery);
        found.rows || !found.columns.is_empty()
    })
}

/// Whether a plan has an unstable node above its first join or union. A recursive query counts as one node.
fn begins_with_unstable_node(plan: &LogicalPlan) -> bool {
    if let LogicalPlan::RecursiveQuery(_) = plan {
        return instability(plan).rows;
    }
    chooses_rows(plan)
        || computed_columns(plan).any(|(_, expr, ty)| depends_on_order(expr, ty))
        || matches!(plan.inputs()[..], [only] if begins_with_unstable_node(only))
}

impl Unnester {
    /// Makes all readings of a plan agree on the values of these columns. The others need not be its own.
    pub(super) fn stabilize(&mut self, plan: &mut LogicalPlan, mut read: Vec<Column>) -> DfResult<()> {
        read.retain(|column| plan.schema().has_column(column));
        let is_stable = |plan: &LogicalPlan| {
            let found = instability(smallest_subplan_for_columns(plan, &read));
            !found.rows && read.iter().all(|column| !found.columns.contains(column))
        };
        if read.is_empty() || is_stable(plan) {
            return Ok(());
        }
        // The filters and projections above an unstable node leave fewer values to keep.
        let replaced = plan.clone().transform_down_deep(&mut |node| {
            let is_subquery = matches!(node, LogicalPlan::Subquery(_));
            match !is_subquery && begins_with_unstable_node(&node) && is_self_contained(&node)? {
                true => Ok(Transformed::new(self.computed_once(node)?, true, TreeNodeRecursion::Jump)),
                false => Ok(Transformed::no(node)),
            }
        })?;
        *plan = replaced.data;
        is_stable(plan).then_some(()).ok_or_else(|| {
            let message = "in a recursive term, a correlated subquery cannot read rows that depend on an order";
            let hint = "compute the LIMIT, aggregate or window function and the subquery in one LATERAL subquery";
            to_datafusion_error(Error::new(Code::Unsupported, message).with_hint(hint))
        })
    }

    /// The columns keep their names.
    fn computed_once(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        let columns = column_exprs(&plan.schema().columns());
        let stored = self.computed_first(plan, columns.clone(), false)?;
        let names = columns.iter().filter_map(Expr::try_as_col);
        let restored = stored.schema().columns().into_iter().zip(names);
        let restored = restored.map(|(it, name)| Expr::Column(it).alias_qualified(name.relation.clone(), &name.name));
        LogicalPlanBuilder::from(stored).project(restored)?.build()
    }
}

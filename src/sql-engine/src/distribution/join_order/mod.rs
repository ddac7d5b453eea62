//! Chooses the order of inner equi-joins by their estimated cost, if one of their tables is large.
//!
//! 1. `graph` takes a tree of joins apart into its inputs, the classes of columns that are equal, and other conditions.
//! 2. `search` finds the cheapest tree. Its cost counts hash tables, index lookups and the rows that cross the network.
//! 3. `build` makes the joins of that tree.
//!
//! An expression that may fail ends a tree, so it meets the same rows in any order.

mod build;
mod graph;
mod search;

use crate::plan::physical::inputs::with_children;
use crate::run::scan::ScanExec;
use datafusion::common::config::ConfigOptions;
use datafusion::error::Result as DfResult;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use generics::Tree;
use graph::JoinGraph;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub struct ReorderJoins;

impl PhysicalOptimizerRule for ReorderJoins {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> DfResult<Plan> {
        let is_large = |scan: &ScanExec| scan.statistics.as_ref().is_some_and(|it| it.table.is_large());
        match plan.exists(&mut |node| Ok(node.downcast_ref().is_some_and(is_large)))? {
            true => reorder(&plan),
            false => Ok(plan),
        }
    }

    fn name(&self) -> &str {
        "reorder_joins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn reorder(plan: &Plan) -> DfResult<Plan> {
    // A projection tells which columns the joins below it must keep.
    let projection = plan.downcast_ref::<ProjectionExec>();
    let root = projection.map_or(plan, ProjectionExec::input);
    if let Some(mut graph) = JoinGraph::of(root)?
        && let Some(tree) = search::cheapest_tree(&graph)
    {
        graph.inputs.iter_mut().try_for_each(|input| reorder(input).map(|new| *input = new))?;
        return build::joins(&graph, &tree, projection, &plan.schema());
    }
    let children: Vec<Plan> = plan.children().into_iter().map(reorder).collect::<DfResult<_>>()?;
    let is_same = plan.children().iter().zip(&children).all(|(old, new)| Arc::ptr_eq(old, new));
    if is_same { Ok(Arc::clone(plan)) } else { with_children(plan, children) }
}

//! Keeps DataFusion's reordering of inner joins from losing conditions.
//!
//! The rule flattens a tree of inner joins and rebuilds it along the equalities that join two inputs. It drops an
//! equality with columns of several inputs on one side (`a.x + b.y = c.z`) if the new order does not use it. So dropped
//! equalities are restored as a filter above the tree. The rule also makes all joins, even in lower trees, treat NULLs
//! as equal if the topmost join does. So a plan with such a join is not reordered.

use datafusion::common::NullEquality;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Filter, Join, JoinType, LogicalPlan};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use generics::{Plan, Tree};
use std::collections::HashSet;
use std::sync::Arc;

/// Wraps DataFusion's rule that eliminates cross joins.
#[derive(Debug)]
pub struct GuardedJoinReorder(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for GuardedJoinReorder {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        let plan = plan.map_inner(&mut |subquery| self.rewrite(subquery, config))?;
        plan.transform_data(|plan| {
            let is_tree = match &plan {
                LogicalPlan::Filter(filter) => inner_join(&filter.input).is_some(),
                plan => inner_join(plan).is_some(),
            };
            if !is_tree {
                return plan.map_children(&mut |child| self.rewrite(child, config));
            }
            let plan = plan.map_children(&mut |child| self.inputs(child, config))?;
            plan.transform_data(|plan| self.tree(plan, config))
        })
    }
}

impl GuardedJoinReorder {
    /// Rewrites the join trees below the inputs of a join tree.
    fn inputs(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        match inner_join(&plan) {
            Some(_) => plan.map_children(&mut |child| self.inputs(child, config)),
            None => self.rewrite(plan, config),
        }
    }

    fn tree(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        if treats_nulls_as_equal(&plan)? {
            return Ok(Transformed::no(plan));
        }
        let before = conditions(&plan);
        let rewritten = self.0.rewrite(plan, config)?;
        let after: HashSet<(Expr, Expr)> = conditions(&rewritten.data).into_iter().collect();
        let is_forgotten = |(left, right): &(Expr, Expr)| {
            [(left, right), (right, left)].iter().all(|(l, r)| !after.contains(&((*l).clone(), (*r).clone())))
        };
        let forgotten = before.into_iter().filter(is_forgotten).map(|(left, right)| left.eq(right));
        match conjunction(forgotten) {
            None => Ok(rewritten),
            Some(forgotten) => {
                let filter = Filter::try_new(forgotten, Arc::new(rewritten.data))?;
                Ok(Transformed::yes(LogicalPlan::Filter(filter)))
            }
        }
    }
}

fn treats_nulls_as_equal(plan: &LogicalPlan) -> DfResult<bool> {
    let mut found = false;
    plan.apply_deep(&mut |node| {
        found |= inner_join(node).is_some_and(|join| join.null_equality == NullEquality::NullEqualsNull);
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

fn inner_join(plan: &LogicalPlan) -> Option<&Join> {
    match plan {
        LogicalPlan::Join(join) if join.join_type == JoinType::Inner => Some(join),
        _ => None,
    }
}

/// Returns the equalities of a tree of inner joins.
fn conditions(plan: &LogicalPlan) -> Vec<(Expr, Expr)> {
    match plan {
        LogicalPlan::Filter(filter) => conditions(&filter.input),
        LogicalPlan::Projection(projection) => conditions(&projection.input),
        plan => {
            let Some(join) = inner_join(plan) else { return Vec::new() };
            let sides = [&join.left, &join.right].into_iter().filter(|side| inner_join(side).is_some());
            join.on.iter().cloned().chain(sides.flat_map(|side| conditions(side))).collect()
        }
    }
}

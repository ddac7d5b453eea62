//! Traversals of DataFusion's plans and expressions.

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use std::sync::Arc;

/// The callback of a read-only traversal.
type Read<'a, 'n, T> = &'a mut dyn FnMut(&'n T) -> Result<TreeNodeRecursion>;
/// The callback of a rewriting traversal.
type Change<'a, T> = &'a mut dyn FnMut(T) -> Result<Transformed<T>>;

/// Non-generic versions of the `TreeNode` methods with the same names.
pub trait Tree: Sized {
    fn apply<'n>(&'n self, read: Read<'_, 'n, Self>) -> Result<TreeNodeRecursion>;
    fn exists(&self, is: &mut dyn FnMut(&Self) -> Result<bool>) -> Result<bool>;
    fn transform_up(self, change: Change<'_, Self>) -> Result<Transformed<Self>>;
    fn transform_down(self, change: Change<'_, Self>) -> Result<Transformed<Self>>;
    fn map_children(self, change: Change<'_, Self>) -> Result<Transformed<Self>>;
}

/// Wraps a callback in a checkpoint of the statement's budget.
macro_rules! checked {
    ($callback:ident) => {
        |node| {
            budget::checkpoint();
            $callback(node)
        }
    };
}

macro_rules! tree {
    ($($node:ty),*) => {$(
        impl Tree for $node {
            fn apply<'n>(&'n self, read: Read<'_, 'n, Self>) -> Result<TreeNodeRecursion> {
                TreeNode::apply(self, checked!(read))
            }

            fn exists(&self, is: &mut dyn FnMut(&Self) -> Result<bool>) -> Result<bool> {
                TreeNode::exists(self, checked!(is))
            }

            fn transform_up(self, change: Change<'_, Self>) -> Result<Transformed<Self>> {
                TreeNode::transform_up(self, checked!(change))
            }

            fn transform_down(self, change: Change<'_, Self>) -> Result<Transformed<Self>> {
                TreeNode::transform_down(self, checked!(change))
            }

            fn map_children(self, change: Change<'_, Self>) -> Result<Transformed<Self>> {
                TreeNode::map_children(self, checked!(change))
            }
        }
    )*};
}

tree!(LogicalPlan, Expr, Arc<dyn ExecutionPlan>, Arc<dyn PhysicalExpr>);

/// The additional traversals of `LogicalPlan`. They have different names, because its inherent methods would take
/// precedence.
pub trait Plan: Sized {
    /// `apply_with_subqueries`.
    fn apply_deep(&self, read: &mut dyn FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;
    /// `transform_up_with_subqueries`.
    fn transform_up_deep(self, change: Change<'_, Self>) -> Result<Transformed<Self>>;
    /// `transform_down_with_subqueries`.
    fn transform_down_deep(self, change: Change<'_, Self>) -> Result<Transformed<Self>>;
    /// `map_subqueries`: the subqueries of this node alone.
    fn map_inner(self, change: Change<'_, Self>) -> Result<Transformed<Self>>;
    /// `apply_expressions`: the roots of this node's expressions.
    fn apply_exprs(&self, read: &mut dyn FnMut(&Expr) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;
    /// `map_expressions`: the roots of this node's expressions.
    fn map_exprs(self, change: Change<'_, Expr>) -> Result<Transformed<Self>>;
}

impl Plan for LogicalPlan {
    fn apply_deep(&self, read: &mut dyn FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        self.apply_with_subqueries(checked!(read))
    }

    fn transform_up_deep(self, change: Change<'_, Self>) -> Result<Transformed<Self>> {
        self.transform_up_with_subqueries(checked!(change))
    }

    fn transform_down_deep(self, change: Change<'_, Self>) -> Result<Transformed<Self>> {
        self.transform_down_with_subqueries(checked!(change))
    }

    fn map_inner(self, change: Change<'_, Self>) -> Result<Transformed<Self>> {
        self.map_subqueries(checked!(change))
    }

    fn apply_exprs(&self, read: &mut dyn FnMut(&Expr) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        self.apply_expressions(checked!(read))
    }

    fn map_exprs(self, change: Change<'_, Expr>) -> Result<Transformed<Self>> {
        self.map_expressions(checked!(change))
    }
}

//! Replaces the inputs of a node of a physical plan.

use datafusion::error::Result as DfResult;
use datafusion::physical_plan::{ChildrenPropertiesMode, ExecutionPlan, ReplaceChildrenOptions};
use std::sync::Arc;

pub fn with_children(
    node: &Arc<dyn ExecutionPlan>,
    children: Vec<Arc<dyn ExecutionPlan>>,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    node.clone().replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}

/// Maps the inputs of a node. Returns the same node if none changes.
pub fn with_new_inputs(
    node: Arc<dyn ExecutionPlan>,
    change: &mut dyn FnMut(Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>>,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let inputs = node.children().into_iter().cloned().map(change).collect::<DfResult<Vec<_>>>()?;
    let is_same = node.children().iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new));
    if is_same { Ok(node) } else { with_children(&node, inputs) }
}

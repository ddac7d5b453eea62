//! Keeps large values out of the places where a plan copies and prints them without counting their memory.

use super::Lowered;
use datafusion::error::Result as DfResult;
use model::Value;
use scalar::evaluate::size_bytes;
use scalar::{ColumnId, Expr};

/// The largest constant within a kernel's definition.
const EMBEDDED_BYTES_MAX: usize = 1 << 10;
/// The size by which a constant may exceed those that it is computed from.
const ADDED_BYTES_MAX: usize = 1 << 20;

/// Whether the value of a tree may replace it. The engine folds a larger one within its budget for constants.
pub fn may_replace(value: &Value, tree: &Expr) -> bool {
    size_bytes(value) <= ADDED_BYTES_MAX + tree.nodes().filter_map(Expr::as_constant).map(size_bytes).sum::<usize>()
}

/// Turns the large constants of a kernel's tree into inputs.
pub fn extract_large(tree: &mut Expr, inputs: &mut Vec<Lowered>) -> DfResult<()> {
    if let Some(value) = tree.as_constant().filter(|value| size_bytes(value) > EMBEDDED_BYTES_MAX) {
        inputs.push(Lowered::constant(value.clone(), tree.ty.clone())?);
        *tree = Expr::column(ColumnId(inputs.len() - 1), tree.ty.clone());
    }
    tree.operands.iter_mut().try_for_each(|operand| extract_large(operand, inputs))
}

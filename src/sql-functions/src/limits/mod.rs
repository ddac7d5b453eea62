//! Limits on memory, on the size of values, and on the depth of expressions.

pub mod depth;
pub mod function_memory;
pub mod memory;
mod null_arrays;
mod pairwise;
pub mod value_size;

use crate::errors::to_datafusion_error;
use datafusion::error::{DataFusionError, Result as DfResult};
use model::budget::{self, Exceeded};

/// The greatest row limit that filters, scans and limit nodes of a fragment may have. DataFusion's encoding of plans
/// keeps only 32 bits of it, so a greater limit is left to the router.
pub const ROW_LIMIT_MAX: usize = u32::MAX as usize;

/// Checks the budget of the statement that runs on this thread.
///
/// Errors: `Cancelled`, `Timeout`, `LimitExceeded`.
pub fn check_budget() -> DfResult<()> {
    budget::check().map_err(budget_error)
}

pub fn budget_error(exceeded: Exceeded) -> DataFusionError {
    to_datafusion_error(exceeded.into())
}

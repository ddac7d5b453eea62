//! Limits on memory, on the size of values, and on the depth of expressions.

pub mod aggregates;
pub mod depth;
pub mod function_memory;
pub mod memory;
mod null_arrays;
mod pairwise;
pub mod value_size;

use crate::errors::to_datafusion_error;
use datafusion::error::{DataFusionError, Result as DfResult};
use model::budget::{self, Exceeded};
use std::hash::{Hash, Hasher};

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

/// A function with a checkpoint in each comparison and hash. Some loops of DataFusion's planner take quadratic or cubic
/// time in the number of calls, and run no other code of ours.
#[derive(Debug, Eq)]
pub(crate) struct Checkpoint<T>(pub T);

impl<T: PartialEq> PartialEq for Checkpoint<T> {
    fn eq(&self, other: &Self) -> bool {
        budget::checkpoint();
        self.0 == other.0
    }
}

impl<T: Hash> Hash for Checkpoint<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        budget::checkpoint();
        self.0.hash(state);
    }
}

impl<T> std::ops::Deref for Checkpoint<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

//! Limits on memory, on the size of values, and on the depth of expressions.

pub mod depth;
pub mod function_memory;
pub mod memory;
mod null_arrays;
pub mod value_size;

/// The greatest row limit that filters, scans and limit nodes of a fragment may have. DataFusion's encoding of plans
/// keeps only 32 bits of it, so a greater limit is left to the router.
pub const ROW_LIMIT_MAX: usize = u32::MAX as usize;

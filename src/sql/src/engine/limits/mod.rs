//! Limits on memory, on the size of values, and on the depth of expressions.

pub mod depth;
pub mod function_memory;
pub mod memory;
pub mod value_size;

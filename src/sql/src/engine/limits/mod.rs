//! Limits on memory, on the size of values, and on the depth of expressions.

pub mod bounds;
pub mod counted;
pub mod depth;
pub mod memory;

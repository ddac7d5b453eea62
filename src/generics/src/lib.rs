//! Non-generic wrappers around generic code of DataFusion, to save compile time.
//!
//! Its tree traversals are generic over the visitor, so each closure would instantiate a whole traversal again. Here
//! they are compiled once, for trait objects, in a crate that depends on no other of this workspace but `budget`.

mod planner;
mod plans;
mod values;

pub use planner::logical_plan;
pub use plans::{Plan, Tree};
pub use values::array;

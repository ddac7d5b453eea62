//! Non-generic wrappers around generic code of the SQL parser and DataFusion, to save compile time.
//!
//! Their tree traversals are generic over the visitor, so each closure in `sql` instantiated a whole traversal again: a
//! third of that crate. Here they are compiled once, for trait objects, in a crate that rarely changes.

mod planner;
mod plans;
mod values;
pub mod walk;

pub use planner::logical_plan;
pub use plans::{Plan, Tree};
pub use values::array;
